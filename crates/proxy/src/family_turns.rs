//! Makes changes to families take turns within one process, so that each is judged with the previous one in force.
//!
//! A change to a family's topic has its turn alone. Changes to other topics share a turn: a topic that one of them
//! creates may become a family's member through the next change.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, oneshot};
use tokio::time::timeout;

/// Time that a request waits for its turn before it is judged without one; admin clients give it 30 s.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// Time that a forwarded request keeps its turn, so that a client that reads no responses cannot block others.
const MAX_HOLD: Duration = Duration::from_secs(5);

/// The turns of one process.
#[derive(Debug, Default)]
pub struct FamilyTurns(Arc<RwLock<()>>);

/// One request's turn, which ends when its last clone is dropped.
#[derive(Debug, Clone)]
pub(crate) enum Turn {
    Shared {
        _guard: Arc<OwnedRwLockReadGuard<()>>,
    },
    Exclusive {
        _guard: Arc<OwnedRwLockWriteGuard<()>>,
    },
}

/// The turn of a forwarded request, which ends when this is dropped or after [`MAX_HOLD`].
#[derive(Debug)]
pub(crate) struct ForwardedTurn {
    _answered: oneshot::Sender<()>,
}

impl FamilyTurns {
    /// Waits until no change to a family is under way.
    pub(crate) async fn shared(&self) -> Option<Turn> {
        let guard = in_time(Arc::clone(&self.0).read_owned()).await?;
        Some(Turn::Shared {
            _guard: Arc::new(guard),
        })
    }

    /// Waits until no other change is under way.
    pub(crate) async fn exclusive(&self) -> Option<Turn> {
        let guard = in_time(Arc::clone(&self.0).write_owned()).await?;
        Some(Turn::Exclusive {
            _guard: Arc::new(guard),
        })
    }
}

async fn in_time<T>(waiting: impl Future<Output = T>) -> Option<T> {
    let guard = timeout(MAX_WAIT, waiting).await.ok();
    if guard.is_none() {
        tracing::warn!(
            "a config change timed out waiting for earlier changes and is judged without them; sizegate check --cluster \
             shows whether a family has a gap"
        );
    }
    guard
}

impl Turn {
    /// Keeps the turn while the broker handles the request.
    pub(crate) fn until_answered(self) -> ForwardedTurn {
        let (answered, waiting) = oneshot::channel();
        tokio::spawn(async move {
            let _ = timeout(MAX_HOLD, waiting).await;
            drop(self);
        });
        ForwardedTurn {
            _answered: answered,
        }
    }
}
