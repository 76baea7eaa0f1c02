//! Tests that sizegate serves clients when its control plane cannot log in, or uses a different
//! broker listener.

use std::fs;
use std::sync::OnceLock;

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    CreateTopicsRequest, FindCoordinatorRequest, MetadataRequest, SaslAuthenticateRequest,
    SaslHandshakeRequest, TopicName,
};
use serde_json::Value;
use sizegate_test_support::batch::random;
use sizegate_test_support::client::text;
use sizegate_test_support::fixtures::fetch::{fetch_request, partition_request};
use sizegate_test_support::fixtures::tickets::values;
use sizegate_test_support::kafka::PLAIN_USER;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, Record, Sizegate,
    Topic, admin, batch, batch_of_bytes, command, eventually, oauth, unique,
};

use crate::trust::{claim_check, objects, offloading};

pub(crate) const MESSAGE_TOO_LARGE: i16 = 10;
const POLICY_VIOLATION: i16 = 44;
const UNKNOWN_TOPIC_ID: i16 = 100;

/// Returns two brokers, each with a SASL listener and a plaintext one.
pub(crate) fn kafka() -> &'static Kafka {
    static KAFKA: OnceLock<Kafka> = OnceLock::new();
    KAFKA.get_or_init(|| {
        let options = KafkaOptions {
            sasl: true,
            ..KafkaOptions::nodes(2)
        };
        Kafka::start(LATEST_KAFKA, options)
    })
}

/// Returns the address of one broker's SASL listener.
pub(crate) fn sasl_address(node_id: i32) -> String {
    let all = kafka().sasl_bootstrap();
    all.split(',').nth(node_id as usize - 1).unwrap().to_owned()
}

/// Creates a topic with one partition, and returns it with its leader's id.
pub(crate) fn topic_and_leader(stem: &str, configs: &[(&str, &str)]) -> (Topic, i32) {
    let topic = kafka().topic(stem, 1, configs);
    let metadata = admin::metadata(&mut Connection::open(kafka().node(1)), &[&topic.name]);
    (topic, metadata.topics[0].partitions[0].leader_id.0)
}

pub(crate) fn logged_in(address: &str) -> Connection {
    let mut connection = Connection::open(address);
    log_in(&mut connection).expect("the login is confirmed");
    connection
}

/// Logs in with SASL PLAIN, using request versions that every broker in these tests supports.
/// Returns `None` if sizegate closes the connection instead of confirming the login.
pub(crate) fn log_in(connection: &mut Connection) -> Option<()> {
    let handshake = SaslHandshakeRequest::default().with_mechanism(text("PLAIN"));
    assert_eq!(connection.ask(&handshake, 1).error_code, 0);
    let message = format!("\0{}\0{}", PLAIN_USER.0, PLAIN_USER.1);
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
    connection.send(&request, 0);
    let (_, response) = connection
        .try_receive::<kafka_protocol::messages::SaslAuthenticateResponse>(0)
        .ok()?;
    assert_eq!(response.error_code, 0);
    Some(())
}

/// Fetches a partition from its start until the response has records, and returns their values.
pub(crate) fn consume(connection: &mut Connection, topic: &Topic, version: i16) -> Vec<Vec<u8>> {
    let request = fetch_request(
        &[(topic.clone(), vec![partition_request(0, 0, 16 << 20)])],
        16 << 20,
    );
    eventually(HANG_TIMEOUT, "a response with records", || {
        let response = connection.ask(&request, version);
        let records = response.responses[0].partitions[0].records.clone()?;
        let values: Vec<Vec<u8>> = values(&records)
            .iter()
            .map(|value| value.to_vec())
            .collect();
        (!values.is_empty()).then_some(values)
    })
}

pub(crate) fn record(topic: &Topic, value: &[u8]) -> [Part; 1] {
    [Part::new(topic, batch([Record::value(value)]).build())]
}

fn closes(sizegate: &Sizegate, reason: &str) -> f64 {
    sizegate
        .metrics()
        .sum("connections_closed_total", &[("reason", reason)])
}

pub(crate) fn degraded(sizegate: &Sizegate) -> Value {
    sizegate.json("/api/v1/status")["degraded"].take()
}

pub(crate) fn features_off(sizegate: &Sizegate) -> Vec<String> {
    let degraded = degraded(sizegate);
    let features = degraded["features_off"].as_array().unwrap().iter();
    features
        .map(|feature| feature["name"].as_str().unwrap().to_owned())
        .collect()
}

fn limited(topic: &Topic) -> String {
    format!(
        "rules: [{{name: small, topics: [{}], limits: {{batch_bytes: 1000}}}}]",
        topic.name
    )
}

#[test]
fn a_client_with_cached_metadata_is_served_by_topic_id_on_fresh_replicas() {
    let ((topic, leader), store) = (topic_and_leader("cached", &[]), Store::folder());
    let yaml = format!("{}rules:\n{}", claim_check(&store), offloading(&topic));
    let start = || Sizegate::builder(&sasl_address(leader)).yaml(&yaml).start();
    let value = random(2_000_000, 1);

    let writer = start();
    let mut connection = logged_in(&writer.node(leader));
    assert_eq!(
        connection.produce(13, -1, &record(&topic, &value))[0].code,
        0
    );
    let cluster_id = admin::metadata(&mut Connection::open(kafka().node(1)), &[]).cluster_id;
    let keys = objects(&store, &topic);
    assert!(
        keys.iter()
            .any(|key| key.contains(cluster_id.as_deref().unwrap())),
        "{keys:?}"
    );

    let unknown = Topic {
        name: String::new(),
        id: uuid::Uuid::from_u128(77),
    };
    assert_eq!(
        connection.produce(13, -1, &record(&unknown, b"x"))[0].code,
        UNKNOWN_TOPIC_ID
    );

    let reader = start();
    assert!(consume(&mut logged_in(&reader.node(leader)), &topic, 17) == [value]);
    assert_eq!(
        closes(&writer, "address_learned") + closes(&reader, "address_learned"),
        0.0
    );
}

#[test]
fn librdkafka_offloads_and_redeems_on_a_listener_that_accepts_only_tokens() {
    let kafka = oauth::kafka();
    let client = oauth::Client::unique("app");
    let topic = kafka.topic("tokens", 1, &[]);
    let store = Store::folder();
    let yaml = format!("{}rules:\n{}", claim_check(&store), offloading(&topic));
    let run = |file, key, value| {
        let sizegate = Sizegate::builder(&kafka.sasl_bootstrap())
            .yaml(&yaml)
            .start();
        let program = client
            .confluent(file)
            .arg("bootstrap", sizegate.bootstrap());
        program.arg("topic", &topic.name).arg(key, value).run()
    };
    run("produce.py", "values", 2_000_000).only("ok", true);
    run("originals.py", "records", 1).only("bytes", 2_000_000);
}

#[test]
fn the_config_gate_accepts_only_explicit_values() {
    let stem = unique("explicit");
    let yaml = format!(
        "rules: [{{name: capped, topics: ['{stem}*'], topic_config: {{max_message_bytes: {{max: 2MiB}}}}}}]"
    );
    let sizegate = Sizegate::builder(&sasl_address(1)).yaml(&yaml).start();
    let mut connection = logged_in(&sizegate.bootstrap());
    for (value, code) in [
        (None, POLICY_VIOLATION),
        (Some("2097153"), POLICY_VIOLATION),
        (Some("2097152"), 0),
    ] {
        let config = value.map(|value| {
            CreatableTopicConfig::default()
                .with_name(text("max.message.bytes"))
                .with_value(Some(text(value)))
        });
        let topic = CreatableTopic::default()
            .with_name(TopicName(text(&stem)))
            .with_num_partitions(1)
            .with_replication_factor(1)
            .with_configs(config.into_iter().collect());
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(30_000)
            .with_validate_only(true);
        assert_eq!(
            connection.ask(&request, 7).topics[0].error_code,
            code,
            "{value:?}"
        );
    }
}

fn assert_closed_before_the_login_completes(address: &str) {
    let mut connection = Connection::open(address);
    connection.ask(
        &SaslHandshakeRequest::default().with_mechanism(text("PLAIN")),
        1,
    );
    let message = format!("\0{}\0{}", PLAIN_USER.0, PLAIN_USER.1);
    connection.send(
        &SaslAuthenticateRequest::default().with_auth_bytes(message.into()),
        0,
    );
    assert!(connection.read_frame().is_err());
}

#[test]
fn real_clients_retry_a_withheld_login_and_lose_no_record_with_acks_0() {
    let (user, password) = PLAIN_USER;
    let python = |client, options: [(&str, &str); 4]| {
        let program = Program::python("produce.py")
            .arg("client", client)
            .arg("acks", 0);
        options.iter().fold(program, |program, (key, value)| {
            program.arg(&format!("c.{key}"), value)
        })
    };
    let underscored = [
        ("security_protocol", "SASL_PLAINTEXT"),
        ("sasl_mechanism", "PLAIN"),
        ("sasl_plain_username", user),
        ("sasl_plain_password", password),
    ];
    let dotted = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.username", user),
        ("sasl.password", password),
    ];
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule";
    let java = Program::java("SendSizes", LATEST_KAFKA)
        .arg("p.acks", 0)
        .arg("p.security.protocol", "SASL_PLAINTEXT")
        .arg("p.sasl.mechanism", "PLAIN")
        .arg(
            "p.sasl.jaas.config",
            format!("{module} required username=\"{user}\" password=\"{password}\";"),
        );
    for program in [
        java,
        python("confluent", dotted),
        python("kafka-python", underscored),
        python("aiokafka", underscored),
    ] {
        let (topic, leader) = topic_and_leader("burst", &[]);
        // The client bootstraps from the replica `known`, which advertises the ports of the replica
        // `fresh`. `fresh` does not know any broker's address yet.
        let fresh = Sizegate::builder(&sasl_address(3 - leader)).start();
        let first_port = fresh
            .node(1)
            .rsplit(':')
            .next()
            .unwrap()
            .parse::<u16>()
            .unwrap();
        let known = Sizegate::builder(&sasl_address(leader))
            .node_ports(&format!("node_ids: 1-5, advertised_first: {first_port}"))
            .start();
        let sent = program
            .arg("bootstrap", known.bootstrap())
            .arg("topic", &topic.name)
            .arg("values", ["100"; 50].join(","))
            .run();
        assert_eq!(sent.lines_where("ok", true).len(), 50, "{sent:?}");
        eventually(HANG_TIMEOUT, "all records are stored", || {
            (kafka().latest_offset(&topic.name, 0) == 50).then_some(())
        });
        assert!(closes(&fresh, "address_learned") <= 2.0);
    }
}

#[test]
fn a_client_that_reached_another_broker_is_served_after_one_reconnect() {
    let (topic, leader) = topic_and_leader("reconnect", &[]);
    let sizegate = Sizegate::builder(&sasl_address(3 - leader))
        .yaml(&limited(&topic))
        .start();
    assert_closed_before_the_login_completes(&sizegate.node(leader));

    let mut second = logged_in(&sizegate.node(leader));
    let stored = second
        .produce(9, -1, &record(&topic, b"second attempt"))
        .remove(0);
    assert_eq!((stored.code, stored.base_offset), (0, 0));
    for (bytes, code) in [(1000, 0), (1001, MESSAGE_TOO_LARGE)] {
        let part = Part::new(&topic, batch_of_bytes(bytes).build());
        assert_eq!(second.produce(9, -1, &[part])[0].code, code);
    }
    eventually(HANG_TIMEOUT, "one close is counted", || {
        (closes(&sizegate, "address_learned") == 1.0).then_some(())
    });
    // sizegate looked the topic up over the client's connection, so the topic has its own metric
    // label.
    assert!(
        sizegate
            .metrics()
            .sum("violations_total", &[("topic", &topic.name)])
            > 0.0
    );

    assert_closed_before_the_login_completes(&sizegate.node(5));
    sizegate.log_line(&["the cluster has no broker 5"]);
}

#[test]
fn nothing_is_learned_or_stored_for_a_client_that_has_not_logged_in() {
    let ((topic, leader), store) = (topic_and_leader("anonymous", &[]), Store::folder());
    let yaml = format!("{}rules:\n{}", claim_check(&store), offloading(&topic));
    // The control plane's listener accepts anonymous connections. sizegate must not conclude that
    // the clients' listener does too.
    let own_listener = format!("admin: {{bootstrap_servers: ['{}']}}", kafka().node(leader));
    for admin in ["", &own_listener] {
        let sizegate = Sizegate::builder(&sasl_address(leader))
            .cluster(admin)
            .yaml(&yaml)
            .start();
        for _ in ["with an unknown address", "with a known address"] {
            for address in [sizegate.node(leader), sizegate.bootstrap()] {
                let mut connection = Connection::open(address);
                connection.send_produce(9, -1, &record(&topic, &random(100_000, 2)));
                assert!(connection.receive_produce(9).is_err());
            }
            admin::metadata(&mut logged_in(&sizegate.bootstrap()), &[]);
        }
    }
    assert_eq!(objects(&store, &topic), Vec::<String>::new());
    assert_eq!(kafka().latest_offset(&topic.name, 0), 0);
}

#[test]
fn every_metadata_version_reveals_the_brokers_and_topics() {
    let sizegate = Sizegate::builder(&sasl_address(1)).start();
    let mut connection = logged_in(&sizegate.bootstrap());
    for version in 0..=13 {
        let topics = [(); 2].map(|()| kafka().topic("passing", 1, &[]));
        let named = topics.iter().map(|topic| {
            MetadataRequestTopic::default().with_name(Some(TopicName(text(&topic.name))))
        });
        connection.ask(
            &MetadataRequest::default().with_topics(Some(named.collect())),
            version,
        );
        let status = sizegate.json("/api/v1/status")["control_plane"].take();
        assert_eq!(
            (&status["brokers"], &status["topics"]),
            (&2.into(), &(2 * version + 2).into()),
            "version {version}"
        );
    }
}

#[test]
fn a_coordinator_is_reachable_without_a_metadata_request() {
    let sizegate = Sizegate::builder(&sasl_address(1)).start();
    let request = FindCoordinatorRequest::default().with_key(text("group"));
    logged_in(&sizegate.bootstrap()).ask(&request, 2);
    assert_eq!(
        admin::metadata(&mut logged_in(&sizegate.node(2)), &[])
            .brokers
            .len(),
        2
    );
}

#[test]
fn correcting_a_rejected_password_turns_the_features_on() {
    let (topic, leader) = topic_and_leader("rejected", &[("max.message.bytes", "2000")]);
    let password = new_dir("password").join("password");
    fs::write(&password, "wrong").unwrap();
    let login = format!(
        "admin: {{sasl: {{mechanism: PLAIN, username: {}, password_file: '{}'}}}}",
        PLAIN_USER.0,
        password.display()
    );
    let mut sizegate = Sizegate::builder(&sasl_address(leader))
        .cluster(&login)
        .start();
    assert_eq!(degraded(&sizegate)["cause"], "login_failed");
    sizegate.log_line(&["cannot log in", "authentication", "learned_limits"]);
    assert!(!sizegate.log().contains("control plane is down"));
    assert_eq!(
        features_off(&sizegate),
        ["learned_limits", "families", "config_lookups"]
    );
    let mut connection = logged_in(&sizegate.node(leader));
    assert_eq!(
        connection.produce(13, -1, &record(&topic, b"small"))[0].code,
        0
    );

    fs::write(&password, PLAIN_USER.1).unwrap();
    sizegate.process().signal("HUP");
    eventually(HANG_TIMEOUT, "the control plane logs in", || {
        degraded(&sizegate).is_null().then_some(())
    });
    let refused = connection
        .produce(13, -1, &record(&topic, &[0; 3000]))
        .remove(0);
    assert_eq!(refused.code, MESSAGE_TOO_LARGE);
    assert!(refused.text.unwrap().starts_with("sizegate"));
    assert_eq!(sizegate.log().matches("these features are off").count(), 1);
}

#[test]
fn clients_and_the_control_plane_each_keep_to_their_own_listener() {
    let (topic, leader) = topic_and_leader("listeners", &[("max.message.bytes", "2000")]);
    let admin = format!(
        "admin: {{bootstrap_servers: ['{}'], refresh_interval: 1s}}",
        kafka().node(1)
    );
    let sizegate = Sizegate::builder(&sasl_address(3 - leader))
        .cluster(&admin)
        .start();
    // The login must reach the SASL listener, because the control plane's plaintext listener would
    // reject it.
    assert_closed_before_the_login_completes(&sizegate.node(leader));
    let mut second = logged_in(&sizegate.node(leader));
    assert_eq!(second.produce(9, -1, &record(&topic, b"x"))[0].code, 0);
    // The control plane must confirm the limit over the leader's plaintext listener. It has no
    // login, so the SASL listener would close the connection.
    let refused = second.produce(9, -1, &record(&topic, &[0; 3000])).remove(0);
    assert!(refused.text.unwrap().starts_with("sizegate"));
    assert_eq!(degraded(&sizegate), Value::Null);
    assert_eq!(sizegate.get("/readyz"), (200, "ready\n".to_owned()));
}

#[test]
fn only_the_clients_listener_decides_readiness() {
    let closed = format!("127.0.0.1:{}", sizegate_test_support::ports::free_ports(1));
    let admin = |address: &str| format!("admin: {{bootstrap_servers: ['{address}']}}");
    let (topic, leader) = topic_and_leader("readiness", &[]);
    let sizegate = Sizegate::builder(&sasl_address(leader))
        .cluster(&admin(&closed))
        .start();
    eventually(HANG_TIMEOUT, "the cause is known", || {
        (degraded(&sizegate)["cause"] == "admin_unreachable").then_some(())
    });
    assert_eq!(
        logged_in(&sizegate.node(leader)).produce(13, -1, &record(&topic, b"x"))[0].code,
        0
    );

    let sizegate = Sizegate::builder(&closed)
        .cluster(&admin(&kafka().node(1)))
        .start_unready();
    sizegate.log_line(&["control plane is up"]);
    eventually(HANG_TIMEOUT, "the replica is not ready", || {
        let (status, body) = sizegate.get("/readyz");
        (status == 503 && body.contains(&closed)).then_some(())
    });
}

#[test]
fn check_examines_both_listeners() {
    let rules = |clients: &str| -> Vec<String> {
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['{clients}'], admin: {{bootstrap_servers: ['{}']}}}}",
            kafka().node(1)
        );
        let report = command::sizegate(&["check", "--cluster", "--output", "json"], &yaml).json();
        let findings = report["findings"].as_array().unwrap().iter();
        let errors = findings.filter(|finding| finding["severity"] == "error");
        errors
            .map(|finding| finding["rule"].as_str().unwrap().to_owned())
            .collect()
    };
    assert_eq!(rules(&sasl_address(1)), Vec::<String>::new());
    let closed = format!("127.0.0.1:{}", sizegate_test_support::ports::free_ports(1));
    assert_eq!(rules(&closed), ["clients_cannot_connect"]);
    let other_cluster = sizegate_test_support::scripted::Broker::healthy(&[]);
    assert_eq!(
        rules(&other_cluster.bootstrap()),
        ["bootstrap_clusters_differ"]
    );
}
