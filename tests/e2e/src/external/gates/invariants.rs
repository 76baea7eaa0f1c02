//! A rule applies to every batch that a broker would store, even if the control plane's view of the topic or its
//! partitions is missing, stale or from a lagging broker.

pub(super) mod live;
mod stress;
