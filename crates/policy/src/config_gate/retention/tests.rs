//! Tests which changes of a topic's retention the `config` gate refuses.

use std::sync::Arc;

use super::RetentionKey::{CleanupPolicy, RetentionMs, SegmentMs};
use super::*;
use crate::config_gate::{Entry, Review};
use crate::facts::BrokerFacts;
use crate::rules::clients::ClientRules;

const DAY_MS: i64 = 86_400_000;
const REFERENCE_STORE: &str = "reference_store: 'file:///b'";

type Op = (RetentionKey, ConfigOp);

fn set(key: RetentionKey, value: impl ToString) -> Op {
    (key, ConfigOp::Set(value.to_string()))
}

fn retention(days: i64) -> Op {
    set(RetentionMs, days * DAY_MS)
}

fn segment(days: i64) -> Op {
    set(SegmentMs, days * DAY_MS)
}

/// Returns a cluster whose topics override only `retention.ms`. If `default_days` is `None`, the
/// broker's default is unknown.
fn cluster(days: i64, default_days: Option<i64>) -> ClusterFacts {
    let topic = |name: &str| {
        let mut topic = TopicFacts::absent(name.into(), false);
        topic.edit().retention = Retention {
            retention_ms: Some(Setting::of(days * DAY_MS, SettingSource::Topic)),
            segment_ms: Some(Setting::of(7 * DAY_MS, SettingSource::Default)),
            cleanup: Cleanup::read("delete").map(|it| Setting::of(it, SettingSource::Default)),
            uses_append_time: None,
        };
        topic
    };
    let broker = BrokerFacts {
        default_retention: Retention {
            retention_ms: default_days
                .map(|days| Setting::of(days * DAY_MS, SettingSource::Default)),
            ..Retention::default()
        },
        ..BrokerFacts::default()
    };
    ClusterFacts {
        topics: ["orders", "orders-dlt", "parked"].map(topic).into(),
        brokers: vec![broker],
        ..ClusterFacts::default()
    }
}

/// Returns the text of the refusal. The topic `parked` can receive the tickets of `orders`.
fn review(
    claim_check: &str,
    cluster: Option<&ClusterFacts>,
    (kind, topic): (ConfigRequestKind, &str),
    ops: &[Op],
) -> Option<String> {
    let policy = crate::testing::policy(&format!(
        "claim_check: {{store: 'file:///a', keys: [{{id: k, secret: '0123456789abcdef0123456789abcdef'}}], {claim_check}}}\n\
         rules: [{{name: r, topics: ['*'], action: offload}}]\n\
         families: {{members: [{{main: orders, dead_letter: [parked], trust_tickets: true}}]}}"
    ));
    let names = ["orders", "orders-dlt", "parked"].map(Arc::<str>::from);
    let entry = Entry {
        change: ConfigChange {
            name: topic.into(),
            is_broker: false,
            kind,
            ops: Vec::new(),
        },
        underneath: None,
        retention_ops: ops.to_vec(),
    };
    let policy = &policy.with_families_among(&names).unwrap();
    let review = Review {
        policy,
        related: policy,
        client: &ClientRules::default(),
        cluster,
        entries: &[(0, entry)].into(),
        next_id: &String::new,
    };
    review.find().0.remove(&0).map(|it| it.refusal.text)
}

const CHANGE: (ConfigRequestKind, &str) = (ConfigRequestKind::Change, "orders");

#[test]
fn a_retention_change_is_refused_if_it_creates_a_shortfall() {
    for (ops, is_refused) in [
        // Objects are kept for 16 days, which covers 8 days of `retention.ms`, 7 of `segment.ms`
        // and a one-day margin.
        (vec![retention(8)], false),
        (vec![retention(9)], true),
        (vec![segment(9)], true),
        (vec![retention(9), segment(6)], false),
        (vec![set(RetentionMs, -1)], true),
        (vec![set(CleanupPolicy, "compact")], true),
        (vec![set(CleanupPolicy, "compact,delete")], true),
        (vec![set(CleanupPolicy, "delete")], false),
        // The broker refuses a value that is not a number.
        (vec![set(RetentionMs, "long")], false),
    ] {
        for claim_check in ["", REFERENCE_STORE] {
            let refusal = review(claim_check, Some(&cluster(7, None)), CHANGE, &ops);
            assert_eq!(refusal.is_some(), is_refused, "{ops:?}");
        }
    }
}

#[test]
fn a_long_retention_may_grow_only_if_the_topic_can_receive_no_ticket_that_expires() {
    for (claim_check, topic, may_grow) in [
        (REFERENCE_STORE, "orders", true),
        (REFERENCE_STORE, "orders-dlt", true),
        (REFERENCE_STORE, "parked", false),
        ("", "orders", true),
        ("", "orders-dlt", false),
        ("", "parked", false),
    ] {
        for (before, after, is_allowed) in [
            (30, 20, true),
            (30, 30, true),
            (30, 31, may_grow),
            (-1, 300, true),
        ] {
            let cluster = cluster(before, None);
            let target = (ConfigRequestKind::Change, topic);
            let refusal = review(claim_check, Some(&cluster), target, &[retention(after)]);
            assert_eq!(
                refusal.is_none(),
                is_allowed,
                "{claim_check} {topic} {before} {after}"
            );
        }
    }
}

#[test]
fn a_removed_override_is_evaluated_as_the_brokers_default() {
    let deletion = [(RetentionMs, ConfigOp::Delete)];
    for (target, ops) in [
        (CHANGE, &deletion[..]),
        ((ConfigRequestKind::Replace, "orders"), &[]),
    ] {
        let refusal = |default_days| review("", Some(&cluster(1, default_days)), target, ops);
        assert_eq!(refusal(Some(8)), None);
        assert!(
            refusal(Some(9))
                .unwrap()
                .contains("would be needed for 17d")
        );
        assert!(refusal(Some(-1)).unwrap().contains("indefinitely"));
        assert!(
            refusal(None)
                .unwrap()
                .contains("Set retention.ms explicitly")
        );
    }
}

#[test]
fn a_key_that_is_inherited_keeps_its_value_whether_it_is_deleted_or_omitted() {
    let cluster = cluster(7, None);
    let deletion = [(SegmentMs, ConfigOp::Delete)];
    assert_eq!(review("", Some(&cluster), CHANGE, &deletion), None);
    let replace = |days| {
        review(
            "",
            Some(&cluster),
            (ConfigRequestKind::Replace, "orders"),
            &[retention(days)],
        )
    };
    assert_eq!([8, 9].map(|days| replace(days).is_some()), [false, true]);
}

#[test]
fn appending_or_subtracting_cleanup_policies_matters_only_if_it_extends_retention() {
    let with = with_cleanup;
    let without = without_cleanup;
    assert_eq!(with("compact").as_deref(), Some("compact,delete"));
    assert_eq!(with("delete, compact").as_deref(), Some("compact,delete"));
    assert_eq!(without("delete").as_deref(), Some(""));
    for harmless in [with("delete"), without("compact"), with("no word of it")] {
        assert_eq!(harmless, None);
    }
}

#[test]
fn a_new_topic_that_cannot_be_read_is_validated_against_the_settings_in_its_request() {
    let create = (ConfigRequestKind::Create, "new");
    for (ops, is_refused) in [
        (vec![retention(15)], false),
        (vec![retention(16)], true),
        (vec![set(CleanupPolicy, "compact")], true),
        (vec![], false),
    ] {
        assert_eq!(
            review("", None, create, &ops).is_some(),
            is_refused,
            "{ops:?}"
        );
        assert_eq!(review("", Some(&cluster(7, Some(30))), create, &ops), None);
    }
}

#[test]
fn a_long_retention_is_refused_unless_the_topic_is_known_to_be_absent() {
    let names = || vec!["orders".to_owned()];
    let hidden = ClusterFacts {
        hidden: names(),
        ..ClusterFacts::default()
    };
    let absent = ClusterFacts {
        absent: names(),
        ..ClusterFacts::default()
    };
    for (cluster, is_refused) in [(Some(&hidden), true), (None, true), (Some(&absent), false)] {
        assert_eq!(
            review("", cluster, CHANGE, &[set(RetentionMs, -1)]).is_some(),
            is_refused,
            "{cluster:?}"
        );
        assert_eq!(review("", cluster, CHANGE, &[retention(7)]), None);
    }
}

#[test]
fn a_new_topic_that_cannot_be_read_may_be_compacted_if_it_gets_no_ticket_that_expires() {
    let denied = ClusterFacts {
        absent: vec!["new".to_owned(), "parked".to_owned()],
        unreadable: vec!["new".to_owned(), "parked".to_owned()],
        ..ClusterFacts::default()
    };
    let compact = [set(CleanupPolicy, "compact")];
    for cluster in [Some(&denied), None] {
        let is_refused = |claim_check, topic| {
            let create = (ConfigRequestKind::Create, topic);
            review(claim_check, cluster, create, &compact).is_some()
        };
        assert!(!is_refused(REFERENCE_STORE, "new"));
        assert!(is_refused(REFERENCE_STORE, "parked"));
        assert!(is_refused("", "new"));
    }
    assert!(review(REFERENCE_STORE, None, CHANGE, &compact).is_some());
}

#[test]
fn an_explicit_deletion_is_refused_if_the_topic_and_the_default_are_unknown() {
    let hidden = ClusterFacts {
        hidden: vec!["orders".to_owned()],
        ..ClusterFacts::default()
    };
    for cluster in [Some(&hidden), None] {
        for key in RetentionKey::ALL {
            let refusal = review("", cluster, CHANGE, &[(*key, ConfigOp::Delete)]).unwrap();
            assert!(
                refusal.contains(&format!("Set {key} explicitly")),
                "{refusal}"
            );
        }
        let replace = (ConfigRequestKind::Replace, "orders");
        assert_eq!(review("", cluster, replace, &[segment(1)]), None);
    }
}
