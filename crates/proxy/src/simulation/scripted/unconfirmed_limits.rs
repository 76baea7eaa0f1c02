//! Tests diverting from a batch with a record above the topic's own limit, while that limit cannot
//! be confirmed.

use sizegate_protocol::vocabulary::Codec;

use super::{alone, client, passes, with_rule};
use crate::simulation::broker::side_topic;
use crate::simulation::history::History;
use crate::simulation::rules::Limits;
use crate::simulation::run::run;
use crate::simulation::scenario::{AUDIT, BatchPlan, Fault, FaultKind, KIB, RequestPlan, Scenario};
use crate::simulation::time::{NEVER, Time};

/// Twice the default `cluster.admin.refresh_interval`.
const TWO_INTERVALS_MS: u64 = 60_000;

/// Returns a scenario in which the limits are read only at the start. At the time `at`, a producer
/// sends 121 records to a topic that accepts 64 KiB, of which one has 90 kB.
fn unconfirmed(codec: Codec, at: Time) -> Scenario {
    let mut values = vec![1000; 120];
    values.insert(100, 90_000);
    let batch = BatchPlan {
        topic: AUDIT,
        partition: 0,
        codec,
        is_compressible: true,
        values,
    };
    let producer = client(at, 1, RequestPlan::Produce(vec![batch]));
    let mut scenario = with_rule("divert", alone(producer));
    let rule = &mut scenario.rules.rules[0];
    rule.topic = AUDIT;
    rule.limits = Limits {
        uncompressed_bytes: Some(100 * KIB),
        ..Limits::default()
    };
    scenario.faults.extend([0, 1].map(|broker| Fault {
        broker,
        kind: FaultKind::NoConfigs,
        period: 1000..=NEVER,
    }));
    scenario
}

/// Returns the number of records in the topic and in its side topic.
fn stored(history: &History) -> [usize; 2] {
    [AUDIT.name.to_owned(), side_topic(AUDIT.name)]
        .map(|topic| history.logs.get(&(topic, 0)).map_or(0, Vec::len))
}

#[test]
fn a_limit_that_was_read_within_two_refresh_intervals_diverts_the_record() {
    // With gzip, only the stored record is too large.
    for codec in [Codec::None, Codec::Gzip] {
        let history = passes(&unconfirmed(codec, TWO_INTERVALS_MS - 500));
        assert_eq!(history.batches[0].error_code, Some(0), "{codec}");
        assert_eq!(stored(&history), [120, 1], "{codec}");
    }
}

#[test]
fn an_older_limit_diverts_nothing_because_it_may_have_been_raised() {
    let history = run(&unconfirmed(Codec::None, TWO_INTERVALS_MS + 500));
    assert_eq!(stored(&history), [100, 0]);
}
