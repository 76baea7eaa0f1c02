//! Tests `sizegate align` against real brokers. The command must plan its changes, raise limits
//! only up to `--ceiling`, never lower a limit, and verify the result. Also tests how `align`,
//! `check`, `explain` and the proxy behave when permissions are missing.

use serde_json::{Value, json};
use sizegate_test_support::command::{CommandOutput, kafka_tool};
use sizegate_test_support::kafka::SCRAM_256_USER;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::sizegate::program;
use sizegate_test_support::{
    Connection, Kafka, KafkaOptions, LATEST_KAFKA, Part, Sizegate, batch_of_bytes, command,
    eventually,
};

use crate::align::FAILED;
use crate::check::{assert_fits_terminal, unwrapped};

const FINE: i32 = 0;
const FINDINGS: i32 = 1;

fn align(kafka: &Kafka, families: &str, arguments: &[&str]) -> CommandOutput {
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\nfamilies: {families}\n",
        kafka.bootstrap()
    );
    command::sizegate(&[&["align"], arguments].concat(), &yaml)
}

fn changes(ran: &CommandOutput) -> Vec<(String, String, u64, u64)> {
    let json = ran.json();
    let changes = json["changes"]
        .as_array()
        .unwrap_or_else(|| panic!("{ran:?}"))
        .clone();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    changes
        .iter()
        .map(|change| {
            let number = |key: &str| change[key].as_u64().unwrap();
            (
                text(&change["topic"]),
                text(&change["key"]),
                number("from"),
                number("to"),
            )
        })
        .collect()
}

#[test]
fn align_plans_and_applies_changes_until_a_family_is_aligned() {
    // Use a dedicated cluster, so that other tests' topics are not detected as families.
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let dead_letters = kafka.create_topic("orders-dlt", 1, 1, &[("segment.bytes", "2097152")]);
    for (topic, configs) in [
        ("orders", &[("max.message.bytes", "10000000")][..]),
        ("orders-retry-0", &[("max.message.bytes", "20000000")]),
        ("orders-retry-1", &[("max.message.bytes", "10000001")]),
        ("payments", &[("max.message.bytes", "3000000")]),
        ("payments-dlt", &[]),
    ] {
        kafka.create_topic(topic, 1, 1, configs);
    }
    let families = "{members: [{main: orders, retry: ['{main}-retry-*'], dead_letter: [orders-dlt], writer_max_request_size: none}]}";
    let planned = align(&kafka, families, &["--output", "json"]);
    assert_eq!(planned.code, FINDINGS, "{planned:?}");
    let change = |topic: &str, key: &str, from, to| (topic.to_owned(), key.to_owned(), from, to);
    let expected = [
        // A batch must fit into one segment.
        change("orders-dlt", "segment.bytes", 2_097_152, 10_065_536),
        change("orders-dlt", "max.message.bytes", 1_048_588, 10_065_536),
        change(
            "orders-retry-1",
            "max.message.bytes",
            10_000_001,
            10_065_536,
        ),
    ];
    assert_eq!(
        changes(&planned),
        expected,
        "orders-retry-0 is large enough and must not be lowered"
    );
    assert_eq!(
        planned.json()["not_planned"]["detected"],
        json!(["payments-dlt"])
    );
    // The first run was a dry run, so a second run plans the same changes.
    assert_eq!(
        changes(&align(&kafka, families, &["--output", "json"])),
        expected
    );
    let table = align(&kafka, families, &[]);
    assert!(unwrapped(&table.out).contains("orders accepts 10,000,000 bytes (source=topic), and its failed records arrive here with 65,536 bytes of additional headers"), "{table:?}");
    assert!(
        table.out.contains("Dry run: nothing was changed")
            && unwrapped(&table.out).contains("use --detected to include them): payments-dlt"),
        "{table:?}"
    );

    assert_fits_terminal(&table.out);
    command::assert_docs_show(table.out.split("\n\n").next().unwrap());

    let held = align(
        &kafka,
        families,
        &["--ceiling", "8MiB", "--apply", "--output", "json"],
    );
    assert_eq!(
        (held.code, changes(&held)),
        (FINDINGS, Vec::new()),
        "no limit may be raised above the ceiling"
    );
    assert_eq!(held.json()["above_ceiling"].as_array().unwrap().len(), 3);

    let applied = align(
        &kafka,
        families,
        &["--ceiling", "16MiB", "--apply", "--output", "json"],
    );
    assert_eq!(
        (applied.code, changes(&applied)),
        (FINE, expected.to_vec()),
        "{applied:?}"
    );
    assert_eq!(
        applied.json()["in_force"],
        json!([10_065_536, 10_065_536, 10_065_536])
    );
    let aligned = align(&kafka, families, &["--apply"]);
    assert_eq!(aligned.code, FINE);
    assert!(
        aligned
            .out
            .starts_with("No configured family needs a change.\n"),
        "{aligned:?}"
    );

    let detected = align(
        &kafka,
        families,
        &["--apply", "--detected", "--output", "json"],
    );
    assert_eq!(
        changes(&detected),
        [change(
            "payments-dlt",
            "max.message.bytes",
            1_048_588,
            3_065_536
        )]
    );

    check_accepts_aligned_topics_and_remaining_findings_can_be_ignored(&kafka);
    a_chain_of_families_is_aligned_in_one_go(&kafka);
    a_cycle_of_families_is_an_error(&kafka);
    the_command_that_explain_prints_aligns(&kafka);
    align_plans_for_the_ticket_size_if_the_main_topic_offloads(&kafka);

    // After alignment, the dead-letter topic accepts the main topic's largest batch plus the full
    // headroom.
    let sizegate = Sizegate::start(&kafka, &format!("families: {families}"));
    let mut connection = Connection::open(sizegate.bootstrap());
    let response = connection.produce(
        8,
        -1,
        &[Part::new(&dead_letters, batch_of_bytes(10_065_536).build())],
    );
    assert_eq!(response[0].code, 0, "{response:?}");
}

/// Asserts how `align` sizes a member whose main topic offloads. If the member stores tickets, it
/// needs only a small limit, regardless of the main topic's limit. If it stores redeemed originals,
/// `align` plans no change, because they can have any size.
fn align_plans_for_the_ticket_size_if_the_main_topic_offloads(kafka: &Kafka) {
    kafka.create_topic("loans", 1, 1, &[("max.message.bytes", "20000000")]);
    kafka.create_topic("loans-dlt", 1, 1, &[("max.message.bytes", "100000")]);
    let yaml = |topics: &str, redeem: bool| {
        format!(
            "cluster: {{bootstrap_servers: ['{}']}}\nfamilies: {{detect: false, members: [{{main: loans, dead_letter: [loans-dlt]}}]}}\n\
             claim_check: {{store: 'file:///nowhere', keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]}}\n\
             rules: [{{name: loans, topics: {topics}, action: offload, offload: {{above: 64KiB, redeem: {redeem}}}}}]\n",
            kafka.bootstrap()
        )
    };
    let align = |yaml: &str| command::sizegate(&["align", "--output", "json"], yaml);
    // The member must fit the largest value that is not offloaded (64 KiB), an allowance for the
    // key and headers (64 KiB), the record's overhead, the batch header and the headroom.
    let ticket = 65_536 + 65_536 + 36 + 61 + 65_536;
    let expected = [(
        "loans-dlt".to_owned(),
        "max.message.bytes".to_owned(),
        100_000,
        ticket,
    )];
    for yaml in [yaml("[loans, loans-dlt]", true), yaml("[loans]", false)] {
        let planned = align(&yaml);
        assert_eq!(changes(&planned), expected, "{planned:?}");
        let reason = planned.json()["changes"][0]["reason"].to_string();
        assert!(reason.contains("arrive here as tickets"), "{reason}");
        let found = command::sizegate(&["check", "--cluster", "--output", "json"], &yaml);
        let too_small = (
            "family_member_too_small".to_owned(),
            vec!["loans-dlt".to_owned()],
        );
        let found = findings(&found);
        assert!(found.contains(&too_small), "{found:?}");
    }
    let with_own_rule = "[loans-dlt], limits: {record_bytes: 1MiB}}, {name: main, topics: [loans]";
    let originals = align(&yaml(with_own_rule, true));
    assert_eq!(changes(&originals), [], "{originals:?}");
    assert_eq!(
        originals.json()["not_planned"]["inline"],
        json!(["loans-dlt"])
    );
    assert_eq!(originals.code, FINDINGS);
    let found = findings(&command::sizegate(
        &["check", "--cluster", "--output", "json"],
        &yaml(with_own_rule, true),
    ));
    let inline = (
        "claim_member_inline".to_owned(),
        vec!["loans-dlt".to_owned()],
    );
    assert!(found.contains(&inline), "{found:?}");

    // An earlier rule keeps a topic from the offloading rule that lists it.
    let preceded = |topic: &str| {
        let earlier = format!(
            "rules: [{{name: earlier, topics: [{topic}], limits: {{record_bytes: 1MiB}}}}, "
        );
        let store = format!("file://{}", new_dir("claims").display());
        yaml("[loans, loans-dlt]", true)
            .replace("rules: [", &earlier)
            .replace("file:///nowhere", &store)
    };
    let found = findings(&command::sizegate(
        &["check", "--cluster", "--output", "json"],
        &preceded("loans-dlt"),
    ));
    assert!(found.contains(&inline), "{found:?}");
    let doctor = command::sizegate(&["claim", "doctor", "--output", "json"], &preceded("loans"));
    let checks = doctor.json()["checks"].as_array().unwrap().clone();
    let topics = checks.iter().filter(|check| check["name"] == "topics");
    assert_eq!(
        Value::from_iter(topics.map(|check| json!([check["verdict"], check["said"]]))),
        json!([
            ["fine", "offloaded or redeemed: loans-dlt"],
            [
                "fine",
                "loans: only redeemed, because the rule \"earlier\" precedes its offloading rule"
            ],
        ])
    );
}

fn findings(ran: &CommandOutput) -> Vec<(String, Vec<String>)> {
    let json = ran.json();
    let findings = json["findings"]
        .as_array()
        .unwrap_or_else(|| panic!("{ran:?}"));
    let topics = |finding: &Value| {
        let topics = finding["topics"].as_array().unwrap().iter();
        topics
            .map(|topic| topic.as_str().unwrap().to_owned())
            .collect()
    };
    findings
        .iter()
        .map(|finding| {
            (
                finding["rule"].as_str().unwrap().to_owned(),
                topics(finding),
            )
        })
        .collect()
}

/// Asserts that `check --cluster` does not flag the overrides that `align` set, and that the
/// remaining findings can be ignored.
fn check_accepts_aligned_topics_and_remaining_findings_can_be_ignored(kafka: &Kafka) {
    let family = "{main: orders, retry: ['{main}-retry-*'], dead_letter: [orders-dlt]WRITER}";
    let yaml = |writer: &str, more: &str| {
        format!(
            "cluster: {{bootstrap_servers: ['{}']}}\nfamilies: {{detect: false, members: [{}]}}\n{more}",
            kafka.bootstrap(),
            family.replace("WRITER", writer)
        )
    };
    let check = |yaml: &str, arguments: &[&str]| {
        let arguments = [&["check", "--cluster"], arguments].concat();
        command::sizegate(&arguments, yaml)
    };
    // The Java producer's estimate for the largest record is 10,000,014 bytes, and the headroom
    // adds 65,536.
    let needed = "10065550";
    let found = check(&yaml("", ""), &["--output", "json"]);
    let json = found.json();
    let of_writer = json["findings"].as_array().unwrap().iter().find(|finding| {
        finding["rule"] == "family_writer_too_small" && finding["topics"][0] == "orders-dlt"
    });
    let fix = of_writer.unwrap_or_else(|| panic!("{json:#}"))["fix"]
        .as_str()
        .unwrap();
    assert!(
        fix.starts_with(&format!(
            "Set writer_max_request_size: {needed} (or none) in the family of orders"
        )),
        "{fix}"
    );
    let known = yaml(&format!(", writer_max_request_size: {needed}"), "");
    let left = findings(&check(&known, &["--output", "json"]));
    let of = |rule: &str| {
        let topics = left.iter().filter(|(found, _)| found == rule);
        topics
            .flat_map(|(_, topics)| topics.clone())
            .collect::<Vec<_>>()
    };
    for gone in ["family_member_too_small", "family_writer_too_small"] {
        assert!(of(gone).is_empty(), "{gone}: {left:?}");
    }
    // orders-dlt and orders-retry-1 have exactly the limit that their family needs, so they are not
    // flagged. orders-retry-0 is flagged, because it has about twice that limit.
    assert_eq!(
        of("override_above_broker"),
        ["orders", "orders-retry-0", "payments", "payments-dlt"]
    );
    // With detection enabled, the override that `align --detected` set on payments-dlt is not
    // flagged either.
    let detecting = known.replace("detect: false, ", "");
    let detected = findings(&check(&detecting, &["--output", "json"]));
    let about = |rule: &str| {
        let finding = (rule.to_owned(), vec!["payments-dlt".to_owned()]);
        detected.contains(&finding)
    };
    assert!(!about("override_above_broker") && !about("family_member_too_small"));
    assert!(about("family_writer_too_small"), "{detected:?}");
    assert_eq!(check(&known, &[]).code, FINDINGS);

    let rules: std::collections::BTreeSet<&str> = left.iter().map(|(rule, _)| &**rule).collect();
    let acknowledge = |wanted: &dyn Fn(&str) -> bool| -> Vec<String> {
        let wanted = rules.iter().filter(|rule| wanted(rule));
        wanted.map(|rule| format!("--ignore={rule}")).collect()
    };
    fn words(list: &[String]) -> Vec<&str> {
        list.iter().map(String::as_str).collect()
    }
    let ran = check(&known, &words(&acknowledge(&|_| true)));
    assert_eq!(ran.code, FINE, "{ran:?}");
    assert!(
        ran.out
            .contains("ignored override_above_broker  orders\n  reason --ignore\n")
            && ran.out.trim_end().ends_with(" ignored."),
        "{}",
        ran.out
    );
    // Ignoring a finding for some topics does not ignore it for the others.
    let mut some = acknowledge(&|rule| rule != "override_above_broker");
    some.push("--ignore=override_above_broker:orders*".to_owned());
    assert_eq!(check(&known, &words(&some)).code, FINDINGS);
    some.push("--ignore=override_above_broker:payments*".to_owned());
    assert_eq!(check(&known, &words(&some)).code, FINE);
    // The configuration can also ignore findings, with a reason. An entry that matches no finding
    // is reported.
    let entries: Vec<String> = rules
        .iter()
        .map(|rule| format!("- {{finding: {rule}, reason: it is meant so}}"))
        .collect();
    let entries = format!(
        "ignore:\n{}\n- {{finding: family_circle, topic: orders, reason: once}}\n",
        entries.join("\n")
    );
    let ran = check(&format!("{known}{entries}"), &["--output", "json"]);
    let json = ran.json();
    assert_eq!(
        (ran.code, &json["ok"], &json["findings"]),
        (FINE, &json!(true), &json!([]))
    );
    assert_eq!(
        json["ignored"].as_array().unwrap().len(),
        left.len(),
        "{json:#}"
    );
    assert_eq!(json["ignored"][0]["reason"], "it is meant so");
    assert_eq!(
        json["advice"],
        json!(["ignore: the entry family_circle for orders (once) matches no finding; remove it"])
    );
    let wrong = check(&known, &["--ignore", "override"]);
    assert_eq!(wrong.code, 64, "{wrong:?}");
    assert!(wrong.err.contains("`override_above_broker`"), "{wrong:?}");
}

/// Asserts that one run of `align` aligns a chain of families. `chain-b` is a member of one family
/// and the main topic of another, so raising its limit also requires raising the limit of
/// `chain-c`.
fn a_chain_of_families_is_aligned_in_one_go(kafka: &Kafka) {
    kafka.create_topic("chain-a", 1, 1, &[("max.message.bytes", "3000000")]);
    kafka.create_topic("chain-b", 1, 1, &[]);
    kafka.create_topic("chain-c", 1, 1, &[("segment.bytes", "2000000")]);
    let families = "{detect: false, members: [{main: chain-b, dead_letter: [chain-c], writer_max_request_size: none}, \
                    {main: chain-a, retry: [chain-b], writer_max_request_size: none}]}";
    let applied = align(kafka, families, &["--apply", "--output", "json"]);
    let change = |topic: &str, key: &str, from, to| (topic.to_owned(), key.to_owned(), from, to);
    assert_eq!(
        (applied.code, changes(&applied)),
        (
            FINE,
            vec![
                change("chain-b", "max.message.bytes", 1_048_588, 3_065_536),
                change("chain-c", "segment.bytes", 2_000_000, 3_131_072),
                change("chain-c", "max.message.bytes", 1_048_588, 3_131_072),
            ]
        ),
        "{applied:?}"
    );
    let again = align(kafka, families, &["--apply"]);
    let (verdict, note) = again.out.split_once("\n\n").unwrap();
    assert_eq!(
        (again.code, verdict),
        (FINE, "All families are aligned. No changes are needed.")
    );
    assert!(
        note.starts_with("not compared") && note.contains("payments-dlt"),
        "{note}"
    );
    // With `batch_bytes: none`, the broker enforces the batch limit. `align` must not treat that as
    // an unreadable limit.
    let left_alone = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\nlimits: {{batch_bytes: none}}\nfamilies: {families}\n",
        kafka.bootstrap()
    );
    let ran = command::sizegate(&["align"], &left_alone);
    assert_eq!(ran.code, FINE, "{ran:?}");
}

fn a_cycle_of_families_is_an_error(kafka: &Kafka) {
    for topic in ["circle-a1", "circle-b1"] {
        kafka.create_topic(topic, 1, 1, &[]);
    }
    let families = "{detect: false, members: [{main: 'circle-a*', retry: ['circle-b*']}, {main: 'circle-b*', dead_letter: \
                    ['circle-a*']}]}";
    for _ in 0..2 {
        let ran = align(kafka, families, &["--apply"]);
        assert_eq!(ran.code, 64, "{ran:?}");
        assert!(
            ran.err.contains("form a cycle") && ran.err.contains("circle-a1, circle-b1"),
            "{ran:?}"
        );
    }
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\nfamilies: {families}\n",
        kafka.bootstrap()
    );
    let ran = command::sizegate(&["check", "--cluster", "--output", "json"], &yaml);
    let circle = (
        "family_circle".to_owned(),
        vec!["circle-a1".to_owned(), "circle-b1".to_owned()],
    );
    assert!(findings(&ran).contains(&circle), "{ran:?}");
    for topic in ["circle-a1", "circle-b1"] {
        kafka.delete_topic(topic);
    }
}

/// Asserts that `explain` prints a command that can be pasted into a shell to align the family.
fn the_command_that_explain_prints_aligns(kafka: &Kafka) {
    kafka.create_topic("bills", 1, 1, &[("max.message.bytes", "4000000")]);
    kafka.create_topic("bills_dead_letter_queue", 1, 1, &[]);
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("it's a folder");
    std::fs::create_dir(&dir).unwrap();
    let file = dir.join("size gate.yaml");
    let minimal = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n",
        kafka.bootstrap()
    );
    std::fs::write(&file, &minimal).unwrap();
    let explain = |arguments: &[&str]| {
        let output = std::process::Command::new(program())
            .args([
                "explain",
                "bills",
                "--value-bytes=3900000",
                "--max-request-size=10000000",
                "--output=json",
            ])
            .args(arguments)
            .output()
            .unwrap();
        let found: Value = serde_json::from_slice(&output.stdout).unwrap();
        found["remedy"][4].clone()
    };
    let paste = |line: &str| {
        let script = format!("sizegate() {{ '{}' \"$@\"; }}\n{line}\n", program());
        let output = std::process::Command::new("bash")
            .args(["-c", &script])
            .output()
            .unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    };
    let taken = |bytes: &str| {
        kafka.alter_topic_config(
            "bills_dead_letter_queue",
            &[("max.message.bytes", Some(bytes))],
        );
    };
    let servers = kafka.bootstrap();
    for arguments in [
        &["--config", file.to_str().unwrap()][..],
        &["--bootstrap-servers", &servers],
    ] {
        taken("1048588");
        let advice = eventually(
            std::time::Duration::from_mins(1),
            "explain advises raising the member's limit",
            || {
                let advice = explain(arguments);
                (advice["state"] == "change").then_some(advice)
            },
        );
        let line = advice["command"].as_str().unwrap();
        assert!(line.ends_with(" --detected --apply"), "{line}");
        paste(line);
        let advice = explain(arguments);
        assert_eq!(
            (&advice["state"], &advice["command"]),
            (&json!("look"), &Value::Null),
            "only the advice about the dead-letter producer may remain: {advice:#}"
        );
    }
    // In an enforced family, the member's limit makes the main topic refuse the record. `explain`
    // then advises raising the member's limit directly, instead of running `align`.
    let family = "families: {members: [{main: bills, dead_letter: [bills_dead_letter_queue], writer_max_request_size: none}]}\n";
    std::fs::write(&file, format!("{minimal}{family}")).unwrap();
    taken("1048588");
    let arguments = ["--config", file.to_str().unwrap()];
    let advice = eventually(
        std::time::Duration::from_mins(1),
        "explain advises raising the member's limit",
        || {
            let advice = explain(&arguments);
            (advice["state"] == "change").then_some(advice)
        },
    );
    let line = advice["command"].as_str().unwrap();
    assert!(line.contains("name bills_dead_letter_queue "), "{line}");
    sizegate_test_support::command::kafka_tool(line);
    assert_eq!(explain(&arguments)["state"], "fine");
}

#[test]
fn align_check_and_the_metric_agree_until_the_advice_is_followed() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let main = kafka.topic("agreed", 1, &[("max.message.bytes", "2097152")]);
    let member = kafka
        .create_topic(&format!("{}-dlt", main.name), 1, 1, &[])
        .name;
    let families = |writer: &str| {
        format!(
            "{{detect: false, members: [{{main: {}, dead_letter: [{member}], writer_max_request_size: {writer}}}]}}",
            main.name
        )
    };
    let applied = align(kafka, &families("1MiB"), &["--apply"]);
    assert!(
        applied.code == FINE && applied.out.contains("\nNot aligned"),
        "{applied:?}"
    );
    assert_fits_terminal(&applied.out);
    let (_, advised) = applied
        .out
        .split_once("Set writer_max_request_size: ")
        .unwrap();
    for (writer, is_aligned) in [("1MiB", false), (advised.split(' ').next().unwrap(), true)] {
        let yaml = format!("families: {}", families(writer));
        let proxy = Sizegate::start(kafka, &yaml);
        let parts = [Part::new(&main, batch_of_bytes(1_500_000).build())];
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['{}']}}\n{yaml}",
            kafka.bootstrap()
        );
        let verdicts = [
            Connection::open(proxy.node(1)).produce(9, -1, &parts)[0].code == 0,
            proxy.metrics().sum("family_aligned", &[]) == 1.0,
            command::sizegate(&["align"], &yaml).code == FINE,
            !command::sizegate(&["check", "--cluster"], &yaml)
                .out
                .contains("_too_small"),
        ];
        assert_eq!(verdicts, [is_aligned; 4]);
    }
}

#[test]
fn a_members_rule_that_the_headroom_uses_up_is_an_error() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let main = kafka.topic("used-up", 1, &[]).name;
    let member = kafka.create_topic(&format!("{main}-dlt"), 1, 1, &[]).name;
    for of_main in ["4KiB", "none"] {
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['{}']}}\nfamilies: {{members: [{{main: {main}, dead_letter: ['{{main}}-dlt']}}]}}\n\
             rules: [{{name: a, topics: [{main}], limits: {{record_bytes: {of_main}}}}}, \
             {{name: b, topics: [{member}], limits: {{record_bytes: 64KiB}}}}]",
            kafka.bootstrap()
        );
        for arguments in [
            &["align", "--apply"][..],
            &["check", "--cluster", "--fail-on=error"],
        ] {
            let ran = command::sizegate(arguments, &yaml);
            assert_eq!(ran.code, FINDINGS, "{ran:?}");
            assert!(
                unwrapped(&ran.out).contains("leaves nothing after the headroom"),
                "{ran:?}"
            );
        }
    }
}

/// Starts a broker that enforces ACLs. ANONYMOUS, on the plaintext listener, is a superuser. `bob`
/// logs in with SASL and has no permissions.
fn guarded() -> Kafka {
    let options = KafkaOptions {
        sasl: true,
        ..KafkaOptions::default()
    }
    .property(
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    )
    .property("super.users", "User:ANONYMOUS");
    Kafka::start(LATEST_KAFKA, options)
}

/// Runs a suggested `kafka-acls.sh` command as the superuser.
fn grant(kafka: &Kafka, line: &str) {
    let line = line
        .replace(&kafka.sasl_bootstrap(), &kafka.bootstrap())
        .replace(" --command-config admin.properties", "");
    kafka_tool(&line);
}

/// Returns the `kafka-acls.sh` commands in a text.
fn grants(text: &str) -> Vec<String> {
    let text = text.replace("\\\n", "");
    let commands = text
        .lines()
        .filter_map(|line| Some(unwrapped(&line[line.find("kafka-acls.sh")?..])));
    commands.collect()
}

#[test]
fn commands_report_missing_permissions_with_the_acls_that_grant_them() {
    let kafka = guarded();
    kafka.create_topic("orders", 1, 1, &[("max.message.bytes", "3000000")]);
    kafka.create_topic("orders-dlt", 1, 1, &[]);
    let (username, password) = SCRAM_256_USER;
    let config = format!(
        "cluster:\n  bootstrap_servers: ['{}']\n  admin: {{sasl: {{mechanism: SCRAM-SHA-256, username: {username}, password: \
         {password}}}, refresh_interval: 300ms}}\n\
         families: {{members: [{{main: orders, dead_letter: [orders-dlt]}}]}}\n\
         rules: [{{name: small, topics: [orders], limits: {{value_bytes: 2000, key_bytes: 3MB, headers_bytes: 1KB}}}}]\n",
        kafka.sasl_bootstrap()
    );
    let run = |arguments: &[&str]| command::sizegate(arguments, &config);

    // Without any permission, the commands report the topic as hidden instead of missing.
    let check = run(&["check", "--cluster"]);
    assert_eq!(check.code, FAILED, "{check:?}");
    assert!(
        check.out.contains("topic orders is hidden")
            && check
                .out
                .contains("not authorized to read the settings of brokers [1]"),
        "{check:?}"
    );
    assert!(
        !check.out.contains("rule_matches_no_topic"),
        "the rule may match a hidden topic: {check:?}"
    );
    let explained = run(&["explain", "orders", "--value-bytes", "2001"]);
    assert_eq!(
        explained.code, FINDINGS,
        "the rule's limit must apply to a hidden topic: {explained:?}"
    );
    assert!(
        explained.out.contains("gate value")
            && explained.out.contains("incomplete: topic orders is hidden"),
        "{explained:?}"
    );
    assert_eq!(
        run(&["explain", "orders", "--value-bytes", "10"]).code,
        FAILED,
        "explain must fail if it cannot tell whether the record passes"
    );

    // Without permissions, the proxy still becomes ready and its control plane connects.
    let mut proxy = Sizegate::builder(&kafka.sasl_bootstrap())
        .cluster(&format!("admin: {{sasl: {{mechanism: SCRAM-SHA-256, username: {username}, password: {password}}}, refresh_interval: 300ms}}"))
        .yaml("rules: [{name: small, topics: [orders], limits: {value_bytes: 2000}}]")
        .start();
    assert_eq!(
        proxy.get("/readyz").0,
        200,
        "the proxy must be ready without permissions"
    );
    eventually(
        std::time::Duration::from_mins(1),
        "the control plane is up",
        || (proxy.metrics().sum("control_plane_up", &[]) == 1.0).then_some(()),
    );

    // The suggested ACLs are sufficient. Grant the read permissions first, and later the one that
    // `align --apply` needs.
    grants(&check.out)
        .iter()
        .for_each(|line| grant(&kafka, line));
    let seen = eventually(
        std::time::Duration::from_mins(1),
        "the read permissions take effect",
        || {
            let seen = run(&["check", "--cluster", "--output", "json"]);
            (seen.json()["unseen"] == json!([])).then_some(seen)
        },
    );
    let rules: Vec<&str> = seen.out.matches("family_member_too_small").collect();
    assert_eq!((seen.code, rules.len()), (FINDINGS, 1), "{seen:?}");
    assert_eq!(
        run(&["explain", "orders", "--value-bytes", "10"]).code,
        FINE
    );

    let refused = run(&["align", "--apply"]);
    assert_eq!(refused.code, FAILED, "{refused:?}");
    assert!(
        refused
            .err
            .contains("nothing was changed: orders-dlt: TOPIC_AUTHORIZATION_FAILED"),
        "{refused:?}"
    );
    let lines = grants(&refused.err);
    assert_eq!(lines.len(), 1, "{refused:?}");
    assert!(
        lines[0].ends_with("--operation AlterConfigs --topic 'orders-dlt'"),
        "{lines:?}"
    );
    grant(&kafka, &lines[0]);
    let applied = eventually(
        std::time::Duration::from_mins(1),
        "the AlterConfigs permission takes effect",
        || {
            let applied = run(&["align", "--apply"]);
            (applied.code == FINE).then_some(applied)
        },
    );
    assert!(
        applied
            .out
            .contains("orders-dlt  max.message.bytes  1,048,588  3,065,536  3,065,536"),
        "{applied:?}"
    );

    assert!(proxy.process().is_running());
}

#[test]
fn align_check_and_the_metric_agree_on_the_limit_after_decompression() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let main = kafka
        .topic("inflated", 1, &[("max.message.bytes", "100000")])
        .name;
    kafka.create_topic(
        &format!("{main}-dlt"),
        1,
        1,
        &[("max.decompressed.message.bytes", "2000")],
    );
    let families =
        format!("{{detect: false, members: [{{main: {main}, dead_letter: [{main}-dlt]}}]}}");
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\nfamilies: {families}",
        kafka.bootstrap()
    );
    for is_aligned in [false, true] {
        let proxy = Sizegate::start(kafka, &format!("families: {families}"));
        let verdicts = [
            proxy.metrics().sum("family_aligned", &[]) == 1.0,
            align(kafka, &families, &[]).code == FINE,
            !command::sizegate(&["check", "--cluster"], &yaml)
                .out
                .contains("family_member_too_small"),
        ];
        assert_eq!(verdicts, [is_aligned; 3]);
        assert_eq!(align(kafka, &families, &["--apply"]).code, FINE);
    }
}
