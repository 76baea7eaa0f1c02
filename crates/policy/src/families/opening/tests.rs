//! Tests requests that change one, two or three topics of a family.

use super::*;
use crate::testing;
use crate::topic_config::{ConfigChange, ConfigRequestKind};
use crate::violation::Enforcement;

/// The main topic's limit, unless a test says otherwise.
const MAIN: u64 = 1_000_000;
const HEADROOM: u64 = 65_536;
const NEEDED: u64 = MAIN + HEADROOM;

/// Returns a policy in which `orders` has a retry topic and a dead-letter topic.
fn policy(alignment: &str) -> Policy {
    let policy = testing::policy(&format!(
        "families: {{detect: false, headroom: 64KiB, members: [{{main: orders, retry: [orders-retry], dead_letter: [orders-dlt], \
         alignment: {alignment}}}]}}\n"
    ));
    let topics = ["orders", "orders-retry", "orders-dlt"].map(Arc::from);
    policy.with_families_among(&topics).unwrap()
}

fn with_limit(bytes: u64) -> BatchSettings {
    BatchSettings {
        batch_bytes: Some(bytes),
        compression: Some("producer".to_owned()),
        ..BatchSettings::default()
    }
}

fn with_codec(word: &str) -> BatchSettings {
    BatchSettings {
        compression: Some(word.to_owned()),
        ..with_limit(NEEDED)
    }
}

fn changed(topic: &str, before: BatchSettings, after: BatchSettings) -> TopicChange {
    TopicChange {
        topic: topic.into(),
        before: Some(before),
        after,
    }
}

fn created(topic: &str, after: BatchSettings) -> TopicChange {
    TopicChange {
        topic: topic.into(),
        before: None,
        after,
    }
}

/// Returns the settings of a topic that the request does not change. Each member's limit is exactly
/// the main topic's limit plus the headroom.
fn aligned(topic: &str) -> Option<BatchSettings> {
    match topic {
        "orders" => Some(with_limit(MAIN)),
        "orders-retry" | "orders-dlt" => Some(with_limit(NEEDED)),
        _ => None,
    }
}

/// Returns two lists: the refused steps, and the steps that cause a warning. Each entry has the
/// step's index and the members whose limits would be too small.
fn judged(alignment: &str, steps: &[TopicChange]) -> [Vec<(usize, Vec<String>)>; 2] {
    let verdict = judge(&policy(alignment), steps, &aligned);
    [verdict.refused, verdict.warned].map(|by_step| {
        let members =
            |found: Vec<OpenedGap>| found.iter().map(|gap| gap.member.to_string()).collect();
        by_step
            .into_iter()
            .map(|(index, found)| (index, members(found)))
            .collect()
    })
}

fn names(members: &[&str]) -> Vec<String> {
    members.iter().map(ToString::to_string).collect()
}

#[test]
fn a_member_limit_cannot_be_lowered_below_the_main_limit_plus_headroom() {
    for (bytes, is_refused) in [(NEEDED + 1, false), (NEEDED, false), (NEEDED - 1, true)] {
        let step = changed("orders-dlt", with_limit(2 * NEEDED), with_limit(bytes));
        let [refused, warned] = judged("enforce", &[step]);
        assert_eq!(refused.len(), usize::from(is_refused), "{bytes}");
        assert_eq!(warned, []);
    }
}

#[test]
fn raising_a_main_limit_too_far_is_refused_and_names_every_member_that_is_too_small() {
    let step = |bytes| changed("orders", with_limit(10_000), with_limit(bytes));
    assert_eq!(judged("enforce", &[step(MAIN)]), [vec![], vec![]]);
    let both = names(&["orders-dlt", "orders-retry"]);
    assert_eq!(
        judged("enforce", &[step(MAIN + 1)]),
        [vec![(0, both)], vec![]]
    );
}

#[test]
fn when_main_and_member_both_change_the_member_is_blamed_only_if_its_limit_decreases() {
    let main = || changed("orders", with_limit(10_000), with_limit(MAIN));
    for (before, blamed) in [(NEEDED, 2), (NEEDED - 1, 1), (NEEDED - 2, 1)] {
        let other = changed("other", with_limit(1), with_limit(2));
        let member = changed("orders-dlt", with_limit(before), with_limit(NEEDED - 1));
        let [refused, _] = judged("enforce", &[other, main(), member]);
        assert_eq!(refused[0], (blamed, names(&["orders-dlt"])), "{before}");
    }
}

#[test]
fn a_family_with_warn_alignment_warns_instead_of_refusing() {
    let step = changed("orders-dlt", with_limit(NEEDED), with_limit(1));
    let found = vec![(0, names(&["orders-dlt"]))];
    assert_eq!(judged("warn", &[step]), [vec![], found]);
}

#[test]
fn an_existing_gap_may_stay_or_shrink_but_not_grow() {
    for (before, after, is_refused) in [
        (NEEDED - 100, NEEDED - 100, false),
        (NEEDED - 100, NEEDED - 1, false),
        (NEEDED - 100, NEEDED - 101, true),
    ] {
        let [refused, _] = judged(
            "enforce",
            &[changed("orders-dlt", with_limit(before), with_limit(after))],
        );
        assert_eq!(
            refused.len(),
            usize::from(is_refused),
            "{before} to {after}"
        );
    }
}

#[test]
fn creating_a_topic_is_never_refused_or_reported() {
    for step in [
        created("orders-dlt", with_limit(1)),
        created("orders-dlt", with_codec("gzip")),
        created("orders", with_limit(10 * MAIN)),
    ] {
        assert_eq!(judged("enforce", &[step]), [vec![], vec![]]);
    }
}

#[test]
fn changes_to_a_main_topic_and_its_members_in_one_request_are_evaluated_together() {
    let up = |topic: &str, from: u64, to: u64| changed(topic, with_limit(from), with_limit(to));
    let all = [
        up("orders", MAIN, 2 * MAIN),
        up("orders-dlt", NEEDED, 2 * MAIN + HEADROOM),
        up("orders-retry", NEEDED, 2 * MAIN + HEADROOM),
    ];
    assert_eq!(judged("enforce", &all), [vec![], vec![]]);
    // If the request omits `orders-retry`, the change to the main topic is refused. The change to
    // `orders-dlt` still passes.
    let [refused, _] = judged("enforce", &all[..2]);
    assert_eq!(refused, [(0, names(&["orders-retry"]))]);
}

#[test]
fn lowering_a_main_limit_passes_when_a_member_change_in_the_same_request_is_refused() {
    // The member's limit is too small even for the lowered main topic, so only the member's step is
    // refused.
    let steps = [
        changed("orders-dlt", with_limit(NEEDED), with_limit(10)),
        changed("orders", with_limit(MAIN), with_limit(MAIN - 1)),
    ];
    let [refused, _] = judged("enforce", &steps);
    assert_eq!(refused, [(0, names(&["orders-dlt"]))]);
}

#[test]
fn a_codec_mismatch_is_refused_on_a_member_but_only_warned_about_on_a_main_topic() {
    let member = changed("orders-dlt", with_codec("producer"), with_codec("gzip"));
    let [refused, warned] = judged("enforce", &[member]);
    assert_eq!((refused.len(), warned.len()), (1, 0));
    let main = changed(
        "orders",
        with_limit(MAIN),
        BatchSettings {
            compression: Some("zstd".to_owned()),
            ..with_limit(MAIN)
        },
    );
    let [refused, warned] = judged("enforce", &[main]);
    assert_eq!(refused, []);
    assert_eq!(warned, [(0, names(&["orders-dlt", "orders-retry"]))]);
}

#[test]
fn unknown_limits_and_topics_outside_a_family_cause_no_refusal_or_warning() {
    let unknown = changed("orders-dlt", with_limit(NEEDED), BatchSettings::default());
    assert_eq!(judged("enforce", &[unknown]), [vec![], vec![]]);
    let unrelated = changed("payments-dlt", with_limit(NEEDED), with_limit(1));
    assert_eq!(judged("enforce", &[unrelated]), [vec![], vec![]]);
}

fn refusal_text(step: &TopicChange, kind: ConfigRequestKind) -> Option<String> {
    let policy = policy("enforce");
    let verdict = judge(&policy, std::slice::from_ref(step), &aligned);
    let change = ConfigChange {
        name: Arc::clone(&step.topic),
        is_broker: false,
        kind,
        ops: Vec::new(),
    };
    let opened = verdict.refused.get(&0).cloned().unwrap_or_default();
    let id = "0f3a".to_owned();
    refusal(id, Enforcement::Refused, &change, step, &opened, HEADROOM).map(|refusal| refusal.text)
}

#[test]
fn the_refusal_text_states_the_limits_and_the_order_in_which_to_change_them() {
    let step = changed("orders", with_limit(MAIN), with_limit(2 * MAIN));
    let text = refusal_text(&step, ConfigRequestKind::Change).unwrap();
    for part in [
        "with max.message.bytes=2,000,000, the topic would accept batches that are too large for family member \
         orders-dlt, which allows 1,065,536 minus 65,536 of headroom.",
        "First raise max.message.bytes of orders-dlt to 2065536, raise max.message.bytes of orders-retry to 2065536, then \
         repeat this change",
        "[gate=config key=max.message.bytes size_bytes=2000000 limit_bytes=1000000 source=family member=orders-dlt \
         headroom_bytes=65536 topic=orders id=0f3a]",
    ] {
        assert!(text.contains(part), "{part}\n{text}");
    }
}

#[test]
fn the_refusal_advises_lowering_the_main_topic_only_to_a_limit_that_admits_full_batches() {
    let policy = policy("enforce");
    let large = |topic: &str| {
        Some(with_limit(if topic == "orders" {
            2 * MAIN
        } else {
            3 * MAIN
        }))
    };
    let change = ConfigChange {
        name: "orders-dlt".into(),
        is_broker: false,
        kind: ConfigRequestKind::Change,
        ops: Vec::new(),
    };
    // With the first of these, the member's new limit equals the headroom.
    for main_bytes in [0, 34_464, 1_048_575, 1_048_576, 1_048_577] {
        let step = changed(
            "orders-dlt",
            with_limit(3 * MAIN),
            with_limit(main_bytes + HEADROOM),
        );
        let opened = &judge(&policy, std::slice::from_ref(&step), &large).refused[&0];
        let text = refusal(
            "0f3a".to_owned(),
            Enforcement::Refused,
            &change,
            &step,
            opened,
            HEADROOM,
        )
        .unwrap()
        .text;
        let lowering = if main_bytes >= 1_048_576 {
            format!(
                "; or first lower max.message.bytes of orders to {main_bytes}, then repeat this change"
            )
        } else {
            String::new()
        };
        assert!(
            text.contains(&format!(
                "Set max.message.bytes to at least 2065536{lowering}. ["
            )),
            "{text}"
        );
    }
}

#[test]
fn the_refusal_names_segment_bytes_when_that_setting_determines_the_limit() {
    let short = BatchSettings {
        by_segment: true,
        ..with_limit(NEEDED - 1)
    };
    let text = refusal_text(
        &changed("orders-dlt", with_limit(NEEDED), short),
        ConfigRequestKind::Change,
    )
    .unwrap();
    assert!(
        text.contains("segment.bytes=1,065,535 is too small for"),
        "{text}"
    );
    assert!(text.contains("[gate=config key=segment.bytes "), "{text}");
}
