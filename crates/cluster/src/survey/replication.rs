//! Reads the replication settings of topics, which only the advice on side topics needs.

use std::collections::HashMap;

use sizegate_net::deadline_in;
use sizegate_policy::findings::Replication;

use super::{RESOURCE_TOPIC, describe, metadata_of, resource};
use crate::call_error::CallError;
use crate::describe::TOPICS_PER_REQUEST;
use crate::handle::Cluster;
use crate::timeouts::OPEN_TIMEOUT;

const MIN_IN_SYNC_REPLICAS: &str = "min.insync.replicas";

impl Cluster {
    /// Returns the replication of those of `topics` whose partitions are visible. Works without [`Cluster::run`].
    ///
    /// # Errors
    /// No broker responded, or the connection failed.
    pub async fn replication(
        &self,
        topics: &[String],
    ) -> Result<HashMap<String, Replication>, CallError> {
        let mut found = HashMap::new();
        if topics.is_empty() {
            return Ok(found);
        }
        let control_plane = &self.0.control_plane;
        let mut link = control_plane
            .open_unless_degraded(deadline_in(OPEN_TIMEOUT))
            .await?;
        for page in topics.chunks(TOPICS_PER_REQUEST) {
            let resources = page
                .iter()
                .map(|topic| resource(RESOURCE_TOPIC, topic, &[MIN_IN_SYNC_REPLICAS]));
            let results = describe(&mut link, resources.collect()).await?;
            let min_in_sync = |topic: &str| {
                let result = (results.iter()).find(|result| &*result.resource_name == topic)?;
                let mut configs = result.configs.iter();
                let config = configs.find(|config| &*config.name == MIN_IN_SYNC_REPLICAS)?;
                config.value.as_ref()?.parse().ok()
            };
            metadata_of(&mut link, page).await?.for_each_topic(|entry| {
                if let Some((name, factor)) = entry.name.zip(entry.replication_factor()) {
                    found.insert(name.to_owned(), Replication::new(factor, min_in_sync(name)));
                }
            });
        }
        Ok(found)
    }
}
