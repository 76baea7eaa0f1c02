//! Tests fragmented responses: the client gets every byte, whatever happens between two pieces.

use std::time::Duration;

use sizegate_test_support::fixtures::pieces::{
    SplittingBroker, Waiting, assert_all_receive_expected, request,
};

use crate::inside::Inside;

/// A short idle timeout, for the test in which the broker pauses for longer than that.
const IDLE: Duration = Duration::from_secs(2);

/// One kind of request for each way in which the proxy handles a response:
///
/// * `plain`: forwards it unchanged.
/// * `fetch-4`: observes it.
/// * `fetch-17`: rewrites its end.
/// * `merged`: merges the proxy's refusals into it.
/// * `explained`: adds messages to the broker's refusals.
/// * `metadata`: buffers it up to the broker list.
/// * `api-versions` and `coordinator`: buffers and rewrites it.
const KINDS: [&str; 8] = [
    "plain",
    "fetch-4",
    "fetch-17",
    "merged",
    "explained",
    "metadata",
    "api-versions",
    "coordinator",
];

/// Returns the offsets at which to cut a response of this size: inside and after its length prefix,
/// inside and after its header, inside its body, and before its last byte.
fn cuts(bytes: usize) -> Vec<usize> {
    let mut cuts = vec![1, 3, 4, 6, 8, 9, 40.min(bytes / 2), bytes / 2, bytes - 1];
    cuts.dedup();
    cuts
}

/// Starts one client for each combination of request kind and cut. Only the response to a client's
/// first request is cut. Every second client also pipelines two more requests.
fn clients(in_pieces: &SplittingBroker, proxy: &Inside) -> Vec<Waiting> {
    let mut clients = Vec::new();
    for kind in KINDS {
        let broker = &in_pieces.broker;
        // Unfragmented responses provide the expected bytes.
        let mut whole = proxy.connect();
        let mut expected = |correlation| {
            whole.send_bytes(&request(kind, broker, correlation, "whole"));
            whole.read_frame().unwrap()
        };
        let first = expected(1);
        let second = expected(2);
        let third = expected(3);
        for (nth, at) in cuts(first.len()).into_iter().enumerate() {
            let mut requests = request(kind, broker, 1, &format!("cut-{at}"));
            let mut expected = vec![first.clone()];
            if nth % 2 == 1 {
                requests.extend(request(kind, broker, 2, "whole"));
                requests.extend(request(kind, broker, 3, "whole"));
                expected.extend([second.clone(), third.clone()]);
            }
            // Send all requests in one write, so that the proxy has read them all by the time the
            // broker receives the first.
            let mut connection = proxy.connect();
            connection.send_bytes(&requests);
            clients.push(Waiting {
                name: format!("{kind} cut at {at}"),
                connection,
                expected,
            });
        }
    }
    clients
}

#[test]
fn a_client_that_half_closes_right_after_its_request_gets_every_byte() {
    let in_pieces = SplittingBroker::start();
    let proxy = Inside::start(&in_pieces.broker, &[], "");
    let mut clients = clients(&in_pieces, &proxy);
    clients.iter_mut().for_each(Waiting::half_close);
    in_pieces.wait_for_first_pieces(clients.len());
    in_pieces.resume.cancel();
    assert_all_receive_expected(clients, true);
    proxy.wait_until_nothing_is_held();
}

#[test]
fn a_client_that_half_closes_between_two_pieces_gets_every_byte() {
    let in_pieces = SplittingBroker::start();
    let proxy = Inside::start(&in_pieces.broker, &[], "");
    let mut clients = clients(&in_pieces, &proxy);
    in_pieces.wait_for_first_pieces(clients.len());
    clients.iter_mut().for_each(Waiting::half_close);
    proxy.wait_for_workers();
    in_pieces.resume.cancel();
    assert_all_receive_expected(clients, true);
    proxy.wait_until_nothing_is_held();
}

#[test]
fn a_drain_between_two_pieces_waits_for_every_byte() {
    let in_pieces = SplittingBroker::start();
    let proxy = Inside::start(&in_pieces.broker, &[], "");
    let clients = clients(&in_pieces, &proxy);
    in_pieces.wait_for_first_pieces(clients.len());
    proxy.drain();
    proxy.wait_for_workers();
    in_pieces.resume.cancel();
    assert_all_receive_expected(clients, true);
    proxy.wait_until_nothing_is_held();
}

#[test]
fn a_broker_that_pauses_for_longer_than_the_idle_timeout_is_waited_for() {
    let in_pieces = SplittingBroker::start();
    let idle = format!("idle_timeout: {}s", IDLE.as_secs());
    let proxy = Inside::start(&in_pieces.broker, &[&idle], "");
    let clients = clients(&in_pieces, &proxy);
    in_pieces.wait_for_first_pieces(clients.len());
    std::thread::scope(|scope| {
        // Start reading before the second piece is sent. Otherwise, a client that is slow to start
        // could reach the idle timeout.
        scope.spawn(|| assert_all_receive_expected(clients, false));
        std::thread::sleep(IDLE * 2);
        in_pieces.resume.cancel();
    });
}

#[test]
fn a_reload_between_two_pieces_does_not_change_the_response() {
    let in_pieces = SplittingBroker::start();
    let proxy = Inside::start(&in_pieces.broker, &[], "");
    let clients = clients(&in_pieces, &proxy);
    in_pieces.wait_for_first_pieces(clients.len());
    proxy.reload("mode: observe\nrules: [{name: r, topics: ['*'], limits: {batch_bytes: 100}}]");
    in_pieces.resume.cancel();
    assert_all_receive_expected(clients, false);
}
