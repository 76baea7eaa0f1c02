//! Divides the memory limit, and accounts for the memory in use.

pub(crate) mod budget;
pub(crate) mod large_buffers;
pub(crate) mod pool;
pub(crate) mod resources;
