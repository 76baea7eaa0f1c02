//! The result of the broker health checks, and the signal that requests an early check.

use std::sync::atomic::AtomicBool;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::atomic_instant::AtomicInstant;

/// The result of the last check.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// `None` before the first check.
    last: Mutex<Option<Result<(), HealthError>>>,
    /// The time at which a check last passed after a failed one.
    pub(crate) recovered_at: AtomicInstant,
    /// Whether the last broker that was checked is too old to report a client's permissions.
    pub(crate) hides_permissions: AtomicBool,
    /// Starts the next check early.
    pub(crate) check_now: Notify,
}

/// The reason why no broker is usable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HealthError {
    /// The first check has not finished.
    #[error("no broker has been reached yet")]
    Unchecked,
    /// No broker responded; the value holds the errors.
    #[error("no broker is reachable: {0}")]
    Unreachable(String),
    /// Clients cannot be sent to any of these brokers.
    #[error(
        "no broker is usable: the cluster's broker ids {0:?} are all outside listener.node_ports.node_ids; add them \
         there and restart"
    )]
    OutsideNodeIds(Vec<i32>),
    /// No broker responds at its advertised address; the value holds the errors.
    #[error(
        "no broker is usable: none of the brokers that clients can be routed to answers at its advertised address: {0}"
    )]
    NotAsAdvertised(String),
}

impl Health {
    /// Locks the result of the last check.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Option<Result<(), HealthError>>> {
        self.last.lock()
    }
}
