//! Tests that the offloaded partitions of a consumer take turns if a response has room for only one
//! of their values.

use super::{consumer, offloaded_receipts, producer, with_backlog};
use crate::simulation::scenario::claims::{ClaimPlan, ConsumerPlan, Protocol, SCANS};
use crate::simulation::scenario::{KIB, LOGS};
use crate::simulation::scripted::passes;

#[test]
fn a_partition_keeps_its_turn_while_a_plain_backlog_fills_every_second_response() {
    let protocol = Protocol::Fetch {
        version: 17,
        has_session: true,
        partition_max_bytes: 64 * KIB,
    };
    let partitions = vec![(LOGS, 0), (LOGS, 2), (SCANS, 0), (SCANS, 2)];
    let plan = ConsumerPlan {
        partitions,
        max_bytes: 24 * KIB,
        ..consumer(protocol, 2000)
    };
    let mut scenario = with_backlog(ClaimPlan::healthy(120_000), 0, plan);
    scenario.clients[1] = producer((SCANS, 0), 12, &[30_000]);
    scenario.clients.extend([
        producer((SCANS, 2), 12, &[30_000]),
        producer((LOGS, 2), 90, &[6000]),
    ]);
    assert_eq!(offloaded_receipts(&passes(&scenario), 2).len(), 24);
}
