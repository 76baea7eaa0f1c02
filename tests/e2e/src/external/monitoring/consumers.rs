//! Tests fetch monitoring: batch sizes by topic, batches above a consumer's fetch limits, and
//! consumers that are stuck at a large batch. Requests and responses are forwarded unchanged.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::fetch_response::FetchResponse;
use serde_json::Value;
use sizegate_protocol::wire::fetch::VERSIONS;
use sizegate_test_support::admin::metadata;
use sizegate_test_support::fixtures::fetch::{fetch_request, partition_request};
use sizegate_test_support::programs::{properties, worker_properties};
use sizegate_test_support::{
    Connection, KAFKA_VERSIONS, Kafka, LATEST_KAFKA, Part, Program, Record, Sizegate, Topic, batch,
    batch_of_bytes, eventually,
};

/// Fetches partition 0 from an offset, and returns the size of the fetched records in bytes.
fn fetch(
    connection: &mut Connection,
    version: i16,
    topic: &Topic,
    offset: i64,
    limits: (i32, i32),
) -> usize {
    let (partition_max_bytes, max_bytes) = limits;
    let topics = [(
        topic.clone(),
        vec![partition_request(0, offset, partition_max_bytes)],
    )];
    let response = connection.ask(&fetch_request(&topics, max_bytes), version);
    served(&response)
}

fn served(response: &FetchResponse) -> usize {
    let partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    partitions
        .map(|partition| {
            assert_eq!(partition.error_code, 0);
            partition.records.as_ref().map_or(0, Bytes::len)
        })
        .sum()
}

fn of(sizegate: &Sizegate, kind: &str, topic: &Topic) -> Vec<Value> {
    let all = sizegate.json("/api/v1/fetch");
    let all = all[kind].as_array().unwrap();
    let of_topic = |seen: &&Value| seen["topic"] == topic.name.as_str();
    all.iter().filter(of_topic).cloned().collect()
}

fn metric(sizegate: &Sizegate, name: &str, topic: &Topic) -> f64 {
    sizegate.metrics().sum(name, &[("topic", &topic.name)])
}

/// Waits until exactly `left` connections are open.
fn gone(sizegate: &Sizegate, left: f64) {
    eventually(Duration::from_mins(1), "the connections are closed", || {
        (sizegate.metrics().sum("connections", &[]) == left).then_some(())
    });
}

/// The configs of a topic for large batches. Retention is unlimited, because these tests' batches
/// have old timestamps.
const LARGE_TOPIC: &[(&str, &str)] = &[("max.message.bytes", "4194304"), ("retention.ms", "-1")];
const LARGE: usize = 300_000;
const ENOUGH: (i32, i32) = (1 << 20, 50 << 20);

/// Creates a topic, writes batches of these sizes directly to the broker, and waits until the proxy
/// knows the topic.
fn filled(kafka: &Kafka, sizegate: &Sizegate, stem: &str, sizes: &[usize]) -> Topic {
    let topic = kafka.topic(stem, 1, LARGE_TOPIC);
    let mut connection = Connection::open(kafka.bootstrap().as_str());
    for &size in sizes {
        let records = batch_of_bytes(size).build();
        assert_eq!(
            connection.produce(9, -1, &[Part::new(&topic, records)])[0].code,
            0
        );
    }
    // Request metadata, as every consumer does before it fetches.
    metadata(&mut Connection::open(sizegate.bootstrap()), &[&topic.name]);
    let path = format!("/api/v1/topics?topic={}", topic.name);
    eventually(Duration::from_mins(1), "the topic is known", || {
        let topics = sizegate.json(&path);
        (!topics["topics"].as_array().unwrap().is_empty()).then_some(())
    });
    topic
}

#[test]
fn fetched_batches_are_measured_and_forwarded_unchanged_in_every_version() {
    for kafka in KAFKA_VERSIONS.map(Kafka::shared) {
        let sizegate = Sizegate::start(kafka, "");
        // Large responses are sampled, so the batches of `large` are measured only in the first
        // response.
        let topic = filled(kafka, &sizegate, "served", &[1_000, 20_000, 70]);
        let large = filled(kafka, &sizegate, "large", &[1_000, LARGE, 70]);
        let mut direct = Connection::open(kafka.bootstrap().as_str());
        let mut connection = Connection::open(sizegate.bootstrap());
        let mut times = 0.0;
        for version in VERSIONS {
            for (topic, bytes) in [(&topic, 21_070), (&large, 1_070 + LARGE)] {
                let topics = [(topic.clone(), vec![partition_request(0, 0, ENOUGH.0)])];
                let request = fetch_request(&topics, ENOUGH.1);
                let ours = connection.ask(&request, version);
                let theirs = direct.ask(&request, version);
                assert_eq!(ours, theirs, "v{version}");
                assert_eq!(served(&ours), bytes);
            }
            times += 1.0;
            assert_eq!(
                metric(&sizegate, "fetch_batch_bytes_count", &topic),
                3.0 * times
            );
        }
        assert_eq!(
            metric(&sizegate, "fetch_batch_bytes_sum", &topic),
            times * 21_070.0
        );
        assert_eq!(metric(&sizegate, "fetch_batch_bytes_count", &large), 3.0);
        assert!(of(&sizegate, "oversized", &large).is_empty());
        assert_eq!(metric(&sizegate, "fetch_oversized_total", &large), 0.0);
        // The repeated fetches do not count as being stuck, because the batch at the fetch offset
        // is small.
        assert!(of(&sizegate, "stuck", &large).is_empty());
    }
}

#[test]
fn batches_above_a_consumers_fetch_limits_are_forwarded_and_reported_with_its_id() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, "");
    for (version, limits, setting, bytes) in [
        (4, (1_024, 50 << 20), "max.partition.fetch.bytes", 1_024),
        (
            11,
            (LARGE as i32 - 1, 50 << 20),
            "max.partition.fetch.bytes",
            LARGE - 1,
        ),
        (12, (1 << 20, 2_000), "fetch.max.bytes", 2_000),
        (
            17,
            (LARGE as i32, LARGE as i32 - 1),
            "fetch.max.bytes",
            LARGE - 1,
        ),
    ] {
        let topic = filled(kafka, &sizegate, "oversized", &[LARGE]);
        let mut connection = Connection::open(sizegate.bootstrap());
        connection.client_id = Some(format!("reader-{version}"));
        connection.api_versions("apache-kafka-java", "4.3.0");
        assert_eq!(fetch(&mut connection, version, &topic, 0, limits), LARGE);
        assert_eq!(
            fetch(
                &mut connection,
                version,
                &topic,
                0,
                (LARGE as i32, LARGE as i32)
            ),
            LARGE
        );
        let seen = of(&sizegate, "oversized", &topic);
        assert_eq!(seen.len(), 1, "v{version}: {seen:?}");
        let seen = &seen[0];
        assert_eq!(
            (
                &seen["setting"],
                &seen["setting_bytes"],
                &seen["batch_bytes"],
                &seen["count"]
            ),
            (&setting.into(), &bytes.into(), &LARGE.into(), &1.into())
        );
        assert_eq!(
            (&seen["client_id"], &seen["software"], &seen["offset"]),
            (
                &format!("reader-{version}").into(),
                &"apache-kafka-java/4.3.0".into(),
                &0.into()
            )
        );
        assert!(
            seen["note"]
                .as_str()
                .unwrap()
                .contains("whole batch in its heap")
        );
        assert_eq!(metric(&sizegate, "fetch_oversized_total", &topic), 1.0);
        let line = sizegate.log_line(&["sizegate::fetch", &topic.name]);
        assert!(
            line.contains(&format!("setting={setting} setting_bytes={bytes}")),
            "{line}"
        );
    }
}

#[test]
fn a_consumer_that_repeatedly_fetches_a_large_batch_is_reported_as_stuck() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, "");
    let topic = filled(kafka, &sizegate, "stuck", &[500, LARGE, 700]);
    for version in [4, 12, 13, 17] {
        let client_id = format!("stuck-{version}");
        let connect = || {
            let mut connection = Connection::open(sizegate.bootstrap());
            connection.client_id = Some(client_id.clone());
            connection
        };
        let stuck = || {
            let all = of(&sizegate, "stuck", &topic);
            all.into_iter()
                .find(|seen| seen["client_id"] == client_id.as_str())
        };
        let mut connection = connect();
        // A consumer that fetches the large batch only twice is not reported, because that can
        // happen by chance.
        for offset in [0, 1, 2, 1, 2] {
            fetch(&mut connection, version, &topic, offset, ENOUGH);
        }
        assert_eq!(stuck(), None, "v{version}");
        // Fetches by other connections with the same client id do not count towards this consumer.
        let mut beside = [connect(), connect(), connect()];
        for offset in [1, 2] {
            for other in &mut beside {
                fetch(other, version, &topic, offset, ENOUGH);
            }
        }
        assert_eq!(stuck(), None, "v{version}");
        // Simulate a restart: reconnect once the proxy has noticed that the first connection is
        // closed.
        drop(connection);
        gone(&sizegate, 3.0);
        let mut connection = connect();
        fetch(&mut connection, version, &topic, 1, ENOUGH);
        let seen = stuck().expect("the third fetch is reported");
        assert_eq!(
            (
                &seen["partition"],
                &seen["offset"],
                &seen["batch_bytes"],
                &seen["served"]
            ),
            (&0.into(), &1.into(), &LARGE.into(), &3.into())
        );
        // A fetch beyond the batch does not reset the count, because clients fetch ahead of their
        // application.
        fetch(&mut connection, version, &topic, 2, ENOUGH);
        fetch(&mut connection, version, &topic, 1, ENOUGH);
        assert_eq!(stuck().unwrap()["served"], 4);
        drop((connection, beside));
        gone(&sizegate, 0.0);
    }
    assert_eq!(metric(&sizegate, "fetch_stuck_total", &topic), 8.0);
    let line = sizegate.log_line(&["sizegate::fetch", "level=warn", &topic.name, "stuck-12"]);
    assert!(
        line.contains("partition=0 offset=1") && line.contains("served=3"),
        "{line}"
    );
}

#[test]
fn partitions_omitted_from_an_incremental_fetch_are_still_tracked() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, "");
    for version in [7, 12, 13, 17] {
        let topic = filled(kafka, &sizegate, "session", &[LARGE]);
        let mut connection = Connection::open(sizegate.bootstrap());
        let topics = [(topic.clone(), vec![partition_request(0, 0, 1_024)])];
        let first = connection.ask(
            &fetch_request(&topics, 50 << 20).with_session_epoch(0),
            version,
        );
        assert_eq!(served(&first), LARGE);
        assert_ne!(first.session_id, 0);
        for epoch in 1..4 {
            // The request lists no partition, so the broker serves the same offset again.
            let next = fetch_request(&[], 50 << 20)
                .with_session_id(first.session_id)
                .with_session_epoch(epoch);
            assert_eq!(served(&connection.ask(&next, version)), LARGE);
        }
        assert_eq!(
            metric(&sizegate, "fetch_oversized_total", &topic),
            4.0,
            "v{version}"
        );
        assert_eq!(of(&sizegate, "stuck", &topic)[0]["served"], 4, "v{version}");
        // The session advances past the batch. A fetch of that batch on another connection counts
        // as a different consumer.
        let topics = [(topic.clone(), vec![partition_request(0, 1, 1_024)])];
        let past = fetch_request(&topics, 50 << 20)
            .with_session_id(first.session_id)
            .with_session_epoch(4);
        assert_eq!(served(&connection.ask(&past, version)), 0);
        let mut other = Connection::open(sizegate.bootstrap());
        assert_eq!(fetch(&mut other, version, &topic, 0, ENOUGH), LARGE);
        assert_eq!(metric(&sizegate, "fetch_stuck_total", &topic), 2.0);
        // The first consumer returns to the batch, which increases its count.
        assert_eq!(fetch(&mut connection, version, &topic, 0, ENOUGH), LARGE);
        assert_eq!(of(&sizegate, "stuck", &topic)[0]["served"], 5, "v{version}");
    }
}

#[test]
fn pipelined_fetches_are_counted_and_never_checked_against_another_requests_limits() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, "");
    let topic = filled(kafka, &sizegate, "pipelined", &[LARGE, LARGE]);
    let mut connection = Connection::open(sizegate.bootstrap());
    let at = |offset, max_bytes| {
        fetch_request(
            &[(topic.clone(), vec![partition_request(0, offset, max_bytes)])],
            50 << 20,
        )
    };
    for _ in 0..5 {
        connection.send(&at(0, LARGE as i32), 12);
        connection.send(&at(1, 10), 12);
        for _ in 0..2 {
            assert_eq!(served(&connection.receive::<FetchResponse>(12).1), LARGE);
        }
    }
    assert_eq!(metric(&sizegate, "fetch_batch_bytes_count", &topic), 10.0);
    assert!(metric(&sizegate, "fetch_oversized_total", &topic) <= 5.0);
    assert!(
        of(&sizegate, "oversized", &topic)
            .iter()
            .all(|seen| seen["offset"] == 1)
    );
}

#[test]
fn a_java_consumer_that_restarts_on_a_deserialisation_error_is_reported_as_stuck() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, "");
    let topic = kafka.topic("failing", 1, LARGE_TOPIC);
    let mut connection = Connection::open(kafka.bootstrap().as_str());
    for value_bytes in [100, 2_000_000] {
        let records = batch([Record::filled(value_bytes)]).build();
        assert_eq!(
            connection.produce(9, -1, &[Part::new(&topic, records)])[0].code,
            0
        );
    }
    let output = Program::java("FailingConsumer", LATEST_KAFKA)
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic.name)
        .arg("p.client.id", "importer")
        .arg("starts", 4)
        .run();
    for line in &output.lines {
        assert_eq!(line["ended"], "RecordDeserializationException", "{line}");
    }
    let seen = of(&sizegate, "oversized", &topic);
    assert_eq!(
        (
            &seen[0]["client_id"],
            &seen[0]["software"],
            &seen[0]["setting"]
        ),
        (
            &"importer".into(),
            &format!("apache-kafka-java/{LATEST_KAFKA}").into(),
            &"max.partition.fetch.bytes".into()
        )
    );
    let stuck = of(&sizegate, "stuck", &topic);
    assert_eq!(stuck.len(), 1, "{stuck:?}");
    assert_eq!(
        (&stuck[0]["client_id"], &stuck[0]["offset"]),
        (&"importer".into(), &1.into())
    );
    assert!(stuck[0]["served"].as_u64().unwrap() >= 3, "{stuck:?}");
}

/// Creates a topic with a small, a large and another small record, each in its own batch.
fn with_a_large_record(kafka: &Kafka, stem: &str) -> Topic {
    let topic = kafka.topic(stem, 1, LARGE_TOPIC);
    let mut connection = Connection::open(kafka.bootstrap().as_str());
    for value_bytes in [100, LARGE, 100] {
        let records = batch([Record::filled(value_bytes)]).build();
        assert_eq!(
            connection.produce(9, -1, &[Part::new(&topic, records)])[0].code,
            0
        );
    }
    topic
}

/// Returns the client id, fetch offset and batch offset of each consumer that is reported as stuck
/// in the topic.
fn found(sizegate: &Sizegate, topic: &Topic) -> Vec<(String, i64, i64)> {
    let all = of(sizegate, "stuck", topic);
    let found = all.iter().map(|seen| {
        assert!(
            seen["batch_bytes"].as_u64().unwrap() > LARGE as u64,
            "{seen}"
        );
        assert!(seen["served"].as_u64().unwrap() >= 3, "{seen}");
        (
            seen["client_id"].as_str().unwrap().to_owned(),
            seen["offset"].as_i64().unwrap(),
            seen["batch_offset"].as_i64().unwrap(),
        )
    });
    let mut found: Vec<_> = found.collect();
    found.sort();
    found
}

fn stuck_at(client_id: &str, offset: i64) -> (String, i64, i64) {
    (client_id.to_owned(), offset, 1)
}

#[test]
fn a_java_consumer_that_keeps_crashing_on_a_large_record_is_reported_as_stuck() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, "");
    let topic = kafka.topic("halting", 1, LARGE_TOPIC);
    for value_bytes in [100, 1_900_000, 100] {
        let part = Part::new(&topic, batch([Record::filled(value_bytes)]).build());
        assert_eq!(
            Connection::open(kafka.bootstrap()).produce(9, -1, &[part])[0].code,
            0
        );
    }
    for _ in 0..4 {
        Program::java("Returning", LATEST_KAFKA)
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", &topic.name)
            .arg("modes", "halt")
            .spawn()
            .finish();
    }
    assert_eq!(of(&sizegate, "stuck", &topic).len(), 1);
}

#[test]
fn java_consumers_that_seek_or_restart_at_a_large_record_are_reported_as_stuck() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, "");
    for (version, protocol) in [
        (LATEST_KAFKA, "classic"),
        (LATEST_KAFKA, "consumer"),
        ("3.9.1", "classic"),
    ] {
        let topic = with_a_large_record(kafka, "returning");
        Program::java("Returning", version)
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", &topic.name)
            .arg("modes", "seek,rewind,restart,fresh,deserialize")
            .arg("p.group.protocol", protocol)
            .run();
        assert_eq!(
            found(&sizegate, &topic),
            [
                stuck_at("deserialize", 1),
                stuck_at("fresh", 0),
                stuck_at("restart", 1),
                stuck_at("rewind", 0),
                stuck_at("seek", 1)
            ],
            "{version} {protocol}"
        );
    }
}

#[test]
fn a_java_consumer_evicted_from_its_group_at_a_large_record_is_reported_as_stuck() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, "");
    let topic = with_a_large_record(kafka, "slow");
    Program::java("Returning", LATEST_KAFKA)
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic.name)
        .arg("modes", "slow")
        .arg("p.max.poll.interval.ms", 3_000)
        .run();
    assert_eq!(found(&sizegate, &topic), [stuck_at("slow", 0)]);
}

#[test]
fn a_java_consumer_that_retries_a_buffered_record_is_not_reported_as_stuck() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, "");
    let topic = with_a_large_record(kafka, "keeps");
    let output = Program::java("Returning", LATEST_KAFKA)
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic.name)
        .arg("modes", "keeps")
        .run();
    assert_eq!(output.only("did", "keeps")["failed"], 80);
    assert_eq!(metric(&sizegate, "fetch_batch_bytes_count", &topic), 3.0);
    assert_eq!(found(&sizegate, &topic), []);
}

#[test]
fn java_consumers_that_reread_for_legitimate_reasons_are_not_reported_as_stuck() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, "");
    for (version, protocol, more) in [
        (LATEST_KAFKA, "classic", ",rebalances"),
        (LATEST_KAFKA, "consumer", ""),
        ("3.9.1", "classic", ",rebalances"),
    ] {
        let topic = with_a_large_record(kafka, "innocent");
        Program::java("Returning", version)
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", &topic.name)
            // `rebalances` is skipped for the `consumer` protocol. There, the broker sets the
            // heartbeat interval, so that mode would take half a minute.
            .arg("modes", format!("groups,mirrors,beginning,table{more}"))
            .arg("p.heartbeat.interval.ms", 200)
            .arg("p.group.protocol", protocol)
            .run();
        assert_eq!(found(&sizegate, &topic), [], "{version} {protocol}");
        let served = metric(&sizegate, "fetch_batch_bytes_count", &topic);
        assert!(
            served >= 30.0,
            "the consumers read through the proxy: {served}"
        );
    }
}

#[test]
fn a_console_consumer_run_thrice_from_the_beginning_is_not_stuck() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, "");
    let topic = with_a_large_record(kafka, "console");
    for _ in 0..3 {
        let main = "org.apache.kafka.tools.consumer.ConsoleConsumer";
        let mut console = Program::kafka_tool(main, LATEST_KAFKA);
        for arg in [
            "--bootstrap-server",
            &sizegate.bootstrap(),
            "--topic",
            &topic.name,
            "--from-beginning",
            "--max-messages",
            "3",
            "--formatter-property",
            "print.value=false",
        ] {
            console = console.raw_arg(arg);
        }
        assert_eq!(console.spawn().wait(), 0);
    }
    assert_eq!(metric(&sizegate, "fetch_batch_bytes_count", &topic), 9.0);
    assert_eq!(found(&sizegate, &topic), []);
}

#[test]
fn a_stuck_librdkafka_consumer_is_detected_despite_prefetching() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, "");
    for mode in ["seek", "restart"] {
        let topic = with_a_large_record(kafka, "librdkafka");
        // Append more large batches, which librdkafka prefetches before the application fails.
        let mut connection = Connection::open(kafka.bootstrap().as_str());
        for _ in 0..20 {
            let records = batch_of_bytes(LARGE).build();
            let part = Part::new(&topic, records);
            assert_eq!(connection.produce(9, -1, &[part])[0].code, 0);
        }
        Program::python("returning.py")
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", &topic.name)
            .arg("mode", mode)
            .run();
        assert_eq!(found(&sizegate, &topic), [stuck_at("rdkafka", 1)], "{mode}");
    }
}

#[test]
fn a_spring_consumer_whose_error_handler_seeks_back_is_reported_as_stuck() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, "");
    for mode in ["record", "batch"] {
        let topic = with_a_large_record(kafka, "spring");
        Program::java_with("SpringReturns", LATEST_KAFKA, "spring")
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", &topic.name)
            .arg("mode", mode)
            .run();
        let client_id = format!("spring-{mode}");
        assert_eq!(
            found(&sizegate, &topic),
            [stuck_at(&client_id, 1)],
            "{mode}"
        );
    }
}

#[test]
fn a_connect_sink_task_that_keeps_restarting_or_rewinding_is_reported_as_stuck() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::start(kafka, "");
    let worker = Program::connect_worker(LATEST_KAFKA);
    let dir = worker.dir().to_path_buf();
    let file = |name: &str, lines: &[String]| properties(&dir, name, lines);
    let bytes = "org.apache.kafka.connect.converters.ByteArrayConverter";
    let rest = SocketAddr::from(([127, 0, 0, 1], sizegate_test_support::ports::free_ports(1)));
    let config = worker_properties(&dir, &sizegate.bootstrap(), bytes, rest.port());
    let ways = ["fail", "rewind"];
    let topics = ways.map(|way| with_a_large_record(kafka, way));
    let sinks = ways.iter().zip(&topics).map(|(way, topic)| {
        let settings = [
            format!("name=sink-{way}"),
            "connector.class=FailingSink".into(),
            "tasks.max=1".into(),
            format!("way={way}"),
            format!("topics={}", topic.name),
        ];
        file(way, &settings)
    });
    let running = sinks.fold(worker.raw_arg(config), Program::raw_arg).spawn();
    let patience = Duration::from_mins(5);
    eventually(patience, "the rewinding task is reported", || {
        assert!(running.is_running(), "{}", running.output_tail());
        (!found(&sizegate, &topics[1]).is_empty()).then_some(())
    });
    // The failing task has not been restarted yet, so it has fetched the batch only once.
    assert_eq!(found(&sizegate, &topics[0]), []);
    let task = "/connectors/sink-fail/tasks/0";
    let mut batches = 0.0;
    for _ in 0..3 {
        // Wait for a new fetch first, because the task's status shows its previous failure until it
        // has restarted.
        batches = eventually(patience, "the task is served", || {
            let now = metric(&sizegate, "fetch_batch_bytes_count", &topics[0]);
            (now > batches).then_some(now)
        });
        eventually(patience, "the task failed", || {
            let status = sizegate_test_support::http::get(rest, &format!("{task}/status")).ok()?;
            status.1.contains("FAILED").then_some(())
        });
        let restarted =
            sizegate_test_support::http::request(rest, "POST", &format!("{task}/restart"), "");
        assert_eq!(restarted.unwrap().0, 204);
    }
    eventually(patience, "the restarted task is reported", || {
        (!found(&sizegate, &topics[0]).is_empty()).then_some(())
    });
    for (way, topic) in ways.iter().zip(&topics) {
        let (client_id, _, batch_offset) = &found(&sizegate, topic)[0];
        assert_eq!(*client_id, format!("connector-consumer-sink-{way}-0"));
        assert_eq!(*batch_offset, 1);
    }
}
