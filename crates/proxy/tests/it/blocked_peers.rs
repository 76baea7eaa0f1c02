//! Tests blocked peers on real sockets: brokers that refuse connections or stop reading, and
//! consumers that stop reading.

use std::io::Write as _;
use std::net::TcpStream;
use std::time::Duration;

use kafka_protocol::messages::{ApiKey, ListGroupsRequest, MetadataRequest};
use sizegate_test_support::client::{frame, produce_request};
use sizegate_test_support::scripted::{self, Broker, Step};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Part, Record, batch, batch_of_bytes, eventually,
};
use tokio_util::sync::CancellationToken;

use crate::inside::Inside;

const TOPICS: [(&str, i32, u64); 1] = [("orders", 1, 20_000_000)];
const SIDECAR: &str = "memory: {limit: 64MiB}\nlimits: {record_bytes: 64KiB}";

fn part(broker: &Broker, bytes: usize) -> [Part; 1] {
    let records = batch_of_bytes(bytes).build();
    [Part::new(&broker.topic("orders"), records)]
}

/// Returns a broker that pauses after its first Produce request, until the token is cancelled.
fn pausing() -> (Broker, CancellationToken) {
    let resume = CancellationToken::new();
    let until = resume.clone();
    let broker = Broker::start(&TOPICS, move |request, cluster| {
        (request.api_key == ApiKey::Produce as i16).then(|| {
            let response = scripted::default_response(request, cluster).map(Step::Send);
            [Step::WaitFor(until.clone())]
                .into_iter()
                .chain(response)
                .collect()
        })
    });
    (broker, resume)
}

#[test]
fn a_client_keeps_its_connection_while_its_broker_briefly_refuses_connections() {
    let broker = Broker::healthy(&TOPICS);
    let proxy = Inside::start(&broker, &[], "");
    let cluster = broker.cluster.clone();
    drop(broker);
    eventually(HANG_TIMEOUT, "the broker's port is closed", || {
        TcpStream::connect(cluster.address).err()
    });
    let mut node = proxy.address();
    node.set_port(node.port() + 1);
    let mut connections = [proxy.connect(), Connection::open(node)];
    for connection in &mut connections {
        connection.send(&MetadataRequest::default(), 9);
        assert!(!connection.is_closed_within(Duration::from_millis(300)));
    }
    let _broker = Broker::start_with_cluster(cluster, |_, _| None, |_, _| None);
    for connection in &mut connections {
        connection.read_frame().unwrap();
    }
}

#[test]
fn a_close_frees_the_request_for_a_blocked_broker_unless_it_has_acks_0() {
    for acks in [-1, 0] {
        let (broker, resume) = pausing();
        let proxy = Inside::start(&broker, &[], SIDECAR);
        let records = batch(vec![Record::filled(50_000); 200]).build();
        let mut connection = proxy.connect();
        connection.send_produce(9, acks, &part(&broker, 100));
        connection.send_produce(9, acks, &[Part::new(&broker.topic("orders"), records)]);
        drop(connection);
        if acks == 0 {
            // Had the client expected a response, the proxy would drop its request during this
            // wait. With `acks=0`, the request must survive.
            std::thread::sleep(Duration::from_secs(2));
            resume.cancel();
            eventually(HANG_TIMEOUT, "both requests arrive", || {
                (broker.received_with_key(ApiKey::Produce).len() == 2).then_some(())
            });
        }
        let closed = [("reason", "client_closed")];
        proxy.wait_for_metric("connections_closed_total", &closed, 1.0);
        proxy.wait_until_nothing_is_held();
    }
}

#[test]
fn a_drain_starts_no_further_request_and_answers_all_that_were_forwarded() {
    let (broker, resume) = pausing();
    let proxy = Inside::start(&broker, &[], "memory: {limit: 64MiB}");
    let request = frame(
        &produce_request(None, 1, &part(&broker, 16_000)),
        9,
        1,
        None,
    );
    let mut connection = proxy.connect();
    let mut stream = connection.stream().try_clone().unwrap();
    let sender = std::thread::spawn(move || while stream.write_all(&request).is_ok() {});
    eventually(HANG_TIMEOUT, "the broker is blocked", || {
        (proxy.shared.budget.held_bytes() > 100_000).then_some(())
    });
    proxy.drain();
    resume.cancel();
    let mut answered = 0;
    while connection.receive_produce(9).is_ok() {
        answered += 1;
        assert!(
            answered < 2_000,
            "the drain answered more requests than the sockets can hold"
        );
    }
    assert_eq!(broker.received_with_key(ApiKey::Produce).len(), answered);
    sender.join().unwrap();
}

#[test]
#[cfg(target_os = "linux")]
fn consumers_that_read_nothing_are_closed_only_once_their_sockets_exceed_the_limit() {
    let broker = Broker::start(&TOPICS, |request, _| {
        (request.api_key == ApiKey::ListGroups as i16)
            .then(|| vec![Step::Send(request.raw_response(&vec![0; 1 << 20]))])
    });
    let proxy = Inside::start(&broker, &[], SIDECAR);
    let stop_reading = |count| -> Vec<Connection> {
        let connections = (0..count).map(|_| {
            let mut connection = proxy.connect();
            connection.send(&ListGroupsRequest::default(), 0);
            crate::inside::wait_for_first_byte(&connection);
            connection
        });
        connections.collect()
    };
    let closed = || proxy.metric("connections_closed_total", &[("reason", "backlogged")]);
    let mut first = stop_reading(32);
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!(closed(), 0.0);
    // Each connection holds 176 KiB of received data and 64 KiB of unsent data. The memory limit
    // leaves 48 MiB for them, so at most 204 connections fit.
    let mut later = stop_reading(340);
    eventually(HANG_TIMEOUT, "the excess connections are closed", || {
        (closed() >= 168.0).then_some(())
    });
    assert_eq!(
        proxy.connect().produce(9, -1, &part(&broker, 60_000))[0].code,
        0
    );
    assert!(first[0].read_frame().is_err());
    later.last_mut().unwrap().read_frame().unwrap();
}
