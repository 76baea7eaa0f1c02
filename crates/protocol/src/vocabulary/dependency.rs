//! The dependencies of offloading and diverting.

use std::sync::Arc;

use super::StoreKind;

/// A resource that sizegate needs to offload or divert a record. Each one fails and recovers
/// independently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Dependency {
    /// One of the claim check's stores.
    Store(StoreKind),
    /// The side topic of this name.
    SideTopic(Arc<str>),
    /// The settings of this topic, which the control plane reads.
    Settings(Arc<str>),
    /// sizegate's own memory.
    Memory,
}
