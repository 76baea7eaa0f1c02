//! Tests requests that exceed the memory limit or the broker's request limit. sizegate must deliver
//! them, unless it has to read records that do not fit in memory.

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::{
    Connection, Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, Record, Sizegate, Topic, batch,
    batch_of_bytes, command,
};

use super::batches;

const LARGE: [(&str, &str); 1] = [("max.message.bytes", "16000000")];

fn sidecar(kafka: &Kafka, yaml: &str) -> Sizegate {
    Sizegate::start(kafka, &format!("memory: {{limit: 64MiB}}\n{yaml}"))
}

/// Sends one record to each partition with the Java producer, in one request, and checks that each
/// is stored once.
fn assert_java_delivers(kafka: &Kafka, proxy: &Sizegate, partitions: usize, value_bytes: &str) {
    let topic = kafka.topic("spread", partitions as i32, &[]);
    let producer = Program::java("SendSizes", LATEST_KAFKA)
        .arg("bootstrap", proxy.bootstrap())
        .arg("topic", &topic.name);
    let output = producer
        .arg("values", vec![value_bytes; partitions].join(","))
        .arg("spread", partitions)
        .arg("together", true)
        .run();
    assert_eq!(
        output.lines_where("ok", true).len(),
        partitions,
        "{output:?}"
    );
    assert!((0..partitions).all(|index| kafka.latest_offset(&topic.name, index as i32) == 1));
}

#[test]
fn a_java_request_above_the_memory_limit_is_delivered_to_a_topic_without_a_rule() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let proxy = sidecar(
        kafka,
        "rules: [{name: r, topics: [orders], limits: {record_bytes: 64KiB}}]",
    );
    assert_java_delivers(kafka, &proxy, 20, "750000");
    assert!(
        proxy
            .metrics()
            .sum("split_requests_total", &[("reason", "memory_limit")])
            > 0.0
    );
}

#[test]
fn a_request_above_the_brokers_limit_is_delivered_except_for_a_batch_that_cannot_fit_alone() {
    let kafka = Kafka::start(
        LATEST_KAFKA,
        KafkaOptions::default().property("socket.request.max.bytes", "1046528"),
    );
    let topic = kafka.topic("socket", 3, &LARGE);
    let proxy = Sizegate::start(&kafka, "");
    let part = |index, bytes| Part::at(&topic, index, batch_of_bytes(bytes).build());
    proxy.wait_for_request_limit(&topic.name);
    let parts = [part(0, 500), part(1, 1_046_528), part(2, 900_000)];
    let results = Connection::open(proxy.node(1)).produce(13, -1, &parts);
    assert_eq!(
        results.iter().map(|result| result.code).collect::<Vec<_>>(),
        [0, 10, 0]
    );
    assert!(
        results[1]
            .text
            .as_ref()
            .unwrap()
            .contains("socket.request.max.bytes"),
        "{results:?}"
    );
    assert_java_delivers(&kafka, &proxy, 8, "200000");
    proxy.log_line(&[
        "was sent in parts",
        "client_id=producer",
        "limit_bytes=1046528",
    ]);
}

#[test]
fn the_parts_of_a_request_are_judged_one_by_one_and_keep_their_place_in_the_pipeline() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let free = kafka.topic("free", 2, &LARGE);
    let checked = kafka.topic("checked", 4, &[]);
    let proxy = sidecar(
        kafka,
        "rules: [{name: r, topics: ['checked*'], limits: {record_bytes: 64KiB}}]",
    );
    let part = |topic: &Topic, index, bytes| Part::at(topic, index, batch_of_bytes(bytes).build());
    let parts = [
        part(&checked, 0, 500),
        part(&checked, 1, 500),
        part(&free, 0, 14_000_000),
        part(&checked, 2, 60_000),
        part(&free, 1, 500),
        part(&checked, 3, 300_000),
    ];
    for (round, version) in (0..).zip([3, 9, 13]) {
        let mut connection = Connection::open(proxy.node(1));
        let first = connection.send_produce(version, -1, &parts[4..5]);
        connection.send_produce(version, 0, &parts[..5]);
        let split = connection.send_produce(version, -1, &parts);
        let last = connection.send_produce(version, -1, &parts[4..5]);
        let answers = [(); 3].map(|()| connection.receive_produce(version).unwrap());
        assert_eq!(
            answers.each_ref().map(|(id, results)| (*id, results.len())),
            [(first, 1), (split, 6), (last, 1)]
        );
        for result in &answers[1].1 {
            assert_eq!(
                result.code,
                if result.partition == 3 { 10 } else { 0 },
                "{result:?}"
            );
        }
        assert_eq!(answers[2].1[0].base_offset, round * 4 + 3);
    }
    assert_eq!(kafka.latest_offset(&free.name, 0), 6);

    // With `acks=0`, sizegate refuses one part of this request and still delivers the other. It
    // sends no response, and the connection stays open.
    let mut connection = Connection::open(proxy.node(1));
    connection.send_produce(9, 0, &[parts[5].clone(), parts[2].clone()]);
    connection.api_versions("still-open", "1");
    assert_eq!(kafka.latest_offset(&free.name, 0), 7);
}

#[test]
fn a_batch_above_the_memory_limit_is_refused_for_memory_only_if_its_records_must_be_read() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let records = batch([Record::filled(15_000_000)]).build();
    for (rule, refusal, skipped) in [
        (
            "limits: {record_bytes: 16MiB}, codecs: {allow: [none]}",
            None,
            0.0,
        ),
        ("limits: {record_bytes: 64KiB}, action: observe", None, 1.0),
        ("limits: {record_bytes: 64KiB}", Some("memory.limit"), 0.0),
        ("limits: {batch_bytes: 2MB}", Some("gate=batch"), 0.0),
    ] {
        let proxy = sidecar(
            kafka,
            &format!("rules: [{{name: r, topics: ['single*'], {rule}}}]"),
        );
        // The topic is newer than the proxy, so the first request needs a lookup.
        let topic = kafka.topic("single", 1, &LARGE);
        let mut connection = Connection::open(proxy.node(1));
        let result = connection
            .produce(13, -1, &[Part::new(&topic, records.clone())])
            .remove(0);
        assert_eq!(result.code, refusal.map_or(0, |_| 10), "{result:?}");
        assert!(
            refusal.is_none_or(|words| result.text.as_ref().unwrap().contains(words)),
            "{result:?}"
        );
        let next = connection.produce(13, -1, &[Part::new(&topic, batch_of_bytes(500).build())]);
        assert_eq!(next[0].base_offset, i64::from(refusal.is_none()));
        assert_eq!(
            proxy.metrics().sum("skipped_measurements_total", &[]),
            skipped
        );
    }
}

#[test]
fn concurrent_requests_that_each_need_a_large_window_are_all_accepted() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("windows", 1, &LARGE);
    let proxy = sidecar(kafka, "limits: {record_bytes: 64KiB}");
    // The first batch fits in an ordinary request. The second is so large that its request takes
    // memory from the large pool.
    let batches = [900_000, 2_000_000].map(batches::zstd_large_window);
    std::thread::scope(|scope| {
        for records in batches.iter().cycle().take(24) {
            let address = proxy.node(1);
            let parts = [Part::new(&topic, records.clone())];
            scope.spawn(move || {
                let results = Connection::open(address).produce(9, -1, &parts);
                assert_eq!(results[0].code, 0, "{results:?}");
            });
        }
    });
}

#[test]
fn check_states_the_ceiling_for_diverting_and_a_higher_limit_raises_it() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("ceiling", 1, &[]);
    kafka.create_topic(&format!("{}.oversized", topic.name), 1, 1, &LARGE);
    let rule =
        "rules: [{name: r, topics: ['ceiling*'], limits: {record_bytes: 64KiB}, action: divert}]";
    for (limit, ceiling, code) in [
        ("64MiB", "at most 3MiB", 10),
        ("128MiB", "at most 16640KiB", 0),
    ] {
        let yaml = format!("memory: {{limit: {limit}}}\n{rule}");
        let checked = command::sizegate(
            &["check"],
            &format!("cluster: {{bootstrap_servers: ['localhost:9092']}}\n{yaml}"),
        );
        assert!(checked.out.contains(ceiling), "{checked:?}");
        let proxy = Sizegate::start(kafka, &yaml);
        let send = |codec, bytes| {
            let records = batch([Record::filled(10), Record::filled(bytes)])
                .codec(codec)
                .build();
            Connection::open(proxy.node(1))
                .produce(9, -1, &[Part::new(&topic, records)])
                .remove(0)
        };
        assert_eq!(
            (
                send(Codec::Gzip, 3_145_000).code,
                send(Codec::None, 13_400_000).code
            ),
            (0, 0)
        );
        let result = send(Codec::Gzip, 6_000_000);
        assert_eq!(result.code, code, "{result:?}");
        assert!(
            result
                .text
                .is_none_or(|text| text.contains("raise memory.limit"))
        );
    }
}
