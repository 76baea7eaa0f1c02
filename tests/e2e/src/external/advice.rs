//! Tests the commands and messages that give advice, and verifies that the advice works.

pub(crate) mod applications;
pub(crate) mod check_cluster;
pub(crate) mod explain;
pub(crate) mod explain_clients;
pub(crate) mod frameworks;
mod large_records;
pub(crate) mod limits;
mod lower_bounds;
pub(crate) mod observe_mode;
pub(crate) mod probe;
mod recipes;
mod refusal_text;
pub(crate) mod remedies;
pub(crate) mod rollout;
pub(crate) mod scan;
pub(crate) mod suggest;
mod survey;
mod transactions;
