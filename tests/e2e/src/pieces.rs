//! Tests that a client receives all of a fragmented response, even if shutdown begins between two
//! fragments.

use sizegate_test_support::fixtures::pieces::{
    SplittingBroker, Waiting, assert_all_receive_expected, request,
};
use sizegate_test_support::{Connection, HANG_TIMEOUT, Sizegate};

#[test]
fn sigterm_during_a_partly_received_response_still_delivers_every_byte() {
    let in_pieces = SplittingBroker::start();
    let broker = &in_pieces.broker;
    let mut sizegate = Sizegate::builder(&broker.bootstrap()).start();
    let mut clients = Vec::new();
    let mut idle = Vec::new();
    for (kind, at) in [("fetch-4", 2000), ("fetch-17", 600_000), ("merged", 20)] {
        let mut whole = Connection::open(sizegate.bootstrap());
        whole.send_bytes(&request(kind, broker, 1, "whole"));
        let expected = vec![whole.read_frame().unwrap()];
        idle.push(whole);
        let mut connection = Connection::open(sizegate.bootstrap());
        connection.send_bytes(&request(kind, broker, 1, &format!("cut-{at}")));
        clients.push(Waiting {
            name: format!("{kind} cut at {at}"),
            connection,
            expected,
        });
    }
    in_pieces.wait_for_first_pieces(clients.len());
    sizegate.process().signal("TERM");
    sizegate.log_line(&["shutting down"]);
    // Idle sessions close as soon as draining begins. Wait for them to close, so that the broker
    // sends the second fragments during the drain.
    for mut connection in idle {
        assert!(connection.is_closed_within(HANG_TIMEOUT));
    }
    in_pieces.resume.cancel();
    assert_all_receive_expected(clients, true);
    assert_eq!(sizegate.process().wait(HANG_TIMEOUT), Some(0));
}
