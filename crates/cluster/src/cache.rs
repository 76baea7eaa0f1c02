//! Holds the topics, the brokers and their limits, without I/O.

pub(crate) mod limits;
pub(crate) mod node;
pub(crate) mod registry;
pub(crate) mod topic;
