//! The response types of `/api/v1/status`.

use std::time::SystemTime;

use serde::Serialize;
use sizegate_protocol::text::as_rfc3339;
use sizegate_protocol::vocabulary::StoreOperation;
use sizegate_telemetry::BlockedPartition;

/// The status of this replica.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct StatusView {
    /// The version of sizegate.
    pub version: &'static str,
    /// The replica's name: its host name and admin port.
    pub instance: String,
    /// `enforce` or `observe`.
    pub mode: &'static str,
    /// The fraction of a limit above which a size counts as near the limit.
    pub near_limit: f64,
    /// The reasons from [`super::Readiness`]. Empty if the replica is ready.
    pub why_not_ready: Vec<String>,
    /// The state of the control plane.
    pub control_plane: ControlPlaneView,
    /// The last reload, or `None` if there has been none since startup.
    pub reload: Option<ReloadView>,
    /// The number of open client connections.
    pub connections: u64,
    /// The bytes of requests and responses that are currently buffered.
    pub held_bytes: u64,
    /// `memory.budget`.
    pub memory_budget_bytes: u64,
    /// The number of times that a connection has waited for memory since startup.
    pub memory_waits: u64,
    /// Every degraded state in which the replica still serves clients, one sentence each. `/readyz`
    /// lists them too.
    pub notes: Vec<String>,
    /// The notes that no other field of the API describes.
    pub warnings: Vec<String>,
    /// The features that are off because the control plane cannot log in; `None` if all are on.
    pub degraded: Option<sizegate_cluster::Degradation>,
    /// The failures of the parts on which offloading and diverting depend.
    pub failures: Vec<FailureView>,
    /// The arguments that point a command at this proxy's configuration.
    pub command_arguments: String,
    /// The facts that only the list of problems shows.
    #[serde(skip)]
    pub conditions: Conditions,
}

/// The states that have no field of their own in the API.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Conditions {
    /// The description of a bootstrap server that belongs to another cluster.
    pub bootstrap_disagreement: Option<String>,
    /// The description of the last change of the cluster's id.
    pub cluster_change: Option<String>,
    /// The partitions that will not move on by themselves, longest wait first.
    pub blocked: Vec<BlockedPartition>,
    /// The time at which the listener's own certificate expired, if it has.
    pub certificate_expired_at: Option<SystemTime>,
}

/// The state of the control plane, which reads topics and limits from the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ControlPlaneView {
    /// Whether the last refresh succeeded.
    pub is_up: bool,
    /// The error of the last refresh.
    pub error: Option<String>,
    /// The missing permissions and the ACL that grants them.
    pub missing_rights: Option<String>,
    /// The brokers outside `listener.node_ports.node_ids`, one sentence each.
    pub brokers_outside: Vec<String>,
    /// The time since the limits were last read, or `None` before the first read.
    pub limits_age_seconds: Option<u64>,
    /// The number of known brokers.
    pub brokers: usize,
    /// The number of known topics.
    pub topics: usize,
}

/// The result of a configuration reload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ReloadView {
    /// The time of the reload.
    #[serde(serialize_with = "as_rfc3339")]
    pub at: SystemTime,
    /// The errors, one per line, if the reload failed and the last valid configuration remains
    /// active.
    pub error: Option<String>,
    /// The changed keys that take effect only after a restart.
    pub needs_restart: Vec<String>,
}

/// The kind of a part on which offloading or diverting depends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// The object store or the reference store.
    Store,
    /// A side topic.
    SideTopic,
    /// A topic's settings.
    Settings,
    /// sizegate's own memory.
    Memory,
}

/// The failed batches of one topic and client, or the failing requests of one store operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FailureView {
    /// The kind of the part that failed.
    pub kind: FailureKind,
    /// The store's address, the topic, or `memory.limit`.
    pub name: String,
    /// The part and its state, in a sentence without a full stop.
    pub title: String,
    /// The cause of the last failure.
    pub cause: String,
    /// The next step.
    pub advice: String,
    /// Whether the failure has recurred within a minute, or its cause is known to persist.
    pub is_failing: bool,
    /// Whether the failure no longer counts, although nothing shows that it has ended.
    pub is_untried: bool,
    /// Whether writes fail. Otherwise, reads do.
    pub is_write: bool,
    /// The store operation; `None` for batches.
    pub operation: Option<StoreOperation>,
    /// The topic of the batches; `None` for a store operation.
    pub topic: Option<String>,
    /// The client id of the batches; `None` for a store operation.
    pub client_id: Option<String>,
    /// The client's library, `name/version`; `None` for a store operation.
    pub software: Option<String>,
    /// The error with which the last batch was answered; `None` for a store operation.
    pub error_code: Option<i16>,
    /// The number of failed batches.
    pub batches: u64,
    /// The time of the last failure.
    #[serde(serialize_with = "as_rfc3339")]
    pub last_at: SystemTime,
}
