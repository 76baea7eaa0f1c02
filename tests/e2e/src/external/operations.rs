//! Tests deployment, reloading, memory, and changes to the cluster.

pub(crate) mod availability;
pub(crate) mod broker_ports;
mod commands;
pub(crate) mod deploy;
pub(crate) mod inputs;
pub(crate) mod memory;
pub(crate) mod neighbours;
pub(crate) mod older_brokers;
pub(crate) mod own_addresses;
pub(crate) mod reload;
mod seccomp;
pub(crate) mod soak;
pub(crate) mod test_support;
