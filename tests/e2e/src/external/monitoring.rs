//! Tests the admin server, metrics, dashboards, and the detection of client problems.

pub(crate) mod access;
pub(crate) mod api;
mod audit;
pub(crate) mod consumers;
pub(crate) mod dashboards;
pub(crate) mod lingering;
pub(crate) mod metrics;
pub(crate) mod refusal_topic;
mod request_log;
mod senders;
