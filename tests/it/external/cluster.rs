//! Tests the control plane against a real Kafka cluster: limits and their sources, changes,
//! lookups, per-broker defaults and outages.

use std::assert_matches;
use std::time::Duration;

use sizegate_cluster::{LimitsError, Lookup};
use sizegate_policy::settings::{Setting, SettingSource};
use sizegate_protocol::vocabulary::{Codec, CompressionType, LimitSource};
use sizegate_test_support::{
    HANG_TIMEOUT, KAFKA_VERSIONS, Kafka, KafkaOptions, LATEST_KAFKA, eventually,
};
use uuid::Uuid;

use crate::external::control_plane::Running;

/// The age up to which a cached limit counts as known.
const MAX_CACHE_AGE: Duration = Duration::from_mins(1);
/// A refresh interval that is longer than the test, so that only an on-demand lookup can observe a
/// change.
const NO_REFRESH: (&str, &str) = ("CLUSTER__ADMIN__REFRESH_INTERVAL", "1h");

#[test]
fn limits_come_with_their_sources() {
    for version in KAFKA_VERSIONS {
        let kafka = Kafka::shared(version);
        let plain = kafka.topic("plain", 3, &[]);
        let own = kafka.topic(
            "own",
            1,
            &[("max.message.bytes", "65536"), ("compression.type", "zstd")],
        );
        let segment = kafka.topic(
            "segment",
            1,
            &[
                ("max.message.bytes", "2097152"),
                ("segment.bytes", "1048576"),
            ],
        );
        let running = Running::start(&kafka.bootstrap(), &[]).up();
        let of = |topic: &sizegate_test_support::Topic| {
            let found = running.find(&topic.name);
            assert_eq!(found.id, topic.id);
            let limits = running.read(&found, 1).unwrap();
            assert_eq!(found.batch_limit(), limits.batch_limit());
            (found, limits)
        };

        let (topic, limits) = of(&plain);
        assert_eq!(topic.partitions(), Some(3));
        assert_eq!(limits.batch_limit(), Some((1_048_588, LimitSource::Broker)));
        assert_eq!(limits.compression(), Some(CompressionType::Producer));
        let decompressed =
            (version == LATEST_KAFKA).then(|| Setting::of(2_147_483_639, SettingSource::Default));
        assert_eq!(
            limits.max_decompressed_message_bytes, decompressed,
            "{version}"
        );

        let (_, limits) = of(&own);
        assert_eq!(limits.batch_limit(), Some((65_536, LimitSource::Topic)));
        assert_eq!(
            limits.compression(),
            Some(CompressionType::Stored(Codec::Zstd))
        );

        let (_, limits) = of(&segment);
        assert_eq!(
            limits.batch_limit(),
            Some((1_048_576, LimitSource::Segment))
        );
        let declared = limits.max_message_bytes.as_ref().unwrap();
        assert_eq!(
            (declared.value(), declared.source()),
            (2_097_152, SettingSource::Topic)
        );
    }
}

#[test]
fn a_changed_limit_is_picked_up_on_demand_and_by_the_periodic_refresh() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let name = kafka.topic("changes", 1, &[]).name;
    let running = Running::start(&kafka.bootstrap(), &[NO_REFRESH]).up();
    let refreshing = Running::start(&kafka.bootstrap(), &[]).up();
    let topic = running.find(&name);
    // The last limit exceeds the default `segment.bytes` of 1 GiB, so the segment size becomes the
    // effective limit.
    for (limit, in_force) in [
        (0, (0, LimitSource::Topic)),
        (1_000, (1_000, LimitSource::Topic)),
        (2_147_483_647, (1 << 30, LimitSource::Segment)),
    ] {
        kafka.alter_topic_config(&name, &[("max.message.bytes", Some(&limit.to_string()))]);
        // Poll, because the broker acknowledges a config change shortly before it applies it.
        eventually(HANG_TIMEOUT, "an on-demand read sees the new limit", || {
            (running.read(&topic, 1).unwrap().batch_limit()? == in_force).then_some(())
        });
        assert_eq!(topic.batch_limit(), Some(in_force));
        let refreshed = refreshing.find(&name);
        eventually(HANG_TIMEOUT, "a refresh sees the new limit", || {
            (refreshed.batch_limit()? == in_force).then_some(())
        });
    }
    kafka.alter_topic_config(&name, &[("max.message.bytes", None)]);
    eventually(HANG_TIMEOUT, "the broker's default applies again", || {
        (running.read(&topic, 1).unwrap().batch_limit()? == (1_048_588, LimitSource::Broker))
            .then_some(())
    });
}

#[test]
fn a_topic_is_found_by_its_id_before_a_refresh_saw_it() {
    for version in KAFKA_VERSIONS {
        let kafka = Kafka::shared(version);
        let running = Running::start(&kafka.bootstrap(), &[NO_REFRESH]).up();
        let young = kafka.topic("young", 2, &[("max.message.bytes", "777")]);
        let Lookup::Found(topic) = running.look_up_id(young.id) else {
            panic!("not found")
        };
        assert_eq!((&*topic.name, topic.partitions()), (&*young.name, Some(2)));
        assert_eq!(topic.batch_limit(), Some((777, LimitSource::Topic)));
        assert_matches!(running.look_up_id(Uuid::new_v4()), Lookup::Absent);
        assert_matches!(running.look_up("no-such-topic"), Lookup::Absent);
        assert_matches!(running.look_up("not a topic's name"), Lookup::Absent);
    }
}

#[test]
fn a_deleted_topic_is_evicted_and_a_recreated_one_has_a_new_id() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let name = kafka.topic("again", 1, &[]).name;
    let running = Running::start(&kafka.bootstrap(), &[]).up();
    let first = running.find(&name);
    kafka.delete_topic(&name);
    eventually(HANG_TIMEOUT, "the topic is evicted", || {
        running.cluster.topic(&name).is_none().then_some(())
    });
    assert!(first.is_retired());
    kafka.create_topic(&name, 1, 1, &[]);
    let second = eventually(HANG_TIMEOUT, "the recreated topic is found", || {
        running.cluster.topic(&name)
    });
    assert_ne!(first.id, second.id);
    assert!(!second.is_retired());
    assert_matches!(running.look_up_id(first.id), Lookup::Absent);
}

#[test]
fn default_limits_are_tracked_per_broker() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::nodes(2));
    let name = kafka.create_topic("inherits", 2, 2, &[]).name;
    let running = Running::start(&kafka.bootstrap(), &[NO_REFRESH]).up();
    let topic = running.find(&name);
    // Poll, because a broker acknowledges a config change before it applies it.
    let becomes = |node_id, limit| {
        eventually(HANG_TIMEOUT, "the broker reports the new default", || {
            let found = running.read(&topic, node_id).ok()?.batch_limit()?;
            (found == (limit, LimitSource::Broker)).then_some(())
        });
    };
    kafka.alter_broker_config("", &[("message.max.bytes", Some("900000"))]);
    becomes(1, 900_000);
    becomes(2, 900_000);
    // A per-broker config change must be sent to that broker.
    sizegate_test_support::admin::alter_broker_config(
        &kafka.node(2),
        "2",
        &[("message.max.bytes", Some("800000"))],
    );
    becomes(2, 800_000);
    becomes(1, 900_000);
    // Each broker's limit is cached separately, so no further request is needed.
    for (node_id, limit) in [(1, 900_000), (2, 800_000)] {
        let known = running
            .cluster
            .known_limits(&topic, Some(node_id), MAX_CACHE_AGE)
            .unwrap();
        assert_eq!(known.batch_limit(), Some((limit, LimitSource::Broker)));
    }
}

#[test]
fn cached_limits_survive_a_broker_outage_and_the_control_plane_reconnects() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default().apart([1]));
    let name = kafka.topic("orders", 1, &[]).name;
    let running = Running::start(&kafka.bootstrap(), &[]).up();
    let topic = running.find(&name);
    kafka.kill(1);
    let error = running.error();
    assert!(error.contains(&kafka.bootstrap()), "{error}");
    assert!(!running.cluster.status().is_up);
    assert_eq!(topic.batch_limit(), Some((1_048_588, LimitSource::Broker)));
    assert_eq!(running.read_once(&topic, 1), Err(LimitsError::Unreachable));
    let another = running.wait(running.cluster.find_topic("another"));
    assert_matches!(another, Lookup::Unreachable);
    kafka.restart(1);
    let running = running.up();
    assert!(running.cluster.is_reached());
    assert!(!topic.is_retired());
    assert!(running.read(&topic, 1).is_ok());
}
