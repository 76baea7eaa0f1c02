//! Charges memory that grows and shrinks with a connection's state.

use std::sync::Arc;

use super::{Budget, Lease};

/// The charge for a connection's state other than frames and write queues, such as cached topics
/// and in-flight requests. It grows in steps, so an ordinary connection never touches the budget
/// for it.
#[derive(Debug, Default)]
pub(crate) struct Account {
    lease: Lease,
}

impl Account {
    /// This much is free of charge, which adds up to at most 160 MiB for 10,000 connections.
    pub(crate) const FREE_BYTES: usize = 16 * 1024;
    /// The charge is a multiple of this.
    pub(super) const STEP_BYTES: usize = 64 * 1024;

    /// Adjusts the charge to cover `bytes`. They are already in memory, so they count as backlog.
    pub(crate) fn cover(&mut self, budget: &Arc<Budget>, bytes: usize) {
        let charged = self.lease.bytes();
        if bytes <= Self::FREE_BYTES {
            if charged > 0 {
                self.lease = Lease::default();
            }
        } else if bytes > charged {
            let steps = bytes.div_ceil(Self::STEP_BYTES);
            let wanted = steps.saturating_mul(Self::STEP_BYTES);
            self.lease
                .join(budget.charge(wanted.saturating_sub(charged)));
        } else if charged > Self::STEP_BYTES && bytes < charged / 2 {
            // Release before charging again, so that the bytes are not counted twice.
            self.lease = Lease::default();
            self.cover(budget, bytes);
        }
    }
}
