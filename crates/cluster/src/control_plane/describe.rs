//! Reads the size limits of a page of topics from one broker with DescribeConfigs.

use std::collections::HashMap;
use std::sync::Arc;

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::protocol::StrBytes;
use sizegate_policy::findings::Cleanup;
use sizegate_protocol::error_code::{
    CLUSTER_AUTHORIZATION_FAILED, TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_OR_PARTITION,
};
use sizegate_protocol::vocabulary::{
    CLEANUP_POLICY, COMPRESSION_TYPE, CompressionType, MAX_DECOMPRESSED_MESSAGE_BYTES,
    MAX_MESSAGE_BYTES, SEGMENT_BYTES,
};
use sizegate_protocol::wire::config_requests::RESOURCE_TOPIC;
use tokio::time::Instant;

use crate::cache::limits::{LearnedLimit, Origin};
use crate::cache::registry::Registry;
use crate::cache::topic::Topic;
use crate::cache::topic_configs::TopicConfigs;
use crate::client::SOURCE_TOPIC;
use crate::client::call_error::CallError;
use crate::client::link::Link;
use crate::client::responses::NOT_OFFERED_ERRORS;
use crate::client::responses::failure_name;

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

/// Reads the limits of `topics` (at most [`TOPICS_PER_REQUEST`]) from one broker. Stores them in the topics, and the broker's
/// defaults in its node. The outcomes are in the order of `topics`.
pub(crate) async fn describe(
    link: &mut Link,
    registry: &Registry,
    topics: &[Arc<Topic>],
    deadline: Instant,
) -> Result<Vec<DescribeOutcome>, CallError> {
    let sent_at = crate::clock::now();
    let request = DescribeConfigsRequest::default()
        .with_include_synonyms(true)
        .with_resources(topics.iter().map(|topic| limits_of(topic)).collect());
    let response = match link.call(&request, deadline).await {
        Err(CallError::Unsupported { .. }) => {
            return Ok(vec![DescribeOutcome::NotOffered; topics.len()]);
        }
        response => response?,
    };
    let mut by_name: HashMap<&str, &DescribeConfigsResult> = response
        .results
        .iter()
        .filter(|result| result.resource_type == RESOURCE_TOPIC)
        .map(|result| (result.resource_name.as_str(), result))
        .collect();
    let node = registry.node_at(link.peer());
    let mut outcomes = Vec::with_capacity(topics.len());
    for topic in topics {
        let Some(result) = by_name.remove(&*topic.name) else {
            outcomes.push(DescribeOutcome::Failed);
            continue;
        };
        let outcome = outcome(result);
        if outcome == DescribeOutcome::Read {
            let (own, inherited) = parse_configs(&result.configs);
            let cleanup = result
                .configs
                .iter()
                .find(|config| config.name.as_str() == CLEANUP_POLICY);
            topic.learn_cleanup(
                cleanup.and_then(|config| Cleanup::read(config.value.as_ref()?.as_str())),
            );
            topic.learn(&own, sent_at);
            if let Some(node) = &node {
                node.learn(&inherited, sent_at);
            }
        }
        outcomes.push(outcome);
    }
    Ok(outcomes)
}

fn limits_of(topic: &Topic) -> DescribeConfigsResource {
    let keys = [
        MAX_MESSAGE_BYTES,
        SEGMENT_BYTES,
        COMPRESSION_TYPE,
        MAX_DECOMPRESSED_MESSAGE_BYTES,
        CLEANUP_POLICY,
    ];
    resource(RESOURCE_TOPIC, &topic.name, &keys)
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

/// Returns the topic's configs, and the values that it would inherit without overrides. An inherited value is the first
/// synonym that is not set on the topic.
fn parse_configs(configs: &[DescribeConfigsResourceResult]) -> (TopicConfigs, TopicConfigs) {
    let mut own = TopicConfigs::default();
    let mut inherited = TopicConfigs::default();
    for config in configs {
        let value = config.value.as_ref().map(StrBytes::as_str);
        let origin = if config.config_source == SOURCE_TOPIC {
            Origin::TopicOverride
        } else {
            Origin::BrokerDefault
        };
        set(&mut own, &config.name, value, origin);
        let default = match origin {
            Origin::BrokerDefault => value,
            Origin::TopicOverride => config
                .synonyms
                .iter()
                .find(|synonym| synonym.source != SOURCE_TOPIC)
                .and_then(|synonym| synonym.value.as_ref())
                .map(StrBytes::as_str),
        };
        set(&mut inherited, &config.name, default, Origin::BrokerDefault);
    }
    (own, inherited)
}

fn set(configs: &mut TopicConfigs, config: &str, value: Option<&str>, origin: Origin) {
    let Some(value) = value else { return };
    let limit = || {
        let bytes = value.parse().ok()?;
        Some(LearnedLimit { bytes, origin })
    };
    match config {
        MAX_MESSAGE_BYTES => configs.max_message_bytes = limit(),
        SEGMENT_BYTES => configs.segment_bytes = limit(),
        MAX_DECOMPRESSED_MESSAGE_BYTES => configs.max_decompressed_message_bytes = limit(),
        COMPRESSION_TYPE => {
            configs.compression_type =
                CompressionType::from_label(value).map(|compression| (compression, origin));
        }
        _ => {}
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
