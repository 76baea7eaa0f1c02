//! Decides what is failing. The status, the page's alerts and `explain` only show the result.
//!
//! One rule ends every failure. A successful write or a visible repair ends it at once. Otherwise,
//! it stops counting after [`QUIET_TIME`] without a recurrence, unless its cause is seen to persist.

use std::time::{Duration, SystemTime};

use sizegate_cluster::Cluster;
use sizegate_config::{Config, Mode};
use sizegate_policy::Policy;
use sizegate_policy::settings::SettingsLookup;
use sizegate_protocol::vocabulary::StoreOperation;
use sizegate_proxy::Shared;
use sizegate_telemetry::{FailedRequest, FailedWrite, Fault, SideTopicFault};

/// The time without a recurrence after which a failure no longer counts. Clients retry within
/// seconds.
const QUIET_TIME: Duration = Duration::from_mins(1);

/// A failure of one part, for one topic and client or for one store operation.
pub(super) struct Failure {
    pub fault: Fault,
    pub cause: String,
    pub evidence: Evidence,
    pub last_at: SystemTime,
    /// The time since `last_at`.
    pub age: Duration,
    pub state: State,
}

/// The work that has failed.
pub(super) enum Evidence {
    Batches {
        topic: String,
        client_id: String,
        software: String,
        error_code: i16,
        count: u64,
    },
    Requests(StoreOperation),
}

/// The state of a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// The failure is recent, or its cause persists.
    Failing,
    /// The failure has not recurred, but nothing shows that the part works again.
    Untried,
    /// The part has accepted a write since the failure.
    Succeeded,
    /// No write has tested the part, but the cause is gone.
    Repaired,
    /// The topic was deleted, or its rules no longer use the part.
    Unused,
}

/// The state of a fault's cause, as far as the proxy can see it.
enum Cause {
    Persists,
    Gone,
    Unknown,
}

impl State {
    /// Returns the state of a failure that no write has ended.
    fn of(is_used: bool, cause: Cause, age: Duration) -> Self {
        match cause {
            _ if !is_used => Self::Unused,
            Cause::Gone => Self::Repaired,
            Cause::Unknown if age >= QUIET_TIME => Self::Untried,
            Cause::Unknown | Cause::Persists => Self::Failing,
        }
    }

    /// Returns whether nothing shows that the failure has ended.
    pub(super) const fn is_open(self) -> bool {
        matches!(self, Self::Failing | Self::Untried)
    }
}

impl Failure {
    /// Returns whether producers are affected. Otherwise, only consumers are.
    pub(super) fn is_write(&self) -> bool {
        matches!(
            self.evidence,
            Evidence::Batches { .. } | Evidence::Requests(StoreOperation::Put)
        )
    }
}

/// The proxy's state at one time.
struct Observer<'a> {
    cluster: &'a Cluster,
    policy: &'a Policy,
    is_enforcing: bool,
    now: SystemTime,
}

/// Lists the failed batches, newest first, and then the stores' failed operations.
pub(super) fn failures(shared: &Shared, config: &Config, now: SystemTime) -> Vec<Failure> {
    let observer = Observer {
        cluster: &shared.cluster,
        policy: &shared.policy.load(),
        is_enforcing: config.mode == Mode::Enforce,
        now,
    };
    let writes = shared.failed_writes.list().into_iter();
    let requests = shared.metrics.claims().failed_requests().into_iter();
    writes
        .map(|write| observer.of_batches(write))
        .chain(requests.map(|request| observer.of_request(request)))
        .collect()
}

impl Observer<'_> {
    fn of_batches(&self, mut write: FailedWrite) -> Failure {
        // A write to a topic that has just been deleted times out.
        if let Fault::SideTopic(name, SideTopicFault::Unavailable) = &write.fault
            && self.is_deleted(name, &write)
        {
            write.fault = Fault::SideTopic(name.clone(), SideTopicFault::Missing);
        }
        let age = self.now.duration_since(write.last_at).unwrap_or_default();
        let state = if write.has_succeeded {
            State::Succeeded
        } else {
            State::of(self.is_used(&write), self.cause(&write), age)
        };
        Failure {
            fault: write.fault,
            cause: write.cause,
            evidence: Evidence::Batches {
                topic: write.topic.to_string(),
                client_id: write.client_id,
                software: write.software,
                error_code: write.error_code,
                count: write.batches,
            },
            last_at: write.last_at,
            age,
            state,
        }
    }

    fn of_request(&self, request: FailedRequest) -> Failure {
        let age = self.now.duration_since(request.at).unwrap_or_default();
        let mut rules = self.policy.rules().iter();
        let is_used = request.operation != StoreOperation::Put
            || rules.any(|rule| rule.offloading().is_some());
        Failure {
            fault: Fault::Store(request.store),
            cause: format!(
                "{} requests fail with a {} error",
                request.operation, request.outcome
            ),
            evidence: Evidence::Requests(request.operation),
            last_at: request.at,
            age,
            state: State::of(is_used, Cause::Unknown, age),
        }
    }

    /// Returns whether the topic's next large record may need the part that has failed.
    fn is_used(&self, write: &FailedWrite) -> bool {
        let topic = &write.topic;
        let offloads = self.policy.may_offload(topic).is_some();
        let side_topics = self.policy.side_topics_in_use(topic);
        let is_needed = match &write.fault {
            Fault::Store(_) => offloads,
            Fault::SideTopic(name, _) => side_topics.contains(&**name),
            Fault::SettingsUnread(_) | Fault::NoMemory => offloads || !side_topics.is_empty(),
        };
        self.is_enforcing && is_needed && !self.is_deleted(topic, write)
    }

    /// Returns whether a refresh after a failure has not found a topic.
    fn is_deleted(&self, topic: &str, write: &FailedWrite) -> bool {
        self.cluster.topic(topic).is_none() && self.is_refreshed_since(write)
    }

    fn cause(&self, write: &FailedWrite) -> Cause {
        let cluster = self.cluster;
        match &write.fault {
            Fault::SideTopic(name, SideTopicFault::Missing) => match cluster.topic(name) {
                None => Cause::Persists,
                Some(topic) if is_since(topic.limits_age(), write) => Cause::Gone,
                Some(_) if self.is_refreshed_since(write) => Cause::Gone,
                // The cache keeps a deleted topic until the next refresh.
                Some(_) => Cause::Unknown,
            },
            Fault::SideTopic(name, SideTopicFault::Compacted) => {
                match cluster.settings(name).compacts() {
                    Some(true) => Cause::Persists,
                    Some(false) => Cause::Gone,
                    None => Cause::Unknown,
                }
            }
            Fault::SideTopic(_, SideTopicFault::Refused) if cluster.lacks_login() => {
                Cause::Persists
            }
            Fault::SettingsUnread(name) if self.has_read_settings(name, write) => Cause::Gone,
            Fault::SettingsUnread(_) => Cause::Persists,
            Fault::Store(_)
            | Fault::NoMemory
            | Fault::SideTopic(_, SideTopicFault::Refused | SideTopicFault::Unavailable) => {
                Cause::Unknown
            }
        }
    }

    /// Returns whether the control plane has looked up a topic's settings after a failure.
    fn has_read_settings(&self, name: &str, write: &FailedWrite) -> bool {
        match self.cluster.topic(name) {
            Some(topic) if !matches!(topic.settings(), SettingsLookup::Denied(_)) => {
                is_since(topic.limits_age(), write)
            }
            // No batch waits for the settings of a topic that is gone or denied.
            _ => self.is_refreshed_since(write),
        }
    }

    fn is_refreshed_since(&self, write: &FailedWrite) -> bool {
        is_since(self.cluster.status().refresh_age, write)
    }
}

/// Returns whether a read of this age is later than a failure.
fn is_since(read_age: Option<Duration>, write: &FailedWrite) -> bool {
    read_age.is_some_and(|age| age < write.last_at.elapsed().unwrap_or_default())
}
