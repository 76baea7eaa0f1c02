//! Describes each failure and its next step, so that `/api/v1/status` and `explain` use the same
//! text.

use std::time::{Duration, SystemTime};

use sizegate_advice::explain::Outage;
use sizegate_config::Config;
use sizegate_protocol::text::counted;
use sizegate_protocol::vocabulary::StoreKind;
use sizegate_proxy::Shared;
use sizegate_telemetry::{Fault, SideTopicFault};

use super::failures::{Evidence, Failure, State, failures};
use crate::admin::{FailureKind, FailureView};

/// Describes the failures that affect producers, unless they have ended.
pub(super) fn outages(shared: &Shared, config: &Config, now: SystemTime) -> Vec<Outage> {
    let outage = |failure: &Failure| {
        let FailureView {
            name,
            title,
            cause,
            advice,
            topic,
            is_failing,
            ..
        } = view(failure, shared, config);
        let age = age_text(failure.age);
        Outage {
            dependency: failure.fault.dependency(),
            subject: format!("the {}", subject(&failure.fault, &name)),
            report: format!("{title}. Cause: {cause}. Last failure: {age} ago. {advice}"),
            topic,
            cause,
            is_failing,
        }
    };
    let mut open = failures(shared, config, now);
    open.retain(|it| it.state.is_open() && it.is_write());
    // An answer reports each part's first outage.
    open.sort_by_key(|it| it.state != State::Failing);
    open.iter().map(outage).collect()
}

/// Describes a failure for the status.
pub(super) fn view(failure: &Failure, shared: &Shared, config: &Config) -> FailureView {
    let (kind, name) = match &failure.fault {
        Fault::Store(store) => (FailureKind::Store, address(*store, config)),
        Fault::SideTopic(name, _) => (FailureKind::SideTopic, name.to_string()),
        Fault::SettingsUnread(name) => (FailureKind::Settings, name.to_string()),
        Fault::NoMemory => (FailureKind::Memory, "memory.limit".to_owned()),
    };
    let mut view = FailureView {
        kind,
        title: title(failure, &name),
        name,
        cause: failure.cause.clone(),
        advice: advice(&failure.fault, shared.commands.sizegate_arguments()),
        is_failing: failure.state == State::Failing,
        is_untried: failure.state == State::Untried,
        is_write: failure.is_write(),
        operation: None,
        topic: None,
        client_id: None,
        software: None,
        error_code: None,
        batches: 0,
        last_at: failure.last_at,
    };
    match &failure.evidence {
        Evidence::Requests(operation) => view.operation = Some(*operation),
        Evidence::Batches {
            topic,
            client_id,
            software,
            error_code,
            count,
        } => {
            view.topic = Some(topic.clone());
            view.client_id = Some(client_id.clone());
            view.software = Some(software.clone());
            view.error_code = Some(*error_code);
            view.batches = *count;
        }
    }
    view
}

fn address(store: StoreKind, config: &Config) -> String {
    let uri = config.claim_check.as_ref().and_then(|claim| match store {
        StoreKind::Age => Some(&claim.store),
        StoreKind::Reference => claim.reference_store.as_ref().map(|it| &it.uri),
    });
    uri.map_or_else(|| store.config_key().to_owned(), ToString::to_string)
}

/// Names the component that failed, without an article.
fn subject(fault: &Fault, name: &str) -> String {
    match fault {
        Fault::Store(StoreKind::Age) => format!("object store {name}"),
        Fault::Store(StoreKind::Reference) => format!("reference store {name}"),
        Fault::SideTopic(..) => format!("side topic {name}"),
        Fault::SettingsUnread(_) => format!("settings of {name}"),
        Fault::NoMemory => "memory for large records".to_owned(),
    }
}

fn title(failure: &Failure, name: &str) -> String {
    let predicate = match (failure.state, &failure.fault) {
        (State::Failing, Fault::SettingsUnread(_)) => "cannot be read",
        (State::Failing, Fault::NoMemory) => "is exhausted",
        (State::Failing, _) => "is failing",
        (State::Untried, Fault::NoMemory) => "was exhausted, and has not been needed since",
        (State::Untried, _) => "has failed, and has not been tried since",
        (State::Succeeded, Fault::NoMemory) => "was exhausted, but a later write succeeded",
        (State::Succeeded, _) => "has failed, but a later write succeeded",
        (State::Repaired | State::Unused, Fault::SettingsUnread(_)) => {
            "could not be read, but that has ended"
        }
        (State::Repaired, Fault::SideTopic(_, SideTopicFault::Missing)) => {
            "was missing, but now exists"
        }
        (State::Repaired, _) => "has failed, but has been repaired",
        (State::Unused, _) => "has failed, but is no longer needed",
    };
    format!("The {} {predicate}", subject(&failure.fault, name))
}

fn advice(fault: &Fault, arguments: &str) -> String {
    let check = format!("`sizegate check --cluster{arguments}`");
    match fault {
        Fault::Store(_) => {
            format!(
                "Run `sizegate claim doctor{arguments}`, which tests the store and names the cure."
            )
        }
        Fault::SideTopic(_, SideTopicFault::Missing) => {
            format!("Create the side topic with the command that {check} prints.")
        }
        Fault::SideTopic(_, SideTopicFault::Compacted) => {
            "Set the side topic's `cleanup.policy` to `delete`.".to_owned()
        }
        Fault::SideTopic(_, SideTopicFault::Refused) => format!(
            "Check that the login in `cluster.admin` may write to the side topic, and run {check}."
        ),
        Fault::SideTopic(_, SideTopicFault::Unavailable) => format!(
            "Check that the side topic's partitions have a leader and enough in-sync replicas, and run {check}."
        ),
        Fault::SettingsUnread(_) => {
            format!("Check the login in `cluster.admin` and the brokers, and run {check}.")
        }
        Fault::NoMemory => {
            "Raise the memory limit, or send fewer large records at once.".to_owned()
        }
    }
}

fn age_text(age: Duration) -> String {
    match age.as_secs() {
        seconds @ ..120 => counted(seconds, "second"),
        seconds @ 120..7_200 => counted(seconds / 60, "minute"),
        seconds => counted(seconds / 3_600, "hour"),
    }
}
