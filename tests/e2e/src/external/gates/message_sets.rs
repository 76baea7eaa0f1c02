//! Tests Produce versions 0 to 2, which carry message sets instead of batches. sizegate must
//! measure each message set, refuse the oversized ones and forward the others. Most tests use the
//! last broker release that supports these versions.

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::batch::{compress, random};
use sizegate_test_support::fixtures::message_sets::{
    COMPRESSED, message, message_of_bytes, wrapper,
};
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, ErrorKind, KAFKA_VERSIONS, Kafka, Record, Sizegate, admin, batch, batch_of_bytes,
    command,
};

use crate::external::claim::delivery::{claim_check, rule};
use crate::external::claim::deployment::cluster;

const KAFKA: &str = "3.9.1";

/// Encodes a Produce request for one topic, with one message set per partition, starting at
/// partition 0.
fn request(version: i16, topic: &str, sets: &[Vec<u8>]) -> Vec<u8> {
    let mut body = Vec::new();
    body.extend(0i16.to_be_bytes());
    body.extend(version.to_be_bytes());
    body.extend(7i32.to_be_bytes());
    body.extend([0, 3]);
    body.extend(b"old");
    body.extend((-1i16).to_be_bytes());
    body.extend(30_000i32.to_be_bytes());
    body.extend(1i32.to_be_bytes());
    body.extend((topic.len() as i16).to_be_bytes());
    body.extend(topic.as_bytes());
    body.extend((sets.len() as i32).to_be_bytes());
    for (partition, set) in sets.iter().enumerate() {
        body.extend((partition as i32).to_be_bytes());
        body.extend((set.len() as i32).to_be_bytes());
        body.extend(set);
    }
    [&(body.len() as i32).to_be_bytes()[..], &body].concat()
}

/// Sends a Produce request, and returns the error code of each partition.
fn produce(connection: &mut Connection, version: i16, topic: &str, sets: &[Vec<u8>]) -> Vec<i16> {
    connection.send_bytes(&request(version, topic, sets));
    let response = connection.read_frame().expect("a response");
    codes(&response, version, topic, sets.len())
}

/// Parses a Produce response, asserts that no bytes remain, and returns the error code of each
/// partition.
fn codes(response: &[u8], version: i16, topic: &str, partitions: usize) -> Vec<i16> {
    let mut rest = response
        .strip_prefix(&7i32.to_be_bytes())
        .expect("the response has the request's correlation id");
    let mut take = |n: usize| {
        let (taken, behind) = rest.split_at(n);
        rest = behind;
        taken
    };
    assert_eq!(take(4), 1i32.to_be_bytes());
    assert_eq!(take(2), (topic.len() as i16).to_be_bytes());
    assert_eq!(take(topic.len()), topic.as_bytes());
    assert_eq!(take(4), (partitions as i32).to_be_bytes());
    let mut codes = vec![i16::MIN; partitions];
    for _ in 0..partitions {
        let partition = i32::from_be_bytes(take(4).try_into().unwrap());
        let code = i16::from_be_bytes(take(2).try_into().unwrap());
        codes[partition as usize] = code;
        let base_offset = i64::from_be_bytes(take(8).try_into().unwrap());
        assert!(code == 0 || base_offset == -1, "{code} {base_offset}");
        if version >= 2 {
            take(8);
        }
    }
    if version >= 1 {
        take(4);
    }
    assert!(rest.is_empty(), "{rest:?}");
    codes
}

const LIMIT: usize = 3_000;

/// Returns the stored size of a message of `bytes` bytes with a null key, after the broker converts
/// it into a magic 2 batch.
fn stored_bytes(magic: u8, bytes: usize) -> usize {
    let value = bytes - [26, 34][usize::from(magic)];
    batch([Record::filled(value)]).build().len()
}

/// Returns the size of the largest message that the broker converts into a batch of at most
/// [`LIMIT`] bytes.
fn most_bytes(magic: u8) -> usize {
    most_bytes_within(magic, LIMIT)
}

fn most_bytes_within(magic: u8, limit: usize) -> usize {
    let fits = |bytes: &usize| stored_bytes(magic, *bytes) <= limit;
    (100..limit).filter(fits).max().unwrap()
}

/// Returns message sets that cover each of the broker's checks: valid, oversized, truncated,
/// compressed and corrupt.
fn sets(magic: u8) -> Vec<Vec<u8>> {
    let most = most_bytes(magic);
    let mut sets: Vec<Vec<u8>> = [200, most, most + 1, LIMIT, LIMIT + 1]
        .map(|bytes| message_of_bytes(magic, bytes))
        .into();
    let two = |a, b| [message_of_bytes(magic, a), message_of_bytes(magic, b)].concat();
    sets.extend([two(200, 300), two(1_700, 1_700), two(200, LIMIT + 1)]);
    let cut = |a, b: usize| [message_of_bytes(magic, a), two(b, 99)[..b - 50].to_vec()].concat();
    sets.extend([cut(200, 300), cut(LIMIT + 1, 300)]);
    for codec in COMPRESSED {
        sets.push(wrapper(
            magic,
            codec,
            &vec![message_of_bytes(magic, 500); 5],
        ));
        sets.push(wrapper(
            magic,
            codec,
            &vec![message_of_bytes(magic, 5_000); 5],
        ));
    }
    for at in [16, 25] {
        for bytes in [200, LIMIT + 1] {
            let mut damaged = message_of_bytes(magic, bytes);
            damaged[at] ^= 1;
            sets.push(damaged);
        }
    }
    sets.extend([
        Vec::new(),
        vec![0; 30],
        wrapper(magic, Codec::Zstd, &[message_of_bytes(magic, 50)]),
    ]);
    sets.push(batch_of_bytes(LIMIT).build().to_vec());
    sets.push(batch_of_bytes(LIMIT + 1).build().to_vec());
    sets
}

#[test]
fn without_a_rule_message_sets_get_the_same_result_as_at_the_broker() {
    let kafka = Kafka::shared(KAFKA);
    let sizegate = Sizegate::start(kafka, "");
    let limit = LIMIT.to_string();
    let topic = || kafka.topic("old", 1, &[("max.message.bytes", &limit)]);
    let mut direct = Connection::open(kafka.bootstrap());
    let mut through = Connection::open(sizegate.bootstrap());
    for magic in 0..=1 {
        let direct_topic = topic();
        let through_topic = topic();
        for (at, set) in sets(magic).into_iter().enumerate() {
            let version = at as i16 % 3;
            let set = [set];
            let expected = produce(&mut direct, version, &direct_topic.name, &set);
            let found = produce(&mut through, version, &through_topic.name, &set);
            assert_eq!(found, expected, "magic {magic} set {at}");
            if at < 5 {
                let is_over = at > 1;
                assert_eq!(
                    expected,
                    [if is_over { 10 } else { 0 }],
                    "magic {magic} set {at}"
                );
            }
            assert_eq!(
                kafka.latest_offset(&through_topic.name, 0),
                kafka.latest_offset(&direct_topic.name, 0),
                "magic {magic} set {at}"
            );
        }
    }
}

#[test]
fn a_rules_batch_limit_applies_to_each_message_and_to_the_converted_batch() {
    let kafka = Kafka::shared(KAFKA);
    let yaml =
        format!("rules: [{{name: small, topics: ['gate-*'], limits: {{batch_bytes: {LIMIT}}}}}]");
    let sizegate = Sizegate::start(kafka, &yaml);
    for version in 0..=2 {
        for magic in 0..=1 {
            let topic = kafka.topic("gate", 7, &[]);
            let of = |bytes| message_of_bytes(magic, bytes);
            let most = most_bytes(magic);
            let sets = [
                of(most),
                of(most + 1),
                [of(1_000), of(1_500)].concat(),
                // Each message is within the limit, but the broker stores both as one batch, which
                // exceeds it.
                [of(2_000), of(2_000)].concat(),
                [of(200), of(LIMIT + 1)].concat(),
                // The broker ignores a truncated last message and stores the complete ones, so only
                // those are measured.
                [&of(LIMIT + 1), &of(200)[..100]].concat(),
                [&of(most), &of(LIMIT + 1)[..LIMIT]].concat(),
            ];
            let mut connection = Connection::open(sizegate.bootstrap());
            let codes = produce(&mut connection, version, &topic.name, &sets);
            assert_eq!(codes, [0, 10, 0, 10, 10, 10, 0], "v{version} magic {magic}");
            // The connection stays open after a refusal. The client also gets a response if
            // sizegate refuses everything in a request.
            assert_eq!(
                produce(&mut connection, version, &topic.name, &sets[..1]),
                [0]
            );
            let large = [of(LIMIT + 2)];
            assert_eq!(produce(&mut connection, version, &topic.name, &large), [10]);
            let stored: Vec<i64> = (0..7)
                .map(|partition| kafka.latest_offset(&topic.name, partition))
                .collect();
            assert_eq!(stored, [2, 0, 2, 0, 0, 0, 1], "v{version} magic {magic}");
        }
    }
    sizegate.log_line(&[
        "gate=batch",
        "size_bytes=3001",
        "limit_bytes=3000",
        "rule=small",
    ]);
}

/// Sends sets of sixty messages. Each message is far below the limits, so only their total size can
/// cause a refusal.
#[test]
fn a_message_set_is_measured_as_the_batch_that_the_broker_stores() {
    const MESSAGES: usize = 60;
    let kafka = Kafka::shared(KAFKA);
    let expected = batch((0..MESSAGES).map(|_| Record::filled(200)))
        .build()
        .len();
    let gates = ["batch", "uncompressed"].map(|gate| [(gate, expected), (gate, expected - 1)]);
    let rules = gates
        .as_flattened()
        .iter()
        .enumerate()
        .map(|(n, (gate, limit))| {
            format!("{{name: r{n}, topics: ['sum{n}-*'], limits: {{{gate}_bytes: {limit}}}}}")
        });
    let rules: Vec<String> = rules.collect();
    let sizegate = Sizegate::start(kafka, &format!("rules: [{}]", rules.join(", ")));
    let mut connection = Connection::open(sizegate.bootstrap());
    for magic in 0..=1 {
        for n in 0..4 {
            let topic = kafka.topic(&format!("sum{n}"), 1, &[]);
            for version in 0..=2 {
                // Vary the content, because sizegate treats the third refusal of an identical
                // message set as a resend loop.
                let one = message(magic, Codec::None, None, &[b'A' + version as u8; 200]);
                let set = one.repeat(MESSAGES);
                let codes = produce(
                    &mut connection,
                    version,
                    &topic.name,
                    std::slice::from_ref(&set),
                );
                let code = if n % 2 == 0 { 0 } else { 10 };
                assert_eq!(codes, [code], "rule {n} v{version} magic {magic}");
            }
            if n % 2 == 0 {
                let stored = admin::fetch_stored(&kafka.bootstrap(), &topic.name, 0, 1 << 20);
                assert_eq!(stored.len(), 3 * expected, "magic {magic}");
            } else {
                assert_eq!(kafka.latest_offset(&topic.name, 0), 0);
            }
        }
    }
}

#[test]
fn record_and_uncompressed_limits_apply_to_plain_and_compressed_message_sets() {
    let kafka = Kafka::shared(KAFKA);
    let yaml = "rules:\n\
        - {name: r, topics: ['record-*'], limits: {record_bytes: 1000}}\n\
        - {name: k, topics: ['key-*'], limits: {key_bytes: 100}}\n\
        - {name: v, topics: ['value-*'], limits: {value_bytes: 500}}\n\
        - {name: u, topics: ['uncompressed-*'], limits: {uncompressed_bytes: 4000}}";
    let sizegate = Sizegate::start(kafka, yaml);
    let mut connection = Connection::open(sizegate.bootstrap());
    for magic in 0..=1 {
        let of = |bytes| message_of_bytes(magic, bytes);
        let with_value = |value: usize| message(magic, Codec::None, None, &vec![b'A'; value]);
        let with = |key: usize, value: usize| {
            message(
                magic,
                Codec::None,
                Some(&vec![b'k'; key]),
                &vec![b'v'; value],
            )
        };
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4] {
            let set = |inner: &[Vec<u8>]| {
                if codec == Codec::None {
                    inner.concat()
                } else {
                    wrapper(magic, codec, inner)
                }
            };
            let mut check = |stem: &str, within: &[Vec<u8>], over: &[Vec<u8>]| {
                let topic = kafka.topic(stem, 2, &[]);
                let codes = produce(&mut connection, 2, &topic.name, &[set(within), set(over)]);
                assert_eq!(codes, [0, 10], "{stem} magic {magic} {codec}");
                let stored = [0, 1].map(|partition| kafka.latest_offset(&topic.name, partition));
                assert_eq!(
                    stored,
                    [within.len() as i64, 0],
                    "{stem} magic {magic} {codec}"
                );
            };
            check(
                "record",
                &[of(1_000), of(1_000)],
                &[of(1_000), of(1_001), of(50)],
            );
            check("key", &[with(100, 300)], &[with(0, 300), with(101, 300)]);
            check("value", &[with(400, 500)], &[with(0, 501)]);
            if codec == Codec::None {
                // The limit applies to the batch into which the broker converts the messages.
                let most = most_bytes_within(magic, 4_000);
                check("uncompressed", &[of(most)], &[of(most + 1)]);
                let of_two = |first: usize, second: usize| {
                    batch([Record::filled(first), Record::filled(second)])
                        .build()
                        .len()
                };
                let second = (1_000..3_000).find(|n| of_two(1_500, *n) == 4_000).unwrap();
                let two = |second| [with_value(1_500), with_value(second)];
                check("uncompressed", &two(second), &two(second + 1));
            } else {
                // sizegate computes two sizes and uses the larger. The first is the size of the
                // inner messages plus the wrapper's overhead (offset, size, checksum and so on).
                // The second is the size of the batch into which the broker converts them.
                let around = message(magic, Codec::None, None, &[]).len();
                let value = |bytes: usize| Record::filled(bytes - around);
                let counted = |second: &usize| {
                    let stored = batch([value(2_000), value(*second)]).build().len();
                    stored.max(around + 2_000 + second)
                };
                let second = (1_900..2_000).find(|n| counted(n) == 4_000).unwrap();
                let two = |second| [of(2_000), of(second)];
                check("uncompressed", &two(second), &two(second + 1));
            }
        }
    }
    let line = sizegate.log_line(&["gate=record", "size_bytes=1001", "limit_bytes=1000"]);
    assert!(line.contains("record=2"), "{line}");
    // The refusal omits the total number of records, because counting them would require
    // decompressing the whole wrapper.
    let line = sizegate.log_line(&["gate=record", "codec=gzip"]);
    assert!(line.contains(": record 2 is 1,001 bytes"), "{line}");
}

#[test]
fn a_record_limit_refuses_undecodable_messages_but_leaves_bad_checksums_to_the_broker() {
    let kafka = Kafka::shared(KAFKA);
    let sizegate = Sizegate::start(
        kafka,
        "rules: [{name: r, topics: ['deep-*'], limits: {record_bytes: 1000}}]",
    );
    let mut connection = Connection::open(sizegate.bootstrap());
    let deep = kafka.topic("deep", 4, &[]);
    let free = kafka.topic("free", 4, &[]);
    let rubbish = message(1, Codec::Gzip, None, b"not gzip at all");
    let nested = wrapper(
        1,
        Codec::Gzip,
        &[wrapper(1, Codec::Gzip, &[message_of_bytes(1, 50)])],
    );
    let mut wrong = wrapper(1, Codec::Gzip, &[message_of_bytes(1, 5_000)]);
    wrong[12] ^= 1;
    // Old clients wrote an incorrect checksum in the LZ4 frame header. Brokers tolerate that
    // checksum in magic 0 messages.
    let mut lz4 = message_of_bytes(0, 1_001)[8..].to_vec();
    lz4.splice(0..0, [0; 8]);
    let mut payload = compress(Codec::Lz4, &lz4);
    payload[6] ^= 0xff;
    let old_lz4 = message(0, Codec::Lz4, None, &payload);
    let sets = [rubbish, nested, wrong, old_lz4];
    let on_deep = produce(&mut connection, 1, &deep.name, &sets);
    let on_free = produce(&mut connection, 1, &free.name, &sets);
    assert_eq!(on_deep, [87, 87, 2, 10]);
    assert_eq!((on_free[2], on_free[3]), (2, 0));
    assert!(on_free[0] != 0 && on_free[1] != 0, "{on_free:?}");
}

/// Kafka 4 advertises Produce version 0 for compatibility with old librdkafka releases, but accepts
/// no version below 3.
#[test]
fn with_kafka_4_an_old_produce_is_refused_by_a_rule_or_else_closes_the_connection() {
    for kafka in KAFKA_VERSIONS.map(Kafka::shared) {
        let yaml = format!(
            "rules: [{{name: small, topics: ['gate-*'], limits: {{batch_bytes: {LIMIT}}}}}]"
        );
        let sizegate = Sizegate::start(kafka, &yaml);
        let topic = kafka.topic("gate", 2, &[]);
        for version in 0..=2 {
            for magic in 0..=1 {
                let case = format!("v{version} magic {magic}");
                let over = message_of_bytes(magic, most_bytes(magic) + 1);
                let mut connection = Connection::open(sizegate.bootstrap());
                // The connection stays open after a refusal, so the request can be repeated.
                for _ in 0..2 {
                    let sent = [over.clone(), over.clone()];
                    let codes = produce(&mut connection, version, &topic.name, &sent);
                    assert_eq!(codes, [10, 10], "{case}");
                }
                // If the rule allows any message set in a request, sizegate forwards that set. The
                // broker then closes the connection, because it does not support this version.
                let fits = message_of_bytes(magic, most_bytes(magic));
                for sent in [vec![fits.clone()], vec![over.clone(), fits.clone()]] {
                    for address in [kafka.bootstrap(), sizegate.bootstrap()] {
                        let mut connection = Connection::open(&address);
                        connection.send_bytes(&request(version, &topic.name, &sent));
                        let end = connection.read_frame();
                        assert_eq!(end, Err(ErrorKind::Closed), "{case} at {address}");
                    }
                }
                connection.send_bytes(&request(version, &topic.name, &[fits]));
                assert_eq!(connection.read_frame(), Err(ErrorKind::Closed), "{case}");
            }
        }
        for partition in 0..2 {
            assert_eq!(kafka.latest_offset(&topic.name, partition), 0);
        }
        // These response versions have no error message field, so the message appears only in the
        // log.
        sizegate.log_line(&[
            &format!("sizegate refused {}-0: ", topic.name),
            "gate=batch",
            "size_bytes=3001",
            "rule=small",
        ]);
    }
}

#[test]
fn no_action_is_advised_for_a_message_set() {
    let kafka = Kafka::shared(KAFKA);
    let store = Store::folder();
    let mut messages = vec![message_of_bytes(1, 200); 40];
    messages.insert(20, message_of_bytes(1, 300_000));
    for action in ["reject", "offload"] {
        let topic = kafka.topic("old", 1, &[]).name;
        let yaml = claim_check(&store.yaml()) + &rule(&topic, action);
        let sizegate = Sizegate::start(kafka, &yaml);
        let mut connection = Connection::open(sizegate.bootstrap());
        assert_ne!(
            produce(&mut connection, 2, &topic, &[messages.concat()]),
            [0]
        );
        let line = sizegate.log_line(&["sizegate refused"]);
        assert!(
            line.contains("40 other records") && line.contains("before Kafka 0.11"),
            "{line}"
        );
        let explained =
            command::sizegate(&["explain", "--error", &line], &(cluster(kafka) + &yaml)).out;
        assert!(
            explained.contains("sizegate refuses it first"),
            "{explained}"
        );
        for text in [line, explained] {
            assert!(
                !text.contains("action: ") && !text.contains("ffloading"),
                "{text}"
            );
        }
    }
}

#[test]
fn the_brokers_refusal_of_a_message_set_is_explained_with_its_true_size_and_cause() {
    let kafka = Kafka::shared(KAFKA);
    let [small, lowered] =
        ["350", "100000"].map(|limit| kafka.topic("old", 1, &[("max.message.bytes", limit)]).name);
    let builder = Sizegate::builder(&kafka.bootstrap());
    let sizegate = builder.cluster("admin: {refresh_interval: 1h}").start();
    let mut connection = Connection::open(sizegate.bootstrap());
    let plain = message(0, Codec::None, None, &[b'A'; 200]).repeat(100);
    assert_eq!(
        produce(&mut connection, 2, &lowered, std::slice::from_ref(&plain)),
        [0]
    );
    let stored_bytes = admin::fetch_stored(&kafka.bootstrap(), &lowered, 0, 1 << 20).len();
    kafka.alter_topic_config(&lowered, &[("max.message.bytes", Some("350"))]);
    // This wrapper is within the limit, but the batch that the broker makes of it has a larger
    // header.
    let inner = message(0, Codec::None, None, &random(270, 1));
    let gzip = wrapper(0, Codec::Gzip, &[inner]);
    for (topic, set, bytes, cause) in [
        (
            &small,
            &plain,
            stored_bytes,
            "the broker's limit is now 350",
        ),
        (&small, &gzip, gzip.len(), "the broker recompresses"),
        (&lowered, &plain, stored_bytes, "just been lowered"),
    ] {
        assert_eq!(
            produce(&mut connection, 2, topic, std::slice::from_ref(set)),
            [10],
            "{cause}"
        );
        let refusal = &sizegate.json("/api/v1/refusals")["refusals"][0];
        assert_eq!(refusal["size_bytes"], bytes, "{refusal}");
        assert!(
            refusal["text"].as_str().unwrap().contains(cause),
            "{refusal}"
        );
    }
}
