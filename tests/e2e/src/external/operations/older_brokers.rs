//! Tests sizegate in front of brokers with older protocol versions, and in front of a broker that
//! is not Apache Kafka.

mod reading;
mod redpanda;
mod relay;

use std::fs::File;
use std::process::Command;
use std::time::{Duration, SystemTime};

use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse, MetadataRequest};
use serde_json::Value;
use sizegate_test_support::batch::random;
use sizegate_test_support::kafka::PLAIN_USER;
use sizegate_test_support::ports::free_ports;
use sizegate_test_support::process::{Supervised, new_dir};
use sizegate_test_support::programs::script;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Program, Sizegate, admin, command, eventually,
};

use self::relay::{MAX_REQUEST_BYTES, OldBrokers, Versions};
use crate::external::security::without_login::{
    MESSAGE_TOO_LARGE, consume, kafka, log_in, logged_in, record, sasl_address, topic_and_leader,
};
use crate::trust::{claim_check, objects, offloading};

/// The versions that Azure Event Hubs offered in 2022.
const EVENT_HUBS: Versions = &[
    (ApiKey::Produce, 7),
    (ApiKey::Fetch, 6),
    (ApiKey::ListOffsets, 2),
    (ApiKey::Metadata, 5),
    (ApiKey::SaslHandshake, 1),
    (ApiKey::InitProducerId, 1),
    (ApiKey::DescribeConfigs, 2),
    (ApiKey::SaslAuthenticate, 1),
];

/// The oldest versions that both sizegate and Kafka 4 support. InitProducerId is not offered.
const OLDEST: Versions = &[
    (ApiKey::Produce, 3),
    (ApiKey::Fetch, 4),
    (ApiKey::ListOffsets, 1),
    (ApiKey::Metadata, 4),
    (ApiKey::SaslHandshake, 1),
    (ApiKey::DescribeConfigs, 1),
    (ApiKey::SaslAuthenticate, 0),
];

fn works_with(versions: Versions) {
    let produce = versions[0].1;
    let fetch = versions[1].1;
    let relay = OldBrokers::start(&[sasl_address(1), sasl_address(2)], versions);
    let (topic, leader) = topic_and_leader("old", &[]);
    let (small, small_leader) = topic_and_leader("old-small", &[("max.message.bytes", "2000")]);
    let (refusals, _) = topic_and_leader("old-refusals", &[]);
    let store = Store::folder();
    let (user, password) = PLAIN_USER;
    let login =
        format!("admin: {{sasl: {{mechanism: PLAIN, username: {user}, password: {password}}}}}");
    let yaml = format!(
        "refusals: {{topic: {}}}\n{}rules:\n{}",
        refusals.name,
        claim_check(&store),
        offloading(&topic)
    );
    let sizegate = Sizegate::builder(&relay.address(1))
        .cluster(&login)
        .yaml(&yaml)
        .start();
    assert_eq!(
        sizegate.json("/api/v1/status")["control_plane"]["is_up"],
        true
    );

    let value = random(5_000_000, 1);
    let mut connection = logged_in(&sizegate.node(leader));
    assert_eq!(
        connection.produce(produce, -1, &record(&topic, &value))[0].code,
        0
    );
    assert!(consume(&mut connection, &topic, fetch) == [value.clone()]);

    // sizegate enforces a learned limit, and its own producer writes the refusal to
    // `refusals.topic`.
    let refused =
        logged_in(&sizegate.node(small_leader)).produce(produce, -1, &record(&small, &[0; 3000]));
    assert_eq!(refused[0].code, MESSAGE_TOO_LARGE);
    eventually(HANG_TIMEOUT, "the refusal is written", || {
        (kafka().latest_offset(&refusals.name, 0) == 1).then_some(())
    });

    let first = objects(&store, &topic);
    assert_eq!(
        connection.produce(produce, -1, &record(&topic, &random(100_000, 2)))[0].code,
        0
    );
    let config = format!(
        "cluster: {{bootstrap_servers: ['{}'], {login}}}\n{yaml}",
        relay.address(1)
    );
    let scan = command::sizegate(&["scan", &topic.name, "--output", "json"], &config);
    assert_eq!(
        (scan.code, &scan.json()["topics"][0]["records"]),
        (0, &2.into()),
        "{scan:?}"
    );

    // Make both objects old enough to be collected, and delete only the first object's ticket.
    let Store::Folder(folder) = &store else {
        unreachable!()
    };
    for key in objects(&store, &topic) {
        let written = SystemTime::now() - Duration::from_hours(10 * 24);
        File::open(folder.join(key))
            .unwrap()
            .set_modified(written)
            .unwrap();
    }
    admin::delete_records(&kafka().node(leader), &topic.name, 1);
    let gc = command::sizegate(&["claim", "gc", &topic.name, "--apply"], &config);
    assert_eq!(gc.code, 0, "{gc:?}");
    let (trashed, kept): (Vec<_>, Vec<_>) = objects(&store, &topic)
        .into_iter()
        .partition(|key| key.contains("trash/"));
    assert_eq!((trashed.len(), kept.len()), (1, 1), "{gc:?}");
    assert_ne!(kept, first);
    assert_eq!(relay.rejected(), Vec::<String>::new());

    // Without sizegate, the service rejects a value of this size.
    let mut direct = logged_in(&relay.address(leader));
    direct.send_produce(produce, -1, &record(&topic, &value[..MAX_REQUEST_BYTES]));
    assert!(direct.receive_produce(produce).is_err());
}

#[test]
fn the_claim_check_and_the_commands_work_with_the_versions_of_event_hubs() {
    works_with(EVENT_HUBS);
}

#[test]
fn the_claim_check_and_the_commands_work_with_the_oldest_versions() {
    works_with(OLDEST);
}

#[test]
fn old_versions_also_work_without_a_control_plane_login() {
    let relay = OldBrokers::start(&[sasl_address(1), sasl_address(2)], EVENT_HUBS);
    let ((topic, leader), store) = (topic_and_leader("old-no-login", &[]), Store::folder());
    let yaml = format!("{}rules:\n{}", claim_check(&store), offloading(&topic));
    let sizegate = Sizegate::builder(&relay.address(leader))
        .yaml(&yaml)
        .start();
    let value = random(2_000_000, 3);
    let mut connection = logged_in(&sizegate.node(leader));
    assert_eq!(
        connection.produce(7, -1, &record(&topic, &value))[0].code,
        0
    );
    assert!(consume(&mut connection, &topic, 6) == [value]);
    assert_eq!(relay.rejected(), Vec::<String>::new());
}

#[test]
fn a_broker_that_has_moved_is_found_again_without_a_control_plane_login() {
    let relay = OldBrokers::start(&[sasl_address(1), sasl_address(2)], EVENT_HUBS);
    let (topic, leader) = topic_and_leader("moved", &[]);
    let port = relay.advertise(leader, free_ports(1));
    let sizegate = Sizegate::builder(&relay.address(3 - leader)).start();
    logged_in(&sizegate.bootstrap()).ask(&MetadataRequest::default(), 5);
    relay.advertise(leader, port);

    // Simulate a client that gets its metadata from another replica. This replica then sees only
    // connections to the broker's port, and no Metadata response with the new address.
    eventually(
        HANG_TIMEOUT,
        "the broker is reached at its new address",
        || {
            let mut connection = Connection::open(sizegate.node(leader));
            connection.send(&ApiVersionsRequest::default(), 0);
            connection.try_receive::<ApiVersionsResponse>(0).ok()?;
            log_in(&mut connection)?;
            connection.send_produce(7, -1, &record(&topic, b"x"));
            let (_, responses) = connection.receive_produce(7).ok()?;
            assert_eq!((responses[0].code, responses[0].base_offset), (0, 0));
            Some(())
        },
    );
}

#[test]
fn kfake_serves_producers_and_consumers_and_rules_refuse() {
    let mut command =
        Command::new(script("install/go-clients.sh", &["tests/brokers/go"]).join("kfake"));
    let kfake = Supervised::spawn(command.arg("topic=orders"), &new_dir("kfake"));
    let started: Value = eventually(HANG_TIMEOUT, "kfake listens", || {
        serde_json::from_str(&kfake.stdout()).ok()
    });
    let sizegate = Sizegate::builder(started["bootstrap"].as_str().unwrap())
        .env("SIZEGATE__LISTENER__NODE_PORTS__NODE_IDS", "0")
        .yaml("rules: [{name: small, topics: [orders], limits: {record_bytes: 1000}}]")
        .start();
    let control_plane = sizegate.json("/api/v1/status")["control_plane"].take();
    assert_eq!(control_plane["is_up"], true, "{control_plane}");

    let client = |name| {
        Program::go(name)
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", "orders")
    };
    let produced = client("franz").arg("values", "100,2000,200").run();
    let outcomes: Vec<&Value> = produced.lines.iter().map(|line| &line["ok"]).collect();
    assert_eq!(outcomes, [true, false, true], "{:?}", produced.lines);
    assert!(
        produced.lines[1]["text"]
            .as_str()
            .unwrap()
            .contains("MESSAGE_TOO_LARGE")
    );
    let consumed = client("originals")
        .arg("client", "franz")
        .arg("records", 2)
        .run();
    let sizes: Vec<&Value> = consumed
        .lines
        .iter()
        .filter_map(|line| line.get("bytes"))
        .collect();
    assert_eq!(sizes, [100, 200]);
}

/// The versions of a service that does not offer DescribeConfigs.
const WITHOUT_CONFIGS: Versions = &[
    (ApiKey::Produce, 7),
    (ApiKey::Fetch, 6),
    (ApiKey::ListOffsets, 2),
    (ApiKey::Metadata, 5),
];

#[test]
fn commands_succeed_and_report_the_apis_that_a_service_does_not_offer() {
    let relay = OldBrokers::start(&[kafka().node(1), kafka().node(2)], WITHOUT_CONFIGS);
    let ((topic, _), store) = (topic_and_leader("less", &[]), Store::folder());
    kafka().create_topic(&format!("{}.claim.missing", topic.name), 1, 1, &[]);
    let yaml = format!("{}rules:\n{}", claim_check(&store), offloading(&topic));
    let config = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{yaml}",
        relay.address(1)
    );
    for arguments in [
        &["check", "--cluster", "--fail-on", "error"][..],
        &["explain", &topic.name, "--value-bytes", "100"],
        &["align"],
        &["claim", "doctor"],
        &["claim", "retention-check"],
    ] {
        let ran = command::sizegate(arguments, &config);
        let text = ran.out.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(
            ran.code == 0 && text.contains("this service does not report"),
            "{arguments:?}: {ran:?}"
        );
    }
    for name in ["gc", "orphans"] {
        let ran = command::sizegate(&["claim", name], &config);
        assert_eq!(ran.code, 0, "{ran:?}");
    }
    let sizegate = Sizegate::builder(&relay.address(1)).yaml(&yaml).start();
    assert_eq!(
        sizegate.json("/api/v1/status")["control_plane"]["is_up"],
        true
    );
}

#[test]
fn a_broker_behind_a_tunnel_is_reported_and_then_reached_through_the_advised_setting() {
    let relay = OldBrokers::start(&[kafka().node(1), kafka().node(2)], EVENT_HUBS);
    let (topic, leader) = topic_and_leader("tunnel", &[]);
    let tunnel = relay.address(leader);
    relay.advertise(leader, free_ports(1));
    let check = |setting: &str| {
        let config = format!("cluster:\n  bootstrap_servers: ['{tunnel}']\n  {setting}");
        let found = command::sizegate(&["check", "--cluster", "--output", "json"], &config).json();
        found["findings"]
            .as_array()
            .unwrap()
            .iter()
            .find(|finding| finding["rule"] == "broker_unreachable")
            .cloned()
    };
    let finding = check("").unwrap();
    assert_eq!(finding["severity"], "error");
    let setting = finding["fix"]
        .as_str()
        .unwrap()
        .split_once("cluster.")
        .unwrap()
        .1
        .replace("HOST:PORT", &tunnel);
    assert_eq!(check(&setting), None);
    let sizegate = Sizegate::builder(&tunnel).cluster(&setting).start();
    assert_eq!(
        Connection::open(sizegate.node(leader)).produce(7, -1, &record(&topic, b"x"))[0].code,
        0
    );
}

#[test]
fn without_describe_configs_a_placeholder_rule_acts_as_without_that_permission() {
    const VERSIONS: Versions = &[
        (ApiKey::Produce, 7),
        (ApiKey::Metadata, 5),
        (ApiKey::InitProducerId, 1),
    ];
    let kafka = sizegate_test_support::Kafka::shared(sizegate_test_support::LATEST_KAFKA);
    let relay = OldBrokers::start(&[kafka.bootstrap()], VERSIONS);
    let topic = kafka.topic("old", 1, &[]);
    let side = kafka.create_topic(&format!("{}.oversized", topic.name), 1, 1, &[]);
    let rule = "rules: [{name: r, topics: ['old*'], limits: {record_bytes: 1000}, action: divert, divert: {placeholder: '{}'}}]";
    let sizegate = Sizegate::builder(&relay.address(1)).yaml(rule).start();
    let mixed =
        || sizegate_test_support::batch([1, 2_000].map(sizegate_test_support::Record::filled));
    let send = |records| {
        let parts = [sizegate_test_support::Part::new(&topic, records)];
        sizegate_test_support::Connection::open(sizegate.node(1)).produce(7, -1, &parts)[0].code
    };
    assert_eq!(send(mixed().build()), 0);
    assert_eq!(send(mixed().producer(7, 0, 0).build()), MESSAGE_TOO_LARGE);
    assert_eq!(
        [&topic, &side].map(|topic| kafka.latest_offset(&topic.name, 0)),
        [1, 1]
    );
}
