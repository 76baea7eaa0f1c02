//! Tests that a client that stalls or disconnects does not hold resources that other clients need.

use std::time::Duration;

use kafka_protocol::messages::{ApiKey, SaslAuthenticateRequest};
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::client::{frame, produce_request};
use sizegate_test_support::scripted::{self, Broker, Step};
use sizegate_test_support::{Connection, HANG_TIMEOUT, Part, Record, batch, eventually};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

use crate::inside::{Inside, MAX_CLOSE_TIME, wait_for_first_byte};

fn sidecar(yaml: &str) -> (Broker, Inside) {
    let broker = Broker::healthy(&[("orders", 1, 2_000_000)]);
    let proxy = Inside::start(
        &broker,
        &[],
        &format!("memory: {{limit: 64MiB}}\nlimits: {{record_bytes: 64KiB}}\n{yaml}"),
    );
    (broker, proxy)
}

/// Returns a request with this many records of 50 kB.
fn request(broker: &Broker, acks: i16, codec: Codec, records: usize) -> Vec<u8> {
    let records = batch(vec![Record::filled(50_000); records]).codec(codec);
    frame(
        &produce_request(
            None,
            acks,
            &[Part::new(&broker.topic("orders"), records.build())],
        ),
        9,
        1,
        None,
    )
}

fn send(proxy: &Inside, bytes: &[u8]) -> Connection {
    let mut connection = proxy.connect();
    connection.send_bytes(bytes);
    connection
}

fn assert_stored(mut connection: Connection) {
    assert_eq!(connection.receive_produce(9).unwrap().1[0].code, 0);
}

fn occupy_memory(proxy: &Inside) -> impl Sized + use<> {
    std::iter::from_fn(|| proxy.shared.budget.try_admit(1_000)).collect::<Vec<_>>()
}

fn occupy_decode_threads(proxy: &Inside) -> OwnedSemaphorePermit {
    let threads = proxy.shared.decoding.clone();
    let count = threads.available_permits() as u32;
    threads.try_acquire_many_owned(count).unwrap()
}

#[test]
fn neither_declared_lengths_nor_incomplete_logins_make_a_request_wait() {
    let (broker, proxy) = sidecar("");
    let login = SaslAuthenticateRequest::default().with_auth_bytes(vec![0; 1_000_000].into());
    let login = frame(&login, 1, 1, None);
    let produce = request(&broker, -1, Codec::None, 20);
    let starts = [
        &login[..12],
        &login[..100_000],
        &produce[..12],
        &produce[..65_535],
    ];
    let _stalled: Vec<_> = starts
        .repeat(11)
        .iter()
        .map(|start| send(&proxy, start))
        .collect();
    eventually(HANG_TIMEOUT, "memory is reserved for the logins", || {
        (proxy.shared.budget.held_bytes() > 11_700_000).then_some(())
    });
    assert_stored(send(&proxy, &produce));
    assert_eq!(proxy.metric("memory_waits_total", &[]), 0.0);
}

#[test]
fn a_silent_client_is_disconnected_only_while_others_wait_for_its_pool() {
    let (broker, proxy) = sidecar("");
    let produce = request(&broker, -1, Codec::None, 20);
    let mut stalled = send(&proxy, &produce[..500_000]);
    eventually(HANG_TIMEOUT, "memory is reserved for the request", || {
        (proxy.shared.budget.held_bytes() >= produce.len()).then_some(())
    });
    let _rest: Vec<_> = std::iter::from_fn(|| proxy.shared.budget.try_admit(100_000)).collect();
    assert!(!stalled.is_closed_within(Duration::from_secs(2)));
    assert_stored(send(&proxy, &produce));
    proxy.wait_for_metric("connections_closed_total", &[("reason", "stalled")], 1.0);
    proxy.log_line(&stalled, &["too slow to send a request"]);
}

#[test]
fn a_stalled_client_first_receives_its_outstanding_responses() {
    let respond = CancellationToken::new();
    let until = respond.clone();
    let broker = Broker::start(&[("orders", 1, 2_000_000)], move |request, cluster| {
        (request.api_key == 0 && request.body.len() < 100_000).then(|| {
            let response = scripted::default_response(request, cluster).unwrap();
            vec![Step::WaitFor(until.clone()), Step::Send(response)]
        })
    });
    let yaml = "memory: {limit: 64MiB}\nlimits: {record_bytes: 64KiB}";
    let proxy = Inside::start(&broker, &[], yaml);
    let produce = request(&broker, -1, Codec::None, 20);
    let mut stalled = send(&proxy, &request(&broker, -1, Codec::None, 1));
    stalled.send_bytes(&produce[..500_000]);
    eventually(HANG_TIMEOUT, "memory is reserved for the request", || {
        (proxy.shared.budget.held_bytes() >= produce.len()).then_some(())
    });
    let _rest = occupy_memory(&proxy);
    assert_stored(send(&proxy, &produce));
    respond.cancel();
    assert_eq!(stalled.receive_produce(9).unwrap().1[0].code, 0);
    assert!(stalled.is_closed_within(MAX_CLOSE_TIME));
    proxy.log_line(&stalled, &["too slow to send a request"]);
}

#[test]
fn a_request_that_waits_for_memory_is_dropped_when_its_client_closes_unless_it_has_acks_0() {
    for acks in [-1, 0] {
        let (broker, proxy) = sidecar("");
        let memory = occupy_memory(&proxy);
        // The rest of this request fits into the socket buffer, so the client's close reaches the
        // proxy.
        let produce = request(&broker, acks, Codec::None, 2);
        let mut connection = send(&proxy, &produce[..70_000]);
        proxy.wait_for_metric("memory_waits_total", &[], 1.0);
        connection.send_bytes(&produce[70_000..]);
        drop(connection);
        proxy.wait_for_workers();
        let _memory = (acks != 0).then_some(memory);
        let closed = [("reason", "client_closed")];
        proxy.wait_for_metric("connections_closed_total", &closed, 1.0);
        let stored = broker.received_with_key(ApiKey::Produce).len();
        assert_eq!(stored, usize::from(acks == 0));
    }
}

#[test]
fn without_a_rule_to_enforce_a_request_is_streamed_instead_of_waiting_for_memory() {
    for policy in ["", "mode: observe\nlimits: {record_bytes: 1KiB}"] {
        let broker = Broker::healthy(&[("orders", 4, 2_000_000)]);
        let proxy = Inside::start(&broker, &[], &format!("memory: {{limit: 64MiB}}\n{policy}"));
        let _memory = occupy_memory(&proxy);
        let records = batch([Record::filled(800_000)]).build();
        let parts =
            [0, 1, 2, 3].map(|index| Part::at(&broker.topic("orders"), index, records.clone()));
        let mut connection = proxy.connect();
        connection.send_produce(9, 0, &parts);
        let results = connection.produce(9, -1, &parts);
        assert_eq!(
            results.iter().map(|result| result.code).collect::<Vec<_>>(),
            [0; 4]
        );
        assert_eq!(broker.received_with_key(ApiKey::Produce).len(), 2);
        let counts = ["skipped_measurements_total", "memory_waits_total"];
        assert_eq!(counts.map(|name| proxy.metric(name, &[])), [2.0, 0.0]);
    }
}

#[test]
fn a_reset_ends_the_work_on_queued_requests_unless_they_have_acks_0() {
    for acks in [-1, 0] {
        let (broker, proxy) = sidecar("");
        let mut connection = send(&proxy, &request(&broker, -1, Codec::None, 1));
        // Closing a socket with an unread response resets the connection.
        wait_for_first_byte(&connection);
        proxy.wait_until_nothing_is_held();
        let threads = occupy_decode_threads(&proxy);
        connection.send_bytes(&request(&broker, acks, Codec::Zstd, 60).repeat(3));
        if acks != 0 {
            // After a half-close, the proxy reads no more from the socket, so it must detect the
            // reset without a read.
            connection.half_close();
        }
        eventually(HANG_TIMEOUT, "the requests are queued", || {
            (proxy.shared.budget.held_bytes() > 0).then_some(())
        });
        proxy.wait_for_workers();
        drop(connection);
        proxy.wait_for_workers();
        let _threads = (acks != 0).then_some(threads);
        proxy.wait_for_metric(
            "connections_closed_total",
            &[("reason", "client_error")],
            1.0,
        );
        proxy.wait_until_nothing_is_held();
        let expected = if acks == 0 { 4 } else { 1 };
        eventually(
            HANG_TIMEOUT,
            "the broker receives the expected requests",
            || (broker.received_with_key(ApiKey::Produce).len() == expected).then_some(()),
        );
    }
}

#[test]
fn the_key_of_a_record_deep_in_a_batch_comes_from_its_background_decode() {
    let (broker, proxy) = sidecar("refusals: {record_key: full}");
    let mut records = vec![Record::filled(50_000); 100];
    records.push(Record::filled(70_000).key("the-last-key"));
    let mut connection = proxy.connect();
    let parts = [Part::new(
        &broker.topic("orders"),
        batch(records).codec(Codec::Zstd).build(),
    )];
    assert_eq!(connection.produce(9, -1, &parts)[0].code, 10);
    let listed = serde_json::to_value(proxy.shared.refusals.query(&Default::default())).unwrap();
    assert_eq!(listed[0]["record_key"], "the-last-key");
}
