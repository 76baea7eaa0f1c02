//! Tests producers with `acks=0`, which never resend a request that they have written.

use super::*;
use crate::simulation::scenario::ORDERS;

fn without_acks(requests: Vec<RequestPlan>) -> ClientPlan {
    let requests = requests.into_iter().map(|request| (START, request));
    ClientPlan {
        acks: Acks::None,
        ..ClientPlan::healthy(requests.collect())
    }
}

/// Returns a request whose first batch exceeds its topic's own limit.
fn with_batch_above_topic_limit(mut request: RequestPlan) -> RequestPlan {
    if let RequestPlan::Produce(batches) = &mut request {
        (batches[0].topic, batches[0].values) = (ORDERS, vec![1_500_000]);
    }
    request
}

#[test]
fn a_refusal_drops_only_its_own_batch_and_keeps_the_connection() {
    for refused in [with_oversized, with_batch_above_topic_limit] {
        let mut requests = vec![produce(20_000, 2); 40];
        requests[5] = refused(produce(20_000, 2));
        let history = passes(&with_rule("reject", alone(without_acks(requests))));
        assert_eq!(close_reasons(&history, 0), ["client_closed"]);
        assert_eq!(
            (stored_records(&history, 0), history.reported_refusals),
            (790, 1)
        );
    }
}

#[test]
fn a_part_that_the_broker_refuses_costs_no_other_part_of_a_split_request() {
    let request = with_batch_above_topic_limit(produce(18_000_000, 6));
    let mut scenario = with_rule("observe", alone(without_acks(vec![request; 2])));
    (scenario.rules.rules[0].topic, scenario.memory_limit_mib) = (ORDERS, Some(64));
    for is_observing in [true, false] {
        scenario.rules.is_observing = is_observing;
        let history = passes(&scenario);
        assert_eq!(
            (history.attempts.len(), stored_records(&history, 0)),
            (2, 30_000)
        );
    }
}

#[test]
fn a_split_request_for_a_former_leader_ends_its_connection_so_that_the_producer_finds_the_new_one()
{
    let mut producer = without_acks(vec![produce(18_000_000, 6), produce(1000, 1)]);
    producer.requests[1].0 = START + 5000;
    let mut scenario = with_fault(
        FaultKind::MoveLeaders,
        START - 10..=START - 10,
        alone(producer),
    );
    scenario.memory_limit_mib = Some(64);
    let history = passes(&scenario);
    assert_eq!(
        close_reasons(&history, 0),
        ["refused_without_response", "client_closed"]
    );
    assert_eq!(
        (history.attempts.len(), stored_records(&history, 0)),
        (2, 1)
    );
}

#[test]
fn a_permission_check_waits_behind_throttled_requests() {
    let mut requests = vec![produce(50_000, 1); 20];
    requests[16] = with_oversized(produce(50_000, 1));
    let throttled = ClientPlan {
        service: Service::Quota {
            bytes_per_second: 20_000,
        },
        ..without_acks(requests)
    };
    let mut scenario = with_rule("divert", alone(throttled));
    scenario.memory_limit_mib = None;
    assert_eq!(stored_records(&passes(&scenario), 0), 1001);
}
