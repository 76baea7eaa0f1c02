//! Tests large records for topics that outlive the objects, or whose settings are slow or unread.

use sizegate_protocol::error_code::{MESSAGE_TOO_LARGE, NOT_ENOUGH_REPLICAS};
use sizegate_protocol::vocabulary::Codec;

use super::producer;
use crate::simulation::history::History;
use crate::simulation::rules::{Limits, Rule, Rules};
use crate::simulation::run::run;
use crate::simulation::scenario::claims::{ClaimPlan, OFFLOAD, SCANS};
use crate::simulation::scenario::lifetimes::{
    DEAD_LETTERS, FamilyPlan, HEADROOM_BYTES, LifetimePlan, OVERSIZED_LOGS, PARKED, Retention,
    TopicSettings,
};
use crate::simulation::scenario::{
    BatchPlan, ClientPlan, Fault, FaultKind, KIB, LOGS, PARTITIONS, RequestPlan, Scenario, Topic,
};
use crate::simulation::scripted::{START, client, passes};
use crate::simulation::time::Time;

const MONTH: TopicSettings = TopicSettings::of(Retention::Days(30));
const COMPACTED: TopicSettings = TopicSettings::of(Retention::Compacted);

/// Returns a scenario in which [`LOGS`] diverts records above 32 KiB, and the other topics offload
/// them.
fn scenario(client: ClientPlan, special: &[(Topic, TopicSettings)]) -> Scenario {
    let rule = |(topic, action)| Rule {
        topic,
        limits: Limits {
            record_bytes: Some(32 * KIB),
            ..Limits::default()
        },
        codecs: None,
        action,
    };
    let actions = [
        (SCANS, OFFLOAD),
        (DEAD_LETTERS, OFFLOAD),
        (PARKED, OFFLOAD),
        (LOGS, "divert"),
    ];
    let others = [DEAD_LETTERS, PARKED, OVERSIZED_LOGS].map(|it| (it, TopicSettings::DEFAULT));
    Scenario {
        rules: Rules {
            rules: actions.map(rule).into(),
            ..Rules::default()
        },
        clients: vec![client],
        claims: Some(ClaimPlan::healthy(60_000)),
        lifetimes: LifetimePlan {
            topics: [special, &others].concat(),
            ..LifetimePlan::default()
        },
        ..Scenario::sidecar()
    }
}

fn one_value(topic: Topic, bytes: usize) -> ClientPlan {
    producer((topic, 0), 1, &[bytes])
}

fn with_member(member: Topic, mut scenario: Scenario) -> Scenario {
    scenario.lifetimes.family = Some(FamilyPlan {
        member,
        trusts_tickets: false,
    });
    scenario
}

fn with_configs(kind: FaultKind, from: Time, to: Time, mut scenario: Scenario) -> Scenario {
    scenario.faults.extend([0, 1].map(|broker| Fault {
        broker,
        kind,
        period: from..=to,
    }));
    scenario
}

/// Returns the final error code of the only batch, and the number of tickets.
fn result(history: &History) -> (Option<i16>, usize) {
    (history.batches[0].error_code, history.claims.tickets.len())
}

#[test]
fn a_detected_member_that_outlives_the_objects_stores_its_original_from_the_start() {
    for at in [0, START] {
        let request = one_value(DEAD_LETTERS, 100_000).requests.remove(0).1;
        let history = passes(&scenario(client(at, 1, request), &[(DEAD_LETTERS, MONTH)]));
        assert_eq!(result(&history), (Some(0), 0), "{at}");
    }
}

#[test]
fn a_declared_member_with_its_own_rule_offloads_only_what_its_broker_would_refuse() {
    // The batch's header and the record's framing take 72 bytes.
    let fitting_bytes = PARKED.max_message_bytes - 72;
    for (bytes, tickets) in [(fitting_bytes, 0), (fitting_bytes + 1, 1)] {
        let scenario = scenario(one_value(PARKED, bytes), &[(PARKED, MONTH)]);
        let history = passes(&with_member(PARKED, scenario));
        assert_eq!(result(&history), (Some(0), tickets), "{bytes}");
    }
}

#[test]
fn a_main_topic_offloads_the_values_that_its_outliving_member_can_store() {
    let fitting_bytes = PARKED.max_message_bytes - HEADROOM_BYTES - 72;
    for (bytes, expected) in [
        (fitting_bytes, (Some(0), 1)),
        (fitting_bytes + 1, (Some(MESSAGE_TOO_LARGE), 0)),
    ] {
        let scenario = scenario(one_value(SCANS, bytes), &[(PARKED, MONTH)]);
        assert_eq!(result(&passes(&with_member(PARKED, scenario))), expected);
    }
}

#[test]
fn a_large_record_waits_until_the_settings_show_compaction() {
    for (topic, compacted) in [(SCANS, SCANS), (LOGS, LOGS), (LOGS, OVERSIZED_LOGS)] {
        let scenario = scenario(one_value(topic, 100_000), &[(compacted, COMPACTED)]);
        let history = passes(&with_configs(FaultKind::NoConfigs, 0, 6000, scenario));
        let first = &history.errors[0];
        assert_eq!(first.code, NOT_ENOUGH_REPLICAS);
        let words = format!("the settings of {}", topic.name);
        assert!(first.message.contains(&words), "{}", first.message);
        assert_eq!(result(&history), (Some(MESSAGE_TOO_LARGE), 0));
    }
}

#[test]
fn a_request_waits_for_slow_settings_once() {
    for (topic, max_ms) in [(SCANS, 600), (LOGS, 3600)] {
        let batches = (0..PARTITIONS).step_by(2).map(|partition| BatchPlan {
            topic,
            partition,
            codec: Codec::None,
            is_compressible: false,
            values: vec![40_000],
        });
        // The first request lets the topic's marker be written.
        let request = RequestPlan::Produce(batches.collect());
        let client = ClientPlan::healthy(vec![(START, request.clone()), (12_000, request)]);
        let slow = FaultKind::SlowConfigs { delay_ms: 3000 };
        let history = passes(&with_configs(slow, 10_000, 60_000, scenario(client, &[])));
        let last = history.attempts.last().unwrap();
        assert!(history.errors.is_empty(), "{:?}", history.errors);
        assert!(last.answered_at - last.started_at < max_ms, "{last:?}");
    }
}

#[test]
fn only_the_first_connections_wait_for_the_families_of_a_slow_replica() {
    // A Produce request would also wait for its topic's limit.
    let joining = |at| client(at, 1, RequestPlan::JoinGroup { held_ms: 0 });
    let mut scenario = with_member(PARKED, scenario(joining(100), &[]));
    scenario.clients.extend([joining(1100), joining(2200)]);
    let slow = FaultKind::SlowConfigs { delay_ms: 20_000 };
    let history = run(&with_configs(slow, 0, 60_000, scenario));
    let answered = Vec::from_iter(history.attempts.iter().map(|it| it.answered_at));
    assert_eq!(answered.len(), 3);
    assert!(
        answered.iter().all(|at| (2000..2500).contains(at)),
        "{answered:?}"
    );
}
