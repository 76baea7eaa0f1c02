//! The parts on which offloading and diverting depend.

use std::sync::Arc;

use super::StoreKind;

/// A part without which sizegate cannot move a large record. Each one fails and recovers on its
/// own.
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
