//! Reads the size limits and the retention of a page of topics from one broker with
//! DescribeConfigs.

use std::collections::HashMap;
use std::sync::Arc;

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::protocol::StrBytes;
use sizegate_protocol::error_code::{
    CLUSTER_AUTHORIZATION_FAILED, TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_OR_PARTITION,
    UNSUPPORTED_VERSION, is_retriable,
};
use sizegate_protocol::vocabulary::{LOG_SEGMENT_BYTES, SEGMENT_BYTES, TIMESTAMP_TYPE};
use sizegate_protocol::wire::config_requests::RESOURCE_TOPIC;
use tokio::time::Instant;

use crate::cache::topic::Topic;
use crate::client::call_error::CallError;
use crate::client::link::Link;
use crate::client::responses::NOT_OFFERED_ERRORS;
use crate::client::responses::failure_name;
use crate::client::settings::{SharedSettings, TOPIC};
use crate::control_plane::ControlPlane;

/// The maximum number of topics in one request, which keeps the response under 1 MiB.
pub(crate) const TOPICS_PER_REQUEST: usize = 500;

/// The result of DescribeConfigs for one topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DescribeOutcome {
    /// The topic's limits were read and stored.
    Read,
    /// The principal may not describe the topic.
    Forbidden,
    /// The service does not offer DescribeConfigs to anyone.
    NotOffered,
    /// The broker does not know the topic.
    Gone,
    /// The broker returned another error or left the topic out.
    Failed,
}

impl ControlPlane {
    /// Returns the configs of topics or brokers, without the limits that this cluster reports but
    /// does not enforce.
    pub(crate) async fn describe_configs(
        &self,
        link: &mut Link,
        resources: Vec<DescribeConfigsResource>,
        deadline: Instant,
    ) -> Result<Vec<DescribeConfigsResult>, CallError> {
        let request = DescribeConfigsRequest::default()
            .with_include_synonyms(true)
            .with_resources(resources);
        let unsupported = |resource: &DescribeConfigsResource| {
            DescribeConfigsResult::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone())
                .with_error_code(UNSUPPORTED_VERSION)
        };
        let mut results: Vec<_> = match link.call(&request, deadline).await {
            Err(CallError::Unsupported { .. }) => {
                request.resources.iter().map(unsupported).collect()
            }
            response => response?.results,
        };
        // Only the proxy follows the cluster's id, so a command has to ask.
        let id = match self.identity.id() {
            Some(id) => Some(id),
            None => link.cluster_id(deadline).await?,
        };
        // Redpanda stores a batch that is larger than a segment.
        if id.is_some_and(|id| id.starts_with("redpanda.")) {
            for result in &mut results {
                result
                    .configs
                    .retain(|it| !matches!(it.name.as_str(), SEGMENT_BYTES | LOG_SEGMENT_BYTES));
            }
        }
        Ok(results)
    }
}

/// Reads the limits of `topics` (at most [`TOPICS_PER_REQUEST`]) from one broker. Stores them in
/// the topics, and the broker's defaults in its node. The outcomes are in the order of `topics`.
pub(crate) async fn describe(
    link: &mut Link,
    control_plane: &ControlPlane,
    topics: &[Arc<Topic>],
    deadline: Instant,
) -> Result<Vec<DescribeOutcome>, CallError> {
    let sent_at = crate::clock::now();
    let mut keys = TOPIC.names();
    keys.retain(|key| *key != TIMESTAMP_TYPE);
    let resources = Vec::from_iter(
        topics
            .iter()
            .map(|topic| resource(RESOURCE_TOPIC, &topic.name, &keys)),
    );
    let results = control_plane
        .describe_configs(link, resources, deadline)
        .await?;
    let mut by_name: HashMap<&str, &DescribeConfigsResult> = results
        .iter()
        .filter(|result| result.resource_type == RESOURCE_TOPIC)
        .map(|result| (result.resource_name.as_str(), result))
        .collect();
    let mut shared = SharedSettings::default();
    let mut last_read = None;
    let mut outcomes = Vec::with_capacity(topics.len());
    for topic in topics {
        let Some(result) = by_name.remove(&*topic.name) else {
            outcomes.push(DescribeOutcome::Failed);
            continue;
        };
        if result.error_code == 0 {
            let settings = last_read.insert(shared.parse(&result.configs));
            topic.learn(Arc::clone(settings), sent_at);
        } else if !is_retriable(result.error_code) {
            topic.deny_settings();
        }
        outcomes.push(outcome(result));
    }
    if let Some((node, settings)) = control_plane.registry.node_at(link.peer()).zip(last_read) {
        node.learn(settings.defaults(), sent_at);
    }
    Ok(outcomes)
}

fn outcome(result: &DescribeConfigsResult) -> DescribeOutcome {
    match result.error_code {
        0 => DescribeOutcome::Read,
        TOPIC_AUTHORIZATION_FAILED | CLUSTER_AUTHORIZATION_FAILED => DescribeOutcome::Forbidden,
        UNKNOWN_TOPIC_OR_PARTITION => DescribeOutcome::Gone,
        code if NOT_OFFERED_ERRORS.contains(&code) => DescribeOutcome::NotOffered,
        code => {
            tracing::debug!(
                topic = %result.resource_name,
                error = failure_name(code).unwrap_or_default(),
                "a topic's configs cannot be read"
            );
            DescribeOutcome::Failed
        }
    }
}

/// Returns the part of a request that asks for these configs of one topic or broker.
pub(crate) fn resource(kind: i8, name: &str, keys: &[&'static str]) -> DescribeConfigsResource {
    let keys = keys.iter().map(|key| StrBytes::from_static_str(key));
    DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(StrBytes::from_string(name.to_owned()))
        .with_configuration_keys(Some(keys.collect()))
}
