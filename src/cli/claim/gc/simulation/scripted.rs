//! Checks the times after which a command gives up, in scenarios that are written by hand.

use std::time::Duration;

use kafka_protocol::messages::ApiKey::{ApiVersions, Fetch, ListOffsets};
use sizegate_protocol::error_code::{OFFSET_OUT_OF_RANGE, UNKNOWN_SERVER_ERROR};

use super::run::{Outcome, gc, read_by_time};
use super::scenario::{Effect, Fault, Scenario};

const MINUTE: Duration = Duration::from_mins(1);

#[track_caller]
fn assert_complete(scenario: &Scenario, outcome: &Outcome) {
    assert_eq!(outcome.read, scenario.names(), "{}", outcome.errors);
}

/// Asserts that only the first topic is unread, and why.
#[track_caller]
fn assert_first_is_unread(scenario: &Scenario, outcome: &Outcome, words: &str) {
    let mut others = scenario.names();
    others.pop_first();
    assert_eq!(outcome.read, others, "{}", outcome.errors);
    assert!(outcome.errors.contains(words), "{}", outcome.errors);
}

/// Returns a cluster whose second topic takes over three minutes to read, and whose first has
/// `fault`.
fn next_to_a_slow_topic(fault: Fault) -> Scenario {
    let slow = Fault::new(Fetch, Effect::Delay(Duration::from_secs(10))).of_topic(1);
    let mut scenario = Scenario::plain(2, [fault.of_topic(0), slow]);
    scenario.brokers = 2;
    scenario.topics[1].batch_bytes = vec![vec![2_500_000; 20]];
    scenario
}

fn during(fault: Fault, time: Duration) -> Fault {
    Fault {
        period: Some(Duration::ZERO..time),
        ..fault
    }
}

#[test]
fn a_partition_whose_fetch_is_always_cut_is_named_after_a_minute() {
    for topics in [1, 40] {
        let scenario = Scenario::plain(topics, [Fault::new(Fetch, Effect::Cut).of_topic(0)]);
        let outcome = gc(&scenario);
        assert_first_is_unread(&scenario, &outcome, "topic000-0 at offset 0 cannot be read");
        assert!((60..65).contains(&outcome.elapsed.as_secs()), "{outcome:?}");
    }
}

#[test]
fn a_pause_of_a_minute_and_two_cut_requests_fail_nothing_in_any_order() {
    for pause in 0..3 {
        let faults = [
            Fault::new(Fetch, Effect::Throttle(MINUTE)).of_requests(pause..pause + 1),
            Fault::new(Fetch, Effect::Cut).of_requests(0..3),
        ];
        for topics in [1, 2] {
            let scenario = Scenario::plain(topics, faults.clone());
            assert_complete(&scenario, &gc(&scenario));
        }
    }
}

#[test]
fn a_pause_for_another_topic_does_not_count_as_failing() {
    let faults = [
        Fault::new(Fetch, Effect::Cut).of_topic(0).of_requests(0..3),
        Fault::new(Fetch, Effect::Throttle(MINUTE)).of_requests(0..3),
    ];
    let scenario = Scenario::plain(2, faults);
    let outcome = gc(&scenario);
    assert_complete(&scenario, &outcome);
    assert!(outcome.elapsed >= MINUTE, "{outcome:?}");
}

#[test]
fn an_unknown_server_error_is_retried_for_a_minute() {
    for api in [ListOffsets, Fetch] {
        let fault = Fault::new(api, Effect::Error(UNKNOWN_SERVER_ERROR)).of_topic(0);
        let scenario = Scenario::plain(2, [during(fault.clone(), Duration::from_secs(59))]);
        assert_complete(&scenario, &gc(&scenario));
        let scenario = Scenario::plain(2, [during(fault, Duration::from_secs(65))]);
        assert_first_is_unread(&scenario, &gc(&scenario), "UNKNOWN_SERVER_ERROR");
    }
}

#[test]
fn lookups_by_time_never_fill_the_brokers_queue() {
    for (topics, partitions) in [(30, 6), (1, 1000)] {
        let mut scenario = Scenario::plain(topics, []);
        for topic in &mut scenario.topics {
            topic.batch_bytes = vec![Vec::new(); partitions];
        }
        let outcome = read_by_time(&scenario);
        assert_complete(&scenario, &outcome);
        // A retry would first wait for 100 ms.
        assert!(outcome.elapsed < Duration::from_millis(100), "{outcome:?}");
    }
}

#[test]
fn a_partition_without_data_is_awaited_while_another_topic_progresses() {
    let scenario = next_to_a_slow_topic(during(Fault::new(Fetch, Effect::Empty), 3 * MINUTE));
    assert_complete(&scenario, &gc(&scenario));

    let scenario = next_to_a_slow_topic(Fault::new(Fetch, Effect::Empty));
    assert_first_is_unread(&scenario, &gc(&scenario), "remote.fetch.max.wait.ms");
}

#[test]
fn a_log_that_ends_early_is_given_up_although_another_topic_progresses() {
    let fault = Fault::new(Fetch, Effect::Error(OFFSET_OUT_OF_RANGE));
    let scenario = next_to_a_slow_topic(during(fault, 2 * MINUTE));
    assert_first_is_unread(&scenario, &gc(&scenario), "the log ends there");
}

#[test]
fn the_wait_for_a_turn_is_not_idle_time() {
    // The first 64 topics hold every turn for a minute without progress. The last one then gets no
    // data in its first responses.
    let empty = Fault::new(Fetch, Effect::Empty).of_topic(64);
    let failing = Fault::new(Fetch, Effect::Error(UNKNOWN_SERVER_ERROR));
    let healthy = Fault::new(Fetch, Effect::Delay(Duration::ZERO)).of_topic(64);
    let late = Fault::new(ListOffsets, Effect::Error(UNKNOWN_SERVER_ERROR)).of_topic(64);
    let faults = [
        late.of_requests(0..1),
        empty.of_requests(0..1),
        healthy,
        failing,
    ];
    let scenario = Scenario::plain(65, faults);
    let outcome = read_by_time(&scenario);
    assert!(outcome.read.contains("topic064"), "{outcome:?}");
    assert!(outcome.elapsed > MINUTE, "{outcome:?}");
}

#[test]
fn a_command_ends_if_no_broker_answers_its_lookups() {
    let mut scenario = Scenario::plain(64, [Fault::new(ListOffsets, Effect::Withhold)]);
    scenario.brokers = 3;
    for topic in &mut scenario.topics {
        topic.batch_bytes = vec![vec![100]; 3];
    }
    let outcome = gc(&scenario);
    assert!(outcome.read.is_empty(), "{outcome:?}");
    let cause = "did not answer ListOffsets within 30 s";
    assert!(outcome.errors.contains(cause), "{outcome:?}");
}

#[test]
fn a_command_ends_if_a_quota_withholds_every_topic() {
    let scenario = Scenario::plain(64, [Fault::new(Fetch, Effect::Throttle(MINUTE))]);
    let outcome = gc(&scenario);
    assert!(outcome.read.is_empty(), "{outcome:?}");
    assert!(outcome.errors.contains("consumer_byte_rate"), "{outcome:?}");
}

#[test]
fn slow_answers_that_progress_are_awaited_for_as_long_as_they_take() {
    let slow = |api| Fault::new(api, Effect::Delay(Duration::from_secs(25)));
    let mut scenario = Scenario::plain(20, [slow(ListOffsets), slow(Fetch)]);
    for topic in &mut scenario.topics {
        topic.batch_bytes = vec![Vec::new(); 64];
        topic.batch_bytes[0] = vec![1_500_000; 2];
    }
    let outcome = read_by_time(&scenario);
    assert_complete(&scenario, &outcome);
    assert!(outcome.elapsed > 10 * MINUTE, "{outcome:?}");
}

#[test]
fn a_closed_first_connection_is_opened_again_once() {
    let closed = |connections| Fault::new(ApiVersions, Effect::Close).of_requests(0..connections);
    let scenario = Scenario::plain(5, [closed(1)]);
    assert_complete(&scenario, &read_by_time(&scenario));
    let outcome = read_by_time(&Scenario::plain(5, [closed(2)]));
    assert!(outcome.read.is_empty(), "{outcome:?}");
}

#[test]
fn gc_does_not_take_a_partition_without_an_end_for_an_empty_one() {
    // `gc` looks up the log's end, the high watermark, the start and the end.
    for lookups in [0..4, 0..1, 3..4] {
        let fault = Fault::new(ListOffsets, Effect::Empty).of_requests(lookups);
        let scenario = Scenario::plain(2, [fault.of_topic(0)]);
        let outcome = gc(&scenario);
        assert_first_is_unread(
            &scenario,
            &outcome,
            "topic000-0 cannot be read: the broker reports no end",
        );
        assert!(outcome.elapsed < Duration::from_secs(1), "{outcome:?}");
    }
}
