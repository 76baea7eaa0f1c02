//! Decides what is failing. The status, the page's alerts and `explain` only show the result.
//!
//! | Part | Its failure ends when |
//! |---|---|
//! | A store | it accepts a write, a request of the failing operation succeeds there, or offloading ends |
//! | A side topic | it accepts a write, or the control plane finds that the cause is gone |
//! | A topic's settings | the control plane reads them, or finds that the topic is gone |
//! | Memory | no batch has failed for lack of it for [`MEMORY_QUIET_TIME`] |

use std::time::{Duration, SystemTime};

use sizegate_cluster::Cluster;
use sizegate_policy::settings::SettingsLookup;
use sizegate_protocol::vocabulary::StoreOperation;
use sizegate_proxy::Shared;
use sizegate_telemetry::{FailedRequest, FailedWrite, Fault, SideTopicFault};

/// The time without a failed batch after which a shortage of memory has ended. Producers retry
/// within seconds.
const MEMORY_QUIET_TIME: Duration = Duration::from_mins(1);

/// A failure of one part, for one topic and client or for one store operation.
pub(super) struct Failure {
    pub fault: Fault,
    pub cause: String,
    pub evidence: Evidence,
    pub last_at: SystemTime,
    pub state: State,
}

/// The work that has failed.
pub(super) enum Evidence {
    Batches {
        topic: String,
        client_id: String,
        software: String,
        count: u64,
    },
    Requests(StoreOperation),
}

/// The state of a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// Nothing shows that the part works again.
    Failing,
    /// The part has accepted a write since the failure.
    Succeeded,
    /// No write has tested the part, but the cause is gone.
    Disproved,
}

impl Failure {
    /// Returns whether producers are affected. Otherwise, only consumers are.
    pub(super) fn is_write(&self) -> bool {
        matches!(
            self.evidence,
            Evidence::Batches { .. } | Evidence::Requests(StoreOperation::Put)
        )
    }

    fn of_batches(write: FailedWrite, cluster: &Cluster) -> Self {
        let age = write.last_at.elapsed().unwrap_or_default();
        let state = if write.has_succeeded {
            State::Succeeded
        } else if is_disproved(&write.fault, age, cluster) {
            State::Disproved
        } else {
            State::Failing
        };
        Self {
            fault: write.fault,
            cause: write.cause,
            evidence: Evidence::Batches {
                topic: write.topic.to_string(),
                client_id: write.client_id,
                software: write.software,
                count: write.batches,
            },
            last_at: write.last_at,
            state,
        }
    }

    fn of_request(request: FailedRequest) -> Self {
        Self {
            fault: Fault::Store(request.store),
            cause: format!(
                "{} requests fail with a {} error",
                request.operation, request.outcome
            ),
            evidence: Evidence::Requests(request.operation),
            last_at: request.at,
            state: State::Failing,
        }
    }
}

/// Lists the failed batches, newest first, and then the stores' failing operations.
pub(super) fn failures(shared: &Shared) -> Vec<Failure> {
    let policy = shared.policy.load();
    let mut writes = shared.failed_writes.list();
    // Omit the parts that are unused since a reload, because no write will ever end their failures.
    writes.retain(|write| match &write.fault {
        Fault::SideTopic(name, _) => policy.is_own_topic(name),
        Fault::Store(_) => policy.may_offload(&write.topic).is_some(),
        Fault::SettingsUnread(_) | Fault::NoMemory => true,
    });
    let batches = writes
        .into_iter()
        .map(|write| Failure::of_batches(write, &shared.cluster));
    let mut requests = shared.metrics.claims().failed_requests();
    let offloads = policy
        .rules()
        .iter()
        .any(|rule| rule.offloading().is_some());
    requests.retain(|request| offloads || request.operation != StoreOperation::Put);
    batches
        .chain(requests.into_iter().map(Failure::of_request))
        .collect()
}

/// Returns whether the proxy knows that the cause of a fault of this age is gone.
fn is_disproved(fault: &Fault, age: Duration, cluster: &Cluster) -> bool {
    let is_later = |read_age: Option<Duration>| read_age.is_some_and(|it| it < age);
    match fault {
        Fault::SideTopic(name, SideTopicFault::Missing) => cluster.topic(name).is_some(),
        Fault::SideTopic(name, SideTopicFault::Compacted) => {
            cluster.settings(name).compacts() == Some(false)
        }
        Fault::SettingsUnread(name) => match cluster.topic(name) {
            Some(topic) if !matches!(topic.settings(), SettingsLookup::Denied(_)) => {
                is_later(topic.limits_age())
            }
            // No batch waits for the settings of a topic that is gone or denied.
            _ => is_later(cluster.status().refresh_age),
        },
        Fault::NoMemory => age >= MEMORY_QUIET_TIME,
        Fault::Store(_)
        | Fault::SideTopic(_, SideTopicFault::Refused | SideTopicFault::Unavailable) => false,
    }
}
