//! Tests a real Spring Kafka application through the proxy. The application's listener always
//! fails, so each record passes through four retry topics to a dead-letter topic. After each
//! failure, Spring's recoverer adds a stack trace to the record's headers and sends the record to
//! the next topic.

use std::process::Command;

use serde_json::Value;
use sizegate_test_support::programs::Running;
use sizegate_test_support::sizegate::program;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, Record, Sizegate,
    batch, eventually, unique,
};

/// The keys of the large record and of the small record that follows it.
const LARGE: &str = "k-0123456789";
const SMALL: &str = "k-small";

/// The topics of one application.
struct Chain<'a> {
    kafka: &'a Kafka,
    main: String,
}

impl Chain<'static> {
    fn new() -> Self {
        Chain::on(Kafka::shared(LATEST_KAFKA))
    }
}

impl<'a> Chain<'a> {
    fn on(kafka: &'a Kafka) -> Self {
        let chain = Self {
            kafka,
            main: unique("notes"),
        };
        kafka.create_topic(&chain.main, 1, 1, &[]);
        for member in chain.members() {
            kafka.create_topic(&member, 1, 1, &[]);
        }
        chain
    }

    fn retry(&self, n: usize) -> String {
        format!("{}-retry-{n}", self.main)
    }

    fn dead_letters(&self) -> String {
        format!("{}-dlt", self.main)
    }

    fn members(&self) -> Vec<String> {
        let retries = (0..4).map(|n| self.retry(n));
        retries.chain([self.dead_letters()]).collect()
    }

    fn family(&self) -> String {
        format!(
            "families: {{members: [{{main: {}, retry: ['{{main}}-retry-*'], dead_letter: ['{{main}}-dlt'], \
             writer_max_request_size: 10000000}}]}}\n",
            self.main
        )
    }

    /// Sets `max.message.bytes` on every member.
    fn raise(&self, max_message_bytes: &str) {
        for member in self.members() {
            let change = [("max.message.bytes", Some(max_message_bytes))];
            self.kafka.alter_topic_config(&member, &change);
        }
    }

    /// Runs `sizegate align --apply`, which raises each member's limit to the main topic's limit
    /// plus the headroom.
    fn align(&self) {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("sizegate.yaml");
        let bootstrap = self.kafka.bootstrap();
        let config = format!(
            "cluster: {{bootstrap_servers: ['{bootstrap}']}}\n{}",
            self.family()
        );
        std::fs::write(&file, config).unwrap();
        let output = Command::new(program())
            .args(["align", "--apply", "--config"])
            .arg(&file)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    fn application(&self, sizegate: &Sizegate, args: &[(&str, &str)]) -> Running {
        let program = Program::java_with("SpringChain", LATEST_KAFKA, "spring")
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", &self.main)
            .limit(HANG_TIMEOUT);
        let with_args = args
            .iter()
            .fold(program, |program, (key, value)| program.arg(key, value));
        with_args.spawn()
    }
}

fn is(line: &Value, event: &str, key: &str) -> bool {
    line["event"] == event && line["key"] == key
}

/// Waits until the application reports `event` for the record with `key` on `topic`, and returns
/// the report.
fn said(application: &Running, event: &str, key: &str, topic: &str) -> Value {
    application.line(&format!("{event} {key} at {topic}"), |line| {
        is(line, event, key) && line["topic"] == topic
    })
}

fn text(line: &Value) -> &str {
    line["text"].as_str().unwrap_or_default()
}

/// Waits until both records reach the dead-letter topic, and returns the application's report of
/// the large one.
fn both_arrive(application: &Running, chain: &Chain<'_>) -> Value {
    let large = said(application, "dead_letter", LARGE, &chain.dead_letters());
    said(application, "dead_letter", SMALL, &chain.dead_letters());
    assert_eq!(chain.kafka.latest_offset(&chain.dead_letters(), 0), 2);
    large
}

/// Asserts that the partition is blocked: the large record is redelivered repeatedly, the next
/// record is never delivered, and no dead letter is stored.
fn is_stuck_at(application: &Running, chain: &Chain<'_>, topic: &str) {
    let failures = |key: &str| {
        let lines = application.lines();
        let failed = lines
            .iter()
            .filter(|line| is(line, "failed", key) && line["topic"] == topic);
        failed.count()
    };
    let before = failures(LARGE);
    eventually(
        HANG_TIMEOUT,
        "the large record is redelivered five times",
        || (failures(LARGE) >= before + 5).then_some(()),
    );
    assert_eq!(failures(SMALL), 0, "the next record must not be delivered");
    assert_eq!(chain.kafka.latest_offset(&chain.dead_letters(), 0), 0);
}

#[test]
fn a_dead_letter_that_outgrows_its_topic_blocks_the_partition_until_it_is_aligned() {
    // Use a dedicated broker. The proxy logs only the first 20 family members, so other tests'
    // topics could keep this test's members out of the log.
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let chain = Chain::on(&kafka);
    let sizegate = Sizegate::start(chain.kafka, "");
    // The proxy detects the family and reports its gap before any record is sent.
    known(&sizegate, &chain);
    for member in chain.members() {
        let pair = [("main", &*chain.main), ("member", &*member)];
        let metrics = sizegate.metrics();
        // The metric reports the larger of two gaps. The topics' limits are 65,536 bytes short. The
        // recoverer's `max.request.size`, which the proxy assumes to be the default, is 65,563
        // bytes short.
        assert_eq!(metrics.sum("family_gap_bytes", &pair), 65_563.0, "{member}");
        assert_eq!(metrics.sum("family_aligned", &pair), 0.0);
    }
    let line = sizegate.log_line(&["may be too large", &chain.dead_letters(), "detected"]);
    assert!(
        line.contains("run `sizegate check --cluster`") && line.len() < 350,
        "{line}"
    );
    let application = chain.application(&sizegate, &[("bytes", "1000000")]);
    application.line("the large record is accepted", |line| {
        is(line, "sent", LARGE)
    });
    let mut headers = 0;
    for topic in [chain.main.clone()]
        .into_iter()
        .chain((0..4).map(|n| chain.retry(n)))
    {
        let failed = said(&application, "failed", LARGE, &topic);
        let more = failed["headers_bytes"].as_u64().unwrap();
        assert!(topic == chain.main || more > headers + 9_000, "{failed}");
        headers = more;
    }
    let refused = said(&application, "refused", LARGE, &chain.dead_letters());
    let told = text(&refused);
    assert!(
        told.starts_with(&format!("sizegate refused {}-0: ", chain.dead_letters())),
        "{told}"
    );
    assert!(
        told.contains(
            "limit of 1,048,588 that the topic inherits from the broker's message.max.bytes"
        ) && told.contains(" headers account for 5"),
        "{told}"
    );
    is_stuck_at(&application, &chain, &chain.retry(3));
    chain.align();
    let arrived = both_arrive(&application, &chain);
    assert_eq!(arrived["value_bytes"], 1_000_000);
    // The proxy still reports a gap for the recoverer's producer. That producer allows 10,000,000
    // bytes, but the proxy assumes the default, because its configuration has no
    // `writer_max_request_size`.
    eventually(HANG_TIMEOUT, "only the producer's gap remains", || {
        let families = sizegate.json("/api/v1/families");
        let families = families["families"].as_array()?;
        let family = families
            .iter()
            .find(|family| family["main"] == *chain.main)?;
        let members = family["members"].as_array()?;
        let fits = |member: &Value| {
            let gates = member["gates"].as_array().unwrap();
            let lacking = gates.iter().filter(|gap| gap["gap_bytes"] != 0);
            lacking
                .map(|gap| gap["holder"].as_str().unwrap())
                .eq(["writer"])
        };
        members.iter().all(fits).then_some(())
    });
}

#[test]
fn a_record_from_before_the_limit_reaches_its_dead_letter_topic() {
    let chain = Chain::new();
    let old = [(LARGE, 200_000), (SMALL, 10)]
        .map(|(key, bytes)| Record::filled(bytes).key(key.as_bytes().to_vec()));
    let main = sizegate_test_support::Topic {
        name: chain.main.clone(),
        id: Default::default(),
    };
    let stored = Connection::open(chain.kafka.bootstrap()).produce(
        9,
        -1,
        &[Part::new(&main, batch(old).build())],
    );
    assert_eq!(stored[0].code, 0);
    let rules = format!(
        "rules: [{{name: r, topics: [{}], limits: {{record_bytes: 128KiB}}}}]\n",
        chain.main
    );
    let sizegate = Sizegate::start(chain.kafka, &(rules + &chain.family()));
    known(&sizegate, &chain);
    // The application also sends a record of the same size, which the main topic refuses.
    let application = chain.application(&sizegate, &[("bytes", "200000")]);
    assert_eq!(both_arrive(&application, &chain)["value_bytes"], 200_000);
    application.line("the limit applies", |line| is(line, "told", LARGE));
}

#[test]
fn the_largest_accepted_record_reaches_its_dead_letter_topic_without_a_declaration() {
    let chain = Chain::new();
    let sizegate = Sizegate::start(chain.kafka, "limits: {record_bytes: 64KiB}");
    // The key and the record's encoding add 23 bytes.
    let application = chain.application(&sizegate, &[("bytes", "65513"), DEFAULT_WRITER]);
    assert_eq!(both_arrive(&application, &chain)["value_bytes"], 65_513);
}

#[test]
fn declared_members_that_the_replica_has_not_listed_accept_an_older_record() {
    let chain = Chain {
        kafka: Kafka::shared(LATEST_KAFKA),
        main: unique("notes"),
    };
    let main = chain.kafka.create_topic(&chain.main, 1, 1, &[]);
    let older = Record::filled(200_000).key(LARGE);
    let parts = [Part::new(&main, batch([older]).build())];
    let stored = Connection::open(chain.kafka.bootstrap()).produce(9, -1, &parts);
    assert_eq!(stored[0].code, 0);
    let sizegate = Sizegate::builder(&chain.kafka.bootstrap())
        .cluster("admin: {refresh_interval: 1h}")
        .yaml(&format!(
            "limits: {{record_bytes: 64KiB}}\n{}",
            chain.family()
        ))
        .start();
    for member in chain.members() {
        chain.kafka.create_topic(&member, 1, 1, &[]);
    }
    let application = chain.application(&sizegate, &[("bytes", "200000")]);
    let arrived = said(&application, "dead_letter", LARGE, &chain.dead_letters());
    assert_eq!(arrived["value_bytes"], 200_000);
    let lines = application.lines();
    assert!(
        !lines.iter().any(|line| line["event"] == "refused"),
        "{lines:?}"
    );
}

/// The application argument that leaves the recoverer's producer at its default `max.request.size`.
const DEFAULT_WRITER: (&str, &str) = ("writer-max-request-size", "default");

/// Returns the family's configuration without `writer_max_request_size`, so that the default
/// applies.
fn at_default(family: &str) -> String {
    family.replace(", writer_max_request_size: 10000000", "")
}

#[test]
fn a_recoverer_is_stuck_despite_aligned_topics_until_its_max_request_size_is_raised() {
    let watched = |family: &str| at_default(family).replace("}]}", ", alignment: warn}]}");
    // The family only warns, so the main topic accepts the record. After the fifth failure, the
    // recoverer's own producer rejects the dead letter on every attempt.
    let chain = Chain::new();
    chain.align();
    let sizegate = Sizegate::start(chain.kafka, &watched(&chain.family()));
    known(&sizegate, &chain);
    sizegate.log_line(&[
        "may be too large",
        &chain.dead_letters(),
        "its producer accepts",
    ]);
    let application = chain.application(&sizegate, &[("bytes", "1000000"), DEFAULT_WRITER]);
    application.line("the large record is accepted", |line| {
        is(line, "sent", LARGE)
    });
    let refused = said(&application, "refused", LARGE, &chain.dead_letters());
    assert!(
        text(&refused).contains("which is the value of the max.request.size configuration"),
        "{refused}"
    );
    is_stuck_at(&application, &chain, &chain.retry(3));
    drop(application);
    // Raising the recoverer's `max.request.size`, as the log advises, unblocks the partition.
    let application = chain.application(&sizegate, &[("bytes", "1000000")]);
    said(&application, "dead_letter", LARGE, &chain.dead_letters());
}

#[test]
fn a_record_too_large_for_a_default_recoverer_is_refused_at_the_main_topic() {
    // The family enforces the recoverer's default limit, so the first send is refused and no
    // partition is blocked.
    let chain = Chain::new();
    chain.align();
    let sizegate = Sizegate::start(chain.kafka, &at_default(&chain.family()));
    known(&sizegate, &chain);
    let application = chain.application(&sizegate, &[("bytes", "1000000"), DEFAULT_WRITER]);
    let told = application.line("the large record is refused", |line| {
        is(line, "told", LARGE)
    });
    assert!(
        text(&told).contains("more than the estimate limit of 983,040 derived from family member")
            && text(&told)
                .contains("its producer's limit of 1,048,576 (max.request.size) minus 65,536"),
        "{told}"
    );
    for topic in chain.members().iter().chain([&chain.main]) {
        assert_eq!(chain.kafka.latest_offset(topic, 0), 0, "{topic}");
    }
    drop(application);
    // This is the largest accepted value: the limit of 983,040, minus the 99 bytes that the
    // producer's size estimate adds. The record still fits after all of its stack traces are added.
    let application = chain.application(&sizegate, &[("bytes", "982941"), DEFAULT_WRITER]);
    let arrived = both_arrive(&application, &chain);
    assert_eq!(arrived["value_bytes"], 982_941);
}

#[test]
fn enforced_alignment_refuses_the_record_at_the_first_send() {
    let chain = Chain::new();
    let sizegate = Sizegate::start(chain.kafka, &chain.family());
    known(&sizegate, &chain);
    let application = chain.application(&sizegate, &[("bytes", "1000000")]);
    let told = application.line("the large record is refused", |line| {
        is(line, "told", LARGE)
    });
    assert_eq!(told["exception"], "RecordTooLargeException", "{told}");
    let numbers = "more than the batch limit of 983,052 derived from family member";
    assert!(
        text(&told).contains(numbers)
            && text(&told).contains("its limit of 1,048,588 minus 65,536 of headroom."),
        "{told}"
    );
    for topic in chain.members().iter().chain([&chain.main]) {
        assert_eq!(chain.kafka.latest_offset(topic, 0), 0, "{topic}");
    }
    chain.align();
    both_arrive(&application, &chain);
}

#[test]
fn an_uncompressed_retry_blocks_the_partition_unless_limits_account_for_its_size() {
    let sent = [
        ("bytes", "1880000"),
        ("content", "json"),
        ("compression", "gzip"),
    ];
    // The family only warns, so the main topic accepts the gzip-compressed record. The first retry
    // is sent uncompressed, and is refused.
    let chain = Chain::new();
    let sizegate = Sizegate::start(
        chain.kafka,
        &chain.family().replace("}]}", ", alignment: warn}]}"),
    );
    known(&sizegate, &chain);
    let application = chain.application(&sizegate, &sent);
    application.line("the large record is accepted", |line| {
        is(line, "sent", LARGE)
    });
    let refused = said(&application, "refused", LARGE, &chain.retry(0));
    assert!(
        text(&refused).contains("The batch is not compressed (codec=none).")
            && text(&refused).contains(&format!(
                "Batches on its main topic \"{}\" are compressed with gzip: use the same compression.type for this topic's producer",
                chain.main
            )),
        "{refused}"
    );
    is_stuck_at(&application, &chain, &chain.main);
    chain.raise("2000000");
    let arrived = both_arrive(&application, &chain);
    assert_eq!(arrived["value_bytes"], 1_880_000);
    drop(application);

    // With an `uncompressed_bytes` limit on the members, the main topic refuses the record at the
    // first send.
    let chain = Chain::new();
    let rules = format!(
        "rules: [{{name: dead-letters, topics: ['{}-*'], limits: {{uncompressed_bytes: 1048588}}}}]\n",
        chain.main
    );
    let sizegate = Sizegate::start(chain.kafka, &format!("{rules}{}", chain.family()));
    known(&sizegate, &chain);
    let application = chain.application(&sizegate, &sent);
    let told = application.line("the large record is refused", |line| {
        is(line, "told", LARGE)
    });
    assert!(
        text(&told).contains(" bytes uncompressed, ")
            && text(&told)
                .contains("more than the uncompressed limit of 983,052 derived from family member"),
        "{told}"
    );
    assert_eq!(chain.kafka.latest_offset(&chain.main, 0), 0);
}

/// Waits until the proxy has read the limits of all five members.
fn known(sizegate: &Sizegate, chain: &Chain<'_>) {
    eventually(HANG_TIMEOUT, "the family is known", || {
        let families = sizegate.json("/api/v1/families");
        let families = families["families"].as_array()?;
        let family = families
            .iter()
            .find(|family| family["main"] == *chain.main)?;
        let members = family["members"].as_array()?;
        let is_read = |member: &Value| !member["aligned"].is_null();
        (members.len() == 5 && members.iter().all(is_read)).then_some(())
    });
}
