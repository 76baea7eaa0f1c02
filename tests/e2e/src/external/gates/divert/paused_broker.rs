//! Tests diverting while a broker of the side topic is paused.

use std::sync::{Arc, Mutex};

use sizegate_test_support::client::produce_request;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, Part, Record, SharedResource, Sizegate, admin,
    batch, eventually, lock,
};

use super::{RULE, VERSION, mixed, send, stored, topics};

/// The node that the tests pause. It is no controller, so elections do not wait for it.
const PAUSED: i32 = 3;

/// Returns three brokers. The controller does not fence a paused one, so only the tests change a
/// partition's leader.
fn cluster() -> Arc<Mutex<Kafka>> {
    static CLUSTER: SharedResource<Mutex<Kafka>> = SharedResource::for_tests(2);
    CLUSTER.get(|| {
        let options = KafkaOptions::nodes(2).apart([PAUSED]);
        let mut kafka = Kafka::start(VERSION, options.never_fenced());
        assert_eq!(kafka.add_broker(), PAUSED);
        Mutex::new(kafka)
    })
}

#[test]
fn the_other_records_wait_for_the_copies_and_a_failure_is_retriable() {
    let cluster = cluster();
    let kafka = lock(&cluster);
    let (main, side) = topics(&kafka);
    for (topic, node) in [(&main, 1), (&side, PAUSED)] {
        admin::move_partition(&kafka.bootstrap(), &topic.name, 0, node);
    }
    let sizegate = Sizegate::start(&kafka, RULE);
    assert_eq!(send(&sizegate, &main, mixed().build()).code, 0);
    kafka.pause(PAUSED);
    let mut request = produce_request(None, -1, &[Part::new(&main, mixed().build())]);
    request.timeout_ms = 500;
    let response = Connection::open(sizegate.node(1)).ask(&request, 9);
    kafka.resume(PAUSED);
    let result = &response.responses[0].partition_responses[0];
    assert_eq!(result.error_code, 19, "{result:?}");
    assert_eq!(kafka.latest_offset(&main.name, 0), 2);
    assert_eq!(send(&sizegate, &main, mixed().build()).code, 0);
    assert_eq!(kafka.latest_offset(&main.name, 0), 4);
}

#[test]
fn a_copy_is_stored_after_a_leader_change_has_failed_an_appended_one() {
    let cluster = cluster();
    let kafka = lock(&cluster);
    let ((main, side), broker) = (topics(&kafka), kafka.node(1));
    admin::move_partition(&broker, &main.name, 0, 1);
    let assign = |replicas: [i32; 2]| admin::assign_replicas(&broker, &side.name, 0, &replicas);
    assign([1, PAUSED]);
    let sizegate = Sizegate::start(&kafka, RULE);
    let divert = |key: &str| {
        let records = batch([Record::filled(40_000).key(key)]);
        send(&sizegate, &main, records.build()).code
    };
    assert_eq!(divert("before"), 0);

    kafka.pause(PAUSED);
    let code = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| divert("failed"));
        eventually(HANG_TIMEOUT, "the leader appends the copy", || {
            (admin::log_end_offset(&broker, &side.name, 0) == 2).then_some(())
        });
        // The former leader now answers the waiting copy with NOT_LEADER_OR_FOLLOWER (6).
        assign([PAUSED, 1]);
        waiting.join().unwrap()
    });
    assign([1, PAUSED]);
    kafka.resume(PAUSED);
    assert_eq!(code, 19);

    assert_eq!(divert("after"), 0);
    let copies = stored(&kafka, &side);
    let keys = Vec::from_iter(copies.iter().map(|copy| &copy["key"]));
    assert_eq!(keys, ["before", "failed", "after"]);
}
