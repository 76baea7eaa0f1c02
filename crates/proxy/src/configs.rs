//! Handles the requests that set topic and broker configs.

pub(crate) mod governed;
pub(crate) mod handler;
