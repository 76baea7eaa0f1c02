//! Reads the replication settings of topics, which only the advice on side topics needs.

use std::collections::HashMap;

use sizegate_net::deadline_in;
use sizegate_policy::facts::Replication;
use sizegate_policy::settings::Setting;
use sizegate_protocol::vocabulary::MIN_IN_SYNC_REPLICAS;

use super::{RESOURCE_TOPIC, metadata_of, resource};
use crate::client::call_error::CallError;
use crate::client::settings::{number, setting};
use crate::control_plane::describe::TOPICS_PER_REQUEST;
use crate::handle::Cluster;
use crate::timeouts::{OPEN_TIMEOUT, REQUEST_TIMEOUT};

impl Cluster {
    /// Returns the replication of those of `topics` whose partitions are visible. Works without
    /// [`Cluster::run`].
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
            let results = control_plane
                .describe_configs(&mut link, resources.collect(), deadline_in(REQUEST_TIMEOUT))
                .await?;
            let min_in_sync = |topic: &str| {
                let result = results
                    .iter()
                    .find(|result| &*result.resource_name == topic)?;
                let mut configs = result.configs.iter();
                let config = configs.find(|config| &*config.name == MIN_IN_SYNC_REPLICAS)?;
                setting(config, number::<u64>)
            };
            metadata_of(&mut link, page).await?.for_each_topic(|entry| {
                if let Some((name, factor)) = entry.name.zip(entry.replication_factor()) {
                    let setting = min_in_sync(name);
                    let default = setting.as_ref().and_then(Setting::inherited);
                    let replication =
                        Replication::new(factor, setting.as_ref().map(Setting::value));
                    found.insert(
                        name.to_owned(),
                        replication.with_default(default.map(|step| step.value)),
                    );
                }
            });
        }
        Ok(found)
    }
}
