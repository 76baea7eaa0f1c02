//! Tests redeeming with special readers: Kafka Streams, Kafka Connect, and consumers that rebalance
//! or pause. Also covers topics with LogAppendTime, compacted batches and old Fetch versions.

use std::collections::BTreeMap;

use sizegate_protocol::batch::BatchHeader;
use sizegate_test_support::admin::fetch_stored;
use sizegate_test_support::fixtures::batches::batches;
use sizegate_test_support::programs::{properties, worker_properties};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Program, Record, Sizegate, Topic, batch,
    eventually,
};

use crate::external::claim::redeem::{Ask, Folder, consume, open, sha256, value};

fn produce(sizegate: &Sizegate, topic: &Topic, partition: i32, records: Vec<Record>) {
    let sent = Part::at(topic, partition, batch(records).build());
    let response = Connection::open(sizegate.bootstrap()).produce(9, -1, &[sent]);
    assert_eq!(response[0].code, 0, "{:?}", response[0].text);
}

#[test]
fn a_kafka_streams_word_count_receives_the_original_values() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let folder = Folder::new();
    let sizegate = folder.start(kafka, "");
    let input = kafka.topic("claims", 2, &[]);
    let output = kafka.topic("counts", 1, &[]);
    let program = Program::java_with("StreamsWordCount", LATEST_KAFKA, "streams");
    let state = program.dir().join("state");
    let done = program
        .arg("bootstrap", sizegate.bootstrap())
        .arg("input", &input.name)
        .arg("output", &output.name)
        .arg("state", state.display())
        .arg("lines", 20)
        .arg("pad", 100_000)
        .run();
    let counts = done.lines[0]["counts"].as_object().unwrap();
    let words = counts.values().map(|count| count.as_i64().unwrap());
    assert_eq!(words.sum::<i64>(), 60);
    let of = [("topic", input.name.as_str())];
    let metrics = sizegate.metrics();
    assert_eq!(metrics.sum("claim_offloaded_records_total", &of), 20.0);
    assert!(metrics.sum("claim_redeemed_records_total", &of) >= 20.0);
}

#[test]
fn a_connect_sink_writes_originals() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let folder = Folder::new();
    let sizegate = folder.start(kafka, "");
    let topic = kafka.topic("claims", 1, &[]);
    let lines: Vec<String> = (0..6u8)
        .map(|n| format!("{n} {}", char::from(b'a' + n).to_string().repeat(100_000)))
        .collect();
    produce(
        &sizegate,
        &topic,
        0,
        lines
            .iter()
            .map(|line| Record::value(line.as_str()))
            .collect(),
    );
    let worker = Program::connect_worker(LATEST_KAFKA);
    let dir = worker.dir().to_path_buf();
    let file = dir.join("sink.txt");
    let strings = "org.apache.kafka.connect.storage.StringConverter";
    let config = worker_properties(&dir, &sizegate.bootstrap(), strings, 0);
    let sink = properties(
        &dir,
        "sink",
        &[
            "name=originals".into(),
            "connector.class=org.apache.kafka.connect.file.FileStreamSinkConnector".into(),
            "tasks.max=1".into(),
            format!("file={}", file.display()),
            format!("topics={}", topic.name),
            "consumer.override.auto.offset.reset=earliest".into(),
        ],
    );
    let running = worker.raw_arg(config).raw_arg(sink).spawn();
    let expected = lines.join("\n") + "\n";
    eventually(HANG_TIMEOUT, "all lines are in the file", || {
        assert!(running.is_running(), "{}", running.output_tail());
        let written = std::fs::read_to_string(&file).unwrap_or_default();
        (written.len() >= expected.len()).then_some(())
    });
    assert!(std::fs::read_to_string(&file).unwrap() == expected);
}

#[test]
fn a_group_that_rebalances_reads_every_original() {
    const RECORDS: usize = 48;
    let kafka = Kafka::shared(LATEST_KAFKA);
    let folder = Folder::new();
    let sizegate = folder.start(kafka, "");
    let topic = kafka.topic("claims", 4, &[]);
    let send = |numbers: std::ops::Range<usize>| {
        for n in numbers {
            let text = format!("{n} {}", "x".repeat(100_000));
            produce(&sizegate, &topic, n as i32 % 4, vec![Record::value(text)]);
        }
    };
    send(0..RECORDS / 2);
    let reading = Program::java("GroupRead", LATEST_KAFKA)
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic.name)
        .arg("group", sizegate_test_support::unique("g"))
        .arg("records", RECORDS)
        .spawn();
    // Wait until the second member has joined the group and taken over some partitions.
    reading.line("both members are reading", |line| line["reading"] == true);
    send(RECORDS / 2..RECORDS);
    let output = reading.finish();
    let end = output.lines.last().unwrap();
    assert_eq!(
        (&end["read"], &end["errors"]),
        (&RECORDS.into(), &serde_json::json!([])),
        "{end}"
    );
}

#[test]
fn a_consumer_that_pauses_and_resumes_reads_every_original() {
    // The broker's version does not matter for this behaviour. The test uses Kafka 3.9 to also
    // cover a real consumer on that version.
    let kafka = Kafka::shared("3.9.1");
    let folder = Folder::new();
    let sizegate = folder.start(kafka, "");
    let topic = kafka.topic("claims", 1, &[]);
    let values: Vec<Vec<u8>> = (0..12).map(|n| value(200_000, 600 + n)).collect();
    for some in values.chunks(3) {
        produce(
            &sizegate,
            &topic,
            0,
            some.iter().cloned().map(Record::value).collect(),
        );
    }
    let output = Program::java("Originals", LATEST_KAFKA)
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic.name)
        .arg("records", values.len())
        .arg("pause", 3)
        .arg("p.max.poll.records", 2)
        .run();
    let read: Vec<&str> = output
        .lines
        .iter()
        .filter_map(|line| line["sha256"].as_str())
        .collect();
    let expected: Vec<String> = values.iter().map(|value| sha256(value)).collect();
    assert_eq!(read, expected);
    assert!(output.only("end", true)["paused"].as_i64() > Some(0));
}

#[test]
fn a_redeemed_batch_keeps_its_log_append_time() {
    for kafka in sizegate_test_support::KAFKA_VERSIONS.map(Kafka::shared) {
        let folder = Folder::new();
        let sizegate = folder.start(kafka, "");
        let topic = kafka.topic("claims", 1, &[("message.timestamp.type", "LogAppendTime")]);
        let content = value(100_000, 620);
        produce(
            &sizegate,
            &topic,
            0,
            vec![Record::value("small"), Record::value(content.clone())],
        );
        let stored = fetch_stored(&kafka.bootstrap(), &topic.name, 0, 1 << 20);
        let stored = BatchHeader::read(&stored).unwrap();
        let mut connection = Connection::open(sizegate.bootstrap());
        let fetched = eventually(HANG_TIMEOUT, "the redeemed batch", || {
            let fetched = Ask::at(12, 0).send(&mut connection, &topic);
            (fetched.len() > 100_000).then_some(fetched)
        });
        let read = BatchHeader::read(&fetched).unwrap();
        // Bit 3 of the attributes selects LogAppendTime. When it is set, the batch's maximum
        // timestamp applies to every record.
        assert_eq!(read.attributes & 0b1000, 0b1000);
        assert_eq!(read.attributes, stored.attributes);
        assert_eq!(read.max_timestamp_ms, stored.max_timestamp_ms);
        assert!(fetched.windows(content.len()).any(|part| part == content));
    }
}

#[test]
fn consumers_advance_past_a_batch_whose_last_record_was_compacted_away() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let folder = Folder::new();
    let reference = Folder::new();
    let sizegate = folder.start(
        kafka,
        &format!("  reference_store: file://{}\n", reference.0.display()),
    );
    let configs = [
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0.001"),
        // The broker rolls segments based on record timestamps. With LogAppendTime, those
        // timestamps come from the broker's clock, so `segment.ms` takes effect.
        ("segment.ms", "100"),
        ("message.timestamp.type", "LogAppendTime"),
    ];
    let topic = kafka.topic("claims", 1, &configs);
    let large = |key: &str, seed: u64| Record::value(value(100_000, seed)).key(key);
    produce(
        &sizegate,
        &topic,
        0,
        vec![large("a", 641), large("b", 642), large("c", 643)],
    );
    produce(&sizegate, &topic, 0, vec![large("c", 644)]);
    // Writing more records rolls the segment, and the log cleaner compacts all segments before the
    // active one.
    let first = eventually(
        HANG_TIMEOUT,
        "the first batch has lost its last record",
        || {
            produce(&sizegate, &topic, 0, vec![Record::value("small").key("d")]);
            let stored = fetch_stored(&kafka.bootstrap(), &topic.name, 0, 1 << 20);
            let first = batches(&stored).remove(0);
            let header = BatchHeader::read(&first).unwrap();
            (header.records_count == 2).then_some(header)
        },
    );
    assert_eq!((first.base_offset, first.last_offset_delta), (0, 2));
    let mut connection = Connection::open(sizegate.bootstrap());
    let fetched = eventually(HANG_TIMEOUT, "both originals", || {
        let fetched = Ask::at(12, 0).send(&mut connection, &topic);
        let first = batches(&fetched).into_iter().next()?;
        (open(&first).parts().count() == 2).then_some(first)
    });
    assert_eq!(BatchHeader::read(&fetched).unwrap().last_offset_delta, 2);
    // Read the topic with raw Fetch requests, and then with a real consumer. If the last offset
    // delta were wrong, the real consumer would fetch the same batch forever.
    let end = kafka.latest_offset(&topic.name, 0);
    let mut next = 0;
    let mut seen = BTreeMap::new();
    eventually(HANG_TIMEOUT, "the end of the partition", || {
        next = consume(&mut connection, &topic, next, 1, &mut seen)?;
        (next == end).then_some(())
    });
    assert_eq!(seen[&0], sha256(&value(100_000, 641)));
    assert_eq!(seen[&3], sha256(&value(100_000, 644)));
    assert!(!seen.contains_key(&2));
    let output = Program::java("Originals", LATEST_KAFKA)
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic.name)
        .arg("records", 4)
        .run();
    // Check only the first three values, because the log cleaner may still remove later records.
    let mut read = output
        .lines
        .iter()
        .filter_map(|line| line["sha256"].as_str());
    for seed in [641, 642, 644] {
        assert_eq!(read.next(), Some(sha256(&value(100_000, seed)).as_str()));
    }
}

/// Returns a Fetch request for partition 0 in version 3, which has neither sessions nor an
/// isolation level.
fn fetch_3(topic: &Topic) -> Vec<u8> {
    let mut body = Vec::new();
    body.extend(1i16.to_be_bytes()); // Fetch
    body.extend(3i16.to_be_bytes());
    body.extend(7i32.to_be_bytes()); // correlation id
    body.extend((-1i16).to_be_bytes()); // client id
    body.extend((-1i32).to_be_bytes()); // replica id
    body.extend(100i32.to_be_bytes()); // max wait
    body.extend(1i32.to_be_bytes()); // min bytes
    body.extend((1i32 << 20).to_be_bytes()); // max bytes
    body.extend(1i32.to_be_bytes()); // topics
    body.extend((topic.name.len() as i16).to_be_bytes());
    body.extend(topic.name.as_bytes());
    body.extend(1i32.to_be_bytes()); // partitions
    body.extend(0i32.to_be_bytes());
    body.extend(0i64.to_be_bytes());
    body.extend((1i32 << 20).to_be_bytes());
    let mut frame = (body.len() as i32).to_be_bytes().to_vec();
    frame.extend(body);
    frame
}

#[test]
fn fetch_v3_closes_the_connection_for_an_offloaded_topic_and_works_for_others() {
    // Kafka 4 does not support Fetch version 3, but Kafka 3.9 does.
    let kafka = Kafka::shared("3.9.1");
    let folder = Folder::new();
    let sizegate = folder.start(kafka, "");
    let claims = kafka.topic("claims", 1, &[]);
    let others = kafka.topic("others", 1, &[]);
    produce(
        &sizegate,
        &claims,
        0,
        vec![Record::value(value(100_000, 660))],
    );
    produce(&sizegate, &others, 0, vec![Record::value("other")]);
    let mut connection = Connection::open(sizegate.bootstrap());
    connection.send_bytes(&fetch_3(&others));
    let response = connection.read_frame().unwrap();
    assert!(response.windows(5).any(|part| part == b"other"));
    connection.send_bytes(&fetch_3(&claims));
    assert!(
        connection.is_closed_within(HANG_TIMEOUT),
        "the proxy must close the connection without sending a ticket or a partial value"
    );
    // The proxy counts a closed connection only after both sides have closed it.
    drop(connection);
    eventually(HANG_TIMEOUT, "the closed connection is counted", || {
        let why = [("reason", "malformed_request")];
        (sizegate.metrics().sum("connections_closed_total", &why) >= 1.0).then_some(())
    });
    let line = sizegate.log_line(&["connection closed", &claims.name]);
    assert!(
        line.contains("claim check") && !line.contains("does not follow"),
        "{line}"
    );
    // The same client can still read other topics on a new connection.
    let mut connection = Connection::open(sizegate.bootstrap());
    connection.send_bytes(&fetch_3(&others));
    assert!(connection.read_frame().is_ok());
}
