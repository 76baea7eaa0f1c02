//! Changes topic configs for `align --apply`, the only command that does so.
//!
//! Invariant: all changes to one topic go in one request, and every topic that was not changed is reported.

use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::protocol::StrBytes;
use sizegate_net::deadline_in;

use crate::call_error::CallError;
use crate::describe::TOPICS_PER_REQUEST;
use crate::handle::Cluster;
use crate::responses::failure_name;
use crate::survey::{AUTHORIZATION_ERRORS, RESOURCE_TOPIC};
use crate::timeouts::{OPEN_TIMEOUT, REQUEST_TIMEOUT};

/// `AlterConfigOp.OpType.SET`
const SET: i8 = 0;

/// A new value for one config of a topic.
#[derive(Debug, Clone, Copy)]
pub struct TopicConfigChange<'a> {
    /// The topic.
    pub topic: &'a str,
    /// The config's name.
    pub key: &'a str,
    /// The new value.
    pub value: u64,
}

/// A topic that could not be altered, and the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterFailure {
    /// The topic.
    pub topic: String,
    /// The broker's error name and message.
    pub why: String,
    /// Whether a permission is missing.
    pub is_forbidden: bool,
}

impl Cluster {
    /// Sets topic configs, each topic's in one request, and returns the topics that were not altered. With
    /// `validate_only`, nothing is changed.
    ///
    /// # Errors
    /// No broker responded, or the connection failed. It is then unknown which changes were made.
    pub async fn alter_topics(
        &self,
        changes: &[TopicConfigChange<'_>],
        validate_only: bool,
    ) -> Result<Vec<AlterFailure>, CallError> {
        let mut link = self
            .0
            .control_plane
            .open_any(deadline_in(OPEN_TIMEOUT))
            .await?;
        let mut by_topic: Vec<(&str, Vec<AlterableConfig>)> = Vec::new();
        for change in changes {
            let config = AlterableConfig::default()
                .with_name(StrBytes::from_string(change.key.to_owned()))
                .with_config_operation(SET)
                .with_value(Some(StrBytes::from_string(change.value.to_string())));
            match by_topic
                .iter_mut()
                .find(|(topic, _)| *topic == change.topic)
            {
                Some((_, configs)) => configs.push(config),
                None => by_topic.push((change.topic, vec![config])),
            }
        }
        let mut failed = Vec::new();
        for page in by_topic.chunks(TOPICS_PER_REQUEST) {
            let resources = page.iter().map(|(topic, configs)| {
                AlterConfigsResource::default()
                    .with_resource_type(RESOURCE_TOPIC)
                    .with_resource_name(StrBytes::from_string((*topic).to_owned()))
                    .with_configs(configs.clone())
            });
            let request = IncrementalAlterConfigsRequest::default()
                .with_resources(resources.collect())
                .with_validate_only(validate_only);
            let response = link.call(&request, deadline_in(REQUEST_TIMEOUT)).await?;
            for (topic, _) in page {
                let response = response
                    .responses
                    .iter()
                    .find(|response| response.resource_name.as_str() == *topic);
                let (code, message) = match response {
                    Some(response) => (response.error_code, response.error_message.as_ref()),
                    None => (-1, None),
                };
                if let Some(error) = failure_name(code) {
                    let message = message
                        .map(|message| format!(": {message}"))
                        .unwrap_or_default();
                    failed.push(AlterFailure {
                        topic: (*topic).to_owned(),
                        why: format!("{error}{message}"),
                        is_forbidden: AUTHORIZATION_ERRORS.contains(&code),
                    });
                }
            }
        }
        Ok(failed)
    }
}
