//! The side topics that receive diverted copies.

pub(crate) mod facts;
pub(crate) mod writer;
