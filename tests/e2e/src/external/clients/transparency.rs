//! Tests that Kafka's features work through sizegate, which changes only addresses. Uses real
//! clients and real brokers.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use serde_json::{Value, json};
use sizegate_test_support::client::ErrorKind;
use sizegate_test_support::kafka::{PLAIN_USER, SCRAM_256_USER, SCRAM_512_USER};
use sizegate_test_support::programs::{properties, worker_properties};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, KAFKA_VERSIONS, Kafka, KafkaOptions, LATEST_KAFKA, Part, Program,
    Sizegate, Topic, admin, batch_of_bytes, eventually, lock, unique,
};

/// Returns the shared broker of a release, and a proxy without rules in front of it.
fn pair(version: &str) -> (&'static Kafka, &'static Sizegate) {
    static PROXIES: OnceLock<BTreeMap<&str, Sizegate>> = OnceLock::new();
    let kafka = Kafka::shared(version);
    let start = |version| (version, Sizegate::start(Kafka::shared(version), ""));
    let proxies = PROXIES.get_or_init(|| KAFKA_VERSIONS.map(start).into());
    (kafka, &proxies[version])
}

/// Returns three brokers and a proxy in front of them. The lock serializes the tests, because they
/// stop or add brokers.
fn trio() -> MutexGuard<'static, (Kafka, Sizegate)> {
    static TRIO: OnceLock<Mutex<(Kafka, Sizegate)>> = OnceLock::new();
    let start = || {
        let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::nodes(3).apart([2]));
        let sizegate = Sizegate::start(&kafka, "");
        Mutex::new((kafka, sizegate))
    };
    lock(TRIO.get_or_init(start))
}

fn java(class: &str, version: &str, sizegate: &Sizegate) -> Program {
    Program::java(class, version).arg("bootstrap", sizegate.bootstrap())
}

fn values(output: &sizegate_test_support::programs::Output) -> Vec<String> {
    let values = output.lines[0]["values"].as_array().unwrap();
    values
        .iter()
        .map(|value| value.as_str().unwrap().to_string())
        .collect()
}

#[test]
fn members_of_a_group_share_a_topic_commit_and_resume_in_both_protocols() {
    // Run the cases in parallel, because each spends most of its time waiting for heartbeats.
    std::thread::scope(|scope| {
        for version in KAFKA_VERSIONS {
            let (kafka, sizegate) = pair(version);
            for protocol in ["classic", "consumer"] {
                let topic = kafka.topic("groups", 2, &[]);
                let program = java("Groups", version, sizegate)
                    .arg("topic", &topic.name)
                    .arg("protocol", protocol);
                scope.spawn(move || {
                    let output = program.run();
                    assert_eq!(
                        output.lines_where("assigned", 1).len(),
                        2,
                        "{protocol}: {output:?}"
                    );
                    output.only("read", 200);
                    output.only("committed", 200);
                    assert_eq!(output.only("resumed", 10)["repeated"], 0, "{protocol}");
                });
            }
        }
    });
}

#[test]
fn a_transaction_with_a_record_too_large_can_be_aborted_and_the_next_one_commits() {
    for version in KAFKA_VERSIONS {
        let (kafka, sizegate) = pair(version);
        let topic = kafka.topic("transactions", 1, &[]);
        let output = java("Transactions", version, sizegate)
            .arg("topic", &topic.name)
            .run();
        for fine in ["commit", "abort", "offsets", "after"] {
            assert_eq!(output.only("transaction", fine)["ok"], true);
        }
        let large = output.only("transaction", "large");
        assert_eq!(large["exception"], "RecordTooLargeException", "{large}");
        // sizegate forwards a transactional batch even if it exceeds a learned limit, because only
        // the broker knows the transaction's state.
        let text = large["text"].as_str().unwrap();
        let judged = format!(
            "sizegate forwarded a batch for {}-0, but the broker refused it: ",
            topic.name
        );
        assert!(text.starts_with(&judged), "{text}");

        // Retry, because the broker acknowledges a commit before it writes the commit marker.
        let read = eventually(HANG_TIMEOUT, "the last commit can be read", || {
            let read = java("ReadAll", version, sizegate)
                .arg("topic", &topic.name)
                .arg("p.isolation.level", "read_committed")
                .run();
            Some(values(&read)).filter(|read| read.iter().any(|value| value == "committed-4"))
        });
        assert_eq!(read, [1, 2, 3, 4].map(|n| format!("committed-{n}")));
    }
}

#[test]
fn admin_client_operations_work_and_see_only_the_proxys_addresses() {
    for version in KAFKA_VERSIONS {
        let (_, sizegate) = pair(version);
        let output = java("AdminOps", version, sizegate).run();
        assert_eq!(output.only("step", "describeCluster")["nodes"], json!([1]));
        assert_eq!(output.only("step", "createTopics")["listed"], true);
        assert_eq!(output.only("step", "describeTopics")["partitions"], 2);
        let created = output.only("step", "describeConfigs");
        assert_eq!(
            (created["value"].as_str(), created["source"].as_str()),
            (Some("5000"), Some("DYNAMIC_TOPIC_CONFIG"))
        );
        assert_eq!(
            output.only("step", "incrementalAlterConfigs")["value"],
            "6000"
        );
        assert_eq!(output.only("step", "createPartitions")["partitions"], 3);
        assert_eq!(output.only("step", "listOffsets")["offset"], 0);
        assert_eq!(output.only("step", "describeLogDirs")["nodes"], 1);
        assert_eq!(output.only("step", "describeMetadataQuorum")["leader"], 1);
        assert_eq!(output.only("step", "deleteTopics")["listed"], false);
        let addresses = output.lines.last().unwrap();
        assert_eq!(addresses["addresses"], json!([sizegate.node(1)]));
    }
}

#[test]
fn streams_counts_words_exactly_once() {
    let (kafka, sizegate) = pair(LATEST_KAFKA);
    let input = kafka.topic("words-in", 2, &[]);
    let output = kafka.topic("words-out", 1, &[]);
    let program = Program::java_with("StreamsWordCount", LATEST_KAFKA, "streams");
    let state = program.dir().join("state");
    let done = program
        .arg("bootstrap", sizegate.bootstrap())
        .arg("input", &input.name)
        .arg("output", &output.name)
        .arg("state", state.display())
        .run();
    // The input has 300 lines of three words each.
    let counts = done.lines[0]["counts"].as_object().unwrap();
    assert_eq!(
        counts
            .values()
            .map(|count| count.as_i64().unwrap())
            .sum::<i64>(),
        900
    );
}

#[test]
fn a_share_group_accepts_every_record_and_gets_a_released_one_again() {
    for version in KAFKA_VERSIONS {
        let (kafka, sizegate) = pair(version);
        let topic = kafka.topic("shared", 2, &[]);
        let output = Program::java_with("ShareGroup", version, "kafka4")
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", &topic.name)
            .run();
        assert_eq!(output.only("accepted", 50)["deliveries"], 2);
    }
}

#[test]
fn connect_copies_a_file_through_a_topic_into_another_file() {
    let (kafka, sizegate) = pair(LATEST_KAFKA);
    let topic = kafka.topic("connect", 1, &[]);
    let worker = Program::connect_worker(LATEST_KAFKA);
    let dir = worker.dir().to_path_buf();
    let lines: Vec<String> = (0..100).map(|n| format!("line {n}")).collect();
    let source = dir.join("in.txt");
    let sink = dir.join("out.txt");
    std::fs::write(&source, lines.join("\n") + "\n").unwrap();
    let strings = "org.apache.kafka.connect.storage.StringConverter";
    let config = worker_properties(&dir, &sizegate.bootstrap(), strings, 0);
    let connector = |name: &str, class: &str, path: &std::path::Path, topics: &str| {
        properties(
            &dir,
            name,
            &[
                format!("name={name}"),
                format!("connector.class=org.apache.kafka.connect.file.{class}"),
                "tasks.max=1".into(),
                format!("file={}", path.display()),
                format!("{topics}={}", topic.name),
            ],
        )
    };
    let running = worker
        .raw_arg(config)
        .raw_arg(connector(
            "source",
            "FileStreamSourceConnector",
            &source,
            "topic",
        ))
        .raw_arg(connector(
            "sink",
            "FileStreamSinkConnector",
            &sink,
            "topics",
        ))
        .spawn();
    eventually(
        Duration::from_mins(5),
        "all lines in the sink's file",
        || {
            let arrived = std::fs::read_to_string(&sink).unwrap_or_default();
            assert!(running.is_running(), "{}", running.output_tail());
            arrived.lines().eq(lines.iter()).then_some(())
        },
    );
}

#[test]
fn plain_and_scram_logins_pass_through_and_the_broker_rejects_a_wrong_password() {
    let kafka = Kafka::start(
        LATEST_KAFKA,
        KafkaOptions {
            sasl: true,
            ..KafkaOptions::default()
        },
    );
    let topic = kafka.topic("sasl", 1, &[("max.message.bytes", "5000")]);
    let (user, password) = SCRAM_512_USER;
    let sizegate = Sizegate::builder(&kafka.sasl_bootstrap())
        .cluster(&format!(
            "admin: {{sasl: {{mechanism: SCRAM-SHA-512, username: {user}, password: {password}}}}}"
        ))
        .start();
    // Retry until sizegate enforces the topic's limit. On a newly started broker, the control
    // plane's login may take longer than sizegate waits for that limit.
    eventually(HANG_TIMEOUT, "sizegate refuses the batch", || {
        let mut connection = Connection::open(sizegate.node(1));
        connection.sasl_plain(PLAIN_USER.0, PLAIN_USER.1);
        let part = Part::new(&topic, batch_of_bytes(6_000).build());
        let text = connection.produce(9, -1, &[part]).remove(0).text?;
        text.starts_with("sizegate refused ").then_some(())
    });
    let send = |sizegate: &Sizegate, mechanism: &str, user: &str, password: &str| {
        let login = if mechanism == "PLAIN" {
            "plain.Plain"
        } else {
            "scram.Scram"
        };
        let jaas = format!(
            "org.apache.kafka.common.security.{login}LoginModule required username=\"{user}\" \
             password=\"{password}\";"
        );
        java("SendSizes", LATEST_KAFKA, sizegate)
            .arg("topic", &topic.name)
            .arg("values", "100,6000,100")
            .arg("p.security.protocol", "SASL_PLAINTEXT")
            .arg("p.sasl.mechanism", mechanism)
            .arg("p.sasl.jaas.config", jaas)
            .run_unchecked()
    };
    for (mechanism, (user, password)) in [
        ("PLAIN", PLAIN_USER),
        ("SCRAM-SHA-256", SCRAM_256_USER),
        ("SCRAM-SHA-512", SCRAM_512_USER),
    ] {
        let output = send(&sizegate, mechanism, user, password);
        assert_eq!(output.code, 0, "{mechanism}: {output:?}");
        let fates: Vec<&Value> = output.lines[..3].iter().map(|line| &line["ok"]).collect();
        assert_eq!(fates, [true, false, true], "{mechanism}: {output:?}");
        // The control plane learned the topic's limit with its own credentials.
        let text = output.only("ok", false)["text"].as_str().unwrap();
        assert!(text.contains("limit_bytes=5000 source=topic"), "{text}");
    }
    let output = send(&sizegate, "SCRAM-SHA-256", SCRAM_256_USER.0, "wrong");
    assert_ne!(output.code, 0);
    assert!(
        output.stderr.contains("SaslAuthenticationException"),
        "{}",
        output.stderr
    );
    // Without its own credentials, sizegate learns topic ids from the responses to clients, and its
    // rules still apply.
    let blind = Sizegate::builder(&kafka.sasl_bootstrap())
        .yaml("rules: [{name: small, topics: [sasl-*], limits: {record_bytes: 3000}}]")
        .start_unready();
    let output = send(&blind, "PLAIN", PLAIN_USER.0, PLAIN_USER.1);
    let fates: Vec<&Value> = output.lines[..3].iter().map(|line| &line["ok"]).collect();
    assert_eq!(fates, [true, false, true], "{output:?}");
    let text = output.only("ok", false)["text"].as_str().unwrap();
    assert!(text.contains("limit_bytes=3000 source=rule"), "{text}");
}

#[test]
fn every_broker_has_its_own_proxy_address_in_metadata_and_in_leader_hints() {
    let trio = trio();
    let (kafka, sizegate) = &*trio;
    let topic = kafka.create_topic(&unique("spread"), 3, 1, &[]);
    let mut connection = Connection::open(sizegate.bootstrap());
    let metadata = admin::metadata(&mut connection, &[&topic.name]);
    let brokers: BTreeMap<i32, String> = metadata
        .brokers
        .iter()
        .map(|broker| (broker.node_id.0, format!("{}:{}", broker.host, broker.port)))
        .collect();
    let ids = kafka.node_ids();
    let expected: BTreeMap<i32, String> = ids.iter().map(|id| (*id, sizegate.node(*id))).collect();
    assert_eq!(brokers, expected);

    let mut hinted = 0;
    for partition in &metadata.topics[0].partitions {
        let index = partition.partition_index;
        let leader = partition.leader_id.0;
        for &id in &ids {
            let mut connection = Connection::open(sizegate.node(id));
            let part = Part::at(&topic, index, batch_of_bytes(200).build());
            let request = sizegate_test_support::client::produce_request(None, -1, &[part]);
            let response = connection.ask(&request, 13);
            let code = response.responses[0].partition_responses[0].error_code;
            if id == leader {
                assert_eq!(code, 0);
            } else {
                assert_eq!(code, 6, "NOT_LEADER_OR_FOLLOWER");
                let endpoint = &response.node_endpoints[0];
                assert_eq!(endpoint.node_id.0, leader);
                assert_eq!(
                    format!("{}:{}", endpoint.host, endpoint.port),
                    sizegate.node(leader)
                );
                hinted += 1;
            }
        }
    }
    assert_eq!(hinted, 3 * (ids.len() - 1));
}

#[test]
fn killing_a_broker_under_load_loses_and_duplicates_no_acknowledged_record() {
    let trio = trio();
    let (kafka, sizegate) = &*trio;
    let topic = kafka.create_topic(&unique("load"), 6, 3, &[("min.insync.replicas", "2")]);
    let load = java("IdempotentLoad", LATEST_KAFKA, sizegate)
        .arg("topic", &topic.name)
        .arg("partitions", 6)
        .arg("records", 20_000)
        .arg("per_second", 2_000)
        .limit(Duration::from_mins(5))
        .spawn();
    // A connection to a broker that keeps running must not be affected.
    let mut bystander = Connection::open(sizegate.node(1));
    admin::metadata(&mut bystander, &[&topic.name]);
    let mut at_the_victim = Connection::open(sizegate.node(2));
    admin::metadata(&mut at_the_victim, &[&topic.name]);

    load.line("3,000 acknowledgements", |line| {
        line["progress"].as_i64() >= Some(3_000)
    });
    kafka.kill(2);
    assert_eq!(at_the_victim.read_frame().err(), Some(ErrorKind::Closed));
    load.line("8,000 acknowledgements", |line| {
        line["progress"].as_i64() >= Some(8_000)
    });
    kafka.restart(2);
    let output = load.finish();
    assert_eq!(output.code, 0, "{}", output.stderr);
    admin::metadata(&mut bystander, &[&topic.name]);

    let end = output.lines.last().unwrap();
    assert_eq!(end["failed"], json!([]));
    let acked: BTreeSet<String> = end["acked"]
        .as_array()
        .unwrap()
        .iter()
        .map(Value::to_string)
        .collect();
    assert_eq!(acked.len(), 20_000);
    let read = java("ReadAll", LATEST_KAFKA, sizegate)
        .arg("topic", &topic.name)
        .run();
    let stored = values(&read);
    assert_eq!(stored.len(), 20_000, "no record is duplicated");
    let stored: HashSet<String> = stored.into_iter().collect();
    assert!(
        acked.iter().all(|number| stored.contains(number)),
        "no acknowledged record is lost"
    );
}

#[test]
fn a_broker_that_joins_later_is_reached_through_the_proxy() {
    let mut trio = trio();
    let id = trio.0.add_broker();
    let (kafka, sizegate) = &*trio;
    let topic: Topic = kafka.create_topic(&unique("joined"), 8, 1, &[]);
    let metadata = admin::metadata(&mut Connection::open(sizegate.bootstrap()), &[&topic.name]);
    let partitions = &metadata.topics[0].partitions;
    let on_the_new = partitions
        .iter()
        .find(|partition| partition.leader_id.0 == id);
    let index = on_the_new
        .expect("the new broker leads one of the eight partitions")
        .partition_index;
    let leader = admin::leader(&sizegate.bootstrap(), &topic.name, index);
    assert_eq!(leader, sizegate.node(id));
    let part = Part::at(&topic, index, batch_of_bytes(300).build());
    assert_eq!(
        Connection::open(leader.as_str()).produce(11, -1, &[part])[0].code,
        0
    );
}

#[test]
fn identically_configured_proxies_advertise_the_same_hosts_and_port_offsets() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("replicas", 1, &[]);
    let brokers = |sizegate: &Sizegate| {
        let metadata = admin::metadata(&mut Connection::open(sizegate.bootstrap()), &[&topic.name]);
        let first: u16 = sizegate
            .bootstrap()
            .rsplit_once(':')
            .unwrap()
            .1
            .parse()
            .unwrap();
        metadata
            .brokers
            .iter()
            .map(|broker| {
                (
                    broker.node_id.0,
                    broker.host.to_string(),
                    broker.port - i32::from(first),
                )
            })
            .collect::<Vec<_>>()
    };
    let one = Sizegate::start(kafka, "");
    let two = Sizegate::start(kafka, "");
    assert_eq!(brokers(&one), brokers(&two));
    assert_eq!(brokers(&one), [(1, "127.0.0.1".to_string(), 1)]);
}

#[test]
fn a_proxy_started_while_kafka_is_down_reports_it_and_becomes_ready_later() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default().apart([1]));
    kafka.kill(1);
    let sizegate = Sizegate::builder(&kafka.bootstrap()).start_unready();
    let said = eventually(HANG_TIMEOUT, "/readyz names the broker", || {
        sizegate_test_support::http::get(sizegate.admin(), "/readyz")
            .ok()
            .filter(|(status, body)| *status == 503 && body.contains(&kafka.bootstrap()))
    });
    assert_eq!(sizegate.get("/livez").0, 200, "{said:?}");
    sizegate.log_line(&[&kafka.bootstrap()]);
    kafka.restart(1);
    sizegate.wait_until_ready();
    let topic = kafka.topic("late", 1, &[]);
    let part = Part::new(&topic, batch_of_bytes(300).build());
    assert_eq!(
        Connection::open(sizegate.bootstrap()).produce(9, -1, &[part])[0].code,
        0
    );
}
