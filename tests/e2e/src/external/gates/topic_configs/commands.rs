//! Tests that `explain --set` and `check` agree with the `config` gate.

use sizegate_test_support::{Kafka, LATEST_KAFKA, unique};

use super::{Pair, file, sizegate};
use crate::governed::{MAX, RULE, families};

/// Parses the JSON at the start of a command's output, and ignores the rest. If the cluster was
/// slow, the rest is a notice from standard error.
fn json_in(said: &str) -> serde_json::Value {
    let mut values = serde_json::Deserializer::from_str(said).into_iter();
    let first = values.next().and_then(Result::ok);
    first.unwrap_or_else(|| panic!("no JSON: {said}"))
}

#[test]
fn explain_set_predicts_the_verdict_of_the_config_gate() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let Pair { main, dlt } = Pair::new(kafka);
    let governed = kafka.topic("gov", 1, &[(MAX, "2000000")]).name;
    let file = file(
        kafka.bootstrap(),
        &format!("{RULE}{}", families(&main, "enforce")),
    );
    let new = unique("gov");
    for (topic, set, code, parts) in [
        (
            &governed,
            "max.message.bytes=20971520",
            1,
            vec![
                "refused: sizegate refused the configs of ",
                "more than the maximum of 10,485,760",
            ],
        ),
        (&governed, "max.message.bytes=3000000", 0, vec!["passes: "]),
        (&governed, "max.message.bytes=", 0, vec!["passes: "]),
        (
            &governed,
            "retention.ms=1",
            0,
            vec!["not checked by sizegate for this topic: retention.ms"],
        ),
        (
            &new,
            "max.message.bytes=20971520",
            1,
            vec!["sizegate refused to create "],
        ),
        (&new, "max.message.bytes=2000000", 0, vec!["passes: "]),
        (
            &main,
            "max.message.bytes=2000000",
            1,
            vec!["First raise max.message.bytes of", "to 2065536"],
        ),
        (
            &dlt,
            "max.message.bytes=100",
            1,
            vec!["is too small for its main topic"],
        ),
        (&dlt, "max.message.bytes=5000000", 0, vec!["passes: "]),
        (
            &governed,
            "max.message.bytes",
            64,
            vec!["--set max.message.bytes is not KEY=VALUE"],
        ),
    ] {
        let (exit, said) = sizegate(&["explain", topic, "--set", set], &file);
        assert_eq!(exit, Some(code), "{topic} {set}: {said}");
        for part in parts {
            assert!(said.contains(part), "{part}: {said}");
        }
    }
    let (_, said) = sizegate(
        &[
            "explain",
            &governed,
            "--output",
            "json",
            "--set",
            "segment.bytes=14",
        ],
        &file,
    );
    let json = json_in(&said);
    assert_eq!(json["verdict"], "refused");
    // Without `--set`, `explain` lists the rule's config bounds.
    let (_, said) = sizegate(&["explain", &governed], &file);
    assert!(
        said.contains("topic_config.max_message_bytes.max of rule \"bounded\""),
        "{said}"
    );
}

#[test]
fn check_finds_topics_whose_configs_violate_their_rule() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let stem = unique("checked");
    let configs = [(MAX, "20000000"), ("compression.type", "gzip")];
    kafka.create_topic(&format!("{stem}-wrong"), 1, 1, &configs);
    kafka.create_topic(&format!("{stem}-right"), 1, 1, &[]);
    let file = file(
        kafka.bootstrap(),
        &RULE.replace("gov-*", &format!("{stem}-*")),
    );
    let (exit, said) = sizegate(&["check", "--cluster", "--output", "json"], &file);
    assert_eq!(exit, Some(1), "{said}");
    let json = json_in(&said);
    let findings = json["findings"].as_array().unwrap();
    let broken: Vec<_> = findings
        .iter()
        .filter(|finding| finding["rule"] == "topic_config_broken")
        .map(|finding| {
            (
                finding["topics"][0].as_str().unwrap(),
                finding["fix"].as_str().unwrap(),
            )
        })
        .collect();
    assert_eq!(broken.len(), 2, "{said}");
    assert!(
        broken
            .iter()
            .all(|(topic, _)| *topic == format!("{stem}-wrong"))
    );
    let fixes = format!("{broken:?}");
    assert!(
        fixes.contains("--add-config max.message.bytes=10485760"),
        "{fixes}"
    );
    assert!(
        fixes.contains("--add-config compression.type=producer"),
        "{fixes}"
    );
}
