//! Tests `scan` and `suggest` with patterns, and `check --cluster` for a policy of several teams.

mod companies;
mod floors;

use serde_json::{Value, json};
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::command::{self, CommandOutput};
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Record, Sizegate, Topic, batch,
};

fn run(kafka: &Kafka, arguments: &[&str], yaml: &str) -> CommandOutput {
    command::sizegate(
        arguments,
        &format!(
            "cluster: {{bootstrap_servers: [{:?}]}}\n{yaml}",
            kafka.bootstrap()
        ),
    )
}

fn send(address: &str, topic: &Topic, value_bytes: &[usize]) -> i16 {
    let records = value_bytes.iter().map(|bytes| Record::filled(*bytes));
    Connection::open(address).produce(9, -1, &[Part::new(topic, batch(records).build())])[0].code
}

/// Sends a record that fits a topic's default limit, whatever its size.
fn send_compressed(address: &str, topic: &Topic, value_bytes: usize) -> i16 {
    let records = batch([Record::filled(value_bytes)]).codec(Codec::Zstd);
    Connection::open(address).produce(9, -1, &[Part::new(topic, records.build())])[0].code
}

/// Creates a team's topics, and returns their common prefix.
fn team<const N: usize>(kafka: &Kafka, suffixes: [&str; N]) -> (String, [Topic; N]) {
    let prefix = kafka.topic("team", 1, &[]).name + ".";
    let topics = suffixes.map(|suffix| kafka.create_topic(&format!("{prefix}{suffix}"), 1, 1, &[]));
    (prefix, topics)
}

/// Returns the rules of a suggestion, as `check` reads them.
fn rules(output: &str) -> Value {
    let yaml = &output[output.find("# Suggested").unwrap()..];
    let checked = command::sizegate(&["check", "--output", "json"], yaml);
    assert_eq!(checked.code, 0, "{yaml}\n{checked:?}");
    checked.json()["config"]["rules"].clone()
}

#[test]
fn a_pattern_gets_one_rule_that_passes_all_traffic_of_its_topics() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let (prefix, [busy, quiet, member, changelog, _]) = team(
        kafka,
        ["busy", "quiet", "busy-dlt", "app-changelog", "empty"],
    );
    let sizegate = Sizegate::start(kafka, "inspection: {decode: always}");
    let traffic = |address: &str| {
        [
            (&busy, &[500; 1_000][..]),
            (&quiet, &[200_000]),
            (&changelog, &[900_000]),
        ]
        .map(|(topic, sizes)| send(address, topic, sizes))
    };
    assert_eq!(traffic(&sizegate.bootstrap()), [0; 3]);
    let glob = format!("{prefix}*");
    let regex = format!("/{}.+/", prefix.replace('.', "[.]"));
    let from = format!("http://{}", sizegate.admin());
    let suggest = |pattern: &str| {
        command::sizegate_without_config(&["suggest", "--from", &from, "--topic", pattern])
    };
    for pattern in [&glob, &regex] {
        let mut exempt = vec![changelog.name.clone()];
        if *pattern == glob {
            exempt.extend(["-changelog", "-repartition"].map(|ending| format!("{glob}{ending}")));
        }
        for output in [run(kafka, &["scan", pattern], ""), suggest(pattern)] {
            assert_eq!(output.code, 0, "{output:?}");
            let rules = rules(&output.out);
            assert_eq!(rules.as_array().unwrap().len(), 2, "{rules}");
            assert_eq!(
                (&rules[0]["action"], &rules[0]["topics"]),
                (&json!("observe"), &json!(exempt))
            );
            let family = format!(
                "{{main: {:?}, dead_letter: [{:?}]}}",
                busy.name, member.name
            );
            assert!(
                output.out.contains(&family) && output.out.contains("# 3 topics, 2 measured"),
                "{output:?}"
            );
            assert_eq!(
                (&rules[1]["topics"], &rules[1]["limits"]["record_bytes"]),
                (&json!([pattern]), &json!("950KiB")),
                "{output:?}"
            );
            let enforcing =
                Sizegate::start(kafka, &output.out[output.out.find("\nrules:").unwrap()..]);
            assert_eq!(traffic(&enforcing.bootstrap()), [0; 3]);
            assert_eq!(send(&enforcing.bootstrap(), &busy, &[975_000]), 10);
        }
    }
    let unmatched = format!("{prefix}none*");
    for output in [
        run(kafka, &["scan", &glob, &unmatched], ""),
        suggest(&unmatched),
    ] {
        assert!(
            output.code == 2 && output.err.contains(&unmatched),
            "{output:?}"
        );
    }
    assert_eq!(run(kafka, &["scan", "/(/"], "").code, 64);
}

#[test]
fn a_topic_that_ends_in_errors_is_a_main_topic_if_it_has_a_member_and_is_not_declared() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let suffixes = [
        "tasks",
        "tasks-errors",
        "tasks-errors-dlq",
        "jobs",
        "jobs-errors",
    ];
    let (prefix, [tasks, errors, dlq, jobs, member]) = team(kafka, suffixes);
    let sizegate = Sizegate::start(kafka, "inspection: {decode: always}");
    for topic in [&tasks, &errors, &dlq, &jobs, &member] {
        assert_eq!(send(&sizegate.bootstrap(), topic, &[100]), 0);
    }
    let glob = format!("{prefix}*");
    let from = format!("http://{}", sizegate.admin());
    let suggested =
        command::sizegate_without_config(&["suggest", "--from", &from, "--topic", &glob]);
    let family = |main: &Topic, member: &Topic| {
        format!(
            "{{main: {:?}, dead_letter: [{:?}]}}",
            main.name, member.name
        )
    };
    for output in [run(kafka, &["scan", &glob], "").out, suggested.out] {
        assert_eq!(output.matches("{main: ").count(), 2, "{output}");
        assert!(output.contains(&family(&errors, &dlq)), "{output}");
        assert!(output.contains(&family(&jobs, &member)), "{output}");
        let enforcing = Sizegate::start(kafka, &output[output.find("\nrules:").unwrap()..]);
        let records = batch([Record::filled(2_000_000)]).codec(Codec::Zstd);
        let parts = [Part::new(&errors, records.build())];
        let refused = Connection::open(enforcing.bootstrap()).produce(9, -1, &parts);
        assert!(
            format!("{refused:?}").contains("source=rule"),
            "{refused:?}"
        );
    }
    let declared = format!("families: {{members: [{}]}}", family(&tasks, &errors));
    let output = run(kafka, &["scan", &glob], &declared).out;
    assert!(!output.contains(&family(&errors, &dlq)), "{output}");
}

#[test]
fn a_survey_has_one_row_per_topic_and_details_only_for_those_over_a_limit() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let (prefix, [small, large, logs, side]) = team(kafka, ["a", "b", "logs", "logs.oversized"]);
    for (topic, sizes) in [
        (&small, &[9_000][..]),
        (&large, &[30_000, 90_000]),
        (&side, &[500_000]),
    ] {
        assert_eq!(send(&kafka.bootstrap(), topic, sizes), 0);
    }
    let yaml = format!(
        "limits: {{record_bytes: 24KiB}}\nrules: [{{name: logs, topics: [{}], action: divert}}]",
        logs.name
    );
    let glob = format!("{prefix}*");
    let scanned = run(kafka, &["scan", &glob], &yaml);
    let lines = Vec::from_iter(
        scanned
            .out
            .lines()
            .map(|line| Vec::from_iter(line.split_whitespace()).join(" ")),
    );
    let rows = [
        format!("{} 90,011 refused", large.name),
        format!("{} 9,011 forwarded", small.name),
        format!("{} - empty", logs.name),
        String::new(),
    ];
    assert_eq!((scanned.code, &lines[1..5]), (1, &rows[..]), "{scanned:?}");
    assert_eq!(scanned.out.matches("p99.9  ").count(), 1, "{scanned:?}");
    assert!(
        scanned.out.contains("largest 90,011; at 0@0 (record 1)"),
        "{scanned:?}"
    );

    let absent = format!("{prefix}absent");
    let incomplete = run(kafka, &["scan", &glob, &absent, "--output", "json"], &yaml);
    let json = incomplete.json();
    assert_eq!(
        (incomplete.code, json["topics"].as_array().unwrap().len()),
        (2, 3)
    );
    assert!(
        json["incomplete"][0].as_str().unwrap().contains(&absent),
        "{json}"
    );
}

#[test]
fn a_survey_without_a_result_names_the_likely_cause() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let (prefix, [topic]) = team(kafka, ["old"]);
    let old = batch([Record::filled(9)]).base_timestamp(1_000).build();
    kafka.create_topic(&format!("{prefix}unused"), 1, 1, &[]);
    assert_eq!(
        Connection::open(kafka.bootstrap()).produce(9, -1, &[Part::new(&topic, old)])[0].code,
        0
    );
    let scanned = run(kafka, &["scan", &format!("{prefix}*"), "--last", "24h"], "");
    assert!(
        scanned.out.contains("none in this period") && !scanned.out.contains("empty"),
        "{scanned:?}"
    );
    for (pattern, code, cure) in [
        (r"uploads\..*", 64, r"needs slashes: `/uploads\..*/`"),
        (".*", 2, "needs slashes: `/.*/`"),
        (r"/^uploads\./", 2, "must match the whole name"),
    ] {
        let failed = run(kafka, &["scan", pattern], "");
        assert!(
            failed.code == code && failed.err.contains(cure),
            "{failed:?}"
        );
    }
    let idle = Sizegate::start(kafka, "");
    let failed = command::sizegate_without_config(&[
        "suggest",
        "--from",
        &format!("http://{}", idle.admin()),
    ]);
    assert!(
        failed.code == 2 && failed.err.contains("admin.peers"),
        "{failed:?}"
    );
}

#[test]
fn a_ticket_counts_with_its_values_size() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let folder = crate::external::claim::offload::Folder::new();
    let (prefix, [topic]) = team(kafka, ["scans"]);
    assert_eq!(
        send(&folder.start(kafka, "").bootstrap(), &topic, &[5_000_000]),
        0
    );
    for (maximum, code, verdict) in [("5000000", 0, "forwarded"), ("4999999", 1, "refused")] {
        let yaml = folder.yaml(&format!(", max_bytes: {maximum}"));
        let scanned = run(kafka, &["scan", &format!("{prefix}*")], &yaml);
        let row = Vec::from_iter(scanned.out.lines().nth(1).unwrap().split_whitespace()).join(" ");
        assert_eq!(
            (scanned.code, row),
            (code, format!("{} at least 5,000,000 {verdict}", topic.name))
        );
    }
    let named = run(kafka, &["scan", &topic.name], "");
    let line = "largest offloaded value: 5,000,000 bytes";
    assert!(named.out.contains(line), "{named:?}");
    let json = run(kafka, &["scan", &topic.name, "--output", "json"], "").json();
    assert_eq!(json["topics"][0]["largest_offloaded_bytes"], 5_000_000);
}

#[test]
fn check_warns_of_values_beyond_librdkafkas_limit_only_if_a_rule_offloads_them() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let folder = crate::external::claim::offload::Folder::new();
    for (maximum, expected) in [
        ("100000000", None),
        ("100000001", Some("offload.max_bytes admits")),
        ("none", Some("listener.frame_bytes admits")),
    ] {
        let yaml = folder.yaml(&format!(", max_bytes: {maximum}"));
        let yaml = yaml.replace("['*']", "[absent]");
        let json = run(kafka, &["check", "--cluster", "--output", "json"], &yaml).json();
        let advice = json["advice"].as_array().unwrap().iter();
        let mut advice = advice.map(|text| text.as_str().unwrap());
        let warning = advice.find_map(|text| text.split_once(" offloaded values of up to"));
        assert_eq!(warning.map(|(start, _)| start), expected, "{json}");
    }
}

#[test]
fn suggest_says_that_it_covers_only_one_of_several_replicas() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("replicas", 1, &[]);
    for (peers, warns) in [("127.0.0.1:1", true), ("", false)] {
        let sizegate = Sizegate::builder(&kafka.bootstrap())
            .env("SIZEGATE__ADMIN__PEERS", peers)
            .start();
        send(&sizegate.bootstrap(), &topic, &[10]);
        let output = command::sizegate_without_config(&[
            "suggest",
            "--from",
            &format!("http://{}", sizegate.admin()),
        ]);
        assert_eq!(
            (output.code, output.err.contains("admin.peers")),
            (0, warns),
            "{output:?}"
        );
    }
}

#[test]
fn observe_mode_turns_limited_internal_topics_into_advice_and_a_review_covers_all_topics() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let (prefix, [changelog, offsets, plain]) =
        team(kafka, ["app-changelog", "connect-offsets", "plain"]);
    let rules = |more: &str| {
        format!(
            "rules: [{{name: team, topics: ['/{prefix}.+/'], limits: {{record_bytes: 64KiB}}{more}}}]\n"
        )
    };
    let advice = |yaml: &str| {
        let json = run(kafka, &["check", "--cluster", "--output", "json"], yaml).json();
        assert!(
            json["findings"]
                .as_array()
                .unwrap()
                .iter()
                .all(|it| it["rule"] != "internal_topic"),
            "{json}"
        );
        let all = json["advice"]
            .as_array()
            .unwrap()
            .iter()
            .map(ToString::to_string);
        Vec::from_iter(all.filter(|text| text.contains("internal_topic")))
    };
    let [streams, connect] = &advice(&(rules("") + "mode: observe"))[..] else {
        panic!()
    };
    assert!(
        streams.contains(&format!("name: internal, topics: [{}]", changelog.name)),
        "{streams}"
    );
    assert!(
        connect.contains(&format!("name: internal-2, topics: [{}]", offsets.name)),
        "{connect}"
    );
    assert!(advice(&(rules(", action: observe") + "mode: observe")).is_empty());
    assert!(
        advice(&(rules("") + "mode: observe\nignore: [{finding: internal_topic, reason: known}]"))
            .is_empty()
    );

    let old = sizegate_test_support::process::new_dir("review").join("old.yaml");
    std::fs::write(
        &old,
        format!(
            "cluster: {{bootstrap_servers: [{:?}]}}\n{}",
            kafka.bootstrap(),
            rules(", action: observe")
        ),
    )
    .unwrap();
    let arguments = [
        "check",
        "--cluster",
        "--output",
        "json",
        "--against",
        old.to_str().unwrap(),
    ];
    let group = json!({"topics": [changelog.name, offsets.name, plain.name], "changes": {"action": {"old": "observe", "new": "reject"}}, "is_stricter": true,
        "reasons": ["the action is no longer observe"]});
    let expected =
        json!({"groups": [group], "settings": ["rules[team].action: observe -> reject"]});
    assert_eq!(
        run(kafka, &arguments, &rules("")).json()["against"],
        expected
    );
}
