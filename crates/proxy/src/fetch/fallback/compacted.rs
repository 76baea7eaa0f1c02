//! Tells which topics are compacted: there a record that is left out changes what its key means, and none is.
//!
//! Asked of the cluster when a record is about to fall, which is rare, and believed for a while. Where our principal may
//! not know, the rule stands as it is written.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use sizegate_cluster::Cluster;
use sizegate_store::Failure;

/// So long it is believed.
const BELIEVED: Duration = Duration::from_secs(60);
/// Topics that are remembered.
const REMEMBERED: usize = 1_024;

/// What was heard of topics.
#[derive(Debug, Default)]
pub(super) struct Compacted {
    /// Many records fall at once: one asks for them all.
    turn: tokio::sync::Mutex<()>,
    heard: Mutex<HashMap<Arc<str>, (bool, Instant)>>,
}

impl Compacted {
    /// Why a lost record must not be left out whatever the rule says: its topic is compacted, or nobody tells whether it is.
    pub(super) async fn holds(
        &self,
        cluster: &Cluster,
        topic: &Arc<str>,
        failure: &Failure,
    ) -> Option<Failure> {
        match self.is(cluster, topic).await {
            Ok(false) => None,
            Ok(true) => Some(Failure::new(
                failure.class,
                "CompactedTopic",
                format_args!(
                    "the topic is compacted, and leaving a record out would change what its key means; choose hold or pass ({failure})"
                ),
            )),
            Err(why) => Some(Failure::new(
                failure.class,
                "CompactedUnknown",
                format_args!("whether the topic is compacted is not known yet: {why} ({failure})"),
            )),
        }
    }

    /// Whether a topic is; `Err`: nobody says at the moment.
    async fn is(&self, cluster: &Cluster, topic: &Arc<str>) -> Result<bool, String> {
        if let Some(heard) = self.heard(topic) {
            return Ok(heard);
        }
        let _turn = self.turn.lock().await;
        if let Some(heard) = self.heard(topic) {
            return Ok(heard);
        }
        let asked = cluster.is_compacted(topic).await;
        let is_compacted = asked.map_err(|error| error.to_string())?.unwrap_or(false);
        if is_compacted {
            tracing::warn!(target: "sizegate::redeem", topic = &**topic, "the topic is compacted, and leaving a record out would change what its key means: consumers wait for it; choose hold or pass (claim_check.fallback)");
        }
        let mut heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        if heard.len() >= REMEMBERED {
            heard.clear();
        }
        heard.insert(Arc::clone(topic), (is_compacted, Instant::now()));
        Ok(is_compacted)
    }

    fn heard(&self, topic: &str) -> Option<bool> {
        let heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        let (is_compacted, at) = heard.get(topic)?;
        (at.elapsed() < BELIEVED).then_some(*is_compacted)
    }
}
