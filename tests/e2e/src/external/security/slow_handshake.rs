//! Tests that a client stays connected while a busy broker is slow to complete its TLS handshake.

use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{io, thread};

use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use sizegate_test_support::fixtures::secured::secured_kafka;
use sizegate_test_support::{Connection, Sizegate, tcp};

/// The handshake's delay. It exceeds the TCP connect timeout, but is well within the 30 s that
/// librdkafka allows for a handshake.
const DELAY: Duration = Duration::from_secs(17);

fn copy(mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
    io::copy(&mut from, &mut to).map(drop)
}

#[test]
fn clients_are_served_after_a_slow_tls_handshake_with_the_broker() {
    static IS_SLOW: AtomicBool = AtomicBool::new(false);
    let kafka = secured_kafka();
    let relay = tcp::listen(move |client| {
        if IS_SLOW.load(Relaxed) {
            thread::sleep(DELAY);
        }
        tcp::forward(client, kafka.tls_bootstrap(), copy, copy)
    });
    let broker = kafka.tls_bootstrap();
    let proxy = Sizegate::builder(&broker)
        .cluster(&format!(
            "tls: {{ca_file: {}}}",
            kafka.certs().ca().display()
        ))
        .cluster(&format!(
            "broker_addresses: [{{advertised: '{broker}', connect: '{relay}'}}]"
        ))
        .start();
    IS_SLOW.store(true, Relaxed);
    let started = Instant::now();
    let mut clients = [proxy.bootstrap(), proxy.node(1)].map(Connection::open);
    for client in &mut clients {
        client.send(&ApiVersionsRequest::default(), 0);
    }
    for client in &mut clients {
        let response = client.try_receive::<ApiVersionsResponse>(0);
        let code = response.map(|(_, response)| response.error_code);
        assert_eq!(code, Ok(0), "{}", proxy.log());
        assert!(started.elapsed() >= DELAY, "the relay was bypassed");
    }
}
