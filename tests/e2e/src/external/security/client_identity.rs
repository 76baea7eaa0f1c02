//! Tests how sizegate identifies a client: by its address behind a load balancer, and by its
//! principal. Also tests logins that cannot work through a proxy.

mod addresses;
mod forms;
pub(crate) mod haproxy;
mod host_bound;
mod principals;

use bytes::Bytes;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use serde_json::Value;
use sizegate_test_support::client::text;
use sizegate_test_support::{Connection, Part, Sizegate, Topic, batch_of_bytes};

/// A limit that the batch of [`refusal`] exceeds.
const LIMIT: &str = "limits: {record_bytes: 1000}";

/// Sends a batch of 2,000 bytes, and returns its refusal from the admin API.
fn refusal(sizegate: &Sizegate, connection: &mut Connection, topic: &Topic) -> Value {
    let responses = connection.produce(9, -1, &[Part::new(topic, batch_of_bytes(2000).build())]);
    let message = responses[0].text.as_deref().expect("a refusal");
    let found = sizegate.json("/api/v1/refusals");
    let mut refusals = found["refusals"].as_array().unwrap().iter();
    let refusal = refusals.find(|refusal| message.contains(refusal["id"].as_str().unwrap()));
    refusal
        .unwrap_or_else(|| panic!("{message}: {found}"))
        .clone()
}

/// Fetches partition 0 from its start.
fn fetch(connection: &mut Connection, topic: &Topic) -> Bytes {
    let partition = FetchPartition::default().with_partition_max_bytes(8 << 20);
    let entry = FetchTopic::default()
        .with_topic(TopicName(text(&topic.name)))
        .with_partitions(vec![partition]);
    let request = FetchRequest::default()
        .with_max_wait_ms(30_000)
        .with_min_bytes(1)
        .with_topics(vec![entry]);
    let response = connection.ask(&request, 12);
    response.responses[0].partitions[0].records.clone().unwrap()
}
