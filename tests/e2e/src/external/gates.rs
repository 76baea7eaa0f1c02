//! Tests the limits and the actions that enforce them.

pub(crate) mod batch;
pub(crate) mod codecs;
pub(crate) mod divert;
pub(crate) mod invariants;
pub(crate) mod learned_limits;
pub(crate) mod message_sets;
pub(crate) mod near_limit;
pub(crate) mod observe;
pub(crate) mod redrive;
pub(crate) mod refusal_cost;
pub(crate) mod side_topics;
pub(crate) mod topic_config_clients;
pub(crate) mod topic_configs;
