//! Tests readiness and bootstrapping when brokers hang, disappear or have no port on the proxy.

use std::io::Write as _;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};

use kafka_protocol::messages::{ApiKey, MetadataRequest};
use sizegate_test_support::fixtures::bootstrap::{
    TOPICS, bootstrap, broker, hanging, with_metadata,
};
use sizegate_test_support::scripted::{Broker, Step};
use sizegate_test_support::{Connection, HANG_TIMEOUT, Part, Record, Sizegate, batch, eventually};

pub fn becomes_unready(sizegate: &Sizegate, words: &str) {
    eventually(HANG_TIMEOUT, &format!("not ready: {words}"), || {
        let (status, body) = sizegate_test_support::http::get(sizegate.admin(), "/readyz").ok()?;
        (status == 503 && body.contains(words)).then_some(())
    });
}

/// Starts a broker, and returns it with a flag. While the flag is set, the broker hangs on every
/// request except ApiVersions.
pub fn hanging_after_api_versions(hangs: bool) -> (Broker, Arc<AtomicBool>) {
    let hangs = Arc::new(AtomicBool::new(hangs));
    let flag = Arc::clone(&hangs);
    let server = broker(move |request, _| {
        (flag.load(SeqCst) && request.api_key != ApiKey::ApiVersions as i16)
            .then(|| vec![Step::Hang])
    });
    (server, hangs)
}

#[test]
fn the_last_good_broker_is_demoted_when_it_stops_answering_metadata() {
    let ((first, hangs), second) = (hanging_after_api_versions(false), Broker::healthy(&TOPICS));
    let sizegate = Sizegate::builder(&format!("{},{}", first.bootstrap(), second.bootstrap()))
        .cluster("admin: {refresh_interval: 1h}")
        .start();
    hangs.store(true, SeqCst);
    eventually(
        HANG_TIMEOUT,
        "clients are sent to the second broker",
        || {
            Connection::open(sizegate.bootstrap()).api_versions("raw", "1");
            second.received().pop()
        },
    );
    assert_eq!(bootstrap(sizegate.bootstrap()), "scripted");
}

#[test]
fn a_known_broker_serves_bootstrap_connections_when_no_bootstrap_server_does() {
    let known = Broker::healthy(&TOPICS);
    let port = known.cluster.address.port();
    let listed = with_metadata(move |response| response.brokers[0].port = port.into());
    let sizegate = Sizegate::builder(&listed.bootstrap()).start();
    drop(listed);
    assert_eq!(bootstrap(sizegate.bootstrap()), "scripted");
}

#[test]
fn readiness_follows_a_broker_that_hangs_and_recovers() {
    let (broker, hangs) = hanging();
    let sizegate = Sizegate::builder(&broker.bootstrap())
        .cluster("admin: {refresh_interval: 1h}")
        .start();
    hangs.store(true, SeqCst);
    becomes_unready(&sizegate, "did not answer ApiVersions");
    sizegate.log_line(&["not ready", "no broker is reachable"]);
    assert_eq!(sizegate.get("/livez").0, 200);
    hangs.store(false, SeqCst);
    sizegate.wait_until_ready();
}

#[test]
fn the_log_names_the_one_broker_that_a_connection_cannot_reach() {
    let broker = broker(|_, _| None);
    let sizegate = Sizegate::builder(&broker.bootstrap()).start();
    drop(broker);
    let mut connection = Connection::open(sizegate.node(1));
    connection.send(&MetadataRequest::default(), 9);
    sizegate.log_line(&["connection closed: broker 1 is unreachable"]);
}

#[test]
fn readiness_needs_a_broker_that_clients_can_be_sent_to() {
    let closing = broker(|_, _| Some(vec![Step::Close]));
    let listed = Arc::new(Mutex::new((1001, None)));
    let shown = Arc::clone(&listed);
    let broker = with_metadata(move |response| {
        let (node_id, port) = *shown.lock().unwrap();
        let broker = &mut response.brokers[0];
        (broker.node_id.0, broker.port) = (node_id, port.unwrap_or(broker.port));
    });
    let sizegate = Sizegate::builder(&broker.bootstrap()).start_unready();
    becomes_unready(
        &sizegate,
        "broker ids [1001] are all outside listener.node_ports.node_ids",
    );
    *listed.lock().unwrap() = (1, Some(closing.cluster.address.port().into()));
    becomes_unready(&sizegate, "answers at its advertised address");
    *listed.lock().unwrap() = (1, None);
    sizegate.wait_until_ready();
}

#[test]
fn a_store_outage_shows_in_the_body_of_readyz_and_does_not_fail_it() {
    let broker = Broker::healthy(&TOPICS);
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("store");
    std::fs::create_dir(&store).unwrap();
    let yaml = format!(
        "claim_check: {{store: 'file://{}', keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]}}\n\
         rules: [{{name: r, topics: [orders], action: offload, offload: {{above: 64KiB}}}}]",
        store.display()
    );
    let sizegate = Sizegate::builder(&broker.bootstrap()).yaml(&yaml).start();
    std::fs::remove_dir_all(&store).unwrap();
    std::fs::File::create(&store)
        .unwrap()
        .write_all(b"not a folder")
        .unwrap();
    let large = Part::new(
        &broker.topic("orders"),
        batch([Record::random(100_000, 1)]).build(),
    );
    assert_eq!(
        Connection::open(sizegate.node(1)).produce(9, 1, &[large])[0].code,
        19
    );
    let (status, body) = sizegate.get("/readyz");
    assert!(
        status == 200 && body.contains("object store"),
        "{status}: {body}"
    );
}
