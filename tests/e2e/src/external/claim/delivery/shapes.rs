//! Reads every shape that redeeming can give a partition with ten default clients and a stand-in
//! for brod, all at once through one proxy.

mod log;

use std::collections::HashMap;
use std::time::{Duration, Instant};

use serde_json::Value as Json;
use sizegate_test_support::programs::Running;
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Program, admin, eventually,
};

use self::log::Entry::{self, Aborted, Committed, Emptied, Gap, Plain};
use self::log::Kind::{Erased, Held, Lost, Passed, Small, Value};
use self::log::{Delivered, HOUR_MS, Log, Site};

const SMALL: Entry = Plain(&[Small]);
const VALUE: Entry = Plain(&[Value]);
const ERASED: Entry = Plain(&[Erased]);
const LOST: Entry = Plain(&[Lost]);
const HELD: Entry = Plain(&[Held]);

/// The shapes that are read with each client's default isolation level.
const SHAPES: &[(&str, &[Entry])] = &[
    ("cut", &[Plain(&[Small, Value, Value, Small, Value, Small])]),
    (
        "held",
        &[SMALL, ERASED, Plain(&[Small, Held, Small]), SMALL],
    ),
    ("held-first", &[HELD, SMALL]),
    ("held-after-skipped", &[SMALL, ERASED, HELD, SMALL]),
    ("skipped-first", &[ERASED, SMALL]),
    ("skipped-only", &[LOST]),
    ("skipped-middle", &[SMALL, SMALL, SMALL, ERASED, SMALL]),
    ("skipped-adjacent", &[SMALL, LOST, ERASED, VALUE, SMALL]),
    ("skipped-last", &[SMALL, SMALL, ERASED, LOST]),
    (
        "skipped-in-batch",
        &[Plain(&[Erased, Small, Lost, Value, Erased])],
    ),
    (
        "passed",
        &[SMALL, Plain(&[Passed]), SMALL, Plain(&[Passed])],
    ),
    ("gaps", &[SMALL, Gap, VALUE, Gap, ERASED, SMALL]),
    ("gap-last", &[SMALL, Gap, ERASED, ERASED]),
    ("emptied", &[SMALL, SMALL, Emptied, HELD, SMALL]),
];

/// The shapes that are read at both isolation levels.
const TRANSACTIONS: &[(&str, &[Entry])] = &[
    (
        "aborted",
        &[
            SMALL,
            Aborted(&[Small, Value, Erased]),
            Committed(&[Value, Erased]),
            Aborted(&[Erased]),
            SMALL,
        ],
    ),
    (
        "marker-last",
        &[SMALL, Aborted(&[Value]), Committed(&[Erased])],
    ),
];

const CLIENTS: [&str; 11] = [
    "java",
    "librdkafka",
    "kafka-python",
    "aiokafka",
    "kafkajs",
    "platformatic",
    "franz-go",
    "kafka-go",
    "sarama",
    "rskafka",
    "brod-stand-in",
];

/// The exemptions. The test confirms that these clients have the same faults when they read from
/// the broker.
const DELIVERS_MARKERS_AND_ABORTED_RECORDS: &str = "kafka-go";
const CANNOT_PARSE_MARKERS: &str = "rskafka";

/// The minimum time for which the Fetch requests of waiting consumers are counted.
const QUIET_TIME: Duration = Duration::from_secs(3);
/// No client waits less than 250 ms for a response by default.
const MAX_FETCHES_PER_SECOND: f64 = 6.0;

/// One topic, and the isolation level at which it is read.
struct Case {
    log: Log,
    isolation: Option<&'static str>,
}

/// A client's process, with one consumer for each of its cases.
struct Consumers {
    client: &'static str,
    running: Running,
    cases: Vec<usize>,
}

pub(super) fn follow(client: &str, bootstrap: &str, topics: &[String]) -> Program {
    let program = match client {
        "java" => Program::java("Follow", LATEST_KAFKA),
        "librdkafka" | "kafka-python" | "aiokafka" => Program::python("follow.py"),
        "brod-stand-in" => Program::python("brod_stand_in.py"),
        "kafkajs" => Program::node("follow.js"),
        "platformatic" => Program::platformatic("follow.js"),
        "rskafka" => Program::rskafka("follow"),
        _ => Program::go("follow"),
    };
    let program = program.arg("client", client).arg("bootstrap", bootstrap);
    program.arg("topics", topics.join(",")).limit(HANG_TIMEOUT)
}

fn received(lines: &[Json], log: &Log) -> Vec<Delivered> {
    let lines = lines.iter().filter(|line| line["topic"] == *log.topic.name);
    let records = lines.map(|line| Delivered {
        offset: line["offset"].as_i64().unwrap(),
        bytes: line["bytes"].as_u64().unwrap() as usize,
    });
    records.collect()
}

impl Case {
    fn argument(&self) -> String {
        let isolation = self.isolation.map(|level| format!(":{level}"));
        self.log.topic.name.clone() + &isolation.unwrap_or_default()
    }

    /// Returns whether a client may receive the record at this offset or not.
    fn is_exempt(&self, client: &str, offset: i64) -> bool {
        client == DELIVERS_MARKERS_AND_ABORTED_RECORDS
            && (self.log.markers.contains(&offset) || self.log.aborted.contains(&offset))
    }

    fn expected(&self, client: &str) -> Vec<Delivered> {
        let is_hidden =
            |offset| self.isolation == Some("read_committed") && self.log.aborted.contains(&offset);
        let mut records = self.log.records.clone();
        records.retain(|it| it.offset < self.log.readable_end());
        records.retain(|it| !is_hidden(it.offset) && !self.is_exempt(client, it.offset));
        records
    }
}

impl Consumers {
    /// Returns whether each consumer has all readable records, and asserts that none has any other.
    fn have_all(&self, cases: &[Case], is_late: bool) -> bool {
        let client = self.client;
        let lines = self.running.lines();
        assert!(
            self.running.is_running(),
            "{client}: {}",
            self.running.output_tail()
        );
        let counts = self.cases.iter().map(|index| {
            let case = &cases[*index];
            let mut received = received(&lines, &case.log);
            let expected = case.expected(client);
            received.retain(|it| !case.is_exempt(client, it.offset));
            assert!(
                expected.starts_with(&received) && (!is_late || received == expected),
                "{client} has read {received:?} from {} instead of {expected:?}",
                case.argument()
            );
            expected.len() - received.len()
        });
        counts.sum::<usize>() == 0
    }
}

fn await_records(consumers: &[Consumers], cases: &[Case]) {
    let started = Instant::now();
    eventually(2 * HANG_TIMEOUT, "the readable records arrive", || {
        let is_late = started.elapsed() > HANG_TIMEOUT;
        std::thread::sleep(Duration::from_millis(200));
        consumers
            .iter()
            .all(|it| it.have_all(cases, is_late))
            .then_some(())
    });
}

/// Asserts that no connection fetches in a loop, and that no consumer receives another record
/// meanwhile.
fn assert_quiet(site: &Site<'_>, consumers: &[Consumers], cases: &[Case]) {
    let started = Instant::now();
    let seen = site.proxy.log().lines().count();
    std::thread::sleep(QUIET_TIME);
    let mut fetches = eventually(HANG_TIMEOUT, "every consumer has fetched", || {
        let log = site.proxy.log();
        let mut fetches = HashMap::new();
        for line in log
            .lines()
            .skip(seen)
            .filter_map(|line| serde_json::from_str::<Json>(line).ok())
        {
            if line["api"] == "Fetch" {
                *fetches
                    .entry(format!("{} at {}", line["client_id"], line["client"]))
                    .or_insert(0.0) += 1.0;
            }
        }
        (fetches.len() >= cases.len()).then_some(fetches)
    });
    let limit = (started.elapsed().as_secs_f64() + 1.0) * MAX_FETCHES_PER_SECOND;
    fetches.retain(|_, count| *count > limit);
    assert!(fetches.is_empty(), "{fetches:?}");
    assert!(consumers.iter().all(|it| it.have_all(cases, true)));
}

/// Confirms that the exempt faults are the clients' own.
fn confirm_exemptions(kafka: &Kafka, case: &Case) {
    let directly = |client| follow(client, &kafka.bootstrap(), &[case.argument()]).spawn();
    let running = directly(DELIVERS_MARKERS_AND_ABORTED_RECORDS);
    for offset in [case.log.markers[0], case.log.aborted[0]] {
        running.line("an exempt record", |line| line["offset"] == offset);
    }
    let failed = directly(CANNOT_PARSE_MARKERS).finish();
    assert!(
        failed
            .stderr
            .contains("Unknown control batch record version"),
        "{failed:?}"
    );
}

#[test]
fn every_client_reads_every_shape_once_and_in_order_and_waits_without_a_loop() {
    let site = Site::start(Kafka::shared(LATEST_KAFKA));
    let levels = [Some("read_committed"), Some("read_uncommitted")];
    let transactions = TRANSACTIONS
        .iter()
        .flat_map(|shape| levels.map(|level| (shape, level)));
    let shapes = SHAPES.iter().map(|shape| (shape, None)).chain(transactions);
    let mut cases = Vec::from_iter(shapes.map(|((name, entries), isolation)| Case {
        log: Log::write(&site, name, entries),
        isolation,
    }));
    confirm_exemptions(site.kafka, &cases[SHAPES.len()]);
    cases
        .iter()
        .for_each(|case| case.log.await_compaction(&site));

    let consumers = CLIENTS.map(|client| {
        let is_readable =
            |case: &Case| client != CANNOT_PARSE_MARKERS || case.log.markers.is_empty();
        let own = Vec::from_iter((0..cases.len()).filter(|index| is_readable(&cases[*index])));
        let topics = Vec::from_iter(own.iter().map(|index| cases[*index].argument()));
        Consumers {
            client,
            running: follow(client, &site.proxy.bootstrap(), &topics).spawn(),
            cases: own,
        }
    });
    await_records(&consumers, &cases);
    assert_quiet(&site, &consumers, &cases);

    cases.iter_mut().for_each(|case| case.log.release(&site));
    await_records(&consumers, &cases);
    cases
        .iter_mut()
        .for_each(|case| case.log.append(&site, SMALL, 0));
    await_records(&consumers, &cases);
    assert_quiet(&site, &consumers, &cases);
}

#[test]
fn java_passes_skipped_values_before_and_after_each_change_of_leader() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::nodes(2));
    let site = Site::start(&kafka);
    let mut log = Log::write(&site, "leaders", &[SMALL]);
    let change_leader = |log: &Log| {
        let is_at_first = admin::leader(&kafka.bootstrap(), &log.topic.name, 0) == kafka.node(1);
        admin::move_partition(
            &kafka.bootstrap(),
            &log.topic.name,
            0,
            if is_at_first { 2 } else { 1 },
        );
    };
    // These values have two leader epochs, and one response passes them both.
    log.append(&site, ERASED, 0);
    change_leader(&log);
    log.append(&site, ERASED, 0);

    // Without a reset policy, a truncation that the consumer detects ends the program.
    let topics = std::slice::from_ref(&log.topic.name);
    let consumer = follow("java", &site.proxy.bootstrap(), topics);
    let consumer = consumer.arg("p.auto.offset.reset", "none").spawn();
    consumer.line("the skipped values are passed", |line| {
        line["position"] == 3
    });
    change_leader(&log);
    log.append(&site, SMALL, 0);
    consumer.line("the later record", |line| line["offset"] == 3);
    assert_eq!(received(&consumer.lines(), &log), log.records);
}

#[test]
fn a_slow_consumer_that_advances_only_by_records_passes_an_erased_value_at_the_end_of_a_segment() {
    let site = Site::start(Kafka::shared(LATEST_KAFKA));
    let mut log = Log::write(&site, "segments", &[]);
    // The last batch starts a new segment, and a response has the batches of only one.
    for (entry, age_ms) in [(SMALL, 2 * HOUR_MS), (ERASED, 2 * HOUR_MS), (SMALL, 0)] {
        log.append(&site, entry, age_ms);
    }
    let topics = std::slice::from_ref(&log.topic.name);
    let consumer = follow("kafka-go-fetch", &site.proxy.bootstrap(), topics).spawn();
    consumer.line("the last record", |line| line["offset"] == 2);
    assert_eq!(received(&consumer.lines(), &log), log.records);
}
