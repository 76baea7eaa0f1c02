//! Tells a session that its derived port has come to stand for another broker.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::Route;
use crate::shared::Shared;

/// A task that follows the brokers for one session, so that the session only reads a flag.
pub(crate) struct PortWatch {
    is_reassigned: Arc<AtomicBool>,
    _task: AbortOnDropHandle<()>,
}

impl PortWatch {
    /// Starts watching `port`, which leads to `owner`. Cancelling `wake` must wake the session.
    pub(crate) fn start(
        shared: &Arc<Shared>,
        port: Route,
        owner: Option<i32>,
        wake: CancellationToken,
    ) -> Self {
        let is_reassigned = Arc::new(AtomicBool::new(false));
        let (shared, flag) = (Arc::clone(shared), Arc::clone(&is_reassigned));
        let task = tokio::spawn(async move {
            shared.advertised.reassigned(port, owner).await;
            flag.store(true, Ordering::Release);
            wake.cancel();
        });
        Self {
            is_reassigned,
            _task: AbortOnDropHandle::new(task),
        }
    }

    pub(crate) fn is_reassigned(&self) -> bool {
        self.is_reassigned.load(Ordering::Acquire)
    }
}
