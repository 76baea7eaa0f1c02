//! Tests `sizegate check --cluster` against real brokers: each finding names a misconfiguration,
//! its reason and its fix, and the suggested commands work.

mod causes;
mod many_topics;

use serde_json::Value;
use sizegate_test_support::command::{CommandOutput, kafka_tool};
use sizegate_test_support::{
    Connection, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, Sizegate, batch, command,
};

use crate::check_cluster::EXIT_FAILED;

const EXIT_FINE: i32 = 0;
const EXIT_FINDINGS: i32 = 1;

fn yaml(kafka: &Kafka, more: &str) -> String {
    let servers: Vec<String> = kafka
        .bootstrap()
        .split(',')
        .map(|server| format!("'{server}'"))
        .collect();
    format!(
        "cluster: {{bootstrap_servers: [{}]}}\n{more}\n",
        servers.join(", ")
    )
}

fn check(kafka: &Kafka, more: &str, arguments: &[&str]) -> CommandOutput {
    let arguments = [&["check", "--cluster"], arguments].concat();
    command::sizegate(&arguments, &yaml(kafka, more))
}

fn findings(ran: &CommandOutput) -> Vec<Value> {
    ran.json()["findings"]
        .as_array()
        .unwrap_or_else(|| panic!("{ran:?}"))
        .clone()
}

/// Returns the findings of the kind `rule` that name `topic`. If `topic` is empty, returns those
/// that name no topic.
fn of<'a>(findings: &'a [Value], rule: &str, topic: &str) -> Vec<&'a Value> {
    let about = |finding: &&Value| {
        let topics = finding["topics"].as_array().unwrap();
        finding["rule"] == rule
            && if topic.is_empty() {
                topics.is_empty()
            } else {
                topics.iter().any(|known| known == topic)
            }
    };
    findings.iter().filter(about).collect()
}

fn only<'a>(findings: &'a [Value], rule: &str, topic: &str) -> &'a Value {
    let found = of(findings, rule, topic);
    assert_eq!(found.len(), 1, "{rule} {topic}: {findings:#?}");
    found[0]
}

fn fix(finding: &Value) -> &str {
    finding["fix"].as_str().unwrap()
}

/// Looks up the setting `key` of the resource `of` among the values that a finding lists.
fn value<'a>(finding: &'a Value, of: &str, key: &str) -> &'a Value {
    let values = finding["values"].as_array().unwrap();
    values
        .iter()
        .find(|value| value["of"] == of && value["key"] == key)
        .unwrap_or_else(|| panic!("no {of} {key}: {finding:#}"))
}

#[test]
fn check_finds_misconfigured_topics_and_its_commands_fix_them() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let create = |name: &str, configs: &[(&str, &str)]| {
        kafka.create_topic(name, 1, 1, configs);
    };
    create("plain", &[]);
    let clean = check(&kafka, "", &[]);
    assert_eq!(clean.code, EXIT_FINE, "{clean:?}");
    assert_eq!(
        clean.out,
        "Checked 1 topic and 1 broker: 0 errors, 0 warnings.\n"
    );

    create("wide", &[("max.message.bytes", "4194304")]);
    create(
        "segment",
        &[
            ("max.message.bytes", "2097152"),
            ("segment.bytes", "1048576"),
        ],
    );
    create("packed", &[("compression.type", "gzip")]);
    create("inflated", &[("max.decompressed.message.bytes", "10000")]);
    create("small", &[("max.message.bytes", "65536")]);
    // The main topic's limit is raised, but its dead-letter topic keeps the broker's default.
    create("orders", &[("max.message.bytes", "10000000")]);
    create("orders-dlt", &[]);
    create(
        "orders-retry-0",
        &[
            ("max.message.bytes", "10000000"),
            ("compression.type", "zstd"),
        ],
    );
    // This family is not configured, so it can only be detected by its topic names.
    create("payments", &[("max.message.bytes", "3000000")]);
    create("payments.DLT", &[]);
    let config = "families: {members: [{main: orders, retry: ['{main}-retry-*'], dead_letter: [orders-dlt], \
                  writer_max_request_size: none}]}";
    // With the default `writer_max_request_size`, the dead-letter producer limits each record's
    // uncompressed size. `check` therefore warns about that producer's limit, and omits its warning
    // about uncompressed dead letters.
    let of_writers = config.replace(", writer_max_request_size: none", "");
    let found = findings(&check(
        &kafka,
        &of_writers,
        &["--output=json", "--ignore=family_member_too_small"],
    ));
    let writer = only(&found, "family_writer_too_small", "orders-dlt");
    assert_eq!(writer["severity"], "warning");
    assert_eq!(
        value(writer, "orders-dlt", "writer_max_request_size")["value"],
        1_048_576
    );
    assert!(
        !writer.to_string().contains("uncompressed dead letter"),
        "{writer}"
    );
    let ran = check(&kafka, config, &["--output", "json"]);
    assert_eq!(ran.code, EXIT_FINDINGS, "{ran:?}");
    let found = findings(&ran);

    let wide = only(&found, "override_above_broker", "wide");
    assert_eq!(wide["severity"], "warning");
    assert_eq!(value(wide, "wide", "max.message.bytes")["value"], 4_194_304);
    assert_eq!(
        value(wide, "brokers", "message.max.bytes")["value"],
        1_048_588
    );
    assert!(
        wide["why"]
            .as_str()
            .unwrap()
            .contains("overrides the broker's default"),
        "{wide}"
    );

    let segment = only(&found, "segment_below_limit", "segment");
    assert_eq!(segment["severity"], "error");
    assert_eq!(
        value(segment, "segment", "segment.bytes")["source"],
        "topic"
    );

    let packed = only(&found, "recompressed", "packed");
    assert_eq!(value(packed, "packed", "compression.type")["value"], "gzip");
    let inflated = only(&found, "decompressed_below_limit", "inflated");
    assert_eq!(
        value(inflated, "inflated", "batch limit")["value"],
        1_048_588
    );
    let small = only(&found, "small_batch_limit", "small");
    assert!(
        small["why"].as_str().unwrap().contains("record_bytes"),
        "{small}"
    );

    // The fix contains only the command, so it can be pasted unchanged. Further advice is in
    // `also`.
    assert!(
        small["fix"].as_str().unwrap().ends_with("=1048588"),
        "{small}"
    );
    assert!(
        small["also"]
            .as_str()
            .is_some_and(|also| also.starts_with("and set record_bytes: ")),
        "{small}"
    );

    let dead_letter = only(&found, "family_member_too_small", "orders-dlt");
    assert_eq!(dead_letter["severity"], "error");
    assert!(
        dead_letter["why"]
            .as_str()
            .unwrap()
            .contains("is 9,016,948 bytes too small"),
        "{dead_letter}"
    );
    assert_eq!(value(dead_letter, "families", "headroom")["value"], 65_536);
    assert!(
        fix(dead_letter)
            .contains("--entity-name orders-dlt --add-config max.message.bytes=10065536"),
        "{dead_letter}"
    );
    assert_eq!(
        only(&found, "family_member_too_small", "orders-retry-0"),
        dead_letter
    );
    let also = dead_letter["also"].as_str().unwrap();
    assert!(
        also.contains("compression.type=producer")
            && also.contains("sizegate align --")
            && !also.contains("record_bytes"),
        "{also}"
    );
    let remaining = |ignored: &str| {
        findings(&check(
            &kafka,
            config,
            &["--output=json", "--ignore=family_member_too_small", ignored],
        ))
    };
    let codecs = remaining("--ignore=family_uncompressed");
    let sizes = remaining("--ignore=family_codec");
    let codec = only(&codecs, "family_codec", "orders-retry-0");
    assert_eq!(
        value(codec, "orders-retry-0", "compression.type")["value"],
        "zstd"
    );
    // `check` warns that a compressed record may fit the main topic, but be too large as an
    // uncompressed dead letter.
    let uncompressed = only(&sizes, "family_uncompressed", "orders-dlt");
    assert!(
        uncompressed["why"]
            .as_str()
            .unwrap()
            .contains("983,052 bytes uncompressed"),
        "{uncompressed}"
    );
    let detected = only(&found, "family_member_too_small", "payments.DLT");
    assert_eq!(
        detected["severity"], "warning",
        "a family that is detected by name must only cause a warning"
    );
    assert!(
        detected["why"]
            .as_str()
            .unwrap()
            .contains("detected by name"),
        "{detected}"
    );

    let table = check(&kafka, config, &[]);
    assert_eq!(table.code, EXIT_FINDINGS);
    crate::check::assert_fits_terminal(&table.out);
    assert!(table.out.contains("\nerror   segment_below_limit  segment\n  value  segment: segment.bytes = 1,048,576 (topic)\n"), "{}", table.out);
    assert!(table.out.trim_end().ends_with("warnings."), "{}", table.out);

    let table = check(
        &kafka,
        "families: {members: [{main: orders, dead_letter: [orders-dlt]}], detect: false}",
        &[],
    );
    let shown = table
        .out
        .split("\n\n")
        .find(|shown| shown.contains("orders-dlt\n") && shown.starts_with("error"));
    // In the table, a wrapped command uses line continuations, so it can still be pasted.
    let (_, fix_lines) = shown.unwrap().split_once("\n  fix ").unwrap();
    let (pasted, _) = fix_lines.split_once("\n  also ").unwrap();
    assert!(
        pasted.contains("\\\n") && pasted.ends_with("max.message.bytes=10065536"),
        "{pasted}"
    );

    // Run the suggested commands in a shell.
    let found = [found.clone(), vec![codec.clone()]].concat();
    let commands: Vec<String> = [
        ("segment_below_limit", "segment"),
        ("recompressed", "packed"),
        ("small_batch_limit", "small"),
        ("family_member_too_small", "orders-dlt"),
        ("family_member_too_small", "orders-retry-0"),
        ("family_codec", "orders-retry-0"),
        ("decompressed_below_limit", "inflated"),
        ("override_above_broker", "wide"),
    ]
    .iter()
    .map(|(rule, topic)| {
        let fix = fix(only(&found, rule, topic));
        let from = fix
            .find("kafka-configs.sh")
            .unwrap_or_else(|| panic!("{rule}: {fix}"));
        // Three spaces separate a command from further advice.
        fix[from..].split("   ").next().unwrap().to_owned()
    })
    .collect();
    kafka_tool(&format!("{pasted} && {}", commands.join(" && ")));
    let ran = check(&kafka, config, &["--output", "json"]);
    let after = findings(&ran);
    for (rule, topic) in [
        ("segment_below_limit", "segment"),
        ("recompressed", "packed"),
        ("small_batch_limit", "small"),
        ("family_member_too_small", "orders-dlt"),
        ("family_member_too_small", "orders-retry-0"),
        ("family_codec", "orders-retry-0"),
        ("decompressed_below_limit", "inflated"),
        ("override_above_broker", "wide"),
    ] {
        assert!(
            of(&after, rule, topic).is_empty(),
            "{rule} {topic}: {after:#?}"
        );
    }
    assert_eq!(ran.json()["unseen"], serde_json::json!([]));
    // Only warnings remain.
    assert_eq!(
        check(&kafka, config, &["--fail-on", "error"]).code,
        EXIT_FINE,
        "{after:#?}"
    );
    assert_eq!(
        check(&kafka, config, &["--fail-on", "warning"]).code,
        EXIT_FINDINGS
    );

    check_compares_rules_with_the_existing_topics(&kafka);
    check_finds_limits_on_internal_topics_and_its_fix_lifts_them(&kafka);
}

/// Applies all suggested commands in rounds, until none remains. No round may revert an earlier
/// fix.
#[test]
fn applying_the_fixes_from_check_repeatedly_converges_without_reverting_any() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    // The broker's default limit, which topics inherit, is smaller than the batches that clients
    // build.
    kafka.alter_broker_config("", &[("message.max.bytes", Some("600000"))]);
    for (topic, configs) in [
        ("plain", &[][..]),
        ("wide", &[("max.message.bytes", "4194304")]),
        // Both the main topic and its member set their own `compression.type`.
        (
            "bills",
            &[
                ("compression.type", "gzip"),
                ("max.message.bytes", "3000000"),
            ],
        ),
        (
            "bills-dlt",
            &[("compression.type", "lz4"), ("segment.bytes", "1048576")],
        ),
        ("notes", &[("compression.type", "zstd")]),
        ("notes-retry-0", &[]),
        ("notes-dlt", &[("max.message.bytes", "9000000")]),
    ] {
        kafka.create_topic(topic, 1, 1, configs);
    }
    let mut config = "families: {members: [{main: bills, dead_letter: [bills-dlt], writer_max_request_size: none}]}".to_owned();
    // Every change applied so far: the topic and config key, and the new value (`None` if the
    // override was deleted).
    let mut given: Vec<(String, Option<String>)> = Vec::new();
    for round in 0.. {
        let found = findings(&check(&kafka, &config, &["--output", "json"]));
        // The fix for the detected family `notes` is a new rule instead of a command.
        let limit = found.iter().find_map(|finding| {
            fix(finding)
                .strip_prefix("Set ")?
                .strip_suffix(" for notes in the configuration")
        });
        if let Some(limit) = limit {
            assert!(!config.contains("rules:"), "{found:#?}");
            config += &format!("\nrules: [{{name: notes, topics: [notes], limits: {{{limit}}}}}]");
            continue;
        }
        let commands: Vec<&str> = found
            .iter()
            // Skip `override_above_broker`, because its fix is meant only for an override that was
            // set by mistake.
            .filter(|finding| finding["rule"] != "override_above_broker")
            .filter_map(|finding| Some(&fix(finding)[fix(finding).find("kafka-configs.sh")?..]))
            .flat_map(|commands| commands.split(" && "))
            .filter(|command| command.contains("--entity-name "))
            .collect();
        if commands.is_empty() {
            assert!(
                round > 0,
                "the first round must have something to fix: {found:#?}"
            );
            let own = ["bills", "notes-dlt", "wide"];
            let topics = found
                .iter()
                .filter(|finding| finding["rule"] == "override_above_broker")
                .map(|finding| finding["topics"][0].as_str().unwrap());
            assert!(
                topics.eq(own),
                "only the original overrides may be flagged: {found:#?}"
            );
            for gone in [
                "small_batch_limit",
                "recompressed",
                "family_codec",
                "family_member_too_small",
                "segment_below_limit",
            ] {
                let is_gone = found.iter().all(|finding| finding["rule"] != gone);
                assert!(is_gone, "{gone}: {found:#?}");
            }
            return;
        }
        assert!(
            round < 6,
            "the fixes do not converge: {commands:#?}\n{given:#?}"
        );
        for command in commands {
            let after = |word: &str| {
                let (_, rest) = command.split_once(word)?;
                rest.split_whitespace().next()
            };
            let topic = after("--entity-name ").unwrap();
            let changes = match (after("--add-config "), after("--delete-config ")) {
                (Some(configs), _) => configs
                    .split(',')
                    .map(|config| config.split_once('=').unwrap())
                    .map(|(key, value)| (key, Some(value)))
                    .collect(),
                (None, Some(key)) => vec![(key, None)],
                _ => panic!("{command}"),
            };
            for (key, value) in changes {
                let place = format!("{topic} {key}");
                let earlier = given.iter().filter(|(known, _)| *known == place);
                let number = |value: &Option<String>| {
                    value.as_ref().and_then(|value| value.parse::<u64>().ok())
                };
                for (_, earlier) in earlier {
                    // A later fix may repeat or raise a value, but never lower it. Raising a main
                    // topic's limit can require raising its members' limits again.
                    let value = value.map(str::to_owned);
                    assert!(
                        *earlier == value || number(earlier) < number(&value) && earlier.is_some(),
                        "{place} was advised to be {earlier:?}, and then {value:?}"
                    );
                }
                given.push((place, value.map(str::to_owned)));
                kafka.alter_topic_config(topic, &[(key, value)]);
            }
        }
    }
}

/// Asserts that `check` reports limits that affect internal topics, whether they come from `limits`
/// or from a rule. Also asserts that a refused record is accepted once the suggested fix is
/// applied.
fn check_finds_limits_on_internal_topics_and_its_fix_lifts_them(kafka: &Kafka) {
    const KEPT: [&str; 6] = [
        "_schemas",
        "connect-offsets",
        "connect-status",
        "mm2-offset-syncs.west.internal",
        "connect-configs",
        "app-KSTREAM-STORE-0000000001-changelog",
    ];
    let created: Vec<_> = KEPT
        .iter()
        .take(4)
        .map(|topic| kafka.create_topic(topic, 1, 1, &[]))
        .collect();
    kafka.create_topic("__consumer_offsets", 1, 1, &[]);
    // This topic's own limit is below the configured size limits, so they do not restrict it.
    kafka.create_topic(
        "app-small-changelog",
        1,
        1,
        &[("max.message.bytes", "60000")],
    );
    for (limits, setter) in [
        ("limits: {record_bytes: 64KiB}\n", "limits"),
        (
            "limits: {batch_bytes: 64KiB, value_bytes: 60KiB}\n",
            "limits",
        ),
        (
            "rules: [{name: all, topics: ['*'], limits: {estimate_bytes: 64KiB, ratio: 100}}]\n",
            "rule all",
        ),
        (
            "limits: {uncompressed_bytes: 64KiB}\nrules: [{name: internal, topics: ['*', /_.*/], limits: {headers_bytes: 1KiB}}]\n",
            "rule internal",
        ),
        (
            "rules: [{name: some, topics: ['*'], clients: {client_ids: ['connect*']}, limits: {record_bytes: 64KiB}}]\n",
            "rule some",
        ),
    ] {
        let ran = check(kafka, limits, &["--output", "json"]);
        let found = findings(&ran);
        for topic in KEPT.iter().chain(&["__consumer_offsets"]) {
            let finding = only(&found, "internal_topic", topic);
            assert_eq!(finding["values"][0]["of"], setter, "{finding:#}");
        }
        if !limits.contains("ratio") && !limits.contains("headers") {
            assert!(of(&found, "internal_topic", "app-small-changelog").is_empty());
        }
        // Apply every fix by inserting its rule before the existing rules.
        let fixes = found
            .iter()
            .filter(|finding| finding["rule"] == "internal_topic")
            .map(|finding| {
                fix(finding)
                    .strip_prefix("Add this as the first rule: ")
                    .unwrap()
            });
        // Each fix is a separate rule for different topics, so give each rule a unique name.
        let rules: Vec<String> = fixes
            .enumerate()
            .map(|(n, rule)| rule.replacen("{name: internal", &format!("{{name: internal-{n}x"), 1))
            .collect();
        let lifted = match limits.split_once("rules: [") {
            Some((before, after)) => format!("{before}rules: [{}, {after}", rules.join(", ")),
            None => format!("{limits}rules: [{}]\n", rules.join(", ")),
        };
        let ran = check(kafka, &lifted, &["--output", "json"]);
        let found = findings(&ran);
        let left: Vec<_> = found
            .iter()
            .filter(|finding| finding["rule"] == "internal_topic")
            .collect();
        assert!(left.is_empty(), "{lifted}{left:#?}");
        if setter == "rule some" {
            continue;
        }
        for (yaml, code) in [(limits, 10), (&*lifted, 0)] {
            let sizegate = Sizegate::start(kafka, yaml);
            let mut connection = Connection::open(sizegate.bootstrap());
            for topic in &created {
                let record = Record::random(70_000, 1)
                    .key("k")
                    .header("h", vec![b'x'; 2_000]);
                let sent = connection.produce(8, -1, &[Part::new(topic, batch([record]).build())]);
                assert_eq!(sent[0].code, code, "{yaml}: {sent:?}");
            }
        }
    }
}

fn check_compares_rules_with_the_existing_topics(kafka: &Kafka) {
    for internal in [
        "app-KSTREAM-STORE-0000000001-changelog",
        "connect-configs",
        "heartbeats",
    ] {
        kafka.create_topic(internal, 1, 1, &[]);
    }
    let config = "rules:\n\
        - {name: all-orders, topics: ['orders*'], limits: {record_bytes: 64KiB}}\n\
        - {name: late, topics: ['/orders-(dlt|retry-0)/'], limits: {record_bytes: 1MiB}}\n\
        - {name: nobody, topics: [no-such-topic, 'none-*'], limits: {record_bytes: 1MiB}}\n\
        - {name: tiny, topics: [plain], limits: {batch_bytes: 64KiB}}\n\
        - {name: watched, topics: [heartbeats], limits: {record_bytes: 1KiB}, action: observe}\n\
        - {name: rest, topics: ['*'], limits: {record_bytes: 256KiB}}";
    let ran = check(kafka, config, &["--output", "json"]);
    let found = findings(&ran);
    let rule = |finding: &Value| finding["values"][0]["of"].clone();
    assert_eq!(
        rule(only(&found, "rule_matches_no_topic", "")),
        "rule nobody"
    );
    let late = only(&found, "rule_never_reached", "orders-dlt");
    assert_eq!(
        (rule(late), &late["severity"]),
        ("rule late".into(), &"error".into())
    );
    assert!(fix(late).contains("before \"all-orders\""), "{late}");
    let tiny = of(&found, "small_batch_limit", "");
    assert!(
        tiny.iter()
            .any(|finding| rule(finding) == "rule tiny"
                && fix(finding).contains("record_bytes: 65536")),
        "{tiny:?}"
    );
    for internal in ["app-KSTREAM-STORE-0000000001-changelog", "connect-configs"] {
        assert_eq!(rule(only(&found, "internal_topic", internal)), "rule rest");
    }
    assert!(
        of(&found, "internal_topic", "heartbeats").is_empty(),
        "a rule that only observes must not cause this finding"
    );
}

#[test]
fn check_reports_misconfigured_inconsistent_and_unreachable_brokers() {
    let options = KafkaOptions::nodes(2)
        .apart([2])
        .property("socket.request.max.bytes", "1048576")
        .property("replica.fetch.max.bytes", "500000")
        .property("replica.fetch.response.max.bytes", "900000")
        .property("fetch.max.bytes", "700000");
    let kafka = Kafka::start(LATEST_KAFKA, options);
    kafka.topic("plain", 1, &[]);
    // `socket.request.max.bytes` is below both the brokers' batch limit and sizegate's
    // `frame_bytes`.
    let found = findings(&check(&kafka, "", &["--output", "json"]));
    let socket = only(&found, "socket_below_limit", "");
    assert_eq!(socket["severity"], "error");
    for broker in ["broker 1", "broker 2"] {
        let value = value(socket, broker, "socket.request.max.bytes");
        assert_eq!(
            (&value["value"], &value["source"]),
            (&1_048_576.into(), &"static".into())
        );
    }
    assert!(
        fix(socket).contains("socket.request.max.bytes=1049612"),
        "{socket}"
    );
    let frame = only(&found, "frame_above_socket", "");
    assert!(
        fix(frame).starts_with("Set listener.frame_bytes: 1049612"),
        "the advised frame_bytes must equal the advised socket limit, or it would be too small: {frame}"
    );
    let replica = of(&found, "replica_fetch_below_limit", "");
    assert_eq!(replica.len(), 2, "{replica:#?}");
    for finding in replica {
        assert_eq!(finding["severity"], "warning");
        assert!(
            finding["why"].as_str().unwrap().contains("since KIP-74"),
            "{finding}"
        );
    }
    only(&found, "fetch_below_limit", "");
    assert!(of(&found, "brokers_differ", "").is_empty());

    let narrow = "listener: {frame_bytes: 1MiB}";
    let found = findings(&check(&kafka, narrow, &["--output", "json"]));
    let topics = found
        .iter()
        .find(|finding| finding["rule"] == "frame_below_limit");
    assert!(
        topics.is_some_and(|finding| fix(finding).contains("1049612")),
        "{found:#?}"
    );

    kafka.alter_broker_config("1", &[("message.max.bytes", Some("2000000"))]);
    let found = findings(&check(&kafka, "", &["--output", "json"]));
    let differ = only(&found, "brokers_differ", "");
    assert_eq!(
        value(differ, "broker 1", "message.max.bytes")["source"],
        "node"
    );
    assert_eq!(
        value(differ, "broker 2", "message.max.bytes")["source"],
        "default"
    );

    // `check` names an unreachable broker and exits with a failure. The killed broker stays in the
    // metadata, because it was one of two controllers, and the other has no quorum to remove it.
    kafka.kill(2);
    let ran = check(&kafka, "", &["--fail-on", "error", "--output", "json"]);
    assert_eq!(ran.code, EXIT_FAILED, "{ran:?}");
    let unseen = ran.json()["unseen"].clone();
    let what = unseen[0]["what"].as_str().unwrap_or_default();
    assert!(what.contains("broker 2 could not be reached"), "{unseen:#}");
    // The other broker's settings are still compared.
    only(&findings(&ran), "socket_below_limit", "");
    let table = check(&kafka, "", &[]);
    assert_eq!(table.code, EXIT_FAILED, "{table:?}");
    assert!(
        table.out.contains("broker 2 could not be reached"),
        "{table:?}"
    );
}
