//! Tests that findings name the real cause, agree with `align`, and recommend only valid
//! configurations.

mod causes;
mod harmless;
mod room;

use super::*;
use crate::testing::config;
use sizegate_policy::families::{gaps, is_aligned};
use sizegate_policy::settings::{Cleanup, SettingSource, Synonym};

const MIB: u64 = 1 << 20;
const FAMILY: &str = "families: {members: [{main: a, dead_letter: ['{main}-dlt'], writer_max_request_size: none}]}\n";

fn cluster(topics: &[(&str, u64)]) -> ClusterFacts {
    let topic = |&(name, bytes): &(&str, u64)| {
        let mut topic = TopicFacts::absent(name.into(), false);
        topic.set_limit(MAX_MESSAGE_BYTES, bytes);
        topic
    };
    ClusterFacts {
        topics: topics.iter().map(topic).collect(),
        ..ClusterFacts::default()
    }
}

/// Returns the first finding for `rule`. Panics if the configuration is invalid.
fn first(rule: FindingRule, yaml: &str, facts: &ClusterFacts) -> Option<Finding> {
    let found = find(&Comparison::new(&config(yaml), facts).unwrap());
    found.into_iter().find(|finding| finding.rule == rule)
}

#[test]
fn the_producer_of_dead_letters_needs_room_only_for_the_largest_offloaded_value() {
    let facts = cluster(&[("a", MIB), ("a-dlt", 2 * MIB)]);
    for (maximum, writer, is_reported) in [
        ("10MB", "11MB", false),
        ("10MB", "10MB", true),
        ("none", "11MB", true),
    ] {
        let yaml = format!(
            "claim_check: {{store: 'file:///a', keys: [{{id: k, secret: '0123456789abcdef0123456789abcdef'}}]}}\n\
             rules: [{{name: a, topics: [a], action: offload, offload: {{max_bytes: {maximum}}}}}]\n{}",
            FAMILY.replace("none", writer)
        );
        assert_eq!(
            first(FindingRule::FamilyWriterTooSmall, &yaml, &facts).is_some(),
            is_reported,
            "{yaml}"
        );
    }
}

#[test]
fn align_and_check_report_exactly_the_members_that_are_not_aligned() {
    let limits = [
        "batch_bytes: none",
        "batch_bytes: 1MiB",
        "record_bytes: 4KiB",
        "record_bytes: 1MiB",
        "key_bytes: 9",
        "uncompressed_bytes: 4MiB",
    ];
    let mut verdicts = Vec::new();
    for (main, member) in limits
        .iter()
        .flat_map(|main| limits.map(|member| (main, member)))
    {
        for writer in ["none", "1MiB"] {
            let yaml = FAMILY.replace("none", writer)
                + &format!(
                    "rules: [{{name: a, topics: [a], limits: {{{main}}}}}, {{name: b, topics: [a-dlt], limits: {{{member}}}}}]"
                );
            let config = config(&yaml);
            for bytes in [60_000, 2 * MIB + 65_535, 2 * MIB + 65_536] {
                let facts = cluster(&[("a", 2 * MIB), ("a-dlt", bytes)]);
                let comparison = Comparison::new(&config, &facts).unwrap();
                let gaps = gaps(&comparison.policy, "a", "a-dlt", |topic| {
                    comparison.learned(topic)
                });
                let expected =
                    is_aligned(comparison.policy.member_records("a", "a-dlt"), &gaps).unwrap();
                let by_align = align::plan(&comparison, None, false) == align::AlignPlan::default();
                let by_check = !find(&comparison)
                    .iter()
                    .any(|finding| finding.rule.label().ends_with("_too_small"));
                assert_eq!(
                    (by_align, by_check),
                    (expected, expected),
                    "{bytes}\n{yaml}"
                );
                verdicts.push(expected);
            }
        }
    }
    assert!(verdicts.contains(&true) && verdicts.contains(&false));
}

#[test]
fn a_family_that_is_only_observed_is_not_described_as_enforced() {
    let facts = cluster(&[("a", 2 * MIB), ("a-dlt", MIB)]);
    for (yaml, words) in [
        ("", "sizegate lowers the main topic's limit"),
        ("mode: observe", "only observes the main topic,"),
        (
            "rules: [{name: a, topics: [a], action: observe}]",
            "only observes the main topic,",
        ),
    ] {
        let finding = first(
            FindingRule::FamilyMemberTooSmall,
            &format!("{FAMILY}{yaml}"),
            &facts,
        )
        .unwrap();
        assert!(finding.why.contains(words), "{finding:?}");
    }
}

#[test]
fn a_top_level_batch_limit_is_reported_if_no_topic_reaches_it() {
    for (bytes, is_reported) in [(2 * MIB - 1, true), (2 * MIB, false), (2 * MIB + 1, false)] {
        let facts = cluster(&[("a", MIB), ("b", bytes)]);
        assert_eq!(
            first(
                FindingRule::RuleAboveTopic,
                "limits: {batch_bytes: 2MiB}",
                &facts
            )
            .is_some(),
            is_reported
        );
    }
}

/// Asserts that the finding's fix names each of `settings`, and that applying the fix removes the
/// finding. Each setting is a pair: the key as the fix names it, and the current value. That value
/// must occur only once in `yaml`.
#[track_caller]
fn follow(rule: FindingRule, yaml: &str, facts: &ClusterFacts, settings: &[(&str, &str)]) {
    let fix = first(rule, yaml, facts).unwrap().fix;
    let fixed = settings.iter().fold(yaml.to_owned(), |yaml, (key, old)| {
        let (_, rest) = fix.split_once(&format!(" {key}: ")).expect(&fix);
        yaml.replacen(old, rest.split([' ', ',']).next().unwrap(), 1)
    });
    assert_eq!(first(rule, &fixed, facts), None, "{fixed}");
}

#[test]
fn advised_limits_come_with_the_settings_that_make_them_valid() {
    let mut facts = cluster(&[("a", 8 * MIB), ("a-dlt", 9 * MIB)]);
    let member = format!(
        "{FAMILY}listener: {{frame_bytes: 4MiB}}\nmemory: {{budget: 5MiB}}\n\
         rules: [{{name: b, topics: [a-dlt], limits: {{batch_bytes: 2MiB}}, topic_config: {{max_message_bytes: {{max: 3MiB}}}}}}]"
    );
    let settings = [
        ("batch_bytes", "2MiB"),
        ("topic_config.max_message_bytes.max", "3MiB"),
        ("listener.frame_bytes", "4MiB"),
        ("memory.budget", "5MiB"),
    ];
    follow(
        FindingRule::FamilyMemberTooSmall,
        &member,
        &facts,
        &settings,
    );

    let main = "rules:\n- {name: a, topics: [a], limits: {record_bytes: none}}\n";
    let undecoded = format!("{main}{FAMILY}inspection: {{decode: never}}");
    follow(
        FindingRule::FamilyUncompressed,
        &undecoded,
        &facts,
        &[("record_bytes", "none"), ("inspection.decode", "never")],
    );
    let unlimited = format!(
        "{main}- {{name: b, topics: [a-dlt], limits: {{uncompressed_bytes: 1MiB}}}}\n{FAMILY}"
    );
    follow(
        FindingRule::FamilyMemberTooSmall,
        &unlimited,
        &facts,
        &[("record_bytes", "none")],
    );

    facts.brokers.push(BrokerFacts {
        socket_request_max_bytes: Some(Setting::of(10 * MIB, SettingSource::Static)),
        ..BrokerFacts::default()
    });
    let frame = "listener: {frame_bytes: 90MiB}\n";
    let settings = [
        ("listener.frame_bytes", "90MiB"),
        ("limits.batch_bytes", "20MiB"),
    ];
    follow(
        FindingRule::FrameAboveSocket,
        &format!("{frame}limits: {{batch_bytes: 20MiB}}"),
        &facts,
        &settings,
    );
    follow(
        FindingRule::FrameBelowLimit,
        frame,
        &cluster(&[("a", 2_147_483_647)]),
        &settings[..1],
    );
}

#[test]
fn an_advised_rule_names_the_rules_that_it_would_shadow() {
    let facts = cluster(&[("connect-configs", MIB)]);
    let yaml = "rules: [{name: exact, topics: [connect-configs], limits: {record_bytes: 1KiB}},\n\
                {name: wide, topics: [connect-configs, other], limits: {record_bytes: 2KiB}}]";
    for rule in [FindingRule::InternalTopic, FindingRule::RuleNeverReached] {
        let fix = first(rule, yaml, &facts).unwrap().fix;
        assert!(
            fix.contains("remove rule \"exact\"") && !fix.contains("remove rule \"wide\""),
            "{fix}"
        );
    }
}

#[test]
fn a_record_limit_is_advised_only_for_the_members_final_limits_and_suits_the_smallest() {
    let family = FAMILY.replace("dead_letter", "retry: [a-retry], dead_letter");
    let advice = |retry_bytes| {
        let facts = cluster(&[("a", 5 * MIB), ("a-dlt", 7 * MIB), ("a-retry", retry_bytes)]);
        let found = find(&Comparison::new(&config(&family), &facts).unwrap());
        serde_json::to_string(&found).unwrap()
    };
    let before = advice(MIB);
    assert!(
        before.contains("max.message.bytes=5308416") && !before.contains("record_bytes"),
        "{before}"
    );
    // The advised record limit is the main topic's limit minus the batch header.
    let after = advice(5_308_416);
    assert_eq!(
        Vec::from_iter(
            after
                .split("Set record_bytes: ")
                .skip(1)
                .map(|rest| &rest[..8])
        ),
        ["5242819 "]
    );
}

#[test]
fn an_override_is_reported_only_above_the_margin_for_the_records_that_its_rule_allows() {
    let finding = |yaml: &str, bytes: u64| {
        let mut facts = cluster(&[("a", bytes)]);
        let chain = [(bytes, SettingSource::Topic), (MIB, SettingSource::Default)];
        facts.topics[0].edit().max_message_bytes =
            Setting::new(chain.map(|(value, source)| Synonym { value, source }));
        first(FindingRule::OverrideAboveBroker, yaml, &facts)
    };
    let rule = "rules: [{name: a, topics: [a], limits: {record_bytes: 2MiB}}]";
    assert_eq!(finding(rule, 2_304 * 1_024), None);
    let fix = finding(rule, 2_304 * 1_024 + 1).unwrap().fix;
    assert!(
        fix.ends_with("--add-config max.message.bytes=2098176"),
        "{fix}"
    );
    let fix = finding("limits: {record_bytes: 2MiB}", 2 * MIB)
        .unwrap()
        .fix;
    assert!(fix.ends_with("--delete-config max.message.bytes"), "{fix}");
}

#[test]
fn the_streams_guide_exempts_every_internal_topic_of_a_foreign_key_join() {
    // Kafka Streams 4.3 gives these names to the topics of a named join and of an unnamed one.
    let names = [
        "app-NAME-subscription-registration-topic",
        "app-NAME-subscription-response-topic",
        "app-NAME-subscription-store-changelog",
        "app-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-0000000006-topic",
        "app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic",
    ];
    let facts = cluster(&names.map(|name| (name, MIB)));
    let limits = "limits: {record_bytes: 64KiB}\n";
    let limited = first(FindingRule::InternalTopic, limits, &facts).unwrap();
    assert_eq!(limited.topics.len(), names.len(), "{limited:?}");
    let guide = sizegate_test_support::guide::Guide::read("docs/applications.md");
    let exempting = limits.to_owned() + &guide.block("streams-internal");
    assert_eq!(first(FindingRule::InternalTopic, &exempting, &facts), None);
}

#[test]
fn a_pattern_behind_its_named_exceptions_is_reached_by_future_topics() {
    let facts = cluster(&[("a", MIB), ("ab", MIB)]);
    for (earlier, later, is_reported) in [
        ("a, ab", "'a*'", false),
        ("a, ab", "ab, other", true),
        ("'?', '?b'", "'a*'", true),
        ("a, '*b'", "'a*'", true),
    ] {
        let rule = |name, topics| format!("{{name: {name}, topics: [{topics}], action: observe}}");
        let yaml = format!("rules: [{}, {}]", rule("x", earlier), rule("y", later));
        let finding = first(FindingRule::RuleNeverReached, &yaml, &facts);
        assert_eq!(finding.is_some(), is_reported, "{yaml}");
    }
}
