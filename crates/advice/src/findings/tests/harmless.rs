//! Tests that no finding advises a batch limit below a full batch, or a size limit of a member's
//! own.

use super::*;

/// Returns the fix and the further advice of the first finding for `rule`.
fn advice(rule: FindingRule, yaml: &str, facts: &ClusterFacts) -> String {
    let finding = first(rule, yaml, facts).unwrap();
    format!("{} {}", finding.fix, finding.also.unwrap_or_default())
}

#[test]
fn a_batch_limit_is_lowered_only_to_one_that_admits_full_batches() {
    for bytes in [MIB - 1, MIB, MIB + 1] {
        let request_bytes = bytes + 1_024;
        let mut facts = cluster(&[("a", 4 * MIB), ("a-dlt", 8 * MIB)]);
        facts.brokers.push(BrokerFacts {
            socket_request_max_bytes: Some(Setting::of(request_bytes, SettingSource::Static)),
            fetch_max_bytes: Some(Setting::of(bytes, SettingSource::Static)),
            ..BrokerFacts::default()
        });
        let frame = format!("listener: {{frame_bytes: {request_bytes}}}");
        for rule in [
            FindingRule::SocketBelowLimit,
            FindingRule::FetchBelowLimit,
            FindingRule::FrameBelowLimit,
        ] {
            let advice = advice(rule, &frame, &facts);
            assert_eq!(advice.contains("lower"), bytes >= MIB, "{advice}");
            assert_eq!(
                advice.contains(&format!("limit to {bytes}")),
                bytes >= MIB,
                "{advice}"
            );
        }
        for (key, is_of_batch) in [
            ("batch_bytes", true),
            ("uncompressed_bytes", true),
            ("record_bytes", false),
        ] {
            let yaml = format!(
                "{FAMILY}rules: [{{name: a, topics: [a], limits: {{{key}: 2MiB}}}}, \
                 {{name: b, topics: [a-dlt], limits: {{{key}: {}}}}}]",
                bytes + 65_536
            );
            let advice = advice(FindingRule::FamilyMemberTooSmall, &yaml, &facts);
            assert!(
                advice.contains(&format!("Set {key}: 2162688 for a-dlt")),
                "{advice}"
            );
            assert_eq!(
                advice.contains("lower the main topic's limit"),
                bytes >= MIB || !is_of_batch,
                "{advice}"
            );
        }
    }
}

#[test]
fn a_record_limit_is_advised_for_a_main_topic_but_not_for_its_member() {
    // `align --apply` has raised the member from 64 KiB.
    let facts = cluster(&[("a", 65_536), ("a-dlt", 131_072)]);
    for yaml in [FAMILY, ""] {
        let found = find(&Comparison::new(&config(yaml), &facts).unwrap());
        let small = Vec::from_iter(
            found
                .iter()
                .filter(|finding| finding.rule == FindingRule::SmallBatchLimit),
        );
        let advised = Vec::from_iter(
            small
                .iter()
                .map(|finding| (finding.topics.join(" "), finding.also.is_some())),
        );
        assert_eq!(
            advised,
            [("a".to_owned(), true), ("a-dlt".to_owned(), false)],
            "{small:?}"
        );
    }
}

#[test]
fn a_member_with_a_family_of_its_own_is_advised_no_record_limit() {
    let nested = "families: {detect: false, members: [{main: a, retry: [b], writer_max_request_size: none}, \
                  {main: b, dead_letter: [c], writer_max_request_size: none}]}\n";
    let facts = cluster(&[("a", MIB), ("b", 2 * MIB), ("c", 3 * MIB)]);
    for rules in [
        "",
        "rules: [{name: c, topics: [c], limits: {record_bytes: 8MiB}}]",
    ] {
        let found = find(&Comparison::new(&config(&format!("{nested}{rules}")), &facts).unwrap());
        assert!(
            found.iter().any(|finding| finding.topics == ["c"]),
            "{found:?}"
        );
        assert!(
            found.iter().all(|finding| !finding.fix.contains(" for b ")),
            "{found:?}"
        );
    }
}

/// Returns whether a dead letter of any size passes sizegate's own limits for the topic `a-dlt`.
fn accepts_any_dead_letter(yaml: &str, facts: &ClusterFacts) -> bool {
    let config = config(yaml);
    let comparison = Comparison::new(&config, facts).unwrap();
    let policy = comparison.policy.for_topic("a-dlt");
    policy.configured().next().is_none()
}

#[test]
fn a_detected_member_that_shares_its_limit_is_advised_a_declaration_and_no_rule() {
    let facts = cluster(&[("a", 4 * MIB), ("a-dlt", 8 * MIB), ("a-retry", 8 * MIB)]);
    for key in ["record", "estimate", "uncompressed", "batch"] {
        let limits = format!("limits: {{{key}_bytes: 1MiB}}");
        let lifted = format!("rules: [{{name: a, topics: [a], limits: {{{key}_bytes: none}}}}]");
        for yaml in [
            limits.clone(),
            format!("rules: [{{name: both, topics: ['a*'], {limits}}}]"),
            format!("{limits}\n{lifted}"),
        ] {
            assert!(!accepts_any_dead_letter(&yaml, &facts), "{yaml}");
            let advice = advice(FindingRule::FamilyMemberTooSmall, &yaml, &facts);
            assert!(
                !advice.contains("Set ") && advice.contains("again before you deploy"),
                "{yaml}: {advice}"
            );
            let entry = &advice[advice.find('{').unwrap()..=advice.find('}').unwrap()];
            let declared = format!("{yaml}\nfamilies: {{members: [{entry}]}}");
            assert!(accepts_any_dead_letter(&declared, &facts), "{declared}");
        }
    }
}

#[test]
fn every_member_that_is_not_enforced_is_advised_no_new_limit() {
    let facts = cluster(&[("a", 2 * MIB), ("a-dlt", 4 * MIB), ("other", 4 * MIB)]);
    let family = |keys: &str| format!("families: {{members: [{{main: a, {keys}}}]}}");
    let own_rule =
        |limits: &str| format!("rules: [{{name: own, topics: [a-dlt], limits: {{{limits}}}}}]");
    let list = "List a-dlt in families.members with alignment: enforce";
    for (yaml, words, followed) in [
        (
            family("dead_letter: [a-dlt], alignment: warn"),
            list,
            family("dead_letter: [a-dlt], alignment: enforce"),
        ),
        (
            family("retry: [other]"),
            list,
            family("retry: [other], dead_letter: [a-dlt]"),
        ),
        (
            own_rule("batch_bytes: inherit"),
            "dead_letter: [a-dlt]}, and set record_bytes: none in rule \"own\"",
            family("dead_letter: [a-dlt]") + "\n" + &own_rule("record_bytes: none"),
        ),
    ] {
        let with_limit = |yaml| format!("limits: {{record_bytes: 128KiB}}\n{yaml}");
        let advice = advice(
            FindingRule::FamilyMemberTooSmall,
            &with_limit(&yaml),
            &facts,
        );
        assert!(advice.contains(words), "{advice}");
        assert!(accepts_any_dead_letter(&with_limit(&followed), &facts));
    }
}

#[test]
fn a_detected_members_own_rule_and_its_limit_at_the_broker_are_still_raised() {
    let rules = "rules: [{name: a, topics: [a], limits: {record_bytes: 128KiB}}, \
                 {name: own, topics: [a-dlt], limits: {record_bytes: 128KiB}}]";
    let facts = cluster(&[("a", MIB), ("a-dlt", MIB)]);
    let raised = advice(FindingRule::FamilyMemberTooSmall, rules, &facts);
    assert!(
        raised.contains("Set record_bytes: 196608 for a-dlt"),
        "{raised}"
    );
    let facts = cluster(&[("a", 2 * MIB), ("a-dlt", 100_000)]);
    let both = advice(
        FindingRule::FamilyMemberTooSmall,
        "limits: {record_bytes: 128KiB}",
        &facts,
    );
    assert!(
        both.contains("max.message.bytes=196669") && both.contains("Declare each affected family"),
        "{both}"
    );
}
