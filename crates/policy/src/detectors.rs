//! Notices clients in trouble: endless resends, delayed records and blocked consumers.

pub(crate) mod linger;
pub(crate) mod loops;
pub(crate) mod stuck;
