//! Tests how the `config` gate, the findings and the retention checks treat a topic's retention.
//! With `lifetime: reference`, they must accept any retention. With `lifetime: age`, they must
//! recommend `lifetime: reference` if the retention is too long.

use serde_json::Value;
use sizegate_test_support::admin::delete_records;
use sizegate_test_support::{Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, eventually, unique};

use super::{deploy, produce, rule};
use crate::external::claim::deployment::{Deployment, WEEK};
use crate::external::claim::redeem::value;
use crate::governed::{create, is_refused, set};

const REMEDY: &str = "lifetime: reference";
const YEAR_MS: &str = "31536000000";
/// Topic settings that keep tickets for longer than `claim_check.retention`, each with a suffix for
/// the topic's name.
const UNCOVERED: [(&str, (&str, &str)); 3] = [
    ("compacted", ("cleanup.policy", "compact")),
    ("long", ("retention.ms", YEAR_MS)),
    ("unlimited", ("retention.ms", "-1")),
];

/// Returns each finding as its rule and its topics.
fn summary(findings: &[Value]) -> Vec<String> {
    let line = |finding: &Value| {
        let topics = finding["topics"].as_array().unwrap().iter();
        let topics: Vec<_> = topics.map(|topic| topic.as_str().unwrap()).collect();
        format!("{} {}", finding["rule"].as_str().unwrap(), topics.join(" "))
    };
    findings.iter().map(line).collect()
}

/// Returns a deployment whose topics share one fallback topic. That topic's retention is within
/// `claim_check.retention`.
fn deploy_with_fallback(kafka: &'static Kafka) -> Deployment {
    let mut deployment = deploy(kafka);
    deployment.options = format!(
        "  fallback: {{topic: {}}}\n",
        kafka.topic("lost", 1, &WEEK).name
    );
    deployment
}

#[test]
fn the_config_gate_accepts_any_retention_after_its_advice_is_followed() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let stem = unique("gate");
    let existing = kafka.create_topic(&format!("{stem}-existing"), 1, 1, &WEEK);
    let mut deployment = deploy(kafka);
    for lifetime in ["age", "reference"] {
        // The later rule matches too, but never applies.
        deployment.rules = format!(
            "rules: [{}, {}]",
            rule("first", &format!("{stem}-*"), lifetime),
            rule("later", &format!("{stem}*"), "age")
        );
        let sizegate = deployment.start();
        let mut connection = Connection::open(sizegate.bootstrap());
        for (name, (key, value)) in UNCOVERED {
            let new = format!("{stem}-{lifetime}-{name}");
            let explained = deployment.run(&["explain", &new, "--set", &format!("{key}={value}")]);
            let created = create(&mut connection, 7, &[(&new, &[(key, Some(value))])]).remove(0);
            let changed = set(&mut connection, &existing.name, &[(0, key, Some(value))]);
            // A new topic has no tickets yet, and gets none that expire.
            assert_eq!(
                (created.0, explained.code),
                (0, 0),
                "{created:?} {explained:?}"
            );
            kafka.delete_topic(&new);
            if lifetime == "age" {
                is_refused(
                    &changed,
                    &[REMEDY, "rule=first", "applies only to new tickets"],
                );
            } else {
                assert_eq!(changed.0, 0, "{changed:?}");
            }
        }

        // A compacted fallback topic is refused with either lifetime, because compaction would
        // remove records from it.
        let fallback = format!("{}.claim.missing", existing.name);
        let compact = [("cleanup.policy", Some("compact"))];
        let refused = create(&mut connection, 7, &[(&fallback, &compact)]).remove(0);
        is_refused(&refused, &["fallback topic", "Use cleanup.policy=delete"]);
        let unlimited = [
            ("cleanup.policy", Some("delete")),
            ("retention.ms", Some("-1")),
        ];
        let created = create(&mut connection, 7, &[(&fallback, &unlimited)]).remove(0);
        assert_eq!(created.0, 0, "{created:?}");
        kafka.delete_topic(&fallback);
    }
}

#[test]
fn the_checks_accept_any_retention_after_their_advice_is_followed() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let stem = unique("checked");
    let [compacted, long, unlimited] = UNCOVERED.map(|(name, config)| {
        kafka
            .create_topic(&format!("{stem}-{name}"), 1, 1, &[config])
            .name
    });
    let mut deployment = deploy_with_fallback(kafka);
    let pattern = format!("{stem}-*");

    deployment.rules = format!("rules: [{}]", rule("large", &pattern, "age"));
    let without_reference = deployment.with_store(&deployment.store.yaml());
    let findings = without_reference.findings(&stem);
    assert_eq!(
        summary(&findings),
        [
            format!("claim_retention_short {long}"),
            format!("claim_retention_short {unlimited}"),
            format!("claim_compacted {compacted}"),
            format!("claim_compacted_fallback {compacted}"),
        ]
    );
    for finding in &findings {
        assert!(finding["fix"].to_string().contains(REMEDY), "{finding}");
    }
    let checked = without_reference.run(&["claim", "retention-check"]);
    assert!(
        checked.code == 1 && checked.out.contains("claim_check.reference_store"),
        "{checked:?}"
    );

    let aged = kafka.topic("aged", 1, &WEEK).name;
    deployment.rules = format!(
        "rules: [{}, {}]",
        rule("large", &pattern, "reference"),
        rule("aged", &aged, "age")
    );
    assert_eq!(summary(&deployment.findings(&stem)), [""; 0]);
    let checked = deployment.run(&["claim", "retention-check", "--output", "json"]);
    assert_eq!(checked.code, 0, "{checked:?}");
    let report = checked.json();
    let verdict = |topic: &str| {
        let mut rows = report["topics"].as_array().unwrap().iter();
        let row = rows.find(|row| row["topic"] == topic).unwrap();
        (
            row["verdict"].as_str().unwrap(),
            row["margin_seconds"].as_i64(),
        )
    };
    assert_eq!(verdict(&aged), ("enough", Some(86_400)));

    // The proxy publishes all margins together, so waiting for one of them is enough.
    let sizegate = deployment.start();
    let margin = |topic: &str| {
        let metrics = sizegate.metrics();
        metrics.sum("claim_retention_margin_seconds", &[("topic", topic)])
    };
    eventually(HANG_TIMEOUT, "the margins are published", || {
        (margin(&aged) == 86_400.0).then_some(())
    });
    for topic in [&compacted, &long, &unlimited] {
        assert_eq!(verdict(topic), ("reference", None));
        assert_eq!(margin(topic), 0.0, "{topic} has a margin");
    }
}

#[test]
fn tickets_from_before_a_switch_to_reference_are_reported_until_they_are_gone() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("switched", 1, &WEEK);
    let mut deployment = deploy_with_fallback(kafka);
    for lifetime in ["age", "reference"] {
        deployment.rules = format!("rules: [{}]", rule("large", &topic.name, lifetime));
        produce(&deployment.start(), &topic, "key", &value(100_000, 1));
    }
    kafka.alter_topic_config(&topic.name, &[("retention.ms", Some("-1"))]);
    let findings = deployment.findings(&topic.name);
    assert_eq!(
        summary(&findings),
        [format!("claim_retention_short {}", topic.name)]
    );
    let why = findings[0]["why"].as_str().unwrap();
    assert!(why.contains("was issued with lifetime by age"), "{why}");
    assert_eq!(
        findings[0]["values"][0]["of"],
        format!("{}-0 at offset 0", topic.name)
    );

    delete_records(&kafka.bootstrap(), &topic.name, 1);
    assert_eq!(summary(&deployment.findings(&topic.name)), [""; 0]);
}

#[test]
fn compacting_a_topic_with_tickets_from_before_a_switch_to_reference_causes_warnings() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("compacting", 1, &WEEK);
    let mut deployment = deploy_with_fallback(kafka);
    let [_, sizegate] = ["age", "reference"].map(|lifetime| {
        deployment.rules = format!("rules: [{}]", rule("large", &topic.name, lifetime));
        let sizegate = deployment.start();
        produce(&sizegate, &topic, lifetime, &value(100_000, 1));
        sizegate
    });
    let check = || deployment.run(&["claim", "retention-check"]);
    assert_eq!(check().code, 0);
    let mut connection = Connection::open(sizegate.bootstrap());
    assert_eq!(
        set(
            &mut connection,
            &topic.name,
            &[(0, "cleanup.policy", Some("compact"))]
        )
        .0,
        0
    );
    sizegate.log_line(&[&topic.name, "can outlive their objects"]);
    let checked = check();
    assert!(
        checked.code == 1 && checked.out.contains("claim_compacted"),
        "{checked:?}"
    );
}

#[test]
fn the_advice_for_the_topics_of_kafka_streams_leads_to_a_clean_check() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let stem = unique("app");
    let [changelog, repartition] = [
        ("changelog", ("cleanup.policy", "compact")),
        ("repartition", ("retention.ms", "-1")),
    ]
    .map(|(kind, config)| {
        kafka
            .create_topic(&format!("{stem}-x-{kind}"), 1, 1, &[config])
            .name
    });
    let both = format!("{changelog} {repartition}");
    let mut deployment = deploy(kafka);
    let only_finding = |deployment: &Deployment, expected: String| {
        let mut findings = deployment.findings(&stem);
        assert_eq!(summary(&findings), [expected]);
        findings.remove(0)
    };
    let limited = format!(
        "name: app, topics: ['{stem}-*'], limits: {{record_bytes: 64KiB, key_bytes: 1KiB}}"
    );

    deployment.rules = format!("rules: [{{{limited}}}]");
    let finding = only_finding(&deployment, format!("internal_topic {both}"));
    assert!(finding["also"].to_string().contains(REMEDY), "{finding}");

    // Offloading does not shrink keys, so their limit still applies.
    deployment.rules = format!("rules: [{{{limited}, action: offload, offload: {{{REMEDY}}}}}]");
    let findings = deployment.findings(&stem);
    assert_eq!(
        summary(&findings),
        [
            format!("claim_fallback_missing {both}"),
            format!("internal_topic {both}"),
        ]
    );
    let also = findings[0]["also"].to_string();
    assert!(also.contains("fallback: {topic: claim.missing}"), "{also}");
    assert_eq!(
        findings[1]["fix"],
        "Set key_bytes: none in the limits of rule app"
    );

    let fallback = unique("lost");
    deployment.rules = deployment.rules.replace("1KiB", "none");
    deployment.options = format!("  fallback: {{topic: {fallback}}}\n");
    only_finding(&deployment, format!("claim_fallback_missing {both}"));
    kafka.create_topic(&fallback, 1, 1, &[]);
    assert_eq!(summary(&deployment.findings(&stem)), [""; 0]);
}

#[test]
fn the_proposed_fallback_topic_keeps_records_for_a_month_and_passes_the_checks() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("proposed", 1, &WEEK).name;
    let mut deployment = deploy(kafka);
    deployment.rules = format!("rules: [{}]", rule("large", &topic, "age"));
    let findings = deployment.findings(&topic);
    assert_eq!(
        summary(&findings),
        [format!("claim_fallback_missing {topic}")]
    );

    let arguments = findings[0]["fix"].as_str().unwrap().split(" --config ");
    let configs: Vec<_> = arguments
        .filter_map(|config| config.split_once('='))
        .collect();
    assert!(
        configs.contains(&("retention.ms", "2592000000")),
        "{configs:?}"
    );
    kafka.create_topic(&format!("{topic}.claim.missing"), 1, 1, &configs);
    assert_eq!(summary(&deployment.findings(&topic)), [""; 0]);
    assert_eq!(deployment.run(&["claim", "retention-check"]).code, 0);
}

#[test]
fn a_removed_key_is_reported_while_a_topic_may_keep_its_tickets_indefinitely() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("rotated", 1, &[("retention.ms", "-1")]);
    let mut deployment = deploy_with_fallback(kafka);
    deployment.rules = format!("rules: [{}]", rule("large", &topic.name, "reference"));
    produce(&deployment.start(), &topic, "key", &value(100_000, 1));
    // After this deletion, `check` cannot sample a ticket signed with the old key, so the finding
    // must come from the key's marker in the store.
    delete_records(&kafka.bootstrap(), &topic.name, 1);

    deployment.keys = "[{id: k2, secret: 'another secret, of thirty-two bytes'}]".to_owned();
    let report = deployment
        .run(&["check", "--cluster", "--output", "json"])
        .json();
    let mut findings = report["findings"].as_array().unwrap().iter();
    let missing = findings.find(|finding| finding["rule"] == "claim_key_missing");
    let why = missing.unwrap_or_else(|| panic!("{report}"))["why"].to_string();
    assert!(why.contains("may exist indefinitely"), "{why}");
}
