//! Tests with real clients, and comparisons with a direct connection to the broker.

pub(crate) mod broker_errors;
pub(crate) mod defaults;
pub(crate) mod differential;
pub(crate) mod early_flush;
pub(crate) mod example;
pub(crate) mod java;
pub(crate) mod libraries;
pub(crate) mod neighbours;
pub(crate) mod refusals;
pub(crate) mod transparency;
pub(crate) mod without_acks;
