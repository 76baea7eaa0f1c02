//! Tests that the rule for a pattern leaves room for what the survey has not seen.

use serde_json::{Value, json};
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Record, Sizegate, batch, command,
};

use super::{rules, run, send, send_compressed, team};

/// Returns the two limits of the rule for a name or a pattern.
fn limits(output: &str, pattern: &str) -> [Value; 2] {
    let rules = rules(output);
    let mut all = rules.as_array().unwrap().iter();
    let rule = all.find(|rule| rule["topics"] == json!([pattern]));
    let limits = &rule.unwrap_or_else(|| panic!("{output}"))["limits"];
    ["record_bytes", "uncompressed_bytes"].map(|key| limits[key].clone())
}

/// Asserts that `check` has no advice on a suggestion.
fn assert_no_advice(output: &str) {
    let yaml = &output[output.find("# Suggested").unwrap()..];
    let checked = command::sizegate(&["check", "--output", "json"], yaml).json();
    assert_eq!(checked["advice"], json!([]), "{yaml}");
}

#[test]
fn a_record_that_fits_the_floor_with_its_margin_gets_the_floor_and_its_family() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    // A value of 778,229 bytes makes a record of 778,240, which is 950 KiB with the margin.
    for (value_bytes, expected) in [(300_001, "950KiB"), (778_229, "950KiB"), (778_230, "1MiB")] {
        let (prefix, [main, _]) = team(kafka, ["pages", "pages-dlt"]);
        assert_eq!(send(&kafka.bootstrap(), &main, &[value_bytes]), 0);
        let glob = format!("{prefix}*");
        let scanned = run(kafka, &["scan", &glob], "").out;
        assert_eq!(limits(&scanned, &glob), ["950KiB", "16MiB"], "{scanned}");
        let topics = if expected == "950KiB" {
            &glob
        } else {
            &main.name
        };
        assert_eq!(limits(&scanned, topics), [expected, "16MiB"], "{scanned}");
        assert_eq!(scanned.contains("\nfamilies:"), expected == "950KiB");
        let comment = format!("record has {} bytes, in {}.", value_bytes + 11, main.name);
        assert!(scanned.contains(&comment), "{scanned}");
        assert!(!scanned.contains("offload or divert"), "{scanned}");
        assert_no_advice(&scanned);
    }
}

#[test]
fn a_named_topic_gets_a_tight_limit_that_is_not_redundant() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    for (sizes, expected) in [
        (&[4_000][..], ["16KiB", "1MiB"]),
        (&[4_000; 100], ["16KiB", "1MiB"]),
        (&[300_000], ["512KiB", "1MiB"]),
        (&[800_000], ["1MiB", "2MiB"]),
    ] {
        let (prefix, [named, other]) = team(kafka, ["named", "other"]);
        for bytes in sizes {
            assert_eq!(send(&kafka.bootstrap(), &named, &[*bytes]), 0);
        }
        assert_eq!(send(&kafka.bootstrap(), &other, &[10]), 0);
        let glob = format!("{prefix}*");
        let scanned = run(kafka, &["scan", &glob, &named.name], "").out;
        assert_eq!(limits(&scanned, &named.name), expected, "{scanned}");
        assert_eq!(limits(&scanned, &glob), ["950KiB", "16MiB"], "{scanned}");
        assert_no_advice(&scanned);
    }
}

#[test]
fn a_pattern_gets_more_than_its_floor_only_if_most_of_at_least_three_topics_need_that() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    for (megabytes, expected, exceptions) in [
        (&[3, 3][..], "950KiB", &["up-to-4MiB"][..]),
        (&[0, 0, 5], "950KiB", &["up-to-8MiB"]),
        (&[0, 0, 3, 5], "950KiB", &["up-to-4MiB", "up-to-8MiB"]),
        (&[0, 3, 3], "4MiB", &[]),
        (&[3, 3, 20], "4MiB", &["up-to-32MiB"]),
    ] {
        let (prefix, [_]) = team(kafka, ["idle"]);
        for (number, megabytes) in megabytes.iter().enumerate() {
            let topic = kafka.create_topic(&format!("{prefix}t{number}"), 1, 1, &[]);
            send_compressed(&kafka.bootstrap(), &topic, megabytes * 1_000_000 + 10);
        }
        let glob = format!("{prefix}*");
        let scanned = run(kafka, &["scan", &glob], "").out;
        assert_eq!(limits(&scanned, &glob), [expected, "16MiB"], "{scanned}");
        let rules = rules(&scanned);
        let names = rules.as_array().unwrap().iter().map(|rule| &rule["name"]);
        let names = names.filter(|name| name.as_str().unwrap().starts_with("up-to"));
        assert_eq!(json!(Vec::from_iter(names)), json!(exceptions), "{scanned}");
    }
}

#[test]
fn a_dead_letter_name_is_exempt_only_if_the_room_may_not_hold_its_records() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let (prefix, [orders, errors, fitting, larger]) =
        team(kafka, ["orders", "errors", "sink-dlq", "archive-dlq"]);
    let sizegate = Sizegate::start(kafka, "inspection: {decode: always}");
    for (topic, bytes) in [
        (&orders, 10),
        (&errors, 10),
        (&fitting, 1_000_000),
        (&larger, 1_200_000),
    ] {
        assert_eq!(send_compressed(&sizegate.bootstrap(), topic, bytes), 0);
    }
    let glob = format!("{prefix}*");
    let exempt = |output: &str| {
        let topics = rules(output)[0]["topics"].to_string();
        [&errors, &fitting, &larger].map(|topic| topics.contains(&topic.name))
    };
    let from = format!("http://{}", sizegate.admin());
    let arguments = ["suggest", "--from", &from, "--topic", &glob];
    let suggested = command::sizegate_without_config(&arguments).out;
    for output in [run(kafka, &["scan", &glob], "").out, suggested] {
        assert_eq!(exempt(&output), [false, false, true], "{output}");
        let enforcing = Sizegate::start(kafka, &output[output.find("\nrules:").unwrap()..]);
        for (topic, bytes, code) in [(&fitting, 1_100_000, 0), (&errors, 1_200_000, 10)] {
            assert_eq!(send_compressed(&enforcing.bootstrap(), topic, bytes), code);
        }
    }
    let undetected = run(kafka, &["scan", &glob], "families: {detect: false}").out;
    assert_eq!(exempt(&undetected), [true; 3], "{undetected}");

    // An exception raises the room.
    send_compressed(&kafka.bootstrap(), &orders, 1_200_000);
    let raised = run(kafka, &["scan", &glob], "").out;
    assert_eq!(exempt(&raised), [false; 3], "{raised}");

    // The dead letters of a topic without a limit can have any size.
    let unbounded = kafka.create_topic(&format!("{prefix}videos"), 1, 1, &[]);
    send_compressed(&kafka.bootstrap(), &unbounded, 60_000_000);
    let unlimited = run(kafka, &["scan", &glob], "").out;
    assert_eq!(exempt(&unlimited), [true; 3], "{unlimited}");
}

#[test]
fn no_floor_raises_a_limit_that_is_enforced() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    // `tasks-errors` is a main topic, although its name gives it room for dead letters.
    let (prefix, [topic, ..]) = team(
        kafka,
        ["orders", "idle", "tasks-errors", "tasks-errors-dlq"],
    );
    let glob = format!("{prefix}*");
    let tight = "limits: {record_bytes: 64KiB, uncompressed_bytes: 4MiB}";
    let own = format!("rules: [{{name: own, topics: [{}], {tight}}}]", topic.name);
    for (yaml, expected) in [
        (tight, ["64KiB", "4MiB"]),
        (&format!("mode: observe\n{tight}"), ["950KiB", "16MiB"]),
        (&own, ["950KiB", "16MiB"]),
    ] {
        let sizegate = Sizegate::start(kafka, &format!("inspection: {{decode: always}}\n{yaml}"));
        assert_eq!(send(&sizegate.bootstrap(), &topic, &[4_000]), 0);
        let from = format!("http://{}", sizegate.admin());
        let arguments = ["suggest", "--from", &from, "--topic", &glob];
        let suggested = command::sizegate_without_config(&arguments).out;
        for output in [run(kafka, &["scan", &glob], yaml).out, suggested] {
            assert_eq!(limits(&output, &glob), expected, "{output}");
            let comment = format!("A tighter limit is enforced for {}.", topic.name);
            assert_eq!(output.contains(&comment), yaml == own, "{output}");
        }
    }
}

#[test]
fn a_topic_with_a_raised_limit_and_only_older_records_is_exempt() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let (prefix, [busy]) = team(kafka, ["busy"]);
    let create = |name: &str, bytes: &str| {
        let configs = [("max.message.bytes", bytes)];
        kafka.create_topic(&format!("{prefix}{name}"), 1, 1, &configs)
    };
    let raised = create("raised", "1048589");
    let ordinary = create("ordinary", "1048588");
    create("empty", "1048589");
    let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let mut connection = Connection::open(kafka.bootstrap());
    for (topic, ms) in [(&busy, now_ms), (&raised, 1_000), (&ordinary, 1_000)] {
        let records = batch([Record::filled(9)]).base_timestamp(ms).build();
        let response = connection.produce(9, -1, &[Part::new(topic, records)]);
        assert_eq!(response[0].code, 0);
    }
    let glob = format!("{prefix}*");
    let scanned = run(kafka, &["scan", &glob, "--last", "24h"], "").out;
    let exempt = json!([
        format!("{glob}-changelog"),
        format!("{glob}-repartition"),
        raised.name
    ]);
    assert_eq!(rules(&scanned)[0]["topics"], exempt, "{scanned}");
}

#[test]
fn scan_warns_of_a_record_limit_below_the_stored_batches() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    for (records, warns) in [(100, false), (3_000, true)] {
        let (prefix, [topic]) = team(kafka, ["rows"]);
        assert_eq!(send(&kafka.bootstrap(), &topic, &vec![100; records]), 0);
        let warning = format!("{} has batches above the suggested", topic.name);
        let named = run(kafka, &["scan", &topic.name], "");
        assert_eq!(named.out.contains(&warning), warns, "{named:?}");
        let json = run(kafka, &["scan", &topic.name, "--output", "json"], "");
        assert_eq!(json.err.contains(&warning), warns, "{json:?}");
        let glob = format!("{prefix}*");
        for (yaml, is_below) in [("", false), ("limits: {record_bytes: 64KiB}", warns)] {
            let surveyed = run(kafka, &["scan", &glob], yaml);
            assert_eq!(surveyed.out.contains(&warning), is_below, "{surveyed:?}");
        }
    }
}
