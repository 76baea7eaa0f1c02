//! Tests which batches are diverted and which get placeholders. Also tests that a limit that a
//! family member inherits is observed, but not enforced.

use std::sync::Arc;

use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::{ApiKey, ProduceRequest};
use kafka_protocol::records::RecordBatchDecoder;
use sizegate_test_support::batch::Batch;
use sizegate_test_support::client::{produce_request, responses, text};
use sizegate_test_support::scripted::{Broker, Step};
use sizegate_test_support::{Part, Record, Response, batch};

use crate::inside::Inside;

const TOPICS: [(&str, i32, u64); 2] = [("logs", 1, 1 << 20), ("logs.oversized", 1, 1 << 20)];
const RULE: &str = "rules: [{name: logs, topics: [logs], limits: {record_bytes: 1000}, \
                    action: divert, divert: {placeholder: '{}'}}]";
const FRAMING: &[u8] = b"\0\0\0\0\x01";

/// Starts a broker whose topics have this `cleanup.policy`.
fn broker(cleanup: &'static str) -> Broker {
    Broker::start_with_control_script(
        &TOPICS,
        |_, _| None,
        move |request, cluster| {
            (request.api_key == ApiKey::DescribeConfigs as i16).then(|| {
                let mut response = cluster.describe_configs(&request.decode());
                let policy = DescribeConfigsResourceResult::default()
                    .with_name(text("cleanup.policy"))
                    .with_value(Some(text(cleanup)));
                for result in &mut response.results {
                    result.configs.push(policy.clone());
                }
                vec![Step::Send(request.response(&response))]
            })
        },
    )
}

/// Returns a batch with one small and one oversized record, whose values start with `prefix`.
fn mixed(prefix: &[u8]) -> Batch {
    batch([1, 2_000].map(|bytes| Record::value([prefix, &vec![b'x'; bytes]].concat()).key("k")))
}

fn send(proxy: &Inside, broker: &Broker, batch: Batch) -> Response {
    let parts = [Part::new(&broker.topic("logs"), batch.build())];
    proxy.connect().produce(9, -1, &parts).remove(0)
}

/// Returns the sizes of the values that the proxy has forwarded to the broker. Copies for the side
/// topic are not included.
fn forwarded(broker: &Broker) -> Vec<usize> {
    let requests = broker.received_with_key(ApiKey::Produce).into_iter();
    let topics = requests.flat_map(|request| request.decode::<ProduceRequest>().topic_data);
    let batches = topics.flat_map(|topic| topic.partition_data);
    let records = batches.flat_map(|partition| {
        RecordBatchDecoder::decode(&mut partition.records.unwrap())
            .unwrap()
            .records
    });
    records.map(|record| record.value.unwrap().len()).collect()
}

#[test]
fn only_a_value_that_can_be_replaced_gets_a_placeholder() {
    let framed_text = RULE.replace("'{}'", r#""\0\0\0\0\x01""#);
    for (rule, prefix, placeholder_bytes, obstacle) in [
        (RULE, &b""[..], Some(2), ""),
        (RULE, &[0; 9], Some(2), ""),
        (&framed_text, FRAMING, Some(5), ""),
        (RULE, FRAMING, None, "framing; use action: offload"),
    ] {
        let broker = broker("delete");
        let proxy = Inside::start(&broker, &[], rule);
        assert_eq!(send(&proxy, &broker, mixed(prefix)).code, 0);
        let kept = Vec::from_iter([prefix.len() + 1].into_iter().chain(placeholder_bytes));
        assert_eq!(forwarded(&broker), kept, "{prefix:?}");

        let copies = broker.control_requests(ApiKey::Produce);
        let response = send(&proxy, &broker, mixed(prefix).producer(7, 0, 0));
        let new_copies = broker.control_requests(ApiKey::Produce) - copies;
        let expected = if obstacle.is_empty() { (0, 1) } else { (10, 0) };
        assert_eq!((response.code, new_copies), expected, "{response:?}");
        assert!(response.text.unwrap_or_default().contains(obstacle));
    }
}

#[test]
fn a_transactional_batch_is_not_diverted() {
    let broker = broker("delete");
    let proxy = Inside::start(&broker, &[], RULE);
    let records = mixed(b"").producer(7, 0, 0).transactional().build();
    let parts = [Part::new(&broker.topic("logs"), records)];
    let request = produce_request(Some("transfer"), -1, &parts);
    let response = responses(&proxy.connect().ask(&request, 9), 9).remove(0);
    assert_eq!(response.code, 10);
    assert!(response.text.unwrap().contains("would outlive an abort"));
    assert_eq!(broker.control_requests(ApiKey::Produce), 0);
    assert_eq!(forwarded(&broker), [0; 0]);
}

#[test]
fn an_observed_rule_keeps_its_divert_section_and_predicts_what_enforcing_does() {
    let broker = broker("delete");
    let proxy = Inside::start(&broker, &[], RULE);
    proxy.reload(&RULE.replace("action: divert", "action: observe"));
    for (prefix, predicted) in [
        (&b""[..], "would see a placeholder"),
        (
            FRAMING,
            "Nothing would be diverted, because the batch is idempotent, and its consumers",
        ),
    ] {
        let mut connection = proxy.connect();
        connection.client_id = Some(format!("prefix-of-{}", prefix.len()));
        let records = mixed(prefix).producer(7, 0, 0).build();
        let parts = [Part::new(&broker.topic("logs"), records)];
        assert_eq!(connection.produce(9, -1, &parts)[0].code, 0);
        let listed = proxy.shared.refusals.query(&Default::default());
        let listed = serde_json::to_string(&listed).unwrap();
        assert!(listed.contains(predicted), "{listed}");
    }
    assert_eq!(forwarded(&broker), [1, 2_000, 6, 2_005]);
    assert_eq!(broker.control_requests(ApiKey::Produce), 0);
}

#[test]
fn a_member_reports_the_limit_that_it_inherits_and_forwards_the_record() {
    let broker = Broker::healthy(&[("orders", 1, 1 << 20), ("orders-dlt", 1, 2 << 20)]);
    let yaml = "rules: [{name: orders, topics: [orders], limits: {record_bytes: 1000}}]\n\
                families: {members: [{main: orders, dead_letter: [orders-dlt]}]}";
    let proxy = Inside::start(&broker, &[], yaml);
    // `Inside` runs no monitors, so the test must resolve the family itself.
    let names = ["orders", "orders-dlt"].map(Arc::from);
    let policy = proxy.shared.policy.load().with_families_among(&names);
    proxy.shared.policy.store(Arc::new(policy.unwrap()));
    let records = batch([Record::filled(200_000)]).build();
    let parts = [Part::new(&broker.topic("orders-dlt"), records)];
    let observed = [("topic", "orders-dlt"), ("action", "observe")];
    assert_eq!(proxy.connect().produce(9, -1, &parts)[0].code, 0);
    proxy.wait_for_metric("violations_total", &observed, 1.0);
    assert_eq!(forwarded(&broker), [200_000]);
}
