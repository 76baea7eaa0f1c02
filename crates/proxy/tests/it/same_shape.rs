//! Tests the fast path for consecutive small requests with identical headers. Each request must be
//! checked against the current rules using its own size. It must also be counted once and answered
//! in order.

use kafka_protocol::messages::ApiKey;
use sizegate_test_support::client::{frame, produce_request};
use sizegate_test_support::scripted::{Broker, Step};
use sizegate_test_support::{Connection, Part, batch_of_bytes, scripted};

use crate::inside::Inside;

const TOPICS: [(&str, i32, u64); 2] = [("orders", 8, 5_000), ("others", 8, 5_000)];

fn rule(limit: &str) -> String {
    format!("rules: [{{name: r, topics: [orders], limits: {{{limit}}}}}]")
}

/// A client that writes many requests at once.
struct Producer<'a> {
    broker: &'a Broker,
    connection: Connection,
    version: i16,
    acks: i16,
    client_id: &'a str,
    topic: &'a str,
}

impl<'a> Producer<'a> {
    fn new(broker: &'a Broker, proxy: &Inside, version: i16) -> Self {
        Self {
            broker,
            connection: proxy.connect(),
            version,
            acks: -1,
            client_id: "one",
            topic: "orders",
        }
    }

    /// Returns one request for each batch size. The requests cycle through the partitions.
    fn frames(&self, sizes: &[usize]) -> Vec<Vec<u8>> {
        let topic = self.broker.topic(self.topic);
        let one = |(nth, bytes): (i32, &usize)| {
            let part = Part::at(&topic, nth % 8, batch_of_bytes(*bytes).build());
            let request = produce_request(None, self.acks, &[part]);
            frame(&request, self.version, nth, Some(self.client_id))
        };
        (0..).zip(sizes).map(one).collect()
    }

    fn send(&mut self, sizes: &[usize]) {
        self.connection.send_bytes(&self.frames(sizes).concat());
    }

    /// Sends one request for each batch size, and returns the error codes of the responses.
    fn codes(&mut self, sizes: &[usize]) -> Vec<i16> {
        self.send(sizes);
        let code = |nth: i32| {
            let (correlation, responses) = self.connection.receive_produce(self.version).unwrap();
            assert_eq!((correlation, responses[0].partition), (nth, nth % 8));
            responses[0].code
        };
        (0..sizes.len() as i32).map(code).collect()
    }
}

#[test]
fn an_oversized_request_is_refused_in_order_and_the_others_are_forwarded_and_counted() {
    for (version, gate, yaml, limit) in [
        (3, "batch", rule("batch_bytes: 1000"), 1_000),
        (9, "uncompressed", rule("uncompressed_bytes: 1000"), 1_000),
        (13, "batch", String::new(), 5_000),
    ] {
        let broker = Broker::healthy(&TOPICS);
        let proxy = Inside::start(&broker, &[], &yaml);
        let mut producer = Producer::new(&broker, &proxy, version);
        let sizes = [100, 300, limit - 1, limit, limit + 1, 100, limit, 300];
        assert_eq!(producer.codes(&sizes), [0, 0, 0, 0, 10, 0, 0, 0]);
        let mut forwarded = producer.frames(&sizes);
        forwarded.remove(4);
        let received = broker.received_with_key(ApiKey::Produce);
        let received = received.iter().map(|request| &request.body[..]);
        assert!(received.eq(forwarded.iter().map(|frame| &frame[4..])));
        for (name, labels, value) in [
            ("produce_batches_total", &[("verdict", "forwarded")][..], 7),
            ("batch_wire_bytes_count", &[], 7),
            ("batch_wire_bytes_sum", &[], 799 + 3 * limit),
            ("records_total", &[("codec", "none")], 7),
            ("near_limit_total", &[("gate", gate)], 3),
            ("request_seconds_count", &[], 8),
            ("proxy_seconds_count", &[], 8),
        ] {
            proxy.wait_for_metric(name, labels, value as f64);
        }
    }
}

#[test]
fn a_reload_or_a_new_topic_or_client_id_takes_effect_on_the_next_request() {
    let broker = Broker::healthy(&TOPICS);
    let proxy = Inside::start(&broker, &[], "");
    let mut producer = Producer::new(&broker, &proxy, 9);
    assert_eq!(producer.codes(&[900, 900]), [0, 0]);
    proxy.reload(&rule("batch_bytes: 899"));
    assert_eq!(producer.codes(&[900, 899]), [10, 0]);

    producer.topic = "others";
    assert_eq!(producer.codes(&[900, 900]), [0, 0]);
    producer.topic = "orders";
    assert_eq!(producer.codes(&[901]), [10]);

    proxy.reload("rules: [{name: r, topics: [orders], clients: {client_ids: [two]}, limits: {batch_bytes: 899}}]");
    assert_eq!(producer.codes(&[900, 900]), [0, 0]);
    producer.client_id = "two";
    assert_eq!(producer.codes(&[902, 899]), [10, 0]);
    // This ApiVersions request has a different client id. The next Produce request must still be
    // evaluated as client `two`.
    producer.connection.api_versions("some", "1.0");
    assert_eq!(producer.codes(&[903]), [10]);
}

#[test]
fn the_frame_gate_applies_to_each_pipelined_request() {
    const LIMIT: usize = 2_048;
    let broker = Broker::healthy(&TOPICS);
    let proxy = Inside::start(&broker, &[&format!("frame_bytes: {LIMIT}")], "");
    let mut producer = Producer::new(&broker, &proxy, 9);
    let fits = LIMIT - (producer.frames(&[LIMIT])[0].len() - 4 - LIMIT);
    assert_eq!(producer.codes(&[100, fits, fits + 1, 100]), [0, 0, 10, 0]);
}

#[test]
fn acks_0_requests_are_counted_and_await_no_response() {
    let broker = Broker::healthy(&TOPICS);
    let proxy = Inside::start(&broker, &[], "");
    let mut producer = Producer::new(&broker, &proxy, 9);
    producer.acks = 0;
    producer.send(&[100, 300, 500]);
    producer.acks = 1;
    assert_eq!(producer.codes(&[100, 100]), [0, 0]);
    proxy.wait_for_metric("batch_wire_bytes_sum", &[], 1_100.0);
}

#[test]
fn a_broker_refusal_among_coalesced_responses_is_counted_and_its_batch_is_not() {
    let due = std::sync::Mutex::new(Vec::new());
    let broker = Broker::start(&TOPICS, move |request, _| {
        (request.api_key == ApiKey::Produce as i16).then(|| {
            let mut response = scripted::produce_response(&request.decode(), request.version);
            if request.nth == 2 {
                response.responses[0].partition_responses[0].error_code = 10;
            }
            let mut due = due.lock().unwrap();
            due.extend(request.response(&response));
            Vec::from_iter((request.nth == 4).then(|| Step::Send(due.clone())))
        })
    });
    let proxy = Inside::start(&broker, &[], "");
    let mut producer = Producer::new(&broker, &proxy, 9);
    assert_eq!(
        producer.codes(&[100, 300, 4_000, 500, 700]),
        [0, 0, 10, 0, 0]
    );
    proxy.wait_for_metric("broker_refusals_total", &[], 1.0);
    proxy.wait_for_metric("batch_wire_bytes_sum", &[], 1_600.0);
}
