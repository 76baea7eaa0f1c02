//! Tests `divert.placeholder`. A placeholder takes a diverted record's position, so that a batch
//! with sequence numbers can also be diverted.

use serde_json::json;
use sizegate_test_support::acl::Acl;
use sizegate_test_support::admin::{TopicAcl, fetch_stored, init_producer_id};
use sizegate_test_support::batch::{Batch, Codec};
use sizegate_test_support::command::{self, CommandOutput};
use sizegate_test_support::kafka::{PLAIN_USER, SCRAM_512_USER};
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, Sizegate, batch, eventually,
};

use super::{LIMIT, RULE, VERSION, counts, mixed, send, stored, topics};
use crate::external::gates::invariants::live::{self, DESCRIBE_CONFIGS, WRITE};

const TIME: i64 = 1_790_000_000_000;

fn kafka() -> &'static Kafka {
    Kafka::shared(VERSION)
}

fn rule(text: &str) -> String {
    RULE.replace(
        "action: divert",
        &format!("action: divert, divert: {{placeholder: '{text}'}}"),
    )
}

/// Assigns a new producer id to a batch, with sequence numbers that start at 0.
fn idempotent(batch: Batch) -> Batch {
    let (id, epoch) = init_producer_id(&kafka().bootstrap());
    batch.producer(id, epoch, 0)
}

fn run(line: &str, rules: &str) -> CommandOutput {
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{rules}",
        kafka().bootstrap()
    );
    let mut ran = command::sizegate(&Vec::from_iter(line.split(' ')), &yaml);
    ran.out = Vec::from_iter(ran.out.split_whitespace()).join(" ");
    ran
}

#[test]
fn a_placeholder_keeps_its_records_position_timestamp_key_and_headers() {
    for text in ["{}", ""] {
        let sizegate = Sizegate::start(kafka(), &rule(text));
        for (index, &codec) in Codec::ALL.iter().enumerate() {
            let (main, side) = topics(kafka());
            let records = [10, LIMIT, 10]
                .into_iter()
                .zip(0..)
                .map(|(bytes, index)| Record {
                    timestamp_delta: index,
                    ..Record::filled(bytes)
                        .key(index.to_string())
                        .header("type", "Order")
                });
            let records = batch(records).base_timestamp(TIME).codec(codec);
            let records = if index % 2 == 0 {
                idempotent(records)
            } else {
                records
            };
            let response = send(&sizegate, &main, records.build());
            assert_eq!(
                (response.code, response.base_offset),
                (0, 0),
                "{response:?}"
            );
            assert_eq!(counts(kafka(), &main, &side), (3, 1));
            let placeholder = &stored(kafka(), &main)[1];
            assert_eq!(
                json!(["payload", "key", "ts", "headers"].map(|field| &placeholder[field])),
                json!([
                    text,
                    "1",
                    TIME + 1,
                    ["type", "Order", "sizegate.diverted_to", side.name]
                ])
            );
            assert_eq!(stored(kafka(), &side)[0]["payload"], "A".repeat(LIMIT));
            let attributes = fetch_stored(&kafka().bootstrap(), &main.name, 0, 1 << 20)[22];
            assert_eq!(Codec::from_attributes(attributes.into()), Some(codec));
        }
    }
}

#[test]
fn a_placeholder_that_exceeds_a_limit_loses_its_headers_and_then_its_key() {
    let ((main, side), sizegate) = (topics(kafka()), Sizegate::start(kafka(), &rule("{}")));
    let large = || vec![b'x'; LIMIT];
    let records = [
        Record::filled(1).key("k").header("h", large()),
        Record::filled(1).key(large()).header("h", "v"),
    ];
    assert_eq!(
        send(&sizegate, &main, idempotent(batch(records)).build()).code,
        0
    );
    let kept = stored(kafka(), &main)
        .into_iter()
        .map(|record| json!([record["key"], record["headers"]]));
    let header = ["sizegate.diverted_to", &side.name];
    assert_eq!(
        Vec::from_iter(kept),
        [json!(["k", header]), json!([null, header])]
    );
}

#[test]
fn a_retried_batch_is_stored_once_and_its_record_is_redriven_once() {
    let ((main, side), rules) = (topics(kafka()), rule("{}"));
    let sizegate = Sizegate::start(kafka(), &rules);
    let records = idempotent(mixed()).build();
    for _ in 0..2 {
        let response = send(&sizegate, &main, records.clone());
        assert_eq!(
            (response.code, response.base_offset),
            (0, 0),
            "{response:?}"
        );
    }
    assert_eq!(counts(kafka(), &main, &side), (3, 2));
    for _ in 0..2 {
        let ran = run(
            &format!("divert redrive {} --exceed-rule --apply", main.name),
            &rules,
        );
        assert_eq!(ran.code, 0, "{ran:?}");
    }
    let stored = stored(kafka(), &main);
    assert_eq!((stored.len(), &stored[1]["payload"]), (4, &json!("{}")));
}

#[test]
fn a_batch_that_placeholders_cannot_fix_is_refused_before_anything_is_written() {
    let rules = rule("{}").replace("32KiB", "32KiB, batch_bytes: 50KiB");
    let sizegate = Sizegate::start(kafka(), &rules);
    let large = || batch([30_000, 40_000, 30_000].map(Record::filled));
    let (main, side) = topics(kafka());
    let text = send(&sizegate, &main, idempotent(large()).build())
        .text
        .unwrap();
    assert!(text.contains("so it cannot be divided"), "{text}");
    let request = sizegate_test_support::client::produce_request(
        Some("transfer"),
        -1,
        &[Part::new(
            &main,
            mixed().producer(7, 0, 0).transactional().build(),
        )],
    );
    let response = sizegate_test_support::Connection::open(sizegate.node(1)).ask(&request, 9);
    let text = response.responses[0].partition_responses[0]
        .error_message
        .as_deref()
        .unwrap();
    assert!(text.contains("a copy would outlive an abort"), "{text}");
    assert_eq!(counts(kafka(), &main, &side), (0, 0));
    // Without sequence numbers, the batch is divided.
    assert_eq!(send(&sizegate, &main, large().build()).code, 0);
    assert_eq!(counts(kafka(), &main, &side), (3, 1));
}

#[test]
fn a_compacted_topic_gets_no_placeholder() {
    let ((main, side), rules) = (topics(kafka()), rule("{}"));
    let sizegate = Sizegate::start(kafka(), &rules);
    let keyed = || batch([Record::filled(1).key("a"), Record::filled(LIMIT).key("b")]);
    assert_eq!(send(&sizegate, &main, idempotent(keyed()).build()).code, 0);
    kafka().alter_topic_config(&main.name, &[("cleanup.policy", Some("compact"))]);
    let text = eventually(
        HANG_TIMEOUT,
        "the proxy learns that the topic is compacted",
        || send(&sizegate, &main, idempotent(keyed()).build()).text,
    );
    assert!(text.contains("the topic is compacted"), "{text}");
    let (kept, copies) = counts(kafka(), &main, &side);
    assert_eq!(send(&sizegate, &main, keyed().build()).code, 10);
    assert_eq!(counts(kafka(), &main, &side), (kept, copies));
    let own = rules.replace("logs*", &main.name);
    assert!(
        run("check --cluster", &own)
            .out
            .contains("divert_compacted")
    );
    let explained = run(
        &format!("explain {} --value-bytes 40000 --client java", main.name),
        &rules,
    );
    assert!(
        explained.code == 1 && explained.out.contains("compacted"),
        "{explained:?}"
    );
}

#[test]
fn a_topic_whose_configuration_is_hidden_gets_no_placeholder_until_that_is_granted() {
    let kafka = live::guarded(1);
    let (main, side) = topics(&kafka);
    let acl = |topic, operation, allows| TopicAcl {
        principal: "User:carol",
        topic,
        operation,
        allows,
    };
    acl(&side.name, WRITE, true).create(&kafka.node(1));
    let denial = acl(&main.name, DESCRIBE_CONFIGS, false);
    denial.create(&kafka.node(1));
    let (user, password) = SCRAM_512_USER;
    let login = format!(
        "admin: {{sasl: {{mechanism: SCRAM-SHA-512, username: {user}, password: {password}}}}}"
    );
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}'], {login}}}\n{}",
        kafka.sasl_bootstrap(),
        rule("{}")
    );
    eventually(HANG_TIMEOUT, "check reports the missing permission", || {
        let advice =
            command::sizegate(&["check", "--cluster", "--output=json"], &yaml).json()["advice"]
                .to_string();
        advice
            .contains("cannot read whether the topic is compacted")
            .then_some(())
    });
    let sizegate = live::proxy(&kafka, "1s", &rule("{}"));
    let (id, epoch) = init_producer_id(&kafka.node(1));
    let parts = [Part::new(&main, mixed().producer(id, epoch, 0).build())];
    let send = || {
        live::session(sizegate.node(kafka.node_ids()[0]))
            .produce(9, -1, &parts)
            .remove(0)
    };
    let text = send().text.unwrap();
    assert!(
        text.contains("needs Describe and DescribeConfigs on the topic"),
        "{text}"
    );
    denial.delete(&kafka.node(1));
    eventually(HANG_TIMEOUT, "the batch passes", || {
        (send().code == 0).then_some(())
    });
}

#[test]
fn a_hidden_topic_gets_no_placeholder_and_its_side_topic_is_not_blamed() {
    let options = KafkaOptions {
        sasl: true,
        ..KafkaOptions::default()
    };
    let kafka = Kafka::start(LATEST_KAFKA, options.with_acls_except_for(&[]));
    let (main, side) = topics(&kafka);
    Acl::named_in(&format!("Write on `{}`", side.name), SCRAM_512_USER.0)[0].create(&kafka);
    Acl::named_in("Write on all topics", PLAIN_USER.0)[0].create(&kafka);
    let sizegate = live::proxy(&kafka, "1s", &rule("{}"));
    let (id, epoch) = init_producer_id(&kafka.node(1));
    // Send no Metadata request, so that this proxy has never seen the topic. This simulates a
    // producer that got its metadata from another sizegate replica.
    let send = |records: Batch| {
        let parts = [Part::new(&main, records.build())];
        let mut session = live::session(sizegate.node(kafka.node_ids()[0]));
        session.produce(9, -1, &parts).remove(0)
    };
    let refused = send(mixed().producer(id, epoch, 0));
    assert_eq!(refused.code, 10, "{refused:?}");
    let text = refused.text.unwrap();
    assert!(
        text.contains("needs Describe and DescribeConfigs"),
        "{text}"
    );
    assert_eq!(kafka.latest_offset(&side.name, 0), 0);
    // A batch without sequence numbers needs no placeholder.
    assert_eq!(send(mixed()).code, 0);
    assert_ne!(kafka.latest_offset(&side.name, 0), 0);
}

#[test]
fn a_rule_without_the_key_names_it_and_every_prediction_agrees_with_the_proxy() {
    let (main, side) = topics(kafka());
    let text = send(
        &Sizegate::start(kafka(), RULE),
        &main,
        idempotent(mixed()).build(),
    )
    .text
    .unwrap();
    assert!(
        text.contains("set divert.placeholder, but only for text, or for JSON whose"),
        "{text}"
    );
    let observing = Sizegate::start(kafka(), &format!("mode: observe\n{}", rule("{}")));
    assert_eq!(send(&observing, &main, idempotent(mixed()).build()).code, 0);
    observing.log_line(&["sizegate would divert", "would see a placeholder"]);
    assert_eq!(counts(kafka(), &main, &side), (3, 0));
    for (rules, code, scanned, explained) in [
        (
            RULE.to_owned(),
            1,
            "would be refused",
            "the rule has no divert.placeholder",
        ),
        (
            rule("{}"),
            0,
            "would have records diverted",
            "see the placeholder \"{}\"",
        ),
    ] {
        let scan = run(&format!("scan {}", main.name), &rules);
        assert!(scan.code == code && scan.out.contains(scanned), "{scan:?}");
        let explain = run(
            &format!(
                "explain {} --value-bytes 40000 --client franz-go",
                main.name
            ),
            &rules,
        );
        assert!(
            explain.code == code && explain.out.contains(explained),
            "{explain:?}"
        );
    }
}

#[test]
fn check_rejects_exactly_the_placeholders_that_cannot_fit() {
    let (main, _) = topics(kafka());
    for gate in [
        "value",
        "headers",
        "record",
        "estimate",
        "uncompressed",
        "batch",
    ] {
        let rules = |bytes: usize| {
            let limits = format!("limits: {{{gate}_bytes: {bytes}}}");
            format!(
                "rules: [{{name: r, topics: [{}], {limits}, action: divert, divert: {{placeholder: {}}}}}]",
                main.name,
                "x".repeat(100)
            )
        };
        let first = if gate == "headers" { 20 } else { 99 };
        let error = run("check", &rules(first)).err;
        let needed = error
            .split("at least")
            .nth(1)
            .unwrap_or_else(|| panic!("{error}"));
        let needed: usize = needed
            .trim_start()
            .split(',')
            .next()
            .unwrap()
            .parse()
            .unwrap();
        assert_eq!(
            [needed - 1, needed].map(|bytes| run("check", &rules(bytes)).code),
            [64, 0],
            "{gate}"
        );
        let sizegate = Sizegate::start(kafka(), &rules(needed));
        let record = Record::filled(1_000).header("h", vec![b'x'; 1_000]);
        assert_eq!(
            send(&sizegate, &main, batch([record]).build()).code,
            0,
            "{gate}"
        );
    }
}
