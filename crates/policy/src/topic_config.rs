//! Evaluates the `config` gate: the values to which a request may set the configs of topics and, if
//! a rule says so, of brokers. The caller supplies the cluster's state as [`KnownConfigs`].
//!
//! `change` models a request and its effect, `breach` compares that effect with a rule, and
//! `message` builds the refusal.
//!
//! Invariant: the check applies to the value that would be in force afterwards, including the value
//! inherited when an override is deleted. If that value cannot be read, the change is a breach, not
//! a pass. The message then asks for an explicit value, which can be checked without reading the
//! cluster.

mod breach;
mod change;
mod message;
#[cfg(test)]
mod tests;

pub use breach::{Breach, BreachKind, breaches, needs_cluster_configs};
pub(crate) use change::ValueAfterChange;
pub(crate) use change::value_after_change;
pub use change::{
    ConfigChange, ConfigOp, ConfigRequestKind, ConfigValue, GovernedKey, KnownConfigs, KnownValue,
    normalized,
};
pub use message::refusal;
pub(crate) use message::{TailFields, finish_refusal, key_name, state_violation};
