//! Tests that the room for dead letters causes no finding, and hides none.

use super::*;

const DEFAULT_BYTES: u64 = 1_048_588;
const LIMIT: &str = "limits: {record_bytes: 64KiB}\n";

fn rules_found(yaml: &str, facts: &ClusterFacts) -> Vec<FindingRule> {
    let found = find(&Comparison::new(&config(yaml), facts).unwrap());
    found.into_iter().map(|finding| finding.rule).collect()
}

#[test]
fn older_records_are_reported_only_if_the_main_topic_can_hold_more_than_the_room() {
    let room_bytes = MIB + 65_536;
    let offloading = "claim_check: {store: 'file:///a', keys: [{id: k, secret: '0123456789abcdef0123456789abcdef'}]}\n\
                      rules: [{name: a, topics: [a], action: offload, offload: {redeem: false}}]";
    for (main_bytes, rules, is_reported) in [
        (DEFAULT_BYTES, "", false),
        (room_bytes, "", false),
        (room_bytes + 100, "", true),
        (DEFAULT_BYTES, offloading, true),
    ] {
        let facts = cluster(&[("a", main_bytes), ("a-dlt", 2 * MIB)]);
        let yaml = format!("{LIMIT}{rules}");
        let finding = first(FindingRule::FamilyMemberTooSmall, &yaml, &facts);
        assert_eq!(finding.is_some(), is_reported, "{main_bytes} {yaml}");
    }
}

#[test]
fn a_main_topic_that_is_named_like_a_member_is_aligned_without_its_room() {
    let facts = cluster(&[
        ("tasks-errors", DEFAULT_BYTES),
        ("tasks-errors-dlq", DEFAULT_BYTES),
    ]);
    let declared = "families: {members: [{main: tasks-errors, dead_letter: [tasks-errors-dlq]}]}";
    for limit in ["64KiB", "950KiB"] {
        for families in ["", declared] {
            let yaml = format!("limits: {{record_bytes: {limit}}}\n{families}");
            assert_eq!(rules_found(&yaml, &facts), [], "{yaml}");
        }
    }
}

#[test]
fn the_brokers_limit_after_decompression_is_compared_with_the_headroom_only() {
    for (bytes, is_reported) in [(131_071, true), (131_072, false), (MIB + 65_536, false)] {
        let mut facts = cluster(&[("dlq", DEFAULT_BYTES)]);
        facts.topics[0].set_limit(MAX_DECOMPRESSED_MESSAGE_BYTES, bytes);
        let finding = first(FindingRule::DecompressedBelowLimit, LIMIT, &facts);
        assert_eq!(finding.is_some(), is_reported, "{bytes}");
    }
}

#[test]
fn the_brokers_limit_after_decompression_needs_only_the_headroom_for_a_declared_member() {
    let yaml = format!("{LIMIT}families: {{members: [{{main: a, dead_letter: [failed]}}]}}");
    for (bytes, is_reported) in [(131_071, true), (131_072, false)] {
        let mut facts = cluster(&[("a", DEFAULT_BYTES), ("failed", 20 * MIB)]);
        facts.topics[1].set_limit(MAX_DECOMPRESSED_MESSAGE_BYTES, bytes);
        let finding = first(FindingRule::DecompressedBelowLimit, &yaml, &facts);
        assert_eq!(finding.is_some(), is_reported, "{bytes}");
    }
}
