//! Tests which topics are members, or get room for dead letters, without being listed.

use std::sync::Arc;

use sizegate_protocol::vocabulary::Gate;

use crate::rules::Policy;
use crate::testing::policy;

const MIB: u64 = 1_048_576;
const LIMIT: &str = "limits: {record_bytes: 10000}\n";
const STORE: &str = "claim_check: {store: 'file:///a', keys: [{id: k, secret: '0123456789abcdef0123456789abcdef'}], \
                     fallback: {topic: '{topic}-retry-lost'}}\n";

fn record_bytes(policy: &Policy, topic: &str) -> Option<u64> {
    Some(policy.for_topic(topic).inside_limit(Gate::Record)?.value)
}

#[test]
fn a_declared_member_has_the_same_policy_before_and_after_it_is_listed() {
    let orders = "{main: orders, retry: ['{main}-retry*'], dead_letter: [parked, '/.*{main}[.]failed/', '__*']}";
    let divert = "rules: [{name: r, topics: [orders], action: divert}]\n";
    let offload = format!("{STORE}rules: [{{name: r, topics: [orders], action: offload}}]\n");
    let own_rule = "rules: [{name: r, topics: [parked], limits: {record_bytes: 20000}}]\n";
    let warning_first =
        format!("{{main: 'ord*', dead_letter: [parked], alignment: warn}}, {orders}");
    let two_mains = format!("{orders}, {{main: carts, dead_letter: [parked]}}");
    for (rules, members, topic, is_exempt) in [
        ("", orders, "parked", true),
        ("", orders, "orders-retry-7", true),
        ("", orders, "eu.orders.failed", true),
        ("", orders, "__billing", true),
        ("", &two_mains, "parked", true),
        ("", orders, "carts.failed", false),
        ("", &warning_first, "parked", false),
        (own_rule, orders, "parked", false),
        (divert, orders, "orders-retry-7", true),
        (divert, orders, "orders-retry-7.oversized", false),
        (&offload, orders, "orders-retry-7", true),
        (&offload, orders, "orders-retry-lost", false),
    ] {
        let yaml = format!("{LIMIT}{rules}families: {{members: [{members}]}}");
        let unlisted = policy(&yaml);
        let names = ["orders", "carts", "orders-retry-7", topic].map(Arc::<str>::from);
        let listed = unlisted.with_families_among(&names).unwrap();
        let [before, after] = [&unlisted, &listed].map(|it| it.for_topic(topic));
        assert_eq!(before.is_exempt, is_exempt, "{topic}\n{yaml}");
        assert_eq!(
            format!("{before:?}"),
            format!("{after:?}"),
            "{topic}\n{yaml}"
        );
    }
}

#[test]
fn a_member_needs_a_listing_if_its_main_topic_is_a_pattern() {
    let policy = policy(&format!(
        "{LIMIT}families: {{members: [{{main: '*', dead_letter: ['{{main}}.failed']}}]}}"
    ));
    assert_eq!(record_bytes(&policy, "invented.failed"), Some(10_000));
}

#[test]
fn only_a_listed_member_limits_its_main_topic() {
    let unlisted = policy(
        "rules: [{name: r, topics: [parked], limits: {record_bytes: 100000}}]\n\
         families: {headroom: 1000, members: [{main: orders, dead_letter: [parked]}]}",
    );
    assert_eq!(record_bytes(&unlisted, "orders"), None);
    let names = ["orders", "parked"].map(Arc::<str>::from);
    let listed = unlisted.with_families_among(&names).unwrap();
    assert_eq!(record_bytes(&listed, "orders"), Some(99_000));
}

#[test]
fn kafkas_and_sizegates_own_topics_are_not_members_and_get_no_room() {
    let policy = policy(&format!(
        "{LIMIT}{STORE}rules: [{{name: r, topics: [orders], action: divert, divert: {{topic: '{{topic}}-dlq'}}}}]\n\
         families: {{headroom: 1000, members: [{{main: carts, dead_letter: ['__*']}}]}}"
    ));
    for topic in ["orders-dlq", "carts-retry-lost", "__consumer_offsets"] {
        assert_eq!(record_bytes(&policy, topic), Some(10_000), "{topic}");
    }
    assert_eq!(record_bytes(&policy, "carts-dlq"), Some(MIB + 1_000));
}

#[test]
fn observe_mode_reports_the_limit_that_enforcing_would_have() {
    let policy = policy(&format!(
        "mode: observe\n{LIMIT}families: {{headroom: 1000}}\n\
         rules: [{{name: r, topics: [orders], limits: {{record_bytes: 5000000}}}}]"
    ));
    assert_eq!(record_bytes(&policy, "orders-dlq"), Some(5_001_000));
}

#[test]
fn loosening_a_main_topic_lowers_the_room_only_if_the_largest_number_is_gone() {
    let room = |rule: &str| {
        let yaml = format!("{LIMIT}rules: [{{name: r, topics: [scans], {rule}}}]");
        record_bytes(&policy(&yaml), "scans-dlq").unwrap() - 65_536
    };
    for (rule, bytes) in [
        ("limits: {record_bytes: 512KiB}", MIB),
        ("limits: {record_bytes: none}", MIB),
        ("limits: {record_bytes: 3MiB}", 3 * MIB),
        ("limits: {record_bytes: 3MiB}, action: observe", 3 * MIB),
        ("limits: {record_bytes: 3MiB}, action: divert", 3 * MIB),
        (
            "limits: {record_bytes: 3MiB}, clients: {client_ids: [job]}",
            3 * MIB,
        ),
        ("limits: {value_bytes: 3MiB}", MIB),
        ("topic_config: {max_message_bytes: {max: 3MiB}}", MIB),
    ] {
        assert_eq!(room(rule), bytes, "{rule}");
    }
}

#[test]
fn only_a_rule_of_its_own_requires_a_codec_of_a_member() {
    let declared = "families: {members: [{main: orders, dead_letter: [orders.failed]}]}";
    let warning = declared.replace("]}]", "], alignment: warn}]");
    for (topics, families, topic, has_codecs) in [
        ("'orders*'", "", "orders", true),
        ("'orders*'", "", "orders-dlq", false),
        ("'*'", "", "dlq", false),
        ("'orders*'", "families: {detect: false}", "orders-dlq", true),
        ("'*-dlq'", "", "orders-dlq", true),
        ("'orders*'", "", "orders.failed", true),
        ("'orders*'", declared, "orders.failed", false),
        ("'orders*'", &warning, "orders.failed", false),
        ("'orders.*'", declared, "orders.failed", true),
    ] {
        let yaml = format!(
            "{families}\nrules: [{{name: r, topics: [{topics}], codecs: {{allow: [zstd], above: 1KiB}}}}]"
        );
        let codecs = policy(&yaml).for_topic(topic).codecs;
        assert_eq!(codecs.is_some(), has_codecs, "{topic}\n{yaml}");
    }
}

#[test]
fn declared_members_and_topics_named_like_one_receive_dead_letters() {
    let policy = policy(&format!(
        "{STORE}families: {{members: [{{main: orders, dead_letter: [parked], alignment: warn}}]}}"
    ));
    for (topic, expected) in [
        ("parked", true),
        ("dlq", true),
        ("orders", false),
        ("orders-retry-lost", false),
        ("sizegate-probe-0000001f-like-orders-dlq", false),
    ] {
        assert_eq!(policy.receives_dead_letters(topic), expected, "{topic}");
    }
}
