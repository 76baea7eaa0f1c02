//! Serialises changes to families within one process, so that each is evaluated with the previous
//! one in force.
//!
//! A change to a topic of a family takes the lock exclusively. Changes to other topics share it,
//! because a topic that one of them creates may become a family member through the next change.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, oneshot};
use tokio::time::timeout;

/// How long a request waits for the lock before it is evaluated without it. Admin clients time out
/// after 30 s.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// How long a forwarded request keeps the lock, so that a client that reads no responses cannot
/// block others.
const MAX_HOLD: Duration = Duration::from_secs(5);

/// The process-wide lock on changes to families.
#[derive(Debug, Default)]
pub struct FamilyLock(Arc<RwLock<()>>);

/// One request's hold on the lock, which ends when its last clone is dropped.
#[derive(Debug, Clone)]
pub(crate) enum FamilyGuard {
    Shared {
        _guard: Arc<OwnedRwLockReadGuard<()>>,
    },
    Exclusive {
        _guard: Arc<OwnedRwLockWriteGuard<()>>,
    },
}

/// A forwarded request's hold on the lock, which ends when this is dropped or after [`MAX_HOLD`].
#[derive(Debug)]
pub(crate) struct ForwardedGuard {
    _answered: oneshot::Sender<()>,
}

impl FamilyLock {
    /// Waits until no change to a family is in progress. Returns `None` on timeout.
    pub(crate) async fn shared(&self) -> Option<FamilyGuard> {
        let guard = with_timeout(Arc::clone(&self.0).read_owned()).await?;
        Some(FamilyGuard::Shared {
            _guard: Arc::new(guard),
        })
    }

    /// Waits until no other change is in progress. Returns `None` on timeout.
    pub(crate) async fn exclusive(&self) -> Option<FamilyGuard> {
        let guard = with_timeout(Arc::clone(&self.0).write_owned()).await?;
        Some(FamilyGuard::Exclusive {
            _guard: Arc::new(guard),
        })
    }
}

async fn with_timeout<T>(acquire: impl Future<Output = T>) -> Option<T> {
    let guard = timeout(MAX_WAIT, acquire).await.ok();
    if guard.is_none() {
        tracing::warn!(
            "a config change timed out waiting for earlier changes and is evaluated without them; sizegate check \
             --cluster shows whether a family has a gap"
        );
    }
    guard
}

impl FamilyGuard {
    /// Keeps the lock while the broker handles the request.
    pub(crate) fn until_answered(self) -> ForwardedGuard {
        let (answered, acquire) = oneshot::channel();
        crate::task::spawn(async move {
            let _ = timeout(MAX_HOLD, acquire).await;
            drop(self);
        });
        ForwardedGuard {
            _answered: answered,
        }
    }
}
