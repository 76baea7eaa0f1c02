//! Compares the cost of reading an offloaded topic with the cost of reading a topic without a rule.
//! The cost is measured in Fetch requests and bytes.

use bytes::Bytes;
use kafka_protocol::messages::FetchRequest;
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::admin::{fetch_stored, init_producer_id};
use sizegate_test_support::batch::{compress, random};
use sizegate_test_support::fixtures::batches::batches;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Program, Record, Topic, batch, eventually,
};

use crate::external::claim::delivery::{Digests, Replica, decode, offloading};
use crate::external::claim::redeem::{Ask, open, sha256};

const MIB: usize = 1024 * 1024;

/// Returns JSON lines that compress about as well as application events.
fn json(bytes: usize, seed: u64) -> Vec<u8> {
    let line = |id: &u8| {
        format!(r#"{{"customer":{id},"status":"shipped","currency":"EUR","warehouse":"north"}}"#)
    };
    let text: String = random(bytes / 64 + 1, seed + 1).iter().map(line).collect();
    text.as_bytes()[..bytes].to_vec()
}

fn send(connection: &mut Connection, topic: &Topic, partition: usize, records: &Bytes) {
    let part = [Part::at(topic, partition as i32, records.clone())];
    eventually(HANG_TIMEOUT, "the batch is stored", || {
        let response = connection.produce(9, -1, &part);
        assert!([0, 6, 19].contains(&response[0].code), "{response:?}");
        (response[0].code == 0).then_some(())
    });
}

/// Returns a request with the default limits of Kafka's clients.
fn request(topic: &Topic, offsets: &[i64]) -> FetchRequest {
    let mut request = Ask::at(12, 0).request(topic);
    let first = request.topics[0].partitions.remove(0);
    for (index, offset) in (0..).zip(offsets) {
        let partition = first
            .clone()
            .with_partition(index)
            .with_fetch_offset(*offset);
        request.topics[0]
            .partitions
            .push(partition.with_partition_max_bytes(MIB as i32));
    }
    request
}

/// The cost of reading a topic to its end.
#[derive(Debug, Default)]
struct Cost {
    requests: usize,
    bytes: usize,
}

/// Reads from `offsets` up to `end` in each partition. Returns the cost, and the records of each
/// response.
fn read(proxy: &Replica, topic: &Topic, mut offsets: Vec<i64>, end: i64) -> (Cost, Vec<Bytes>) {
    let mut connection = Connection::open(proxy.bootstrap());
    let mut cost = Cost::default();
    let mut all = Vec::new();
    while offsets.iter().any(|offset| *offset < end) {
        cost.requests += 1;
        assert!(cost.requests < 200, "{offsets:?}");
        let response = connection.ask(&request(topic, &offsets), 12);
        for partition in &response.responses[0].partitions {
            let mut records = partition.records.clone().unwrap_or_default();
            assert!(records.len() <= MIB);
            cost.bytes += records.len();
            all.push(records.clone());
            while let Ok(header) = BatchHeader::read(&records)
                && header.wire_bytes() <= records.len() as u64
            {
                records = records.slice(header.wire_bytes() as usize..);
                offsets[partition.partition_index as usize] =
                    header.base_offset + i64::from(header.last_offset_delta) + 1;
            }
        }
    }
    (cost, all)
}

fn assert_within(percent: usize, cost: usize, baseline: usize) {
    assert!(
        cost * 100 <= baseline * percent,
        "the cost is {cost}, and the baseline is {baseline}"
    );
}

#[test]
fn ordinary_records_after_a_ticket_need_as_many_requests_and_bytes_as_without_the_rule() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let proxy = Replica::start(kafka, &offloading(&store.yaml()));
    let mut connection = Connection::open(proxy.bootstrap());
    let topics = ["claims", "plain"].map(|stem| kafka.topic(stem, 1, &[]));
    let large = batch([Record::random(70_000, 1)]).build();
    let ordinary = batch((0..50).map(|seed| Record::value(json(1000, seed)))).build();
    let [with_rule, without_rule] = topics.each_ref().map(|topic| {
        send(&mut connection, topic, 0, &large);
        (0..160).for_each(|_| send(&mut connection, topic, 0, &ordinary));
        // The first read fills the value cache, so that no measured response is sent without the
        // value.
        read(&proxy, topic, vec![0], 1);
        read(&proxy, topic, vec![0], 8001).0
    });
    assert_eq!(
        proxy.count("claim_offloaded_records_total", &topics[0]),
        1.0
    );
    assert_within(125, with_rule.requests, without_rule.requests);
    assert_within(125, with_rule.bytes, without_rule.bytes);
}

#[test]
fn a_backlog_in_many_partitions_needs_as_many_requests_and_bytes_as_without_the_rule() {
    const PARTITIONS: usize = 16;
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let proxy = Replica::start(kafka, &offloading(&store.yaml()));
    let mut connection = Connection::open(kafka.bootstrap());
    let records = batch((0..20).map(|_| Record::filled(50_000))).build();
    let [with_rule, without_rule] = ["claims", "plain"].map(|stem| {
        let topic = kafka.topic(stem, PARTITIONS as i32, &[]);
        (0..4 * PARTITIONS).for_each(|n| send(&mut connection, &topic, n % PARTITIONS, &records));
        read(&proxy, &topic, vec![0; PARTITIONS], 80).0
    });
    // The proxy raises a connection's fetch limit gradually, so the first two responses are
    // smaller.
    assert_within(125, with_rule.requests - 2, without_rule.requests);
    assert_within(125, with_rule.bytes, without_rule.bytes);
}

#[test]
fn a_zstd_topic_with_one_ticket_in_200_records_is_about_as_small_as_with_inline_values() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let proxy = Replica::start(kafka, &offloading(&store.yaml()));
    let mut connection = Connection::open(proxy.bootstrap());
    let value = |n: u64| json(if n % 200 == 77 { 300_000 } else { 1000 }, n);
    let values: Vec<Vec<u8>> = (0..4000).map(value).collect();
    let expected: Digests = (0..).zip(values.iter().map(|it| sha256(it))).collect();
    let zstd =
        |values: &[Vec<u8>]| batch(values.iter().cloned().map(Record::value)).codec(Codec::Zstd);
    let sent: Vec<Bytes> = values.chunks(250).map(|it| zstd(it).build()).collect();
    let topics = ["claims", "plain"].map(|stem| kafka.topic(stem, 1, &[]));
    let [offloaded, inline] = topics.each_ref().map(|topic| {
        sent.iter()
            .for_each(|records| send(&mut connection, topic, 0, records));
        let (cost, responses) = read(&proxy, topic, vec![0], 4000);
        let received = responses.into_iter().flat_map(|it| decode(it, 0).0);
        let received: Digests = received.map(|it| (it.offset, it.sha256)).collect();
        assert!(received == expected);
        cost
    });
    assert_eq!(
        proxy.count("claim_offloaded_records_total", &topics[0]),
        20.0
    );
    assert_within(150, offloaded.bytes, inline.bytes);
}

#[test]
fn a_redeemed_batch_keeps_its_header_and_a_codec_that_the_consumer_reads() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let proxy = Replica::start(kafka, &offloading(&store.yaml()));
    let (producer_id, epoch) = init_producer_id(&kafka.bootstrap());
    for &codec in Codec::ALL {
        let topic = kafka.topic("claims", 1, &[]);
        let records = [1000, 100_000, 1000].map(|bytes| Record::value(json(bytes, 1)));
        let sent = batch(records)
            .codec(codec)
            .producer(producer_id, epoch, 0)
            .build();
        send(&mut Connection::open(proxy.bootstrap()), &topic, 0, &sent);
        let gzip = if codec == Codec::None {
            codec
        } else {
            Codec::Gzip
        };
        let without_zstd = if codec == Codec::Zstd { gzip } else { codec };
        for (software, version, expected) in [
            (None, 9, without_zstd),
            (None, 10, codec),
            (None, 11, gzip),
            (Some("librdkafka"), 11, codec),
            (Some("kafka-python"), 12, gzip),
            (None, 12, codec),
        ] {
            let mut connection = Connection::open(proxy.bootstrap());
            if let Some(name) = software {
                connection.api_versions(name, "1");
            }
            let fetched = eventually(HANG_TIMEOUT, "the whole batch", || {
                let records = Ask::at(version, 0).send(&mut connection, &topic);
                let fetched = batches(&records).first().map(open)?;
                (fetched.header().records_count == 3).then_some(fetched)
            });
            let header = fetched.header();
            assert_eq!(header.codec(), Some(expected), "{software:?} {version}");
            assert_eq!(fetched.records(), open(&sent).records());
            assert_eq!((header.producer_id, header.base_sequence), (producer_id, 0));
        }
    }
}

/// Returns a gzip batch that contains no ticket, but has the same header as `stored`, including the
/// length and the CRC.
fn imitation(stored: &[u8]) -> Bytes {
    let member = compress(Codec::Gzip, &Record::value("small").encode(0));
    let mut forged = [&stored[..61], &member].concat();
    // Decoders ignore the padding after a gzip member.
    forged.resize(stored.len(), 0);
    // Choose the modification time in the gzip header so that the batch has the required CRC. The
    // CRC is linear in the bits of that time, so Gaussian elimination finds it.
    let mut crc_with = |time: u32| {
        forged[65..69].copy_from_slice(&time.to_be_bytes());
        crc32c::crc32c(&forged[21..])
    };
    let zero = crc_with(0);
    let mut basis = Vec::new();
    let reduce = |basis: &[(u32, u32)], start: (u32, u32)| {
        basis
            .iter()
            .fold(start, |it, by| it.min((it.0 ^ by.0, it.1 ^ by.1)))
    };
    for bit in (0..32).map(|shift| 1 << shift) {
        basis.push(reduce(&basis, (crc_with(bit) ^ zero, bit)));
    }
    let crc = BatchHeader::read(stored).unwrap().crc;
    assert_eq!(crc_with(reduce(&basis, (crc ^ zero, 0)).1), crc);
    forged.into()
}

#[test]
fn a_duplicate_that_imitates_a_batch_with_a_ticket_does_not_hide_the_ticket() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let proxy = Replica::start(kafka, &offloading(&store.yaml()));
    let mut connection = Connection::open(proxy.bootstrap());
    let (producer_id, epoch) = init_producer_id(&kafka.bootstrap());
    let topic = kafka.topic("claims", 1, &[]);
    let value = json(200_000, 1);
    let sent = batch([Record::value(value.clone())]).codec(Codec::Gzip);
    send(
        &mut connection,
        &topic,
        0,
        &sent.producer(producer_id, epoch, 0).build(),
    );
    let stored = || fetch_stored(&kafka.bootstrap(), &topic.name, 0, MIB as i32);
    let with_ticket = stored();
    send(&mut connection, &topic, 0, &imitation(&with_ticket));
    assert_eq!(stored(), with_ticket);

    let (_, responses) = read(&proxy, &topic, vec![0], 1);
    let received = responses.into_iter().flat_map(|it| decode(it, 0).0);
    let received: Vec<_> = received.map(|it| it.sha256).collect();
    assert_eq!(received, [sha256(&value)]);
}

#[test]
fn a_read_committed_consumer_skips_the_aborted_records_among_compressed_batches() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let proxy = Replica::start(kafka, &offloading(&store.yaml()));
    let topic = kafka.topic("claims", 1, &[]);
    let java = |class| {
        let program = Program::java(class, LATEST_KAFKA).arg("bootstrap", proxy.bootstrap());
        program.arg("topic", &topic.name)
    };
    let producer = java("Transactions").arg("p.compression.type", "zstd");
    producer.arg("large", 100).arg("pad", 100_000).run();
    let last_committed = eventually(HANG_TIMEOUT, "the last commit marker", || {
        let stored = fetch_stored(&kafka.bootstrap(), &topic.name, 0, MIB as i32);
        let mut headers = batches(&stored)
            .into_iter()
            .map(|it| BatchHeader::read(&it).unwrap());
        headers.next_back().filter(BatchHeader::is_control)?;
        headers.next_back()
    });
    let (_, responses) = read(
        &proxy,
        &topic,
        vec![last_committed.base_offset],
        last_committed.base_offset + 1,
    );
    let fetched = responses.iter().flat_map(batches).next().unwrap();
    let header = BatchHeader::read(&fetched).unwrap();
    assert_eq!(
        (header.codec(), header.is_transactional()),
        (Some(Codec::Zstd), true)
    );
    assert!(proxy.count("claim_redeemed_records_total", &topic) > 0.0);

    let output = java("ReadAll")
        .arg("p.isolation.level", "read_committed")
        .run();
    let values = output.lines[0]["values"].to_string();
    assert!((1..=4).all(|n| values.contains(&format!("committed-{n}"))));
    assert!(!values.contains("aborted-1") && !values.contains("claimUri"));
}
