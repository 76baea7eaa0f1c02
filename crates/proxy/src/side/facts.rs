//! Caches the facts about side topics that a diversion learns from its write, for observe mode, which does not write.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use parking_lot::Mutex;
use sizegate_cluster::Cluster;

use crate::clock;

/// The lifetime of an entry. Each lookup opens connections of its own.
const MAX_AGE: Duration = Duration::from_secs(10);

/// The reasons other than size for which a side topic refuses copies. Those that cannot be read are false.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SideTopicFacts {
    pub is_write_denied: bool,
    pub is_compacted: bool,
}

struct Entry {
    started: Instant,
    facts: Shared<BoxFuture<'static, SideTopicFacts>>,
}

/// A cache of [`SideTopicFacts`]. Callers ask only about existing topics, which bounds its size.
#[derive(Default)]
pub(crate) struct SideTopics(Mutex<HashMap<Arc<str>, Entry>>);

impl SideTopics {
    /// Returns a topic's facts. Concurrent callers share a lookup, which continues if they stop waiting.
    pub(crate) async fn facts(&self, cluster: &Cluster, topic: &Arc<str>) -> SideTopicFacts {
        let facts = {
            let mut entries = self.0.lock();
            entries.retain(|_, entry| clock::since(entry.started) < MAX_AGE);
            let entry = entries.entry(Arc::clone(topic)).or_insert_with(|| {
                let lookup = crate::task::spawn(look_up(cluster.clone(), Arc::clone(topic)));
                Entry {
                    started: clock::now(),
                    facts: lookup.map(Result::unwrap_or_default).boxed().shared(),
                }
            });
            entry.facts.clone()
        };
        facts.await
    }
}

async fn look_up(cluster: Cluster, topic: Arc<str>) -> SideTopicFacts {
    let names = [topic.to_string()];
    let (denied, is_compacted) =
        tokio::join!(cluster.unwritable(&names), cluster.is_compacted(&topic));
    SideTopicFacts {
        is_write_denied: denied.is_ok_and(|denied| !denied.is_empty()),
        is_compacted: matches!(is_compacted, Ok(Some(true))),
    }
}
