//! Answers DescribeConfigs for topics and brokers.

use kafka_protocol::messages::DescribeConfigsResponse;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use sizegate_protocol::error_code::{REQUEST_TIMED_OUT, TOPIC_AUTHORIZATION_FAILED};
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::client::text;

use super::metadata::stored_codec;
use super::{Cluster, Received};
use crate::simulation::history::Description;
use crate::simulation::scenario::FaultKind;
use crate::simulation::scenario::lifetimes::{Retention, SEGMENT_DAYS};

/// `ConfigResource.Type.BROKER`
const RESOURCE_BROKER: i8 = 4;
/// `DescribeConfigsResponse.ConfigSource.DYNAMIC_TOPIC_CONFIG`
const DYNAMIC_TOPIC_CONFIG: i8 = 1;
/// `DescribeConfigsResponse.ConfigSource.STATIC_BROKER_CONFIG`
const STATIC_BROKER_CONFIG: i8 = 4;
const DAY_MS: i64 = 86_400_000;

fn config(name: &str, value: impl ToString, source: i8) -> DescribeConfigsResourceResult {
    DescribeConfigsResourceResult::default()
        .with_name(text(name))
        .with_value(Some(text(&value.to_string())))
        .with_config_source(source)
}

/// Returns a topic's configs other than its size limit.
fn topic_configs(topic: &str, retention: Retention) -> Vec<DescribeConfigsResourceResult> {
    let (cleanup, retention_ms) = match retention {
        Retention::Days(days) => ("delete", days * DAY_MS),
        Retention::Forever => ("delete", -1),
        Retention::Compacted => ("compact", 7 * DAY_MS),
    };
    let mut configs = vec![
        config("cleanup.policy", cleanup, DYNAMIC_TOPIC_CONFIG),
        config("retention.ms", retention_ms, DYNAMIC_TOPIC_CONFIG),
        config("segment.ms", SEGMENT_DAYS * DAY_MS, DYNAMIC_TOPIC_CONFIG),
    ];
    configs.extend(stored_codec(topic).map(|codec| {
        let value = match codec {
            Codec::None => "uncompressed",
            _ => codec.label(),
        };
        config("compression.type", value, DYNAMIC_TOPIC_CONFIG)
    }));
    configs
}

impl Cluster {
    pub(super) fn describe_configs(&self, request: &Received) -> DescribeConfigsResponse {
        let scenario = &self.world.scenario;
        let broker = request.broker;
        let mut response = self.view().describe_configs(&request.decode());
        for result in &mut response.results {
            let name = result.resource_name.to_string();
            let settings = scenario.lifetimes.settings(&name);
            if self.faults(broker).any(|it| it == FaultKind::NoConfigs) {
                result.error_code = REQUEST_TIMED_OUT;
                result.configs = Vec::new();
            } else if result.resource_type == RESOURCE_BROKER {
                let bytes = scenario.max_request_bytes;
                let limit = config("socket.request.max.bytes", bytes, STATIC_BROKER_CONFIG);
                result.error_code = 0;
                result.configs = vec![limit];
            } else if settings.is_denied {
                result.error_code = TOPIC_AUTHORIZATION_FAILED;
                result.configs = Vec::new();
            } else {
                result
                    .configs
                    .extend(topic_configs(&name, settings.retention));
                self.world.history.lock().descriptions.push(Description {
                    topic: name,
                    period: request.exchange.forwarded_at()..=self.world.now(),
                });
            }
        }
        response
    }
}
