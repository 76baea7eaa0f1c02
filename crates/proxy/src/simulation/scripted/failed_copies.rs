//! Tests diverting while the side topic's leader stores each copy and answers with an error anyway.

use super::{
    START, alone, client, passes, produce, sidecar, stored_records, with_oversized, with_rule,
};
use crate::simulation::scenario::{
    ClientPlan, ERRORS_AFTER_APPEND, Exit, Fault, FaultKind, Habit, Scenario,
};
use crate::simulation::time::Time;

/// Returns a client that sends one small and one oversized record at time `at`.
fn diverted(at: Time) -> ClientPlan {
    client(at, 1, with_oversized(produce(1000, 1)))
}

fn with_errors(code: i16, until: Time, mut scenario: Scenario) -> Scenario {
    scenario.faults.push(Fault {
        broker: 1,
        kind: FaultKind::ErrorsAfterAppend { code },
        period: START..=until,
    });
    with_rule("divert", scenario)
}

#[test]
fn a_copy_after_an_expired_one_is_not_taken_for_its_duplicate() {
    for code in ERRORS_AFTER_APPEND {
        let abandoned = ClientPlan {
            habit: Habit::Vanish {
                at: START + 500,
                exit: Exit::Close,
            },
            ..diverted(START)
        };
        let scenario = sidecar(1, abandoned, diverted(START + 45_000));
        let history = passes(&with_errors(code, START + 40_000, scenario));
        let stored = [0, 1].map(|client| stored_records(&history, client));
        assert_eq!(stored, [1, 2], "error {code}");
    }
}

#[test]
fn a_copy_that_is_retried_during_a_short_election_is_stored_once() {
    for code in ERRORS_AFTER_APPEND {
        let history = passes(&with_errors(code, START + 300, alone(diverted(START))));
        assert!(
            history
                .appends
                .iter()
                .any(|append| append.error_code == code)
        );
        assert_eq!(
            (history.attempts.len(), stored_records(&history, 0)),
            (1, 2),
            "error {code}"
        );
    }
}
