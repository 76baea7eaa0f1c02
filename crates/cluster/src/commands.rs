//! Sends the one-off requests of commands such as `check --cluster`, `align` and `probe`.

pub(crate) mod access;
pub(crate) mod alter;
pub(crate) mod newer_apis;
pub(crate) mod scratch;
pub(crate) mod survey;
