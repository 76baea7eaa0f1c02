//! Tests requests that reach the broker in several parts, including faults between the parts.

use std::sync::atomic::{AtomicI32, Ordering::SeqCst};

use kafka_protocol::messages::produce_response::{BatchIndexAndErrorMessage, NodeEndpoint};
use kafka_protocol::messages::{ApiKey, BrokerId, ProduceRequest, ProduceResponse};
use sizegate_test_support::client::{frame, produce_request, responses, text};
use sizegate_test_support::scripted::{self, Broker, Step};
use sizegate_test_support::{ErrorKind, Part, Record, batch, batch_of_bytes};

use crate::inside::Inside;

/// Returns a broker that fails the second Produce request. The response has a throttle time, and
/// reports `INVALID_RECORD (87)` for the request's second record.
fn failing_second(max_message_bytes: u64) -> Broker {
    let count = AtomicI32::new(0);
    Broker::start(&[("logs", 4, max_message_bytes)], move |request, _| {
        (request.api_key == 0 && count.fetch_add(1, SeqCst) == 1).then(|| {
            let mut response = scripted::produce_response(&request.decode(), request.version)
                .with_throttle_time_ms(70);
            let result = &mut response.responses[0].partition_responses[0];
            result.error_code = 87;
            result.record_errors = vec![BatchIndexAndErrorMessage::default().with_batch_index(1)];
            vec![Step::Send(request.response(&response))]
        })
    })
}

fn too_large_to_buffer(broker: &Broker) -> ProduceRequest {
    let records = batch_of_bytes(4_000_000).build();
    let parts = [0, 1, 2, 3].map(|index| Part::at(&broker.topic("logs"), index, records.clone()));
    produce_request(None, -1, &parts)
}

#[test]
fn the_merged_response_has_each_result_and_the_largest_throttle_time() {
    let broker = failing_second(5_000_000);
    let proxy = Inside::start(&broker, &[], "memory: {limit: 64MiB}");
    let response: ProduceResponse = proxy.connect().ask(&too_large_to_buffer(&broker), 13);
    let codes: Vec<_> = responses(&response, 13)
        .iter()
        .map(|result| result.code)
        .collect();
    assert_eq!(
        (&*codes, response.throttle_time_ms),
        (&[0, 87, 0, 0][..], 70)
    );
    proxy.wait_until_nothing_is_held();
}

#[test]
fn the_merged_response_has_the_address_of_every_new_leader() {
    let broker = Broker::start(&[("logs", 4, 5_000_000)], |request, _| {
        (request.api_key == 0).then(|| {
            let mut response = scripted::produce_response(&request.decode(), request.version);
            let result = &mut response.responses[0].partition_responses[0];
            let leader = BrokerId(1 + result.index % 2);
            result.error_code = 6;
            result.current_leader.leader_id = leader;
            response.node_endpoints = vec![
                NodeEndpoint::default()
                    .with_node_id(leader)
                    .with_host(text("internal"))
                    .with_port(9092),
            ];
            vec![Step::Send(request.response(&response))]
        })
    });
    let proxy = Inside::start(&broker, &[], "memory: {limit: 64MiB}");
    let response: ProduceResponse = proxy.connect().ask(&too_large_to_buffer(&broker), 13);
    let results = &response.responses[0].partition_responses;
    let leaders: Vec<_> = results
        .iter()
        .map(|result| result.current_leader.leader_id.0)
        .collect();
    assert_eq!(leaders, [1, 2, 1, 2]);
    let nodes: Vec<_> = response
        .node_endpoints
        .iter()
        .map(|node| (node.node_id.0, node.host.as_str(), node.port))
        .collect();
    let port = i32::from(proxy.address().port());
    assert_eq!(
        nodes,
        [(1, "127.0.0.1", port + 1), (2, "127.0.0.1", port + 2)]
    );
}

#[test]
fn a_truncated_request_gets_no_response_for_its_earlier_parts() {
    let broker = failing_second(5_000_000);
    let proxy = Inside::start(&broker, &[], "memory: {limit: 64MiB}");
    let mut connection = proxy.connect();
    connection.send_bytes(&frame(&too_large_to_buffer(&broker), 9, 1, None)[..9_000_000]);
    connection.half_close();
    assert_eq!(connection.read_frame().err(), Some(ErrorKind::Closed));
    assert_eq!(broker.received_with_key(ApiKey::Produce).len(), 2);
    proxy.wait_until_nothing_is_held();
}

#[test]
fn a_drain_waits_for_the_last_part() {
    let broker = failing_second(5_000_000);
    let proxy = Inside::start(&broker, &[], "memory: {limit: 64MiB}");
    let mut connection = proxy.connect();
    let request = frame(&too_large_to_buffer(&broker), 9, 1, None);
    connection.send_bytes(&request[..9_000_000]);
    proxy.wait_for_metric("split_requests_total", &[], 1.0);
    proxy.drain();
    connection.send_bytes(&request[9_000_000..]);
    assert_eq!(connection.receive_produce(9).unwrap().1.len(), 4);
}

#[test]
fn the_frame_limit_judges_the_request_and_not_its_parts() {
    let broker = failing_second(5_000_000);
    let proxy = Inside::start(&broker, &["frame_bytes: 15MB"], "memory: {limit: 64MiB}");
    let response: ProduceResponse = proxy.connect().ask(&too_large_to_buffer(&broker), 9);
    assert!(
        responses(&response, 9)
            .iter()
            .all(|result| result.code == 10)
    );
    assert!(broker.received_with_key(ApiKey::Produce).is_empty());
}

#[test]
fn no_part_of_a_divided_batch_follows_one_that_failed() {
    let broker = failing_second(35_000);
    let proxy = Inside::start(
        &broker,
        &[],
        "rules: [{name: r, topics: [logs], action: divert}]",
    );
    let mut connection = proxy.connect();
    for records in [12, 1] {
        let records = batch(vec![Record::filled(10_000); records]).build();
        connection.send_produce(9, -1, &[Part::new(&broker.topic("logs"), records)]);
    }
    // Each part has three records, so the second record of the second part is the client's fifth.
    let failed = connection.receive_produce(9).unwrap().1.remove(0);
    assert_eq!((failed.code, failed.record_errors), (87, vec![(4, None)]));
    assert_eq!(connection.receive_produce(9).unwrap().1[0].code, 0);
    let received = broker.received_with_key(ApiKey::Produce);
    assert_eq!(
        received
            .iter()
            .map(|request| request.correlation_id)
            .collect::<Vec<_>>(),
        [1, 1, 2]
    );
    proxy.wait_until_nothing_is_held();
}

#[test]
fn later_batches_wait_until_java_has_resent_a_request_above_the_frame_limit() {
    let broker = Broker::healthy(&[("logs", 1, 5_000_000)]);
    let proxy = Inside::start(&broker, &["frame_bytes: 1MiB"], "");
    let mut connection = proxy.connect();
    connection.api_versions("apache-kafka-java", "4.4.0");
    for (sequence, records, code) in [(0, 2, 10), (2, 1, 19), (0, 1, 0), (1, 1, 0), (2, 1, 0)] {
        let records = batch(vec![Record::filled(600_000); records])
            .producer(7, 0, sequence)
            .build();
        assert_eq!(
            connection.produce(13, -1, &[Part::new(&broker.topic("logs"), records)])[0].code,
            code,
            "{sequence}"
        );
    }
}

#[test]
fn dividing_a_batch_does_not_evade_a_codec_rule() {
    let broker = Broker::healthy(&[("logs", 1, 35_000)]);
    let proxy = Inside::start(
        &broker,
        &[],
        "rules: [{name: r, topics: [logs], action: divert, codecs: {allow: [zstd], above: 16KiB}}]",
    );
    for sizes in [[30_000, 10_000], [10_000, 30_000]] {
        let parts = [Part::new(
            &broker.topic("logs"),
            batch(sizes.map(Record::filled)).build(),
        )];
        assert_eq!(proxy.connect().produce(9, -1, &parts)[0].code, 44);
    }
    assert!(broker.received_with_key(ApiKey::Produce).is_empty());
}

#[test]
fn batches_that_grow_when_they_are_divided_stay_within_the_large_pool() {
    let broker = Broker::healthy(&[("logs", 8, 1_000_000)]);
    let rule =
        "rules: [{name: r, topics: [logs], action: divert, limits: {uncompressed_bytes: 100KiB}}]";
    let proxy = Inside::start(&broker, &[], &format!("memory: {{limit: 64MiB}}\n{rule}"));
    // Each batch compresses to 60 kB because its records are identical. Once a batch is divided,
    // its parts are compressed separately and total 3 MB.
    let records = batch(vec![Record::random(60_000, 1); 50])
        .codec(sizegate_protocol::vocabulary::Codec::Zstd)
        .build();
    let mut parts: Vec<Part> = (0..8)
        .map(|index| Part::at(&broker.topic("logs"), index, records.clone()))
        .collect();
    while !parts.is_empty() {
        let results = proxy.connect().produce(9, -1, &parts);
        let stored = results.iter().take_while(|result| result.code == 0).count();
        assert!(
            (1..=4).contains(&stored) && results[stored..].iter().all(|result| result.code == 19),
            "{results:?}"
        );
        parts.drain(..stored);
    }
    let received = broker.received_with_key(ApiKey::Produce);
    let batches = received.iter().map(|request| {
        request.decode::<ProduceRequest>().topic_data[0]
            .partition_data
            .len()
    });
    assert_eq!(batches.sum::<usize>(), 8 * 50);
    proxy.wait_until_nothing_is_held();
}
