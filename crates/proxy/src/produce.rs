//! Handles Produce.

pub(crate) mod dry_run;
pub(crate) mod explain;
pub(crate) mod lookups;
pub(crate) mod offload;
pub(crate) mod oversized;
pub(crate) mod queue;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod streaming;
pub(crate) mod verdict;
