//! Charges memory that grows and shrinks with a connection's state.

use std::sync::Arc;

use super::{Budget, Lease, Purpose};

/// The charge for a connection's state other than frames and write queues, such as cached topics and in-flight
/// requests. It grows in steps, so an ordinary connection never takes the budget's lock for it.
#[derive(Debug, Default)]
pub(crate) struct Account {
    lease: Lease,
    purpose: Purpose,
}

impl Account {
    /// This much is free of charge, which adds up to at most 160 MiB for 10,000 connections.
    pub(crate) const FREE_BYTES: usize = 16 * 1024;
    /// The charge is a multiple of this.
    pub(super) const STEP_BYTES: usize = 64 * 1024;

    /// Opens an account that is charged to the share of unread responses.
    pub(crate) fn for_responses() -> Self {
        Self {
            lease: Lease::default(),
            purpose: Purpose::Response,
        }
    }

    /// Adjusts the charge to cover `bytes`. They are already in memory, so this may exceed the budget.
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
                .join(budget.charge_for(wanted.saturating_sub(charged), self.purpose));
        } else if charged > Self::STEP_BYTES && bytes < charged / 2 {
            // Release before charging again, so that the bytes are not counted twice.
            self.lease = Lease::default();
            self.cover(budget, bytes);
        }
    }
}
