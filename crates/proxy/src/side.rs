//! The side topics that receive diverted copies.

pub(crate) mod permissions;
pub(crate) mod writer;
