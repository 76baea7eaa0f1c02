//! Asks the bootstrap servers which cluster they belong to, and supplies their answers as an event.
//! Logs the failures that only a new connection reveals.
//!
//! Invariant: no Metadata request is sent to a listener that is known to require a login which
//! sizegate lacks.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::{FutureExt as _, join_all, select_ok};
use sizegate_config::HostPort;
use sizegate_net::{Connector, deadline_in, race};
use tokio::time::{sleep, timeout};

use crate::client::call_error::CallError;
use crate::client::link::Link;
use crate::control_plane::ControlPlane;
use crate::control_plane::events::report_of;
use crate::control_plane::status::reached_a_broker;
use crate::timeouts::LOOKUP_TIMEOUT;
use crate::topology::{Event, KnownBrokers, Report, Source};

/// The minimum interval between probes, however many responses are rejected.
const MIN_INTERVAL: Duration = Duration::from_millis(250);

/// The answers of one listener's bootstrap servers.
type Answers = Vec<Result<Report, CallError>>;

/// Probes twice per refresh interval, and on request. `connector` is the one that sessions use.
/// Never returns.
pub(crate) async fn run(control_plane: &ControlPlane, connector: &Connector) {
    let mut were_silent = [false; 2];
    let mut has_login_failed = false;
    loop {
        sleep(MIN_INTERVAL).await;
        let interval = control_plane.refresh_interval.div_f32(2.0);
        let _ = timeout(interval, control_plane.topology.probe_now.notified()).await;
        let answers = tokio::join!(
            ask(control_plane, Source::ControlPlane, connector),
            ask(control_plane, Source::Session, connector)
        );
        let answers = [answers.0, answers.1];
        for (answers, was_silent) in answers.iter().zip(&mut were_silent) {
            report_silence(control_plane, answers, was_silent, connector).await;
        }
        let [own_answers, _] = &answers;
        report_login(control_plane, own_answers, &mut has_login_failed).await;
        let reports: Vec<Report> = answers.into_iter().flatten().flatten().collect();
        let reply = control_plane.handle(Event::Probe(&reports, KnownBrokers::Unchecked));
        if let Some(brokers) = reply.brokers_to_check {
            let known = check(brokers, connector).await;
            control_plane.handle(Event::Probe(&reports, known));
        }
    }
}

/// Asks the bootstrap servers that connections of this kind use, if that is possible and can tell
/// anything new.
async fn ask(control_plane: &ControlPlane, source: Source, connector: &Connector) -> Answers {
    let status = &control_plane.status;
    let topology = &control_plane.topology;
    let may_ask = match source {
        Source::ControlPlane => status.has_refreshed() && !status.is_degraded(),
        Source::Session => {
            topology.has_own_listener && control_plane.are_clients_anonymous.load(Relaxed)
        }
    };
    if !may_ask
        || topology
            .lock()
            .listener(source)
            .bootstraps_at_known_brokers()
    {
        return Vec::new();
    }
    let ask = async |to: &HostPort| {
        let deadline = deadline_in(LOOKUP_TIMEOUT);
        let mut link = match source {
            Source::ControlPlane => control_plane.open(to, deadline).await?,
            Source::Session => {
                control_plane
                    .open_without_login(connector, to, deadline)
                    .await?
            }
        };
        let metadata = link.brokers(deadline).await?;
        Ok(report_of(source, &link, &metadata))
    };
    let servers = control_plane.bootstrap_servers(source);
    let answers: Answers = join_all(servers.iter().map(ask)).await;
    // The health check of a busy replica does not reach these servers, but its clients will once it
    // is idle.
    for (to, answer) in servers.iter().zip(&answers) {
        match answer {
            Ok(_) => control_plane.ranking(source).restore(to),
            Err(_) => control_plane.ranking(source).demote(to),
        }
    }
    answers
}

/// Logs when the bootstrap servers stop answering although the cluster runs, and when they answer
/// again.
async fn report_silence(
    control_plane: &ControlPlane,
    answers: &Answers,
    was_silent: &mut bool,
    connector: &Connector,
) {
    let mut errors = answers.iter().map(|answer| answer.as_ref().err());
    let is_silent = errors.all(|error| error.is_some_and(|error| !reached_a_broker(error)));
    let is_new = is_silent && !*was_silent && control_plane.status.is_up();
    let brokers = control_plane.topology.lock().unclaimed_brokers();
    match answers.first() {
        Some(Err(error))
            if is_new && check(brokers, connector).await == KnownBrokers::Answering =>
        {
            *was_silent = true;
            tracing::warn!(
                %error,
                "no bootstrap server answers, although the known brokers do: this replica continues, but it \
                 cannot find the cluster after a restart; correct the bootstrap servers"
            );
        }
        Some(_) if !is_silent && std::mem::take(was_silent) => {
            tracing::info!("a bootstrap server answers again");
        }
        _ => {}
    }
}

/// Logs when sizegate's own login fails although its open connection still works, and when the
/// login works again.
async fn report_login(control_plane: &ControlPlane, answers: &Answers, has_failed: &mut bool) {
    // A failed refresh logs its own cause.
    if control_plane.sasl.load().is_none() || !control_plane.status.is_up() {
        return;
    }
    // If no bootstrap server was asked, one login is enough to test the credentials.
    let candidates = control_plane.candidates(Source::ControlPlane);
    let extra = if answers.is_empty()
        && let Some(to) = candidates.first()
    {
        Some(control_plane.open(to, deadline_in(LOOKUP_TIMEOUT)).await)
    } else {
        None
    };
    let errors = answers.iter().map(|answer| answer.as_ref().err());
    let mut errors = errors.chain(extra.iter().map(|opened| opened.as_ref().err()));
    let is_login = |error: &&CallError| matches!(error, CallError::Authentication { .. });
    if let Some(error) = errors.clone().flatten().find(is_login) {
        if !std::mem::replace(has_failed, true) {
            tracing::warn!(
                %error,
                "sizegate's own login fails on new connections: its open connections still work, but diverting and \
                 the claim check need new ones, and so does a restart; correct cluster.admin.sasl"
            );
        }
    } else if errors.any(|error| error.is_none()) && std::mem::take(has_failed) {
        tracing::info!("sizegate's own login works again");
    }
}

/// Tests whether any of these brokers answers ApiVersions, which needs no login.
async fn check(mut brokers: Vec<HostPort>, connector: &Connector) -> KnownBrokers {
    // All but the best are tried together, so that the answer does not take a second for each dead
    // broker.
    let others = brokers.split_off(brokers.len().min(1));
    let groups = [brokers, others]
        .into_iter()
        .filter(|group| !group.is_empty());
    let any_of = |group: Vec<HostPort>| {
        let connect = |to| Link::open_anonymously(connector, to).boxed();
        select_ok(group.into_iter().map(connect))
    };
    match timeout(LOOKUP_TIMEOUT, race(groups.collect(), any_of)).await {
        Ok(Ok(_)) => KnownBrokers::Answering,
        Ok(Err(_)) | Err(_) => KnownBrokers::Silent,
    }
}
