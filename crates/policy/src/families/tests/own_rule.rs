//! Property tests: the limits are the same however equivalent rules and families are written.

use proptest::prelude::*;
use sizegate_protocol::vocabulary::Gate;

use super::{KIB, limit, policy, reported};

const TOPICS: [&str; 4] = ["pay", "pay-dlt", "pay-eu", "other"];

/// The topic patterns that a rule may have. The two flags say whether the patterns match `pay` and
/// `pay-dlt`, respectively.
const PATTERNS: [(&str, bool, bool); 7] = [
    ("pay", true, false),
    ("pay-dlt", false, true),
    ("'*-dlt'", false, true),
    ("'pay*'", true, true),
    ("pay, 'pay-*'", true, true),
    ("'/p.*y/'", true, false),
    ("other", false, false),
];

const MEMBERS: [&str; 5] = [
    "pay-dlt",
    "{main}-dlt",
    "pay-d*",
    "{main}-d?t",
    "/{main}-dlt/",
];

/// Returns the record limit of each of [`TOPICS`].
fn limits(rules: &[String], top_level: &str, member: &str) -> [Option<u64>; 4] {
    let text = format!(
        "{top_level}\nrules: [{}]\nfamilies: {{members: [{{main: pay, dead_letter: ['{member}']}}]}}",
        rules.join(", ")
    );
    let policy = policy(&text, &TOPICS.join(" "));
    TOPICS.map(|topic| Some(limit(&reported(&policy, topic), Gate::Record)?.0))
}

fn rule(index: usize, topics: &str, kib: u64) -> String {
    // A rule that can never match is invalid, so each rule gets one topic that no earlier rule
    // matches.
    format!(
        "{{name: r{index}, topics: [{topics}, unused{index}], limits: {{record_bytes: {kib}KiB}}}}"
    )
}

#[test]
fn a_final_rule_for_all_topics_does_not_lower_a_familys_limit() {
    let rules = [rule(0, "pay", 512), rule(1, "'*'", 128)];
    assert_eq!(
        limits(&rules, "", "pay-dlt"),
        [512, 576, 128, 128].map(|kib| Some(kib * KIB))
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn neither_a_members_spelling_nor_a_final_rule_in_place_of_limits_changes_a_limit(
        chosen in proptest::collection::vec((0..PATTERNS.len(), prop::sample::select(vec![32, 64, 65, 200, 512])), 0..4),
        rest_kib in prop::sample::select(vec![64_u64, 128, 1024]),
    ) {
        let rules: Vec<String> = chosen.iter().enumerate().map(|(index, (at, kib))| rule(index, PATTERNS[*at].0, *kib)).collect();
        let top_level = format!("limits: {{record_bytes: {rest_kib}KiB}}");
        let found = limits(&rules, &top_level, MEMBERS[0]);

        // As documented, the first rule that matches a member is its own rule, unless that rule
        // also matches the main topic.
        let main_kib = chosen.iter().find(|(at, _)| PATTERNS[*at].1).map_or(rest_kib, |(_, kib)| *kib);
        let own = chosen.iter().find(|(at, _)| PATTERNS[*at].2).filter(|(at, _)| !PATTERNS[*at].1);
        let member_kib = own.map_or(main_kib + 64, |(_, kib)| *kib);
        let main_kib = if member_kib > 64 { main_kib.min(member_kib - 64) } else { main_kib };
        prop_assert_eq!(&found[..2], &[Some(main_kib * KIB), Some(member_kib * KIB)]);

        let with_final = [rules.clone(), vec![rule(rules.len(), "'*'", rest_kib)]].concat();
        for member in MEMBERS {
            prop_assert_eq!(limits(&rules, &top_level, member), found, "{}", member);
            prop_assert_eq!(limits(&with_final, "", member), found, "{}", member);
        }
    }
}
