//! Tests how an oversized record affects a producer's other records. The producer has default
//! settings and a full pipeline.

use std::time::Duration;

use kafka_protocol::messages::ApiVersionsRequest;
use sizegate_test_support::admin::{fetch_stored, init_producer_id};
use sizegate_test_support::client::text;
use sizegate_test_support::fixtures::tickets::values;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Program, Record, Sizegate, batch, eventually, programs,
};

use crate::trust::claim_check;

const VERSION: &str = LATEST_KAFKA;
const RECORDS: usize = 3_000;
/// Record indexes in the first batch, a middle batch and the last batch.
const POSITIONS: [usize; 3] = [10, 1_500, 2_990];
/// The columns of the manual's table.
const ACTIONS: [&str; 5] = ["reject", "divert", "placeholder", "offload", "observe"];

/// Starts a proxy with one rule per action. Each rule applies to the topics whose names start with
/// its action's name.
fn proxy(store: &Store) -> Sizegate {
    let rules = ACTIONS.map(|name| {
        let action = name.replace("placeholder", "divert, divert: {placeholder: PLACEHOLDER}");
        format!("{{name: {name}, topics: ['{name}*'], action: {action}}}")
    });
    let yaml = format!(
        "{}limits: {{record_bytes: 4KiB}}\nrules: [{}]",
        claim_check(store),
        rules.join(", ")
    );
    Sizegate::start(Kafka::shared(VERSION), &yaml)
}

fn program(client: &str) -> Program {
    let program = match client {
        "Java 4.4" => Program::java("DefaultLoad", VERSION),
        "Java 3.9" => Program::java("DefaultLoad", "3.9.1"),
        "librdkafka" => Program::python("defaults.py").arg("client", "confluent"),
        "kafka-python 3" => Program::python("defaults.py").arg("client", "kafka-python"),
        "aiokafka" => Program::python("defaults.py").arg("client", "aiokafka"),
        "franz-go" => Program::go("defaults").arg("client", "franz"),
        "sarama" => Program::go("defaults").arg("client", "sarama"),
        "kafka-go (may reorder)" => Program::go("defaults").arg("client", "kafkago"),
        "kafkajs" => Program::node("defaults.js"),
        _ => panic!("no program for {client}"),
    };
    program.arg("large_bytes", 5_000)
}

struct Outcome {
    /// The indexes of the records that the topic does not have.
    missing: Vec<usize>,
    is_in_order: bool,
    /// The number of records that the producer reported as failed.
    failed: usize,
    diverted: usize,
    /// The offsets of the placeholders.
    placeholders: Vec<usize>,
    /// The most recent entry of `/api/v1/refusals` for the topic.
    refusal: serde_json::Value,
}

/// Sends the records, and checks that the acknowledged ones are stored once and in order.
fn send(sizegate: &Sizegate, program: Program, action: &str, large: &[usize]) -> Outcome {
    let outcome = send_in_any_order(sizegate, program, action, large);
    assert!(outcome.is_in_order);
    outcome
}

/// Sends the records, and checks that the acknowledged ones are stored once.
fn send_in_any_order(
    sizegate: &Sizegate,
    program: Program,
    action: &str,
    large: &[usize],
) -> Outcome {
    let kafka = Kafka::shared(VERSION);
    let topic = kafka.topic(action, 1, &[]).name;
    let side = ["divert", "placeholder"]
        .contains(&action)
        .then(|| kafka.create_topic(&format!("{topic}.oversized"), 1, 1, &[]));
    let positions = Vec::from_iter(large.iter().map(ToString::to_string));
    let output = program
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic)
        .arg("records", RECORDS)
        .arg("bytes", 200)
        .arg("large", positions.join(","))
        .run();
    let failed = output.lines[0]["failed"].as_u64().unwrap() as usize;
    let diverted = || {
        side.as_ref()
            .map_or(0, |side| kafka.latest_offset(&side.name, 0) as usize)
    };
    let refusal = || {
        let refusals = sizegate.json("/api/v1/refusals");
        let mut refusals = refusals["refusals"].as_array().unwrap().iter();
        let latest = refusals.find(|refusal| refusal["topic"] == topic);
        latest.cloned().unwrap_or_default()
    };
    // A producer with acks=0 reports no failures, so take the number of lost records from the
    // refusal.
    let lost = || match refusal() {
        refusal if failed == 0 && action == "reject" => {
            refusal["records"].as_u64().unwrap_or(0) as usize
        }
        _ => failed,
    };
    // Reading through the proxy redeems the tickets.
    let stored = eventually(
        Duration::from_mins(1),
        "the acknowledged records are stored",
        || {
            let stored = values(&fetch_stored(&sizegate.bootstrap(), &topic, 0, 16 << 20));
            (stored.len() + diverted() + lost() >= RECORDS).then_some(stored)
        },
    );
    let index_of = |value: &[u8]| match value {
        b"PLACEHOLDER" => None,
        value => Some(
            str::from_utf8(&value[..8])
                .unwrap()
                .parse::<usize>()
                .unwrap(),
        ),
    };
    let mut stored = Vec::from_iter(stored.iter().map(|value| index_of(value)));
    let position = |index: &Option<usize>| index.unwrap_or(large[0]);
    let is_in_order = stored.is_sorted_by_key(position);
    stored.sort_by_key(position);
    let placeholders = (0..stored.len())
        .filter(|offset| stored[*offset].is_none())
        .collect();
    let stored = Vec::from_iter(stored.into_iter().flatten());
    assert!(stored.is_sorted_by(|a, b| a < b), "{stored:?}");
    Outcome {
        missing: (0..RECORDS)
            .filter(|index| stored.binary_search(index).is_err())
            .collect(),
        is_in_order,
        failed,
        diverted: diverted(),
        placeholders,
        refusal: refusal(),
    }
}

impl Outcome {
    /// Asserts that the outcome matches a cell of the manual's table, for an oversized record at
    /// the index `large`.
    fn assert_is(&self, cell: &str, large: usize, case: &str) {
        let Self {
            missing,
            failed,
            diverted,
            placeholders,
            refusal,
            ..
        } = self;
        let lacks_its_batch = || {
            let first = large + 1 - refusal["record"].as_u64().unwrap() as usize;
            let records = refusal["records"].as_u64().unwrap() as usize;
            missing.iter().copied().eq(first..first + records)
        };
        let is_true = match cell.trim_matches('*') {
            "Stored" => missing.is_empty(),
            "Diverted" | "Fails alone" => *missing == [large] && placeholders.is_empty(),
            "Replaced" => *missing == [large] && *placeholders == [large],
            // These outcomes are the same here: with `together`, franz-go has one batch, so no
            // other is waiting. Without it, the linger can end that batch early on a busy machine.
            "Its batch fails" | "Its batch and those waiting fail" => {
                lacks_its_batch() && *failed == missing.len()
            }
            "Its batch is lost, without an error" => lacks_its_batch() && *failed == 0,
            "All later sends fail" => missing.iter().copied().eq(large..RECORDS),
            _ => panic!("unknown outcome {cell}"),
        };
        assert!(
            is_true && *diverted == usize::from(["Diverted", "Replaced"].contains(&cell)),
            "{case}, record {large}: expected \"{cell}\", but {diverted} are diverted and {} missing ({:?} to {:?}): {refusal}",
            missing.len(),
            missing.first(),
            missing.last()
        );
    }
}

#[test]
fn the_manuals_table_holds_for_every_client_and_action() {
    let manual = std::fs::read_to_string(programs::repo().join("docs/compatibility.md")).unwrap();
    let heading = format!("| Client | `{}` |", ACTIONS.join("` | `"))
        .replace("`placeholder`", "`divert` with a placeholder");
    let rows = manual
        .lines()
        .skip_while(|line| !line.starts_with(&heading))
        .skip(2);
    let rows: Vec<&str> = rows.take_while(|line| !line.is_empty()).collect();
    assert_eq!(rows.len(), 9);
    let store = Store::folder();
    let sizegate = proxy(&store);
    for row in rows {
        let cells: Vec<&str> = row.split('|').skip(1).map(str::trim).collect();
        for (action, cell) in ACTIONS.iter().zip(&cells[1..]) {
            let program = program(cells[0]).arg("together", cell.contains("those waiting"));
            let outcome = send_in_any_order(&sizegate, program, action, &[POSITIONS[1]]);
            assert!(
                outcome.is_in_order || cells[0].ends_with("(may reorder)"),
                "{row}"
            );
            outcome.assert_is(cell, POSITIONS[1], &format!("{}, {action}", cells[0]));
        }
    }
}

#[test]
fn java_loses_only_the_oversized_records_in_any_batch() {
    let store = Store::folder();
    let sizegate = proxy(&store);
    for large in POSITIONS
        .chunks(1)
        .chain([&[0][..], &[0, 1, 70, 150, 151, 2_999]])
    {
        assert_eq!(
            send(&sizegate, program("Java 4.4"), "reject", large).missing,
            large
        );
    }
}

#[test]
fn idempotent_clients_lose_nothing_next_to_a_placeholder_in_any_batch() {
    let store = Store::folder();
    let sizegate = proxy(&store);
    for client in ["Java 3.9", "Java 4.4", "franz-go", "kafka-python 3"] {
        for large in [0, POSITIONS[0], RECORDS - 1] {
            let program =
                program(client).arg("large_bytes", if large == 0 { 300_000 } else { 5_000 });
            send(&sizegate, program, "placeholder", &[large]).assert_is("Replaced", large, client);
        }
    }
}

#[test]
fn clients_that_give_up_on_a_batch_continue_after_it() {
    let store = Store::folder();
    let sizegate = proxy(&store);
    for client in ["Java 3.9", "librdkafka", "franz-go"] {
        for large in POSITIONS {
            let program = program(client)
                .arg("idempotent", true)
                .arg("together", true);
            send(&sizegate, program, "reject", &[large]).assert_is(
                "Its batch fails",
                large,
                client,
            );
        }
    }
}

#[test]
fn the_count_of_franz_gos_lost_records_is_marked_as_a_lower_bound() {
    let kafka = Kafka::shared(VERSION);
    let store = Store::folder();
    let sizegate = proxy(&store);
    let topic = kafka.topic("reject", 1, &[]).name;
    let program = program("franz-go")
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic);
    let output = program
        .arg("together", true)
        .arg("records", 9_021)
        .arg("bytes", 1_000)
        .arg("large", 20)
        .run();
    let group = &sizegate.json("/api/v1/refusals/recent")["groups"][0];
    assert!(
        output.lines[0]["failed"].as_u64()
            > group["collateral_records"]
                .as_u64()
                .map(|counted| counted + 1),
        "{group}"
    );
    assert_eq!(group["producer_stops"], true, "{group}");
}

#[test]
fn a_refusal_says_that_kafka_python_stops() {
    let store = Store::folder();
    let sizegate = proxy(&store);
    for large in POSITIONS {
        let outcome = send(&sizegate, program("kafka-python 3"), "reject", &[large]);
        outcome.assert_is("All later sends fail", large, "kafka-python");
        let recent = sizegate.json("/api/v1/refusals/recent");
        assert_eq!(recent["groups"][0]["producer_stops"], true, "{recent}");
        let text = outcome.refusal["text"].as_str().unwrap();
        assert!(
            text.contains("producer stops") && text.contains("lower bound"),
            "{text}"
        );
    }
}

#[test]
fn java_loses_only_the_records_that_fill_a_batch_of_their_own() {
    let store = Store::folder();
    let sizegate = proxy(&store);
    for client in ["Java 3.9", "Java 4.4"] {
        for large in [&[0][..], &[0, 2, 100, 1_500, 2_999]] {
            let program = program(client).arg("large_bytes", 40_000);
            assert_eq!(
                send(&sizegate, program, "reject", large).missing,
                large,
                "{client}"
            );
        }
    }
}

/// Sends the requests itself, because a real producer does not reliably have a later batch in
/// flight when a refusal arrives.
#[test]
fn later_batches_wait_only_for_a_batch_that_will_be_split() {
    let kafka = Kafka::shared(VERSION);
    let store = Store::folder();
    let sizegate = proxy(&store);
    let mixed = &[10, 5_000][..];
    let large = &[5_000][..];
    let small = &[10][..];
    // Each step has an epoch, a sequence number, the sizes of the values and the expected error
    // code.
    for (software, steps) in [
        (
            "apache-kafka-java",
            vec![
                (0, 0, mixed, 10),
                (0, 2, small, 19),
                (0, 3, mixed, 19),
                (0, 0, small, 0),
            ],
        ),
        (
            "apache-kafka-java",
            vec![
                (0, 0, mixed, 10),
                (0, 2, small, 19),
                (1, 0, small, 0),
                (1, 1, small, 0),
            ],
        ),
        (
            "apache-kafka-java",
            vec![(0, 0, small, 0), (0, 1, large, 10), (0, 2, small, 45)],
        ),
        (
            "librdkafka",
            vec![(0, 0, small, 0), (0, 1, mixed, 10), (0, 3, small, 45)],
        ),
    ] {
        let topic = kafka.topic("reject", 1, &[]);
        let (id, _) = init_producer_id(&kafka.bootstrap());
        let mut connection = Connection::open(sizegate.node(1));
        let hello = ApiVersionsRequest::default()
            .with_client_software_name(text(software))
            .with_client_software_version(text(VERSION));
        connection.ask(&hello, 3);
        for (epoch, sequence, sizes, code) in steps {
            let records =
                batch(sizes.iter().copied().map(Record::filled)).producer(id, epoch, sequence);
            let response = connection.produce(9, -1, &[Part::new(&topic, records.build())]);
            assert_eq!(response[0].code, code, "{software}, {epoch}, {sequence}");
        }
    }
}
