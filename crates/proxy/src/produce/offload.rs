//! Offloads large values.

pub(crate) mod permissions;
pub(crate) mod upload;
