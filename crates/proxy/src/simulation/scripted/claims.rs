//! Builds the scenarios with a claim check. Their producers have finished before their consumers
//! connect.

mod absences;
mod damaged_values;
mod lifetimes;
mod locks;
mod turns;

use sizegate_protocol::vocabulary::Codec;

use super::client;
use crate::simulation::history::History;
use crate::simulation::history::claims::Receipt;
use crate::simulation::rules::Rules;
use crate::simulation::scenario::claims::{ClaimPlan, ConsumerPlan, OFFLOAD, Protocol, SCANS};
use crate::simulation::scenario::{
    BatchPlan, ClientPlan, KIB, LOGS, MIB, RequestPlan, Scenario, Topic,
};
use crate::simulation::time::Time;

/// The time at which most consumers connect.
const READ_AT: Time = 12_000;

/// A response has room for three batches of either topic.
const FETCH: Protocol = Protocol::Fetch {
    version: 17,
    has_session: true,
    partition_max_bytes: 20 * KIB,
};
const SHARE_FETCH: Protocol = Protocol::ShareFetch {
    group: 0,
    max_records: 4,
    acknowledges_separately: false,
};

/// Returns a producer that sends `count` batches with values of these sizes.
fn producer((topic, partition): (Topic, usize), count: usize, values: &[usize]) -> ClientPlan {
    let batch = BatchPlan {
        topic,
        partition,
        codec: Codec::None,
        is_compressible: false,
        values: values.to_vec(),
    };
    client(super::START, count, RequestPlan::Produce(vec![batch]))
}

/// Returns a consumer of the plain topic and of one offloaded partition.
fn consumer(protocol: Protocol, absence_ms: u64) -> ConsumerPlan {
    ConsumerPlan {
        partitions: vec![(LOGS, 0), (SCANS, 0)],
        protocol,
        max_bytes: 50 * MIB,
        absences_ms: vec![absence_ms],
        reconnects_after: None,
    }
}

/// Returns a scenario with a plain backlog, `values` offloaded values, and then a consumer.
fn with_backlog(claims: ClaimPlan, values: usize, consumer: ConsumerPlan) -> Scenario {
    Scenario {
        rules: Rules::offloading(OFFLOAD),
        clients: vec![
            producer((LOGS, 0), 90, &[6000]),
            producer((SCANS, 0), values, &[6000]),
            ClientPlan::consumer(READ_AT, consumer),
        ],
        claims: Some(claims),
        ..Scenario::sidecar()
    }
}

/// Returns the time and the content with which a client has received each offset of the offloaded
/// topic.
fn offloaded_receipts(history: &History, client: usize) -> Vec<(Time, Receipt)> {
    let polls = history
        .claims
        .polls
        .iter()
        .map(|(id, poll)| (&history.attempts[*id], poll));
    let receipts = polls
        .filter(|(attempt, _)| attempt.client == client)
        .flat_map(|(attempt, poll)| {
            let offloaded = poll
                .receipts
                .iter()
                .filter(|(position, _)| position.partition.0 == SCANS.name);
            offloaded.map(|(_, receipt)| (attempt.answered_at, *receipt))
        });
    receipts.collect()
}
