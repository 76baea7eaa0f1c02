//! Tests pipelined, malformed and unchecked requests at the `config` gate.

use sizegate_test_support::{Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Sizegate, unique};

use crate::governed::{Configs, MAX, RULE, create, create_request, set};

#[test]
fn pipelined_create_topics_requests_are_answered_in_order_despite_refusals() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, RULE);
    let mut connection = Connection::open(sizegate.bootstrap());
    let names: Vec<String> = (0..30).map(|_| unique("gov")).collect();
    let mut ids = Vec::new();
    for (at, name) in names.iter().enumerate() {
        let configs: Configs<'_> = match at % 3 {
            0 => &[("max.message.bytes", Some("1"))],
            1 => &[
                ("max.message.bytes", Some("70000")),
                ("segment.bytes", Some("20000000")),
                ("compression.type", Some("zstd")),
            ],
            // For this topic, the proxy must first read the defaults that it would inherit.
            _ => &[],
        };
        ids.push(connection.send(
            &create_request(&[(name, configs)], false),
            5 + (at % 3) as i16,
        ));
    }
    for (at, name) in names.iter().enumerate() {
        let version = 5 + (at % 3) as i16;
        let (id, response) =
            connection.receive::<kafka_protocol::messages::CreateTopicsResponse>(version);
        let topic = &response.topics[0];
        let code = if at % 3 == 0 { 44 } else { 0 };
        assert_eq!(
            (id, topic.error_code, &*topic.name.0),
            (ids[at], code, name.as_str())
        );
    }
}

/// Returns a request frame with this API key, version and body. Its header has no client id and no
/// tagged fields.
fn raw(key: u8, version: u8, body: &[u8]) -> Vec<u8> {
    let mut request = vec![0, key, 0, version, 0, 0, 0, 7, 0xff, 0xff];
    request.extend_from_slice(body);
    let mut frame = (request.len() as u32).to_be_bytes().to_vec();
    frame.extend(request);
    frame
}

#[test]
fn hostile_requests_close_their_own_connection_and_nothing_else() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, RULE);
    let counts = [i32::MAX, -1, 1_000_000];
    let mut frames: Vec<Vec<u8>> = Vec::new();
    for (key, version) in [(19, 2), (33, 0), (33, 1), (44, 0)] {
        // These requests have an invalid array length, or end in the middle of an entry.
        frames.extend(counts.map(|count| raw(key, version, &count.to_be_bytes())));
        frames.push(raw(key, version, &[0, 0, 0, 1, 2, 0, 5, b'g']));
    }
    // This request has 40,000 minimal resources, more than any controller accepts.
    let mut many = 40_000u32.to_be_bytes().to_vec();
    for _ in 0..40_000 {
        many.extend([2, 0, 1, b'g', 0, 0, 0, 0]);
    }
    many.push(0);
    frames.push(raw(44, 0, &many));
    for frame in frames {
        let mut connection = Connection::open(sizegate.bootstrap());
        connection.send_bytes(&frame);
        assert!(
            connection.is_closed_within(HANG_TIMEOUT),
            "{:?}",
            &frame[..frame.len().min(40)]
        );
    }
    // This request is well formed, but all of its 5,000 topics violate the rule. The response must
    // have a bounded size, and the refusals must not flood the log.
    let names: Vec<String> = (0..5_000).map(|at| format!("gov-{at}")).collect();
    let configs: Configs<'_> = &[(MAX, Some("1"))];
    let topics: Vec<(&str, Configs<'_>)> =
        names.iter().map(|name| (name.as_str(), configs)).collect();
    let mut connection = Connection::open(sizegate.bootstrap());
    let response = connection.ask(&create_request(&topics, false), 7);
    assert_eq!(response.topics.len(), 5_000);
    assert!(response.topics.iter().all(|topic| topic.error_code == 44));
    let texts = response
        .topics
        .iter()
        .map(|topic| topic.error_message.as_ref().unwrap().len());
    assert!(texts.sum::<usize>() < 1_000_000);
    sizegate.log_line(&["more=4900", "logged individually"]);
    // A connection that stalls in the middle of a request does not block other connections.
    let mut half = Connection::open(sizegate.bootstrap());
    half.send_bytes(&raw(44, 0, &[0; 4_000])[..2_000]);
    let name = unique("gov");
    let told = create(&mut connection, 7, &[(&name, &[(MAX, Some("70000"))])]);
    assert_eq!(told[0].0, 0, "{told:?}");
}

#[test]
fn config_requests_are_forwarded_unchecked_if_no_rule_restricts_configs() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(
        kafka,
        "rules: [{name: sizes, topics: ['*'], limits: {record_bytes: 1MiB}}]\n",
    );
    let mut connection = Connection::open(sizegate.bootstrap());
    let name = unique("gov");
    let told = create(&mut connection, 7, &[(&name, &[(MAX, Some("1"))])]);
    assert_eq!(told[0].0, 0);
    assert_eq!(
        set(
            &mut connection,
            &name,
            &[(0, "compression.type", Some("gzip"))]
        )
        .0,
        0
    );
    assert_eq!(sizegate.metrics().sum("config_requests_total", &[]), 0.0);
}

/// sarama 1.61 sends such a request: `AlterConfigs` in version 2, without the tagged fields of its
/// configs.
#[test]
fn a_malformed_alter_configs_request_closes_the_connection_as_at_the_broker() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, RULE);
    let topic = kafka.topic("gov", 1, &[]).name;
    let compact = |text: &str| [&[text.len() as u8 + 1], text.as_bytes()].concat();
    let frame = |config_tags: &[u8]| {
        let header = [0, 33, 0, 2, 0, 0, 0, 1, 0, 0, 0];
        let resource = [&[2, 2][..], &compact(&topic), &[2]].concat();
        let config = [compact(MAX), compact("70000")].concat();
        let body = [&header[..], &resource, &config, config_tags, &[0, 0, 0]].concat();
        [&(body.len() as u32).to_be_bytes()[..], &body].concat()
    };
    for address in [kafka.bootstrap(), sizegate.bootstrap()] {
        let mut connection = Connection::open(address);
        connection.send_bytes(&frame(&[0]));
        assert!(connection.read_frame().is_ok());
        connection.send_bytes(&frame(&[]));
        assert!(connection.is_closed_within(HANG_TIMEOUT));
    }
}
