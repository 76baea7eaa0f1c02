//! Tests the reasons and the changes that a review returns.

use sizegate_policy::facts::{ClusterFacts, TopicFacts};
use sizegate_protocol::vocabulary::{Action, Gate};

use super::{Change, Difference, Key, Reason, Review, Setting};
use crate::testing::config;

/// Returns a file whose only rule gives the topic `orders` these keys.
fn rule(keys: &str) -> String {
    let secret = "ab".repeat(20);
    format!(
        "claim_check:\n  store: file:///claims\n  keys: [{{id: k, secret: {secret}}}]\n\
         rules: [{{name: r, topics: [orders], {keys}}}]\n"
    )
}

/// Passes the only difference for `orders` to `inspect`.
fn review<T>(old: &str, new: &str, inspect: impl FnOnce(&Difference<'_>) -> T) -> T {
    let old = config(old);
    let new = config(new);
    let topics = ["orders", "orders-dlt"].map(|name| TopicFacts::absent(name.into(), false));
    let facts = ClusterFacts {
        topics: topics.into(),
        ..ClusterFacts::default()
    };
    let review = Review::new(&old, &new, &facts, &[]).unwrap();
    let differences = review.differences("orders");
    assert_eq!(differences.len(), 1, "{differences:?}");
    inspect(&differences[0])
}

fn reasons(old: &str, new: &str) -> Vec<Reason> {
    review(old, new, |difference| difference.reasons.clone())
}

#[test]
fn a_stricter_key_has_its_reason_and_the_reverse_change_has_none() {
    for (old, new, reason) in [
        (
            "limits: {key_bytes: 100}",
            "limits: {key_bytes: 99}",
            Reason::LowerLimit(Gate::Key),
        ),
        (
            "limits: {ratio: 2.5}",
            "limits: {ratio: 2.25}",
            Reason::LowerLimit(Gate::Ratio),
        ),
        (
            "action: observe",
            "action: reject",
            Reason::ActionEnds(Action::Observe),
        ),
        (
            "action: offload",
            "action: offload, offload: {max_bytes: 5MB}",
            Reason::LowerOffloadMaximum,
        ),
        (
            "action: offload, limits: {headers_bytes: 4KB}, offload: {above: 9KB}",
            "action: offload, limits: {headers_bytes: 4KB}, offload: {above: 8KB}",
            Reason::TicketHeader,
        ),
        (
            "action: offload, offload: {on_store_failure: inline_if_fits}",
            "action: offload, offload: {on_store_failure: refuse}",
            Reason::RefusesOnStoreFailure,
        ),
        (
            "action: divert, divert: {placeholder: gone}",
            "action: divert, divert: {placeholder: none}",
            Reason::PlaceholderRemoved,
        ),
        (
            "codecs: {allow: [lz4], above: 2KB}",
            "codecs: {allow: [lz4], above: 1KB}",
            Reason::NarrowerCodecs,
        ),
        (
            "topic_config: {compression_type: [lz4, zstd]}",
            "topic_config: {compression_type: [lz4]}",
            Reason::NarrowerTopicConfig,
        ),
    ] {
        assert_eq!(reasons(&rule(old), &rule(new)), [reason], "{new}");
        assert_eq!(reasons(&rule(new), &rule(old)), [], "{old}");
    }
}

#[test]
fn every_reason_that_applies_is_returned() {
    assert_eq!(
        reasons(
            &rule("action: offload"),
            &rule("action: redeem, limits: {batch_bytes: 1MB}")
        ),
        [
            Reason::LowerLimit(Gate::Batch),
            Reason::LowerTotal(Gate::Batch),
            Reason::ActionEnds(Action::Offload),
            Reason::OffloadingEnds,
        ]
    );
}

#[test]
fn only_the_frame_is_stricter_for_an_observed_topic() {
    let old = rule("action: observe");
    let new = rule("action: observe, limits: {key_bytes: 99}") + "listener: {frame_bytes: 8MiB}";
    assert_eq!(reasons(&old, &new), [Reason::LowerFrame]);
}

#[test]
fn a_shorter_retention_is_stricter_while_the_topics_settings_are_unknown() {
    let file = |retention: &str| {
        rule("action: offload").replace("  store:", &format!("  retention: {retention}\n  store:"))
    };
    assert_eq!(
        reasons(&file("30d"), &file("20d")),
        [Reason::ObjectsExpireTooSoon]
    );
}

#[test]
fn a_new_member_is_stricter_unless_every_accepted_record_fits_kafkas_default() {
    let family = "families: {members: [{main: orders, dead_letter: [orders-dlt], \
                  writer_max_request_size: none}]}";
    let unlimited = rule("action: reject");
    assert_eq!(
        reasons(&unlimited, &format!("{unlimited}{family}")),
        [Reason::MemberTooSmall]
    );
    let limited = rule("limits: {record_bytes: 64KiB}");
    review(&limited, &format!("{limited}{family}"), |difference| {
        assert_eq!(difference.reasons, []);
        assert!(difference.assumes_member_limits);
    });
}

#[test]
fn sizes_are_compared_exactly() {
    // An `f64` cannot tell these two apart.
    let new_bytes = 1_u64 << 53;
    let old_bytes = new_bytes + 1;
    let file = |bytes| rule(&format!("limits: {{key_bytes: {bytes}}}"));
    review(&file(old_bytes), &file(new_bytes), |difference| {
        let change = Change {
            key: Key::Limit(Gate::Key),
            old: Some(Setting::Number(old_bytes)),
            new: Some(Setting::Number(new_bytes)),
        };
        assert_eq!(difference.changes, [change]);
        assert!(difference.is_stricter());
    });
}
