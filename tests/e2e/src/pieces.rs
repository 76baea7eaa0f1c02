//! Tests that a client receives all of a fragmented response, even if shutdown begins between two fragments.

use sizegate_test_support::fixtures::pieces::{
    InPieces, PATIENCE, Waiting, assert_all_get_everything, request,
};
use sizegate_test_support::{Connection, Sizegate};

#[test]
fn sigterm_during_a_partly_received_response_still_delivers_every_byte() {
    let in_pieces = InPieces::start();
    let broker = &in_pieces.broker;
    let mut sizegate = Sizegate::before(&broker.bootstrap()).start();
    let (mut clients, mut idle) = (Vec::new(), Vec::new());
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
    // Idle sessions close as soon as draining begins. Waiting for that ensures that the second fragments arrive during the
    // drain.
    for mut connection in idle {
        assert!(connection.is_closed_within(PATIENCE));
    }
    in_pieces.go_on.cancel();
    assert_all_get_everything(clients, true);
    assert_eq!(sizegate.process().wait(PATIENCE), Some(0));
}
