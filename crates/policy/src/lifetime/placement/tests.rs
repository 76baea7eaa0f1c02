//! Tests each cell of the reference's table "Topics that outlive their objects".

use super::SettingsLookup::{Absent, Denied, Known, Unread};
use super::*;
use crate::settings::{Cleanup, Retention, Setting, SettingSource, TopicSettings};
use crate::testing::policy;

const DAY_MS: i64 = 86_400_000;
const AGE: Placement = Placement::Store(StoreKind::Age);
const REFERENCE: Placement = Placement::Store(StoreKind::Reference);
const DECLARED: &str = "{main: orders, dead_letter: [parked]}";
const TRUSTING: &str = "{main: orders, dead_letter: [parked], trust_tickets: true}";
const TOPICS: [&str; 4] = ["orders", "orders-dlt", "parked", "lone.dlq"];

fn settings(retention_ms: i64, compacts: bool) -> Arc<TopicSettings> {
    let deletes = true;
    let source = SettingSource::Topic;
    Arc::new(TopicSettings {
        retention: Retention {
            retention_ms: Some(Setting::of(retention_ms, source)),
            segment_ms: Some(Setting::of(7 * DAY_MS, source)),
            cleanup: Some(Setting::of(Cleanup { deletes, compacts }, source)),
            uses_append_time: None,
        },
        max_message_bytes: Some(Setting::of(1_000_000, source)),
        ..TopicSettings::default()
    })
}

fn days(days: i64) -> SettingsLookup {
    Known(settings(days * DAY_MS, false))
}

fn compacted() -> SettingsLookup {
    Known(settings(1, true))
}

fn limited(topic: &str, room_bytes: Option<u64>) -> Placement {
    let topic = topic.into();
    Placement::Limited(Outliving {
        topic,
        room_bytes,
        is_forever: false,
    })
}

/// Compiles a policy that offloads every topic, with and then without a reference store.
fn policies(family: &str, topics: &[&str]) -> [Policy; 2] {
    ["reference_store: 'file:///b'", ""].map(|reference| {
        let policy = policy(&format!(
            "claim_check: {{store: 'file:///a', keys: [{{id: k, secret: '0123456789abcdef0123456789abcdef'}}], {reference}}}\n\
             rules: [{{name: r, topics: ['*'], action: offload}}]\n\
             families: {{headroom: 1000, members: [{family}]}}"
        ));
        let names = Vec::from_iter(topics.iter().copied().map(Arc::<str>::from));
        policy.with_families_among(&names).unwrap_or(policy)
    })
}

/// Returns a row of the table. Every topic except `special` has Kafka's default settings.
fn row(family: &str, topic: &str, (special, lookup): (&str, SettingsLookup)) -> [Placement; 2] {
    let settings_of = |name: &str| {
        if name == special {
            lookup.clone()
        } else {
            days(7)
        }
    };
    policies(family, &TOPICS).map(
        |policy| match policy.placement(topic, settings_of).unwrap() {
            Placement::Limited(it) => limited(&it.topic, it.room_bytes),
            other => other,
        },
    )
}

#[test]
fn a_longer_retention_is_advised_only_if_one_can_be_enough() {
    let [_, policy] = policies("", &TOPICS);
    for (lookup, is_advised) in [
        (days(30), true),
        (compacted(), false),
        (Known(settings(-1, false)), false),
    ] {
        let Some(Placement::Limited(it)) = policy.placement("orders", |_| lookup.clone()) else {
            panic!("{lookup:?}")
        };
        let advice = crate::refusal::not_offloaded("orders", &it);
        assert!(advice.contains("claim_check.reference_store"));
        assert_eq!(
            advice.contains("claim_check.retention"),
            is_advised,
            "{advice}"
        );
    }
}

#[test]
fn values_expire_only_if_the_store_outlasts_the_retention_a_segment_and_a_day() {
    for (lookup, outlives) in [
        (Known(settings(8 * DAY_MS - 1, false)), false),
        (days(8), false),
        (Known(settings(8 * DAY_MS + 1, false)), true),
        (Known(settings(-1, false)), true),
        (compacted(), true),
        (compacted().denied(), true),
    ] {
        let expected = if outlives {
            [REFERENCE, limited("orders", None)]
        } else {
            [AGE, AGE]
        };
        assert_eq!(
            row("", "orders", ("orders", lookup.clone())),
            expected,
            "{lookup:?}"
        );
    }
}

#[test]
fn an_outliving_member_is_a_last_resort_unless_it_is_compacted_and_only_detected() {
    for (topic, lookup, is_member) in [
        ("orders-dlt", days(30), true),
        ("orders-dlt", compacted(), false),
        ("parked", days(30), true),
        ("parked", compacted(), true),
        ("lone.dlq", days(30), false),
    ] {
        let without = if is_member {
            Placement::LastResort(topic.into())
        } else {
            limited(topic, None)
        };
        assert_eq!(
            row(DECLARED, topic, (topic, lookup.clone())),
            [REFERENCE, without]
        );
    }
}

#[test]
fn only_a_declared_member_that_outlives_the_objects_limits_its_main_topic() {
    let room = limited("parked", Some(1_000_000 - 1000 - 61));
    assert_eq!(row(DECLARED, "orders", ("parked", days(30))), [AGE, room]);
    assert_eq!(
        row(DECLARED, "orders", ("orders-dlt", days(30))),
        [AGE, AGE]
    );
    assert_eq!(
        row(TRUSTING, "orders", ("parked", days(30))),
        [REFERENCE, limited("parked", None)]
    );
}

#[test]
fn a_member_is_never_limited_by_its_own_members() {
    let chain = |family: &str| format!("{{main: lone.dlq, retry: [orders]}}, {family}");
    let special = ("parked", days(30));
    assert_eq!(row(&chain(DECLARED), "orders", special.clone()), [AGE, AGE]);
    assert_eq!(
        row(&chain(TRUSTING), "orders", special),
        [REFERENCE, Placement::LastResort("parked".into())]
    );
}

#[test]
fn denied_and_unreported_settings_choose_the_reference_store_if_there_is_one() {
    for lookup in [Denied(None), days(7).denied(), Known(Arc::default())] {
        assert_eq!(
            row("", "orders", ("orders", lookup.clone())),
            [REFERENCE, AGE]
        );
        assert_eq!(
            row(TRUSTING, "orders", ("parked", lookup.clone())),
            [REFERENCE, AGE]
        );
        assert_eq!(
            row(DECLARED, "orders", ("parked", lookup.clone())),
            [AGE, AGE]
        );
    }
}

#[test]
fn unread_settings_postpone_a_batch_unless_an_error_would_drop_it() {
    let postponed = |topic: &str| Placement::Postponed(topic.into());
    assert_eq!(
        row("", "orders", ("orders", Unread)),
        [REFERENCE, postponed("orders")]
    );
    assert_eq!(
        row(TRUSTING, "orders", ("parked", Unread)),
        [REFERENCE, postponed("parked")]
    );
    assert_eq!(
        row(DECLARED, "orders", ("parked", Unread)),
        [AGE, postponed("parked")]
    );
    // This policy has seen no topic, and so knows no family.
    let [_, policy] = policies(DECLARED, &[]);
    for topic in TOPICS {
        let offload = policy.for_topic(topic).offload.unwrap();
        let placement =
            |client_waits| policy.placement_under(&offload, topic, client_waits, |_| Unread);
        assert_eq!(placement(true) == AGE, topic != "orders", "{topic}");
        assert_eq!(placement(false), AGE);
    }
}

#[test]
fn an_unlisted_member_counts_only_if_it_is_hidden_and_there_is_a_reference_store() {
    for (lookup, with_store) in [
        (Absent, AGE),
        (Denied(None), REFERENCE),
        (Unread, REFERENCE),
    ] {
        let settings_of = |name: &str| {
            if name == "parked" {
                lookup.clone()
            } else {
                days(7)
            }
        };
        let placements =
            policies(TRUSTING, &["orders"]).map(|it| it.placement("orders", settings_of).unwrap());
        assert_eq!(placements, [with_store, AGE]);
    }
}

#[test]
fn a_topic_named_errors_with_a_member_of_its_own_is_placed_like_an_ordinary_topic() {
    const CHAIN: [&str; 3] = ["tasks", "tasks-errors", "tasks-errors-dlq"];
    let last_resort = |topic: &str| Placement::LastResort(topic.into());
    let declared = "{main: tasks, dead_letter: [tasks-errors]}";
    for (family, topics, topic, expected) in [
        (
            "",
            &CHAIN[..],
            "tasks-errors",
            limited("tasks-errors", None),
        ),
        (
            "",
            &CHAIN,
            "tasks-errors-dlq",
            last_resort("tasks-errors-dlq"),
        ),
        ("", &CHAIN[..2], "tasks-errors", last_resort("tasks-errors")),
        (
            declared,
            &CHAIN,
            "tasks-errors",
            last_resort("tasks-errors"),
        ),
        (
            "",
            &["a", "a-retry", "a-retry-dlq"],
            "a-retry",
            last_resort("a-retry"),
        ),
    ] {
        let [_, policy] = policies(family, topics);
        let is_ordinary = matches!(expected, Placement::Limited(_));
        assert_eq!(policy.placement(topic, |_| days(90)), Some(expected));
        assert_eq!(policy.can_wait_for_settings(topic, true), is_ordinary);
    }
}

#[test]
fn a_declared_member_is_placed_as_one_before_it_is_listed() {
    let [_, policy] = policies("{main: orders, dead_letter: ['parked-*']}", &[]);
    let placement = |lookup: SettingsLookup| policy.placement("parked-1", |_| lookup.clone());
    assert_eq!(placement(Unread), Some(AGE));
    assert_eq!(
        placement(days(30)),
        Some(Placement::LastResort("parked-1".into()))
    );
}
