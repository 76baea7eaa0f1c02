//! Tests families: main topics with their retry and dead-letter topics.

pub(crate) mod align;
mod compression;
pub(crate) mod connect_dead_letters;
pub(crate) mod exemption;
pub(crate) mod limits;
mod named_after_applications;
pub(crate) mod records;
pub(crate) mod spring_chain;
pub(crate) mod topics;
mod undeclared;
mod unlisted;
