//! Tests the bounds on connections, uploads and credentials that the security guide and
//! `ARCHITECTURE.md` state.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use kafka_protocol::messages::{
    ApiKey, ProduceRequest, SaslAuthenticateResponse, SaslHandshakeResponse,
};
use sizegate_test_support::scripted::{self, Broker, Cluster, Request, Step};
use sizegate_test_support::stores::Store;
use sizegate_test_support::{Connection, HANG_TIMEOUT, Part, Record, Sizegate, batch};

use super::{TOPIC_AUTHORIZATION_FAILED, claim_check, large, objects, offloading};

const TOPICS: [(&str, i32, u64); 1] = [("scans", 1, 1_000_000)];

#[test]
fn at_most_48_pipelined_requests_are_uploaded_if_the_broker_reports_no_permissions() {
    let broker = Broker::start(&TOPICS, |request, _| {
        (request.api_key == ApiKey::Produce as i16).then(|| {
            let mut response =
                scripted::produce_response(&request.decode::<ProduceRequest>(), request.version);
            response.responses[0].partition_responses[0].error_code = TOPIC_AUTHORIZATION_FAILED;
            // Delaying the first denial gives the proxy time to reach its maximum number of
            // uploads.
            let delay = Duration::from_secs(if request.nth == 0 { 2 } else { 0 });
            vec![Step::Wait(delay), Step::Send(request.response(&response))]
        })
    });
    let topic = broker.topic("scans");
    let store = Store::folder();
    let yaml = format!("{}rules:\n{}", claim_check(&store), offloading(&topic));
    let sizegate = Sizegate::builder(&broker.bootstrap()).yaml(&yaml).start();
    let mut connection = Connection::open(sizegate.node(1));
    for seed in 0..100 {
        connection.send_produce(9, 1, &[large(&topic, seed)]);
    }
    for _ in 0..100 {
        assert_eq!(
            connection.receive_produce(9).unwrap().1[0].code,
            TOPIC_AUTHORIZATION_FAILED
        );
    }
    let uploaded = objects(&store, &topic).len();
    assert!((1..=48).contains(&uploaded), "{uploaded}");
}

#[test]
fn a_clients_password_is_neither_logged_nor_replayed_after_a_broker_disconnect() {
    const PASSWORD: &str = "only-for-the-broker";
    let logins = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&logins);
    let script = move |request: &Request, _: &Cluster| {
        counted.fetch_add(
            String::from_utf8_lossy(&request.body)
                .matches(PASSWORD)
                .count(),
            SeqCst,
        );
        Some(vec![match ApiKey::try_from(request.api_key).ok()? {
            ApiKey::SaslHandshake => {
                Step::Send(request.response(&SaslHandshakeResponse::default()))
            }
            ApiKey::SaslAuthenticate => {
                Step::Send(request.response(&SaslAuthenticateResponse::default()))
            }
            ApiKey::Produce => Step::Close,
            _ => return None,
        }])
    };
    let broker = Broker::start_with_control_script(&TOPICS, script.clone(), script);
    let mut sizegate = Sizegate::builder(&broker.bootstrap())
        .env("SIZEGATE_LOG", "trace")
        .start();
    for address in [sizegate.bootstrap(), sizegate.node(1)] {
        let mut connection = Connection::open(address);
        connection.sasl_plain("billing", PASSWORD);
        connection.send_produce(9, 1, &[large(&broker.topic("scans"), 0)]);
        assert!(connection.is_closed_within(HANG_TIMEOUT));
    }
    sizegate.stop_with_signal("TERM");
    assert_eq!(logins.load(SeqCst), 2);
    let log = sizegate.log();
    assert!(
        log.contains("broker_closed") && !log.contains(PASSWORD),
        "{log}"
    );
}

#[test]
fn a_connection_above_max_connections_is_closed() {
    let broker = Broker::healthy(&TOPICS);
    let sizegate = Sizegate::builder(&broker.bootstrap())
        .listener("max_connections: 2")
        .start();
    let _served = [sizegate.bootstrap(), sizegate.node(1)].map(|address| {
        let mut connection = Connection::open(address);
        assert_eq!(connection.api_versions("raw", "1").error_code, 0);
        connection
    });
    // The reset can arrive before `connect` returns.
    if let Ok(mut third) = Connection::try_open(sizegate.node(1)) {
        assert!(third.is_closed_within(HANG_TIMEOUT));
    }
    sizegate_test_support::eventually(HANG_TIMEOUT, "the connection is counted", || {
        (sizegate
            .metrics()
            .sum("connections_closed_total", &[("reason", "too_many")])
            == 1.0)
            .then_some(())
    });
}

#[test]
fn an_idle_connection_keeps_no_buffer_from_its_last_request() {
    const CONNECTIONS: u64 = 200;
    const UNRESERVED_BYTES: u64 = 64 * 1024;
    let broker = Broker::healthy(&TOPICS);
    let mut sizegate = Sizegate::builder(&broker.bootstrap())
        .yaml("limits: {record_bytes: 64KiB}")
        .arg("--workers=1")
        .start();
    let parts = [Part::new(
        &broker.topic("scans"),
        batch(vec![Record::filled(50_000); 4]).build(),
    )];
    let mut idle = Vec::new();
    // Take the baseline after ten connections, so that it includes the buffers that the worker
    // allocates only once.
    let [before, after] = [10, CONNECTIONS].map(|count| {
        for _ in 0..count {
            let mut connection = Connection::open(sizegate.node(1));
            assert_eq!(connection.produce(9, 1, &parts)[0].code, 0);
            idle.push(connection);
        }
        sizegate.process().peak_rss_bytes()
    });
    assert!(
        after < before + CONNECTIONS * UNRESERVED_BYTES,
        "{before} to {after}"
    );
}
