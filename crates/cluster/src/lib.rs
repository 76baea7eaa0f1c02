//! The control plane: sizegate's own Kafka client, and its cache of the cluster's brokers, topics and size limits.
//!
//! [`Cluster::run`] polls Metadata and DescribeConfigs on a thread of its own, and sessions look up on demand whatever
//! the cache lacks. A cache lookup takes one short lock, and reading a topic's limits takes none. The same client reads
//! stored batches ([`TopicReader`]), writes sizegate's own records ([`Producer`]), and sends the one-off requests of
//! commands such as `check --cluster`, `align` and `probe`.
//!
//! Invariants: nothing in this crate refuses a client or delays it for longer than [`LOOKUP_TIMEOUT`], and every cached
//! value carries the time at which its request was sent.

#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        clippy::expect_used,
        clippy::panic,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects,
        clippy::string_slice,
        clippy::unreachable,
        clippy::todo,
        reason = "tests"
    )
)]

mod access;
mod address_history;
mod alter;
mod anonymous;
mod atomic_instant;
mod bootstrap_probe;
mod brokers;
mod call_error;
mod clock;
mod cluster_session;
mod compat;
mod connection;
mod control_plane;
mod credentials;
mod degradation;
mod describe;
mod describe_configs_v0;
mod events;
mod frame_limit;
mod generation;
mod handle;
mod health;
mod health_state;
mod identity;
mod limits;
mod link;
mod lookup;
mod lookup_queue;
mod newer_apis;
mod node;
mod poll;
mod probe;
mod producer;
mod ranking;
mod reader;
mod registry;
mod rejections;
mod responses;
mod sasl;
mod scram;
mod shape;
mod status;
mod survey;
mod tasks;
#[cfg(test)]
mod tests;
mod timeouts;
mod topic;
mod topic_configs;
mod topology;

pub use alter::{AlterFailure, TopicConfigChange};
pub use call_error::CallError;
pub use cluster_session::ClusterSession;
pub use degradation::{Degradation, DegradationCause, DisabledFeature};
pub use handle::Cluster;
pub use limits::{LearnedLimit, Origin, TopicLimit};
pub use link::Link;
pub use lookup::{LimitsError, Lookup, TopicName};
pub use node::Node;
pub use probe::ProbeResponse;
pub use producer::{NewRecord, PendingWrite, Producer, RecordLocation, WriteError};
pub use reader::{Batches, Position, ReadError, ScannedBatch, StoredBatch, TopicReader, TopicScan};
pub use status::Status;
pub use survey::TopicSelection;
pub use timeouts::LOOKUP_TIMEOUT;
pub use topic::Topic;
