//! Tests that no finding advises a batch limit below a full batch, or a size limit of a member's own.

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
