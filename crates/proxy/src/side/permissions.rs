//! Caches whether sizegate may write to a side topic, for observe mode, which does not write.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use parking_lot::Mutex;
use sizegate_cluster::Cluster;

use crate::clock;

/// The lifetime of an entry. Each lookup opens connections of its own.
const MAX_AGE: Duration = Duration::from_secs(10);

struct Entry {
    started: Instant,
    is_denied: Shared<BoxFuture<'static, bool>>,
}

/// A cache of the permissions. Callers ask only about existing topics, which bounds its size.
#[derive(Default)]
pub(crate) struct SidePermissions(Mutex<HashMap<Arc<str>, Entry>>);

impl SidePermissions {
    /// Returns whether a write is known to be denied. Concurrent callers share a lookup, which
    /// continues if they stop waiting.
    pub(crate) async fn is_write_denied(&self, cluster: &Cluster, topic: &Arc<str>) -> bool {
        let is_denied = {
            let mut entries = self.0.lock();
            entries.retain(|_, entry| clock::since(entry.started) < MAX_AGE);
            let entry = entries.entry(Arc::clone(topic)).or_insert_with(|| {
                let lookup = crate::task::spawn(look_up(cluster.clone(), Arc::clone(topic)));
                Entry {
                    started: clock::now(),
                    is_denied: lookup.map(Result::unwrap_or_default).boxed().shared(),
                }
            });
            entry.is_denied.clone()
        };
        is_denied.await
    }
}

async fn look_up(cluster: Cluster, topic: Arc<str>) -> bool {
    let denied = cluster.unwritable(&[topic.to_string()]).await;
    denied.is_ok_and(|denied| !denied.is_empty())
}
