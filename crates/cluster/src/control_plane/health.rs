//! Checks that some broker can serve clients, by connecting the way a client's session does.
//!
//! A broker is usable if it answers ApiVersions, offers Metadata and, once its id is known, has an
//! address at this proxy for clients. No login is needed.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use sizegate_config::HostPort;
use sizegate_net::{Connector, deadline_in, race};
use tokio::time::{sleep, timeout};

use crate::client::call_error::CallError;
use crate::client::link::Link;
use crate::client::responses::{METADATA_VERSIONS, METADATA_WITH_PERMISSIONS};
use crate::clock;
use crate::control_plane::ControlPlane;
use crate::control_plane::health_state::HealthError;
use crate::timeouts::CHECK_TIMEOUT;
use crate::topology::Source;

/// The interval between checks while a broker is usable.
const INTERVAL: Duration = Duration::from_secs(5);
/// The interval between checks while no broker is usable.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum interval between checks, however often one is requested.
const MIN_INTERVAL: Duration = Duration::from_millis(200);
/// The lifetime of a broker list that only responses to clients confirm. A replica that is not
/// ready gets no clients, so it could never learn that such a list is obsolete.
const BROKER_LIST_TTL: Duration = Duration::from_mins(1);

/// Checks the brokers periodically. `connector` is the one that sessions use. Never returns.
pub(crate) async fn run(control_plane: &ControlPlane, connector: &Connector) {
    loop {
        let result = check(control_plane, connector).await;
        let interval = if result.is_ok() {
            INTERVAL
        } else {
            RETRY_INTERVAL
        };
        record(control_plane, result);
        sleep(MIN_INTERVAL).await;
        let _ = timeout(interval, control_plane.health.check_now.notified()).await;
    }
}

async fn check(control_plane: &ControlPlane, connector: &Connector) -> Result<(), HealthError> {
    let text = |errors| CallError::combine(errors).to_string();
    // If the control plane has credentials or a listener of its own, the clients' listener is
    // assumed to require a login.
    let found = if control_plane.sasl.load().is_some() || control_plane.topology.has_own_listener {
        find_before_login(control_plane, connector).await
    } else {
        find_anonymously(control_plane, connector).await
    };
    // Only a broker that is still being tested stays trusted.
    control_plane
        .anonymous_broker
        .forget_if(|trusted| found.as_ref().ok() != Some(trusted));
    let found = found.map_err(|errors| HealthError::Unreachable(text(errors)))?;
    match addressable_brokers(control_plane)? {
        Some(addresses) if !addresses.contains(&found) => {
            let answered = race(addresses, |to| Link::open_anonymously(connector, to)).await;
            answered
                .map(drop)
                .map_err(|errors| HealthError::NotAsAdvertised(text(errors)))
        }
        _ => Ok(()),
    }
}

/// Finds a broker that answers ApiVersions. If it is not known to serve Metadata, the control plane
/// logs in to rank the candidates.
async fn find_before_login(
    control_plane: &ControlPlane,
    connector: &Connector,
) -> Result<HostPort, Vec<CallError>> {
    let link = race(control_plane.candidates(Source::Session), |to| {
        Link::open_anonymously(connector, to)
    })
    .await?;
    let found = link.peer().clone();
    note_versions(control_plane, &link);
    control_plane.ranking(Source::Session).prefer(&found);
    if !control_plane.topology.has_own_listener
        && control_plane.status.is_up()
        && !control_plane
            .ranking(Source::ControlPlane)
            .is_confirmed(&found)
    {
        // The next refresh reports a failure.
        let ranked = control_plane.open_best(
            control_plane.candidates(Source::Session),
            deadline_in(CHECK_TIMEOUT),
        );
        let _ = ranked.await;
    }
    Ok(found)
}

/// Finds a broker that serves Metadata without a login, or else one that answers ApiVersions. A
/// request that is paused counts as a close, so it never keeps a broker trusted.
async fn find_anonymously(
    control_plane: &ControlPlane,
    connector: &Connector,
) -> Result<HostPort, Vec<CallError>> {
    let request_metadata = async |to: HostPort| {
        let deadline = deadline_in(CHECK_TIMEOUT);
        let request = async {
            let mut link = control_plane
                .open_without_login(connector, &to, deadline)
                .await?;
            note_versions(control_plane, &link);
            let metadata = link.brokers(deadline).await?;
            control_plane
                .learn_nodes(&link, &metadata)
                .map(|()| metadata)
        };
        let metadata = request.await;
        // A slow or unusual answer says nothing about logins.
        if let Err(error) = &metadata
            && error.failed_at_metadata().is_none()
        {
            control_plane
                .anonymous_broker
                .forget_if(|trusted| *trusted == to);
        }
        Ok((to, metadata?))
    };
    // A listener that requires a login logs each request as a failed one, so no further address is
    // tried.
    let candidates = if control_plane.status.is_degraded() {
        control_plane.candidates(Source::ControlPlane)
    } else {
        control_plane.candidates(Source::Session)
    };
    let errors = match control_plane
        .find_serving(candidates, request_metadata)
        .await
    {
        Ok((found, metadata)) => {
            control_plane.anonymous_broker.record(&found, &metadata);
            return Ok(found);
        }
        Err(errors) => errors,
    };
    // A server that closes the connection may still serve clients that log in. One that hangs
    // serves no client.
    let closed = errors.iter().find_map(CallError::closed_at_metadata);
    let mut failed = errors.iter().filter_map(CallError::failed_at_metadata);
    let Some(found) = closed.or_else(|| failed.next()).cloned() else {
        return Err(errors);
    };
    control_plane
        .ranking(Source::ControlPlane)
        .fall_back_to(&found);
    Ok(found)
}

/// Records which requests sizegate may send on clients' connections.
fn note_versions(control_plane: &ControlPlane, link: &Link) {
    let (oldest, _) = METADATA_VERSIONS;
    let offers = |version| link.supports(ApiKey::Metadata, version);
    let hides_permissions = offers(oldest) && !offers(METADATA_WITH_PERMISSIONS);
    control_plane
        .health
        .hides_permissions
        .store(hides_permissions, Relaxed);
}

/// Returns the addresses of the brokers that clients can be sent to, or `None` if no current list
/// is known.
pub(crate) fn addressable_brokers(
    control_plane: &ControlPlane,
) -> Result<Option<Vec<HostPort>>, HealthError> {
    let (named_at, node_ids, brokers) = {
        let topology = control_plane.topology.lock();
        (
            topology.named_at(),
            topology.node_ids().to_vec(),
            topology.listener(Source::Session).brokers(),
        )
    };
    let was_named = named_at.is_some_and(|at| clock::since(at) < BROKER_LIST_TTL);
    if !(was_named || control_plane.status.is_up()) || node_ids.is_empty() {
        return Ok(None);
    }
    if !node_ids
        .iter()
        .any(|id| control_plane.status.has_address(*id))
    {
        return Err(HealthError::OutsideNodeIds(node_ids));
    }
    let is_addressable = |id: &i32| node_ids.contains(id) && control_plane.status.has_address(*id);
    let addressable = brokers.into_iter().filter(|(id, _)| is_addressable(id));
    let addresses = Vec::from_iter(addressable.map(|(_, address)| address));
    // A refresh confirms the ids, but not the addresses of another listener.
    let is_current = was_named || !control_plane.topology.has_own_listener;
    Ok((is_current && !addresses.is_empty()).then_some(addresses))
}

fn record(control_plane: &ControlPlane, result: Result<(), HealthError>) {
    if result.is_ok() && matches!(*control_plane.health.lock(), Some(Err(_))) {
        control_plane.health.recovered_at.set(clock::now());
    }
    let before = control_plane.health.lock().replace(result.clone());
    match (before, result) {
        (Some(Err(_)), Ok(())) => {
            tracing::info!("a broker is usable again")
        }
        (Some(Ok(())), Err(reason)) | (None, Err(reason @ HealthError::NotAsAdvertised(_))) => {
            tracing::error!("not ready: {reason}")
        }
        // With credentials only a refresh can tell that the brokers have changed.
        (_, Err(HealthError::OutsideNodeIds(_) | HealthError::NotAsAdvertised(_)))
            if control_plane.status.is_older_than(INTERVAL) => {}
        _ => return,
    }
    control_plane.refresh_now.notify_one();
}
