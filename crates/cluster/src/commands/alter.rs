//! Changes topic configs for `align --apply`, the only command that does so, and validates them for
//! `explain --set`.
//!
//! Invariant: all changes to one topic go in one request, and every topic that was not changed is
//! reported.

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{CreateTopicsRequest, IncrementalAlterConfigsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use sizegate_net::deadline_in;
use sizegate_protocol::wire::config_requests::{DELETE, RESOURCE_TOPIC, SET};

use crate::client::call_error::CallError;
use crate::client::responses::{AUTHORIZATION_ERRORS, failure_name};
use crate::control_plane::describe::TOPICS_PER_REQUEST;
use crate::handle::Cluster;
use crate::timeouts::{OPEN_TIMEOUT, REQUEST_TIMEOUT};

/// `INVALID_TOPIC_EXCEPTION`, `INVALID_CONFIG`, `INVALID_REQUEST` and `POLICY_VIOLATION`
const VERDICTS: [i16; 4] = [17, 40, 42, 44];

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

/// The broker's answer to whether a topic could get some configs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Validation {
    /// The broker would accept them.
    Accepted,
    /// The broker objects to them.
    Refused(AlterFailure),
    /// The broker's error says nothing about them.
    Unknown(AlterFailure),
}

impl Cluster {
    /// Sets topic configs, each topic's in one request, and returns the topics that were not
    /// altered. With `validate_only`, nothing is changed.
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
                failed.extend(failure(topic, code, message));
            }
        }
        Ok(failed)
    }

    /// Asks whether a topic could get these configs, or be created with them, and changes nothing.
    /// A config without a value is removed.
    ///
    /// # Errors
    /// No broker responded, or it does not support the request.
    pub async fn validate_topic_configs(
        &self,
        topic: &str,
        configs: &[(&str, Option<&str>)],
        is_new: bool,
    ) -> Result<Validation, CallError> {
        let mut link = self
            .0
            .control_plane
            .open_any(deadline_in(OPEN_TIMEOUT))
            .await?;
        let text = |text: &str| StrBytes::from_string(text.to_owned());
        let result = if is_new {
            let configs = configs.iter().filter(|(_, value)| value.is_some());
            let configs = configs.map(|(key, value)| {
                CreatableTopicConfig::default()
                    .with_name(text(key))
                    .with_value(value.map(text))
            });
            let topic = CreatableTopic::default()
                .with_name(TopicName(text(topic)))
                .with_num_partitions(1)
                .with_replication_factor(-1)
                .with_configs(configs.collect());
            let request = CreateTopicsRequest::default()
                .with_topics(vec![topic])
                .with_validate_only(true);
            let mut response = link.call(&request, deadline_in(REQUEST_TIMEOUT)).await?;
            response
                .topics
                .pop()
                .map(|result| (result.error_code, result.error_message))
        } else {
            let configs = configs.iter().map(|(key, value)| {
                AlterableConfig::default()
                    .with_name(text(key))
                    .with_config_operation(value.map_or(DELETE, |_| SET))
                    .with_value(value.map(text))
            });
            let resource = AlterConfigsResource::default()
                .with_resource_type(RESOURCE_TOPIC)
                .with_resource_name(text(topic))
                .with_configs(configs.collect());
            let request = IncrementalAlterConfigsRequest::default()
                .with_resources(vec![resource])
                .with_validate_only(true);
            let mut response = link.call(&request, deadline_in(REQUEST_TIMEOUT)).await?;
            response
                .responses
                .pop()
                .map(|result| (result.error_code, result.error_message))
        };
        let (code, message) = result.unwrap_or((-1, None));
        Ok(match failure(topic, code, message.as_ref()) {
            None => Validation::Accepted,
            Some(failure) if VERDICTS.contains(&code) => Validation::Refused(failure),
            Some(failure) => Validation::Unknown(failure),
        })
    }
}

fn failure(topic: &str, code: i16, message: Option<&StrBytes>) -> Option<AlterFailure> {
    let message = message.map(|message| format!(": {message}"));
    Some(AlterFailure {
        topic: topic.to_owned(),
        why: format!("{}{}", failure_name(code)?, message.unwrap_or_default()),
        is_forbidden: AUTHORIZATION_ERRORS.contains(&code),
    })
}
