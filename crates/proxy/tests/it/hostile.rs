//! Tests misbehaving clients: each affects only its own connection, and declared sizes are never
//! trusted.

use std::io::Write;
use std::time::Duration;

use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, MetadataRequest, ProduceRequest, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use sizegate_test_support::client::{frame, produce_request, text};
use sizegate_test_support::scripted::{Broker, Step};
use sizegate_test_support::{
    Connection, ErrorKind, HANG_TIMEOUT, Part, batch_of_bytes, eventually, scripted,
};

use crate::inside::{Inside, MAX_CLOSE_TIME, wait_for_first_byte};

const LIMIT: u64 = 1000;

fn topics() -> [(&'static str, i32, u64); 3] {
    [
        ("orders", 4, LIMIT),
        ("payments", 4, LIMIT),
        ("wide", 4, 200_000_000),
    ]
}

fn part(broker: &Broker, topic: &str, partition: i32, bytes: usize) -> Part {
    Part::at(
        &broker.topic(topic),
        partition,
        batch_of_bytes(bytes).build(),
    )
}

fn assert_works(connection: &mut Connection, broker: &Broker) {
    let responses = connection.produce(9, -1, &[part(broker, "orders", 0, 500)]);
    assert_eq!(responses[0].code, 0, "{responses:?}");
}

fn assert_closed(connection: &mut Connection) {
    assert_eq!(
        connection.read_frame_within(MAX_CLOSE_TIME).err(),
        Some(ErrorKind::Closed)
    );
}

/// Asserts that sending `bytes` closes the sender's connection and no other. The bytes are sent in
/// three ways: all at once, byte by byte, and after a valid request. In the first two cases, the
/// log line must contain `words`.
fn assert_closes(bytes: &[u8], words: &[&str]) {
    // Run the cases in parallel, because in each one the proxy waits two seconds for the client to
    // close its end.
    std::thread::scope(|scope| {
        scope.spawn(|| {
            assert_closes_one(&broker_and_proxy(), words, |connection, _| {
                connection.send_bytes(bytes);
            });
        });
        scope.spawn(|| {
            assert_closes_one(&broker_and_proxy(), words, |connection, _| {
                for byte in bytes {
                    connection.send_bytes(std::slice::from_ref(byte));
                    std::thread::sleep(Duration::from_millis(1));
                }
            });
        });
        // Do not expect `words` here, because after a valid request the proxy reports TLS or HTTP
        // only as an invalid length.
        let words = ["connection closed"];
        assert_closes_one(&broker_and_proxy(), &words, |connection, broker| {
            assert_works(connection, broker);
            connection.send_bytes(bytes);
        });
    });
}

/// Starts a broker and a proxy. Each case needs its own proxy, because a proxy logs only one line
/// per minute for each client and reason.
fn broker_and_proxy() -> (Broker, Inside) {
    let broker = Broker::healthy(&topics());
    let proxy = Inside::start(&broker, &[], "");
    (broker, proxy)
}

fn assert_closes_one(
    peers: &(Broker, Inside),
    words: &[&str],
    send: impl Fn(&mut Connection, &Broker),
) {
    let (broker, proxy) = peers;
    let mut neighbour = proxy.connect();
    assert_works(&mut neighbour, broker);
    let mut connection = proxy.connect();
    send(&mut connection, broker);
    assert_closed(&mut connection);
    proxy.log_line(&connection, words);
    assert_works(&mut neighbour, broker);
    // Every valid Produce request here has more than 500 bytes, so a smaller request would come
    // from the invalid bytes.
    let forwarded = broker.received();
    assert!(
        forwarded.iter().all(|request| request.body.len() > 500),
        "part of the invalid request reached the broker: {forwarded:?}"
    );
    proxy.wait_until_nothing_is_held();
}

#[test]
fn a_negative_or_too_short_request_length_closes_the_connection() {
    for (length, problem) in [
        (0, "truncated"),
        (1, "truncated"),
        (7, "truncated"),
        (-1, "negative_length"),
        (i32::MIN, "negative_length"),
    ] {
        assert_closes(&i32::to_be_bytes(length), &["connection closed", problem]);
    }
}

/// Checks that the proxy, like Kafka, closes the connection without waiting for the rest of the
/// header, which may never arrive.
#[test]
fn a_length_above_the_limit_closes_the_connection_before_the_header_is_complete() {
    // The cases are a TLS alert and two oversized lengths, each followed by an API key other than
    // Produce.
    for bytes in [
        &[0x15, 0x03, 0x01, 0x00, 0x02, 0x02, 0x28][..],
        &[0x7f, 0xff, 0xff, 0xff, 0x00, 0x03],
        &[0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0, 0, 0],
    ] {
        assert_closes(bytes, &["connection closed", "frame_too_large"]);
    }
}

#[test]
fn an_incomplete_request_header_times_out() {
    let (broker, proxy) = broker_and_proxy();
    let sound = frame(&MetadataRequest::default(), 9, 7, None);
    // The cases are an oversized length (alone, and twice with part of a header), a valid length
    // alone, an incomplete length, and a frame head that lacks its last byte.
    let heads: [&[u8]; 6] = [
        &[0x7f, 0xff, 0xff, 0xff],
        &[0x7f, 0xff, 0xff, 0xff, 0x00],
        &[0x7f, 0xff, 0xff, 0xff, 0x00, 0x00, 0x00],
        &[0, 0, 0, 30],
        &[0],
        &sound[..11],
    ];
    let mut stalled: Vec<Connection> = Vec::new();
    for (nth, head) in heads.iter().enumerate() {
        let mut connection = proxy.connect();
        if nth % 2 == 1 {
            // Use distinct client ids, because only the first close for each client id is logged.
            connection.client_id = Some(format!("stalled-{nth}"));
            assert_works(&mut connection, &broker);
        }
        connection.send_bytes(head);
        stalled.push(connection);
    }
    // A client that sends its header one byte at a time also times out.
    let mut dripping = proxy.connect();
    for byte in &sound[..4] {
        dripping.send_bytes(std::slice::from_ref(byte));
        std::thread::sleep(Duration::from_millis(300));
    }
    stalled.push(dripping);
    stalled.iter_mut().for_each(assert_closed);
    proxy.wait_for_metric("connections_closed_total", &[("reason", "head_late")], 7.0);
    proxy.log_line(&stalled[1], &["head_late"]);
}

#[test]
fn tls_and_http_on_the_plaintext_port_are_identified_in_the_log() {
    assert_closes(
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\0\0",
        &["connection closed", "tls"],
    );
    assert_closes(
        b"GET / HTTP/1.1\r\nHost: kafka\r\n\r\n",
        &["connection closed", "http"],
    );
    assert_closes(
        b"POST /topics HTTP/1.1\r\n\r\n",
        &["connection closed", "http"],
    );
}

#[test]
fn tls_is_identified_even_if_its_first_bytes_are_a_valid_request_length() {
    let broker = Broker::healthy(&topics());
    let proxy = Inside::start(&broker, &["frame_bytes: 1GiB"], "memory: {budget: 2GiB}");
    let mut connection = proxy.connect();
    connection
        .send_bytes(b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\x00\x00\x00\x00\x00\x00\x00");
    assert_closed(&mut connection);
    proxy.log_line(&connection, &["tls"]);
}

#[test]
fn a_small_produce_with_a_huge_count_closes_the_connection_and_allocates_nothing() {
    // Version 9 with a null client id, no tagged fields, no transactional id, `acks=-1`, a timeout,
    // and a count of 2³² − 2 topics.
    let mut body = vec![
        0, 0, 0, 9, 0, 0, 0, 1, 0xff, 0xff, 0, 0, 0xff, 0xff, 0, 0, 0, 1,
    ];
    body.extend([0xff, 0xff, 0xff, 0xff, 0x0f]);
    let bytes = [&(body.len() as i32).to_be_bytes()[..], &body].concat();
    assert_closes(&bytes, &["connection closed", "topic_data"]);
    // Version 8 with a count of `i32::MAX` topics.
    let mut body = vec![
        0, 0, 0, 8, 0, 0, 0, 1, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 1,
    ];
    body.extend(i32::MAX.to_be_bytes());
    let bytes = [&(body.len() as i32).to_be_bytes()[..], &body].concat();
    assert_closes(&bytes, &["connection closed", "topic_data"]);
    // A 12-byte request that ends right after its header.
    assert_closes(
        &[0, 0, 0, 12, 0, 0, 0, 9, 0, 0, 0, 1, 0, 0, 0, 0],
        &["connection closed"],
    );
}

#[test]
fn produce_of_an_unknown_version_closes_the_connection() {
    for version in [-1i16, 14, 99, i16::MAX] {
        let mut bytes = vec![0, 0, 0, 20, 0, 0];
        bytes.extend(version.to_be_bytes());
        bytes.resize(24, 0);
        assert_closes(&bytes, &["connection closed", "unsupported_version"]);
    }
}

#[test]
fn sasl_tokens_after_a_v0_handshake_may_be_short_or_empty() {
    let broker = Broker::start(&topics(), |request, _| {
        if request.api_key == ApiKey::SaslHandshake as i16 && request.version == 0 {
            return Some(vec![Step::Send(
                request.response(&SaslHandshakeResponse::default()),
            )]);
        }
        // Treat every frame other than Produce and ApiVersions as a SASL token, and reply with an
        // empty token as PLAIN does.
        let is_request =
            [ApiKey::Produce as i16, ApiKey::ApiVersions as i16].contains(&request.api_key);
        (!is_request).then(|| vec![Step::Send(vec![0, 0, 0, 0])])
    });
    let proxy = Inside::start(&broker, &[], "");
    let tokens: [&[u8]; 6] = [
        b"",
        b"\0",
        b"\0a\0b",
        b"\0user\0password",
        b"n,,n=user,r=nonce",
        b"\0u\0P",
    ];
    for token in tokens {
        let mut connection = proxy.connect();
        connection.ask(
            &SaslHandshakeRequest::default().with_mechanism(text("PLAIN")),
            0,
        );
        let bytes = [&(token.len() as i32).to_be_bytes()[..], token].concat();
        connection.send_bytes(&bytes);
        assert_eq!(
            connection.read_frame_within(HANG_TIMEOUT).as_deref(),
            Ok(&[][..]),
            "{token:?}"
        );
        assert_works(&mut connection, &broker);
    }
}

#[test]
fn a_produce_sent_instead_of_a_sasl_token_is_still_evaluated() {
    let broker = Broker::start(&topics(), |request, _| {
        (request.api_key == ApiKey::SaslHandshake as i16).then(|| {
            vec![Step::Send(request.response(
                &SaslHandshakeResponse::default().with_error_code(34),
            ))]
        })
    });
    let proxy = Inside::start(&broker, &[], "");
    let mut connection = proxy.connect();
    connection.ask(
        &SaslHandshakeRequest::default().with_mechanism(text("PLAIN")),
        0,
    );
    for (version, bytes) in [(3, 2000), (9, 2001), (13, 2002)] {
        let responses = connection.produce(version, -1, &[part(&broker, "orders", 0, bytes)]);
        assert_eq!(responses[0].code, 10);
    }
    assert!(broker.received_with_key(ApiKey::Produce).is_empty());
    // A Produce version that the proxy does not support cannot pass as a token either.
    let mut bytes = vec![0, 0, 0, 20, 0, 0, 0, 14];
    bytes.resize(24, 0);
    connection.send_bytes(&bytes);
    assert_closed(&mut connection);
    // A token that exceeds the maximum request size closes the connection.
    let mut connection = proxy.connect();
    connection.ask(
        &SaslHandshakeRequest::default().with_mechanism(text("PLAIN")),
        0,
    );
    connection.send_bytes(&[&(200i32 << 20).to_be_bytes()[..], &[0xff; 32]].concat());
    assert_closed(&mut connection);
}

#[test]
fn api_versions_of_any_version_is_answered_and_the_connection_stays() {
    let broker = Broker::healthy(&topics());
    let proxy = Inside::start(&broker, &[], "");
    let mut connection = proxy.connect();
    for version in [-1i16, 5, 6, 100, i16::MAX, i16::MIN] {
        let mut body = vec![0, 18];
        body.extend(version.to_be_bytes());
        body.extend([0, 0, 0, 77, 0xff, 0xff, 0, 1, 1, 0]);
        connection.send_bytes(&[&(body.len() as i32).to_be_bytes()[..], &body].concat());
        let (id, response) = connection.receive::<ApiVersionsResponse>(0);
        assert_eq!((id, response.error_code), (77, 35), "v{version}");
        assert_works(&mut connection, &broker);
    }
    let response = connection.api_versions("hostile \u{0}\u{1b}[31m", &"9".repeat(5000));
    assert_eq!(response.error_code, 0);
    let produce = response
        .api_keys
        .iter()
        .find(|key| key.api_key == 0)
        .unwrap();
    assert_eq!((produce.min_version, produce.max_version), (0, 13));
}

#[test]
fn a_partition_with_null_records_is_refused_and_the_others_are_forwarded() {
    let broker = Broker::healthy(&topics());
    let proxy = Inside::start(&broker, &[], "");
    for version in 3..=13 {
        let mut connection = proxy.connect();
        let nothing = Part {
            topic: broker.topic("orders"),
            partition: 1,
            records: None,
        };
        let responses = connection.produce(
            version,
            -1,
            &[part(&broker, "orders", 0, 300), nothing.clone()],
        );
        assert_eq!(
            responses
                .iter()
                .map(|response| response.code)
                .collect::<Vec<_>>(),
            [0, 87],
            "v{version}"
        );
        let responses = connection.produce(version, -1, &[nothing]);
        assert_eq!(responses[0].code, 87);
        assert_works(&mut connection, &broker);
    }
}

/// Covers invalid batches that the proxy forwards for the broker to reject, such as a transactional
/// batch without a transactional id. A broker would refuse the whole request in that case. The
/// proxy must still refuse the other batches of the request if they violate a rule.
#[test]
fn an_invalid_batch_does_not_let_other_batches_in_its_request_bypass_the_limits() {
    let broker = Broker::healthy(&topics());
    let rules =
        "rules:\n  - {name: r, topics: [wide], limits: {batch_bytes: 1000, record_bytes: 600}}";
    let proxy = Inside::start(&broker, &[], rules);
    let wide = |partition, records| Part::at(&broker.topic("wide"), partition, records);
    let spoiling = batch_of_bytes(300)
        .transactional()
        .producer(7, 0, 0)
        .build();
    let broken = batch_of_bytes(300).magic(7).build();
    let small = 300;
    let large = 1_001;
    let record = 900;
    for (name, first) in [
        ("cut", vec![spoiling.slice(..299)]),
        ("whole", vec![spoiling.clone()]),
        (
            "not the last of its partition",
            vec![spoiling, batch_of_bytes(small).build()],
        ),
        ("broken", vec![broken]),
    ] {
        for version in [3, 9, 13] {
            let mut parts: Vec<Part> = first
                .iter()
                .map(|records| wide(0, records.clone()))
                .collect();
            parts.push(part(&broker, "wide", 1, large));
            parts.push(part(&broker, "wide", 2, record));
            let responses = proxy.connect().produce(version, -1, &parts);
            let mut codes: Vec<_> = responses
                .iter()
                .map(|response| (response.partition, response.code))
                .collect();
            // The scripted broker returns one result per batch, even if a partition is repeated.
            codes.dedup();
            assert_eq!(codes, [(0, 0), (1, 10), (2, 10)], "{name} v{version}");
            let asked: ProduceRequest = broker
                .received_with_key(ApiKey::Produce)
                .last()
                .unwrap()
                .decode();
            let forwarded = &asked.topic_data[0].partition_data;
            assert!(
                forwarded.iter().all(|entry| entry.index == 0),
                "{name} v{version}: {asked:?}"
            );
        }
    }
}

#[test]
fn a_topic_repeated_a_thousand_times_reaches_the_broker_once() {
    let broker = Broker::healthy(&topics());
    let proxy = Inside::start(&broker, &[], "");
    let orders = broker.topic("orders");
    let payments = broker.topic("payments");
    // The topics alternate, so each batch gets its own topic entry. Every partition of both topics
    // appears 250 times.
    let parts: Vec<Part> = (0..2000)
        .map(|n| {
            let topic = if n % 2 == 0 { &orders } else { &payments };
            Part::at(
                topic,
                (n / 2) % 4,
                batch_of_bytes(if n < 1996 { 200 } else { 300 }).build(),
            )
        })
        .collect();
    for version in [8, 9, 12, 13] {
        let mut connection = proxy.connect();
        let responses = connection.produce(version, -1, &parts);
        assert_eq!(responses.len(), 8, "v{version}");
        assert!(responses.iter().all(|response| response.code == 0));
        let asked: ProduceRequest = broker
            .received_with_key(ApiKey::Produce)
            .last()
            .unwrap()
            .decode();
        assert_eq!(asked.topic_data.len(), 2);
        assert!(
            asked
                .topic_data
                .iter()
                .all(|topic| topic.partition_data.len() == 4)
        );
    }
}

#[test]
fn only_the_last_batch_of_a_duplicated_partition_is_evaluated() {
    let broker = Broker::healthy(&topics());
    let proxy = Inside::start(&broker, &[], "");
    let mut connection = proxy.connect();
    for (sizes, code) in [([2000, 300], 0), ([300, 2000], 10)] {
        let responses =
            connection.produce(9, -1, &sizes.map(|bytes| part(&broker, "orders", 0, bytes)));
        assert_eq!(
            responses
                .iter()
                .map(|response| response.code)
                .collect::<Vec<_>>(),
            [code]
        );
    }
}

#[test]
fn unknown_api_keys_and_versions_are_forwarded_unchanged() {
    let broker = Broker::start(&topics(), |request, _| {
        (request.api_key > 100 || request.version > 50).then(|| {
            let body = [&request.correlation_id.to_be_bytes()[..], b"anything"].concat();
            vec![Step::Send(
                [&(body.len() as i32).to_be_bytes()[..], &body].concat(),
            )]
        })
    });
    let proxy = Inside::start(&broker, &[], "");
    let mut connection = proxy.connect();
    for (key, version) in [
        (101i16, 0i16),
        (32_767, 32_767),
        (-5, 60),
        (22, 77),
        (500, 9),
    ] {
        let mut body = key.to_be_bytes().to_vec();
        body.extend(version.to_be_bytes());
        body.extend([0, 0, 0, 5]);
        body.extend([0xfe; 300_000]);
        connection.send_bytes(&[&(body.len() as i32).to_be_bytes()[..], &body].concat());
        if key < 0 {
            body[0] = 0xff;
        }
        let answered = key > 100 || version > 50;
        assert!(answered);
        assert_eq!(
            connection.read_frame_within(HANG_TIMEOUT).unwrap()[4..],
            *b"anything",
            "{key} v{version}"
        );
        assert_eq!(broker.received().last().unwrap().body, body);
    }
    assert_works(&mut connection, &broker);
}

#[test]
fn a_request_with_ten_thousand_partitions_is_answered_before_the_client_times_out() {
    let broker = Broker::healthy(&[("many", 10_000, 1_000), ("few", 4, 1_000)]);
    let proxy = Inside::start(&broker, &[], "");
    let topic = broker.topic("many");
    let small = batch_of_bytes(100).build();
    let large = batch_of_bytes(1001).build();
    for (every, version) in [(usize::MAX, 9), (2, 9), (1, 9), (1, 13), (1, 3)] {
        let parts: Vec<Part> = (0..10_000)
            .map(|n| {
                Part::at(
                    &topic,
                    n as i32,
                    if every != usize::MAX && n % every == 0 {
                        large.clone()
                    } else {
                        small.clone()
                    },
                )
            })
            .collect();
        // A quadratic algorithm would take minutes, and the client would time out.
        let responses = proxy.connect().produce(version, -1, &parts);
        assert_eq!(responses.len(), 10_000);
        let refused = responses
            .iter()
            .filter(|response| response.code == 10)
            .count();
        assert_eq!(
            refused,
            if every == usize::MAX {
                0
            } else {
                10_000 / every
            }
        );
    }
    proxy.wait_until_nothing_is_held();
}

#[test]
fn a_client_that_does_not_read_its_responses_gets_backpressure() {
    let broker = Broker::healthy(&topics());
    let proxy = Inside::start(&broker, &[], "");
    // The refusal responses are much larger than these requests.
    let parts: Vec<Part> = (0..4)
        .map(|partition| Part {
            topic: broker.topic("orders"),
            partition,
            records: None,
        })
        .collect();
    for parts in [parts, vec![part(&broker, "orders", 0, 1001)]] {
        let connection = proxy.connect();
        connection
            .stream()
            .set_write_timeout(Some(Duration::from_millis(700)))
            .unwrap();
        let request = frame(&produce_request(None, -1, &parts), 9, 1, None).repeat(100);
        // Write until a write times out, which happens once the unread responses have filled every
        // buffer.
        let mut sent = 0usize;
        while let Ok(n) = connection.stream().write(&request[sent % request.len()..]) {
            sent += n;
            assert!(
                sent < 256 << 20,
                "{sent} bytes were accepted without backpressure"
            );
        }
        let held = proxy.shared.budget.held_bytes();
        assert!(held <= 4 << 20, "{held} bytes held");
        assert_works(&mut proxy.connect(), &broker);
    }
}

#[test]
fn a_refused_request_releases_its_memory_while_the_connection_stays_open() {
    let broker = Broker::healthy(&topics());
    let proxy = Inside::start(&broker, &["frame_bytes: 4MiB"], "memory: {budget: 4MiB}");
    let mut idle = Vec::new();
    for _ in 0..8 {
        let mut connection = proxy.connect();
        let responses = connection.produce(9, -1, &[part(&broker, "orders", 0, 3_000_000)]);
        assert_eq!(responses[0].code, 10);
        idle.push(connection);
    }
    proxy.wait_until_nothing_is_held();
}

/// Sends a Produce request of exactly `request_bytes` to 120 partitions of `many`. Asserts that the
/// frame gate refuses every partition and that the connection stays usable.
fn produce_oversized(
    proxy: &Inside,
    broker: &Broker,
    connection: &mut Connection,
    version: i16,
    request_bytes: usize,
) {
    let topic = broker.topic("many");
    let each = bytes::Bytes::from(vec![7; request_bytes / 121]);
    let mut parts: Vec<Part> = (0..120)
        .map(|n| Part::at(&topic, n, each.clone()))
        .collect();
    let bytes = |parts: &[Part]| {
        frame(&produce_request(None, -1, parts), version, 1, Some("raw")).len() - 4
    };
    let mut first = each.len() + request_bytes - bytes(&parts);
    parts[0] = Part::at(&topic, 0, vec![7; first].into());
    // Compensate for the first batch's length varint, which may have grown.
    first -= bytes(&parts) - request_bytes;
    parts[0] = Part::at(&topic, 0, vec![7; first].into());
    let responses = connection.produce(version, -1, &parts);
    assert_eq!(responses.len(), 120);
    let limit = request_bytes - 1;
    for response in responses {
        assert_eq!((response.code, response.base_offset), (10, -1));
        if version >= 8 {
            let text = response.text.unwrap();
            assert!(text.starts_with("sizegate refused many-"), "{text}");
            let tail = format!("[gate=frame size_bytes={request_bytes} limit_bytes={limit} ");
            assert!(text.contains(&tail), "{text}");
        }
    }
    assert_works(connection, broker);
    assert!(proxy.shared.budget.held_bytes() < 1 << 20);
}

#[test]
fn an_oversized_produce_is_answered_for_each_partition_and_the_connection_lives() {
    let broker = Broker::healthy(&[("orders", 4, LIMIT), ("many", 120, 10_000_000)]);
    let proxy = Inside::start(&broker, &["frame_bytes: 1MiB"], "");
    let mut connection = proxy.connect();
    for version in 3..=13 {
        produce_oversized(&proxy, &broker, &mut connection, version, (1 << 20) + 1);
    }
    // Repeat with the default `frame_bytes` of 100 MiB.
    let proxy = Inside::start(&broker, &[], "");
    let mut connection = proxy.connect();
    produce_oversized(&proxy, &broker, &mut connection, 9, (100 << 20) + 1);
    let forwarded = broker.received_with_key(ApiKey::Produce);
    assert!(forwarded.iter().all(|request| request.body.len() < 1000));
}

#[test]
fn a_truncated_oversized_produce_releases_its_connection_and_memory() {
    let broker = Broker::healthy(&topics());
    let proxy = Inside::start(&broker, &["frame_bytes: 1MiB"], "");
    let bytes = frame(
        &produce_request(None, -1, &[part(&broker, "wide", 0, 3_000_000)]),
        9,
        1,
        None,
    );
    for keep in [12, 13, 60, 100_000, bytes.len() - 1] {
        let mut connection = proxy.connect();
        assert_works(&mut connection, &broker);
        connection.send_bytes(&bytes[..keep]);
        connection.half_close();
        assert_closed(&mut connection);
    }
    proxy.wait_for_metric("connections", &[], 0.0);
    proxy.wait_until_nothing_is_held();
}

#[test]
fn an_oversized_acks_0_request_is_dropped_and_one_of_another_api_closes_the_connection() {
    let broker = Broker::healthy(&topics());
    let proxy = Inside::start(&broker, &["frame_bytes: 1MiB"], "");
    let mut connection = proxy.connect();
    connection.send_produce(9, 0, &[part(&broker, "wide", 0, 3_000_000)]);
    assert_eq!(
        connection.produce(9, -1, &[part(&broker, "wide", 0, 300)])[0].code,
        0
    );
    assert_eq!(broker.received_with_key(ApiKey::Produce).len(), 1);
    proxy.wait_for_metric("frames_refused_total", &[], 1.0);
    let mut connection = proxy.connect();
    let names = vec![
        kafka_protocol::messages::metadata_request::MetadataRequestTopic::default()
            .with_name(Some(kafka_protocol::messages::TopicName(text(
                &"x".repeat(249)
            ))));
        5000
    ];
    connection.send(&MetadataRequest::default().with_topics(Some(names)), 9);
    assert_closed(&mut connection);
    proxy.log_line(&connection, &["api_key=3"]);
    proxy.wait_for_metric("frames_refused_total", &[("reason", "closed")], 1.0);
}

#[test]
fn an_oversized_produce_with_an_impossible_count_closes_the_connection() {
    let broker = Broker::healthy(&topics());
    let proxy = Inside::start(&broker, &["frame_bytes: 1MiB"], "");
    // `lies` declares more entries than its bytes can hold, and `short` has 500 extra bytes after
    // its body.
    let sound = frame(
        &produce_request(None, -1, &[part(&broker, "wide", 0, 3_000_000)]),
        9,
        1,
        None,
    );
    let mut lies = sound.clone();
    lies.splice(22..23, [0xff, 0xff, 0xff, 0xff, 0x0f]);
    lies.truncate(sound.len());
    let mut short = sound.clone();
    let length = (sound.len() - 4 + 500) as i32;
    short[..4].copy_from_slice(&length.to_be_bytes());
    short.extend([0xff; 500]);
    short.truncate(sound.len() + 500);
    let mut connection = proxy.connect();
    connection.send_bytes(&lies);
    assert_closed(&mut connection);
    proxy.log_line(&connection, &["connection closed"]);
    // Like Kafka, the proxy ignores bytes after the body.
    let mut connection = proxy.connect();
    connection.send_bytes(&short);
    let (_, responses) = connection.receive_produce(9).unwrap();
    assert_eq!(responses[0].code, 10);
}

#[test]
fn an_oversized_produce_that_is_only_observed_passes_in_order_with_addresses_rewritten() {
    use kafka_protocol::messages::BrokerId;
    use kafka_protocol::messages::produce_response::NodeEndpoint;
    let broker = Broker::start(&topics(), |request, _| {
        if request.api_key != 0 {
            return None;
        }
        let asked: ProduceRequest = request.decode();
        let node = NodeEndpoint::default()
            .with_node_id(BrokerId(1))
            .with_host(text("secret.example"))
            .with_port(9092);
        let response =
            scripted::produce_response(&asked, request.version).with_node_endpoints(vec![node]);
        (asked.acks != 0)
            .then(|| vec![Step::Send(request.response(&response))])
            .or(Some(vec![]))
    });
    let proxy = Inside::start(&broker, &["frame_bytes: 1MiB"], "mode: observe");
    let mut connection = proxy.connect();
    for _ in 0..3 {
        connection.send_produce(12, 0, &[part(&broker, "wide", 0, 3_000_000)]);
        let id = connection.send_produce(12, 1, &[part(&broker, "wide", 1, 3_000_000)]);
        let (answered, response) =
            connection.receive::<kafka_protocol::messages::ProduceResponse>(12);
        assert_eq!(answered, id);
        assert_eq!(response.node_endpoints[0].host.as_str(), "127.0.0.1");
    }
    proxy.wait_for_metric("frames_refused_total", &[("reason", "observed")], 6.0);
}

#[test]
fn a_truncated_passthrough_request_ends_the_session() {
    let broker = Broker::healthy(&topics());
    let proxy = Inside::start(&broker, &[], "");
    let request = MetadataRequest::default().with_topics(None);
    let bytes = frame(&request, 9, 7, Some("half"));
    for keep in [12, 20, bytes.len() - 1] {
        let mut connection = proxy.connect();
        assert_works(&mut connection, &broker);
        connection.send_bytes(&bytes[..keep]);
        connection.half_close();
        assert_closed(&mut connection);
    }
    proxy.wait_for_metric("connections", &[], 0.0);
    eventually(
        MAX_CLOSE_TIME,
        "only the control plane's connections remain",
        || (broker.open_connections() <= 2).then_some(()),
    );
}

#[test]
fn responses_before_a_malformed_request_still_arrive() {
    let broker = Broker::start(&topics(), |request, cluster| {
        (request.api_key == 0).then(|| {
            vec![
                Step::Wait(Duration::from_millis(100)),
                Step::Send(scripted::default_response(request, cluster).unwrap()),
            ]
        })
    });
    let proxy = Inside::start(&broker, &[], "");
    for _ in 0..10 {
        let mut connection = proxy.connect();
        let id = connection.send_produce(9, -1, &[part(&broker, "orders", 0, 300)]);
        // Send an invalid length, followed by many bytes that the proxy will never parse.
        connection.send_bytes(&[&[0xff; 8][..], &[1; 100_000]].concat());
        // Read only after the proxy has ended the session. If it wrongly reset the connection, the
        // response could then be lost.
        wait_for_first_byte(&connection);
        proxy.wait_for_workers();
        assert_eq!(connection.receive_produce(9).map(|(id, _)| id), Ok(id));
        assert_closed(&mut connection);
    }
}

/// A codec rule, which makes the proxy buffer large requests completely before it evaluates them.
const HELD: &str = "rules: [{name: r, topics: [wide], codecs: {allow: [none]}}]";

#[test]
fn clients_that_stop_in_the_middle_of_large_requests_starve_nobody() {
    let broker = Broker::healthy(&topics());
    let yaml = format!("memory: {{budget: 4MiB}}\n{HELD}");
    let proxy = Inside::start(&broker, &["frame_bytes: 1MiB"], &yaml);
    let half = frame(
        &produce_request(None, -1, &[part(&broker, "wide", 0, 1_000_000)]),
        9,
        1,
        None,
    );
    let mut stalled: Vec<Connection> = (0..13)
        .map(|_| {
            let mut connection = proxy.connect();
            connection.send_bytes(&half[..half.len() / 2]);
            connection
        })
        .collect();
    // Seven requests fit into the two pools, and the other six wait.
    eventually(HANG_TIMEOUT, "memory is short", || {
        (proxy.metric("memory_waits_total", &[]) >= 6.0).then_some(())
    });
    // The pools have 3 MiB and 4 MiB, and each waiting connection holds the start of its request.
    assert!(proxy.shared.budget.held_bytes() <= (7 << 20) + 6 * (256 << 10));
    // Small requests are served while the stalled clients wait, whether they arrive whole or in two
    // pieces.
    let mut working = proxy.connect();
    let waits = proxy.metric("memory_waits_total", &[]);
    for _ in 0..20 {
        assert_works(&mut working, &broker);
        let bytes = frame(
            &produce_request(None, -1, &[part(&broker, "wide", 1, 20_000)]),
            9,
            5,
            None,
        );
        working.send_bytes(&bytes[..300]);
        std::thread::sleep(Duration::from_millis(5));
        working.send_bytes(&bytes[300..]);
        assert_eq!(working.receive_produce(9).unwrap().1[0].code, 0);
    }
    assert_eq!(
        proxy.metric("memory_waits_total", &[]),
        waits,
        "no small request waited for memory"
    );
    // A large request is served once the proxy has disconnected the stalled clients ahead of it.
    let id = working.send_produce(9, -1, &[part(&broker, "wide", 2, 900_000)]);
    let response = working.read_frame_within(Duration::from_mins(3)).unwrap();
    assert_eq!(response[..4], id.to_be_bytes());
    drop(stalled.drain(..));
    proxy.wait_until_nothing_is_held();
}

#[test]
fn clients_that_drip_large_requests_starve_nobody() {
    let broker = Broker::healthy(&topics());
    let yaml = format!("memory: {{budget: 2MiB}}\n{HELD}");
    let proxy = Inside::start(&broker, &["frame_bytes: 1MiB"], &yaml);
    let bytes = frame(
        &produce_request(None, -1, &[part(&broker, "wide", 0, 1_000_000)]),
        9,
        1,
        None,
    );
    let mut dripping: Vec<Connection> = (0..5)
        .map(|_| {
            let mut connection = proxy.connect();
            connection.send_bytes(&bytes[..500_000]);
            connection
        })
        .collect();
    eventually(HANG_TIMEOUT, "the fifth request waits for memory", || {
        (proxy.metric("memory_waits_total", &[]) >= 1.0).then_some(())
    });
    let mut waiting = proxy.connect();
    let id = waiting.send_produce(9, -1, &[part(&broker, "wide", 2, 900_000)]);
    // Each slow client sends one byte every 500 ms, for up to three minutes.
    let response = (500_000..500_360).find_map(|at| {
        for connection in &mut dripping {
            connection.send_bytes(&bytes[at..=at]);
        }
        waiting.read_frame_within(Duration::from_millis(500)).ok()
    });
    let response = response.expect("five slow clients starved the request");
    assert_eq!(response[..4], id.to_be_bytes());
}
