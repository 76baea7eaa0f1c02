//! Tests that waits for the store and for memory cost a share consumer none of its small records,
//! and repeat none.

use sizegate_protocol::vocabulary::Codec;

use super::{FETCH, READ_AT, SHARE_FETCH, consumer, offloaded_receipts, producer, with_backlog};
use crate::simulation::scenario::claims::{
    ClaimPlan, ConsumerPlan, IMAGES, Protocol, SCANS, StoreFault, StoreFaultKind,
};
use crate::simulation::scenario::{ClientPlan, LOGS, MIB, RequestPlan, Scenario};
use crate::simulation::scripted::passes;

fn slow_store(latency_ms: u64) -> ClaimPlan {
    ClaimPlan {
        store_faults: vec![StoreFault {
            kind: StoreFaultKind::Slow { latency_ms },
            period: READ_AT - 2000..=300_000,
            ticket: None,
        }],
        ..ClaimPlan::healthy(300_000)
    }
}

#[test]
fn a_wait_for_a_value_leaves_a_slow_consumer_enough_of_its_lock() {
    for absence_ms in [14_000, 14_800] {
        let claims = ClaimPlan {
            lock_ms: 15_000,
            ..slow_store(2000)
        };
        let mut scenario = with_backlog(claims, 0, consumer(SHARE_FETCH, absence_ms));
        scenario.clients[1] = producer((SCANS, 0), 6, &[3000, 6000]);
        let history = passes(&scenario);
        let shared = history.claims.shared.iter();
        let plain = shared.filter(|((_, at), _)| !history.claims.tickets.contains_key(at));
        let deliveries = Vec::from_iter(plain.map(|(_, record)| record.deliveries.len()));
        assert!(
            !deliveries.is_empty() && deliveries.iter().all(|count| *count == 1),
            "{deliveries:?}"
        );
    }
}

#[test]
fn a_slow_consumer_receives_withheld_values_with_their_next_delivery() {
    // The values leave the cache 30 s after their read, and the next delivery follows two absences
    // after the first.
    for absence_ms in [20_000, 28_000, 29_800] {
        let claims = ClaimPlan {
            lock_ms: 30_000,
            delivery_limit: 2,
            ..slow_store(3000)
        };
        let mut scenario = with_backlog(claims, 0, consumer(SHARE_FETCH, absence_ms));
        scenario.clients[1] = producer((SCANS, 0), 2, &[3000, 6000]);
        let history = passes(&scenario);
        assert_eq!(offloaded_receipts(&history, 2).len(), 4, "{absence_ms}");
        assert!(history.claims.fallbacks.is_empty(), "{absence_ms}");
    }
}

/// Returns a scenario in which slow reads for other consumers keep the memory for values full. A
/// share consumer leaves after each response. Its offloaded partition has one compressed batch with
/// `count` small records and a ticket.
fn with_full_pool(count: usize, latency_ms: u64) -> Scenario {
    let leaving = ConsumerPlan {
        partitions: vec![(SCANS, 0), (LOGS, 0)],
        reconnects_after: Some(1),
        ..consumer(
            Protocol::ShareFetch {
                group: 0,
                max_records: 500,
                acknowledges_separately: false,
            },
            4000,
        )
    };
    let claims = ClaimPlan {
        delivery_limit: 2,
        ..slow_store(latency_ms)
    };
    let mut scenario = with_backlog(claims, 0, leaving);
    // The consumer leaves once it has received a record, so the plain topic gets a new one for each
    // start.
    scenario.clients[0].requests.truncate(12);
    for (request, at) in scenario.clients[0]
        .requests
        .iter_mut()
        .zip((READ_AT..).step_by(4000))
    {
        request.0 = at;
    }
    let values = Vec::from_iter(std::iter::repeat_n(4000, count).chain([6000]));
    scenario.clients[1] = producer((SCANS, 0), 1, &values);
    if let RequestPlan::Produce(batches) = &mut scenario.clients[1].requests[0].1 {
        (batches[0].codec, batches[0].is_compressible) = (Codec::Zstd, true);
    }
    for partition in [0, 2] {
        scenario
            .clients
            .push(producer((IMAGES, partition), 3, &[11 * MIB]));
        let reader = ConsumerPlan {
            partitions: vec![(IMAGES, partition)],
            ..consumer(FETCH, 0)
        };
        scenario
            .clients
            .push(ClientPlan::consumer(READ_AT - 1000, reader));
    }
    Scenario {
        memory_limit_mib: Some(128),
        ..scenario
    }
}

#[test]
fn small_records_next_to_a_ticket_are_delivered_while_the_memory_for_values_is_full() {
    // The second batch exceeds the reserve, so its response waits for the running reads, but not
    // for the queued ones.
    for (count, latency_ms) in [(100, 7900), (1100, 4000)] {
        let history = passes(&with_full_pool(count, latency_ms));
        assert!(offloaded_receipts(&history, 2).len() >= count, "{count}");
    }
}
