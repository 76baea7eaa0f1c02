//! Tests that applications can create their own retry and dead-letter topics, and that `check`
//! reports a family only if records are really at risk.

use std::time::Duration;

use regex::Regex;
use serde_json::{Value, json};
use sizegate_test_support::admin::create_topic;
use sizegate_test_support::programs::Running;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Program, Sizegate, Topic, batch_of_bytes, command,
    programs, unique,
};

use crate::trust::claim_check;

const VERSION: &str = LATEST_KAFKA;

/// Returns the example family from `docs/families.md`, with this main topic.
fn documented_family(main: &str) -> String {
    let page = std::fs::read_to_string(programs::repo().join("docs/families.md")).unwrap();
    let block = Regex::new(r"(?s)```yaml\n(.*?)```").unwrap();
    block.captures(&page).unwrap()[1].replace("orders", main)
}

fn produce(sizegate: &Sizegate, topic: &Topic, bytes: usize) -> i16 {
    let parts = [Part::new(topic, batch_of_bytes(bytes).build())];
    Connection::open(sizegate.node(1)).produce(9, -1, &parts)[0].code
}

fn run(arguments: &[&str], yaml: &str) -> command::CommandOutput {
    let cluster = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n",
        Kafka::shared(VERSION).bootstrap()
    );
    command::sizegate(arguments, &format!("{cluster}{yaml}"))
}

/// Returns only the findings that mention this topic, because the broker is shared with other
/// tests.
fn findings(main: &str, yaml: &str) -> Vec<Value> {
    let found = run(&["check", "--cluster", "--output", "json"], yaml).json();
    let all = found["findings"].as_array().unwrap().iter();
    all.filter(|finding| finding["topics"].to_string().contains(main))
        .cloned()
        .collect()
}

fn start_spring(sizegate: &Sizegate, topic: &str, settings: &[(&str, &str)]) -> Running {
    let program = Program::java_with("SpringFirstStart", LATEST_KAFKA, "spring")
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", topic)
        .limit(Duration::from_mins(5));
    let application = settings
        .iter()
        .fold(program, |program, (key, value)| program.arg(key, value))
        .spawn();
    application.line("the application has started", |line| {
        line["event"] == "started"
    });
    application
}

#[test]
fn spring_creates_its_topics_on_its_first_start() {
    let kafka = Kafka::shared(VERSION);
    let main = kafka.topic("first-start", 1, &[("max.message.bytes", "5000000")]);
    let family = documented_family(&main.name).replace("1MiB", "none");
    let sizegate = Sizegate::start(kafka, &family);
    let application = start_spring(&sizegate, &main.name, &[]);

    assert_eq!(
        produce(&sizegate, &main, 3_000_000),
        10,
        "the new members' limits must apply"
    );
    assert_eq!(produce(&sizegate, &main, 1_000), 0);
    let dead_letter = application.line("a dead letter", |line| line["event"] == "dead_letter");
    assert_eq!(dead_letter["topic"], format!("{}-dlt", main.name));

    let plan = run(&["align", "--output", "json"], &family).json();
    let topics: Vec<&Value> = plan["changes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|change| &change["topic"])
        .collect();
    assert_eq!(
        json!(topics),
        json!([format!("{}-dlt", main.name), format!("{}-retry", main.name)])
    );
}

#[test]
fn the_advice_for_an_offloading_family_lets_spring_write_a_large_dead_letter() {
    let kafka = Kafka::shared(VERSION);
    let store = Store::folder();
    let main = kafka.topic("offloaded", 1, &[]);
    kafka.create_topic(&format!("{}-dlt", main.name), 1, 1, &[]);
    let rule = format!(
        "rules: [{{name: all, topics: ['{}*'], action: offload}}]\n",
        main.name
    );
    let yaml = format!(
        "{}{rule}{}",
        claim_check(&store),
        documented_family(&main.name)
    );
    let about_writer = |yaml: &str| {
        let mut all = findings(&main.name, yaml).into_iter();
        all.find(|finding| finding["rule"] == "family_writer_too_small")
    };
    let finding = about_writer(&yaml).unwrap().to_string();
    assert!(
        finding.contains("spring.kafka.producer.properties.max.request.size"),
        "{finding}"
    );
    assert!(
        finding.contains("writer_max_request_size: none"),
        "{finding}"
    );
    Sizegate::start(kafka, &yaml)
        .log_line(&[&main.name, "raise max.request.size above the largest value"]);

    let advised = yaml.replace("1MiB", "none");
    assert_eq!(about_writer(&advised), None);
    let sizegate = Sizegate::start(kafka, &advised);
    let application = start_spring(&sizegate, &main.name, &[("p.max.request.size", "6000000")]);
    assert_eq!(produce(&sizegate, &main, 5_000_000), 0);
    let dead_letter = application.line("a dead letter", |line| line["event"] == "dead_letter");
    assert!(
        dead_letter["value_bytes"].as_u64() > Some(4_999_000),
        "{dead_letter}"
    );
}

#[test]
fn members_count_as_soon_as_they_are_created_or_declared() {
    let kafka = Kafka::shared(VERSION);
    let large = [("max.message.bytes", "5000000")];
    let created = kafka.topic("created", 1, &large);
    let declared = kafka.topic("declared", 1, &large);
    let family = |main: &Topic| documented_family(&main.name).replace("1MiB", "none");

    let sizegate = Sizegate::start(kafka, &family(&created));
    assert_eq!(produce(&sizegate, &created, 3_000_000), 0);
    create_topic(
        &sizegate.bootstrap(),
        &format!("{}-dlt", created.name),
        1,
        1,
        &[],
    );
    assert_eq!(produce(&sizegate, &created, 3_000_000), 10);

    let mut sizegate = Sizegate::start(kafka, "");
    kafka.create_topic(&format!("{}-dlt", declared.name), 1, 1, &[]);
    let file = sizegate.process().dir().join("sizegate.yaml");
    std::fs::write(
        &file,
        std::fs::read_to_string(&file).unwrap() + &family(&declared),
    )
    .unwrap();
    sizegate.process().signal("HUP");
    sizegate.log_line(&["configuration reloaded"]);
    assert_eq!(produce(&sizegate, &declared, 3_000_000), 10);
}

#[test]
fn a_missing_main_or_dead_letter_topic_is_named() {
    let existing = Kafka::shared(VERSION).topic("alone", 1, &[]).name;
    let absent = unique("absent");
    for (main, pattern, missing) in [
        (&absent, "{main}-dlt", absent.clone()),
        (&existing, "{main}-dlt", format!("{existing}-dlt")),
        (&existing, "{main}-dl?", format!("{existing}-dl?")),
    ] {
        let yaml = format!("families: {{members: [{{main: {main}, dead_letter: ['{pattern}']}}]}}");
        let aligned = run(&["align"], &yaml);
        assert_eq!(aligned.code, 1, "{aligned:?}");
        assert!(
            crate::check::unwrapped(&aligned.out).contains(&format!("do not exist: {missing}")),
            "{aligned:?}"
        );
        let found = findings(main, &yaml);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(
            found[0]["fix"]
                .as_str()
                .unwrap()
                .starts_with(&format!("Create {missing}")),
            "{found:?}"
        );
    }
}

#[test]
fn a_family_has_one_finding_and_only_if_a_record_could_be_lost() {
    let kafka = Kafka::shared(VERSION);
    let main = kafka.topic("findings", 1, &[]).name;
    for suffix in ["-retry", "-dlt"] {
        kafka.create_topic(&format!("{main}{suffix}"), 1, 1, &[]);
    }
    let ignore = "ignore: [{finding: family_member_too_small, reason: accepted}]";
    let declared = format!(
        "families: {{members: [{{main: {main}, retry: ['{{main}}-retry'], dead_letter: ['{{main}}-dlt']}}]}}\n"
    );
    let [detected, complete] = ["", &declared].map(|config| {
        let [finding] = findings(&main, config).try_into().unwrap();
        let mut topics: Vec<String> = serde_json::from_value(finding["topics"].clone()).unwrap();
        topics.retain(|topic| topic.starts_with(&main));
        assert_eq!(topics, [format!("{main}-dlt"), format!("{main}-retry")]);
        finding
    });
    assert!(detected["also"].is_null(), "{detected:#?}");
    assert_eq!(findings(&main, ignore), [Value::Null; 0]);
    assert!(
        complete["also"]
            .as_str()
            .unwrap()
            .contains("writer_max_request_size"),
        "{complete:#?}"
    );
    assert_eq!(
        findings(&main, &(declared + ignore))[0]["rule"],
        "family_writer_too_small"
    );

    for limit in ["record_bytes: 128KiB", "value_bytes: 64KiB"] {
        let rule = format!("rules: [{{name: small, topics: [{main}], limits: {{{limit}}}}}]\n");
        assert_eq!(findings(&main, &rule), [Value::Null; 0]);
        let declared = rule + &documented_family(&main);
        assert_eq!(findings(&main, &declared), [Value::Null; 0]);
        let aligned = run(&["align", "--apply"], &declared);
        assert!(
            aligned.code == 0 && aligned.out.contains("change"),
            "{aligned:?}"
        );
        assert!(!aligned.out.contains("max.message.bytes"), "{aligned:?}");
    }
}
