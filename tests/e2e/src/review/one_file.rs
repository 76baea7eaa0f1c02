//! Tests what `check` and `explain` say about the rules of a single file.

use serde_json::json;
use sizegate_test_support::command;

use super::{CLUSTER, STORE};

#[test]
fn a_rules_name_may_have_visible_characters_outside_ascii() {
    let longest = "物".repeat(100);
    let too_long = "物".repeat(101);
    for (name, code) in [
        ("物流", 0),
        ("équipe", 0),
        ("e\u{301}-1", 0),
        (&longest, 0),
        (&too_long, 64),
        ("a\u{a0}b", 64),
        ("a\u{200b}", 64),
        ("é b", 64),
        ("é=", 64),
        ("a\u{3164}", 64),
    ] {
        let yaml = format!(
            "{CLUSTER}rules: [{{name: \"{name}\", topics: [a], limits: {{key_bytes: 9}}}}]"
        );
        assert_eq!(command::sizegate(&["check"], &yaml).code, code, "{name}");
    }
}

#[test]
fn explain_advises_a_copy_of_a_rule_that_can_match_topics_outside_the_family() {
    let family = "families: {members: [{main: orders, dead_letter: [orders-dlt]}]}";
    for (topics, kind, listed) in [
        ("[orders]", "rule", ""),
        ("[orders, orders-dlt]", "rule", ""),
        ("[orders, payments]", "rule_copy", "topics: [\"orders\"]"),
        (
            "['orders*']",
            "rule_copy",
            "topics: [\"orders\", \"orders-dlt\"]",
        ),
    ] {
        let yaml = format!(
            "{CLUSTER}rules: [{{name: shop, topics: {topics}, limits: {{record_bytes: 64KiB}}}}]\n{family}"
        );
        let arguments = [
            "explain",
            "orders",
            "--offline",
            "--value-bytes",
            "200000",
            "--output",
            "json",
        ];
        let changes = command::sizegate(&arguments, &yaml).json()["changes"].clone();
        let [change] = &changes.as_array().unwrap()[..] else {
            panic!("{changes}")
        };
        assert_eq!(
            (&change["kind"], &change["name"]),
            (&json!(kind), &json!("shop")),
            "{topics}"
        );
        assert!(
            change["paste"].as_str().unwrap().contains(listed),
            "{change}"
        );
    }
}

#[test]
fn check_says_that_a_value_limit_is_no_maximum_under_an_offloading_rule() {
    for (maximum, is_advised) in [("none", true), ("10MB", false)] {
        let rule = format!(
            "limits: {{value_bytes: 10MB}}, action: offload, offload: {{max_bytes: {maximum}}}"
        );
        let yaml = format!("{CLUSTER}{STORE}rules: [{{name: a, topics: [a], {rule}}}]");
        let advice =
            command::sizegate(&["check", "--no-secrets", "--output=json"], &yaml).json()["advice"]
                .to_string();
        assert_eq!(
            advice.contains("set offload.max_bytes"),
            is_advised,
            "{advice}"
        );
    }
}

#[test]
fn explain_prints_no_command_that_lowers_a_known_limit() {
    let broker = sizegate_test_support::scripted::Broker::healthy(&[("orders", 1, 10_000_000)]);
    let proxy = sizegate_test_support::Sizegate::builder(&broker.bootstrap()).start();
    let error = "org.apache.kafka.common.errors.RecordTooLargeException: The request included a message larger than the max \
                 message size the server will accept.";
    let arguments = [
        "explain",
        "orders",
        "--value-bytes",
        "2000000",
        "--error",
        error,
    ];
    let url = format!("http://{}", proxy.admin());
    for (more, is_proposed) in [(&[][..], true), (&["--proxy", &url], false)] {
        let explained = command::sizegate_without_config(&[&arguments, more].concat());
        assert_eq!(
            explained.out.contains("max.message.bytes=2359296"),
            is_proposed,
            "{explained:?}"
        );
    }
}
