//! Brokers that hang, vanish, have no address here or belong to another cluster.

use std::io::Write as _;
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use kafka_protocol::messages::{ApiKey, MetadataResponse, ResponseHeader};
use kafka_protocol::protocol::Decodable as _;

use super::PATIENCE;
use crate::cluster_security::guarded;
use crate::support::client::text;
use crate::support::kafka::PLAIN_USER;
use crate::support::scripted::{self, Broker, Cluster, Request, Step};
use crate::support::{
    Connection, Inside, KAFKA_VERSIONS, Kafka, Part, Record, Sizegate, admin, batch, command,
    eventually,
};

const TOPICS: [(&str, i32, u64); 1] = [("orders", 1, 1_000_000)];

/// Starts a broker that runs one script for clients and the control plane alike.
fn broker(
    script: impl Fn(&Request, &Cluster) -> Option<Vec<Step>> + Clone + Send + Sync + 'static,
) -> Broker {
    Broker::start_behind(&TOPICS, script.clone(), script)
}

/// Starts a broker that answers nothing while the returned flag is set.
fn hanging() -> (Broker, Arc<AtomicBool>) {
    let hangs = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&hangs);
    (
        broker(move |_, _| flag.load(SeqCst).then(|| vec![Step::Deaf])),
        hangs,
    )
}

/// Starts a broker whose Metadata responses are edited.
pub(crate) fn with_metadata(
    edit: impl Fn(&mut MetadataResponse) + Clone + Send + Sync + 'static,
) -> Broker {
    broker(move |request, cluster| {
        (request.api_key == ApiKey::Metadata as i16).then(|| {
            let mut body =
                bytes::Bytes::from(scripted::sound(request, cluster).unwrap()).split_off(4);
            ResponseHeader::decode(
                &mut body,
                ApiKey::Metadata.response_header_version(request.version),
            )
            .unwrap();
            let mut response = MetadataResponse::decode(&mut body, request.version).unwrap();
            edit(&mut response);
            vec![Step::Send(request.response(&response))]
        })
    })
}

/// Bootstraps as a client does, on one connection, and returns the cluster's id.
fn bootstrap(address: impl std::net::ToSocketAddrs) -> String {
    let mut connection = Connection::open(address);
    assert_eq!(connection.api_versions("raw", "1").error_code, 0);
    admin::metadata(&mut connection, &[])
        .cluster_id
        .unwrap()
        .to_string()
}

fn becomes_unready(sizegate: &Sizegate, words: &str) {
    eventually(PATIENCE, &format!("not ready: {words}"), || {
        let (status, body) = crate::support::http::get(sizegate.admin(), "/readyz").ok()?;
        (status == 503 && body.contains(words)).then_some(())
    });
}

fn finding(yaml: &str, rule: &str) -> Option<serde_json::Value> {
    let found = command::sizegate(&["check", "--cluster", "--output", "json"], yaml).json();
    let mut findings = found["findings"].as_array().unwrap().iter();
    findings.find(|finding| finding["rule"] == rule).cloned()
}

#[test]
fn a_client_gets_metadata_however_the_first_bootstrap_servers_fail() {
    let kafka = Kafka::shared(KAFKA_VERSIONS[0]);
    let silent = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let closing = broker(|_, _| Some(vec![Step::Close]));
    let http = broker(|_, _| {
        Some(vec![Step::Send(
            b"HTTP/1.1 400 Bad Request\r\n\r\n".to_vec(),
        )])
    });
    let mut servers: Vec<String> = silent
        .iter()
        .map(|one| one.local_addr().unwrap().to_string())
        .collect();
    servers.extend([closing.bootstrap(), http.bootstrap(), kafka.bootstrap()]);
    let sizegate = Sizegate::before(&servers.join(",")).start();
    assert_eq!(
        bootstrap(sizegate.bootstrap()),
        bootstrap(kafka.bootstrap())
    );
}

/// Starts a server that answers nothing but ApiVersions while the returned flag is set.
fn hanging_after_api_versions(hangs: bool) -> (Broker, Arc<AtomicBool>) {
    let hangs = Arc::new(AtomicBool::new(hangs));
    let flag = Arc::clone(&hangs);
    let server = broker(move |request, _| {
        (flag.load(SeqCst) && request.api_key != ApiKey::ApiVersions as i16)
            .then(|| vec![Step::Deaf])
    });
    (server, hangs)
}

#[test]
fn a_bootstrap_server_that_answers_only_api_versions_does_not_hide_a_broker() {
    let (kafka, (silent, _)) = (guarded(), hanging_after_api_versions(true));
    for first in [
        silent.bootstrap(),
        kafka.controllers(),
        kafka.sasl_bootstrap(),
    ] {
        let sizegate = Sizegate::before(&format!("{first},{}", kafka.bootstrap())).start();
        assert_eq!(
            bootstrap(sizegate.bootstrap()),
            bootstrap(kafka.bootstrap()),
            "{first}"
        );
        eventually(PATIENCE, "the control plane is up", || {
            (sizegate.metrics().sum("control_plane_up", &[]) == 1.0).then_some(())
        });
    }
}

#[test]
fn a_bootstrap_server_that_answers_only_api_versions_does_not_hide_a_sasl_listener() {
    let (kafka, (silent, _)) = (guarded(), hanging_after_api_versions(true));
    let (user, password) = PLAIN_USER;
    let login =
        format!("admin: {{sasl: {{mechanism: PLAIN, username: {user}, password: {password}}}}}");
    let servers = [
        silent.bootstrap(),
        kafka.controllers(),
        kafka.sasl_bootstrap(),
    ]
    .join(",");
    let proxies = [login.as_str(), "admin: {refresh_interval: 1h}"]
        .map(|admin| Sizegate::before(&servers).cluster(admin).start_unready());
    for sizegate in proxies {
        sizegate.wait_until_ready();
        let mut connection = Connection::open(sizegate.bootstrap());
        connection.sasl_plain(user, password);
        assert_eq!(admin::metadata(&mut connection, &[]).brokers.len(), 1);
    }
}

#[test]
fn the_last_good_broker_is_demoted_when_it_stops_answering_metadata() {
    let ((first, hangs), second) = (hanging_after_api_versions(false), Broker::sound(&TOPICS));
    let sizegate = Sizegate::before(&format!("{},{}", first.bootstrap(), second.bootstrap()))
        .cluster("admin: {refresh_interval: 1h}")
        .start();
    hangs.store(true, SeqCst);
    eventually(PATIENCE, "clients are sent to the second broker", || {
        Connection::open(sizegate.bootstrap()).api_versions("raw", "1");
        second.received().pop()
    });
    assert_eq!(bootstrap(sizegate.bootstrap()), "scripted");
}

#[test]
fn a_controller_is_not_a_usable_broker() {
    let sizegate = Sizegate::before(&guarded().controllers()).start_unready();
    becomes_unready(&sizegate, "does not speak Metadata");
}

#[test]
fn a_bootstrap_server_that_begins_to_hang_is_abandoned_and_not_tried_first_again() {
    let ((first, hangs), second) = (hanging(), Broker::sound(&TOPICS));
    let servers = format!("\"{}\", \"{}\"", first.bootstrap(), second.bootstrap());
    // Without the health check, which would move on by itself.
    let proxy = Inside::start_with(&servers, &first, &[], "");
    hangs.store(true, SeqCst);
    for _ in 0..3 {
        assert_eq!(bootstrap(proxy.address()), "scripted");
    }
    assert_eq!(first.received().len(), 1);
    assert_eq!(second.received_of(ApiKey::ApiVersions).len(), 3);
}

#[test]
fn a_known_broker_serves_bootstrap_connections_when_no_bootstrap_server_does() {
    let known = Broker::sound(&TOPICS);
    let port = known.cluster.address.port();
    let listed = with_metadata(move |response| response.brokers[0].port = port.into());
    let sizegate = Sizegate::before(&listed.bootstrap()).start();
    drop(listed);
    assert_eq!(bootstrap(sizegate.bootstrap()), "scripted");
}

#[test]
fn readiness_follows_a_broker_that_hangs_and_recovers() {
    let (broker, hangs) = hanging();
    let sizegate = Sizegate::before(&broker.bootstrap())
        .cluster("admin: {refresh_interval: 1h}")
        .start();
    hangs.store(true, SeqCst);
    becomes_unready(&sizegate, "did not answer ApiVersions");
    sizegate.log_line(&["not ready", "no broker is reached"]);
    assert_eq!(sizegate.get("/livez").0, 200);
    hangs.store(false, SeqCst);
    sizegate.wait_until_ready();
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
    let sizegate = Sizegate::before(&broker.bootstrap()).start_unready();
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
fn without_credentials_readiness_follows_the_broker_list_that_clients_received_until_it_expires() {
    let sizegate = Sizegate::before(&guarded().sasl_bootstrap())
        .env("SIZEGATE__LISTENER__NODE_PORTS__NODE_IDS", "5")
        .start();
    let mut connection = Connection::open(sizegate.bootstrap());
    connection.sasl_plain(PLAIN_USER.0, PLAIN_USER.1);
    admin::metadata(&mut connection, &[]);
    becomes_unready(&sizegate, "broker ids [1] are all outside");
    eventually(2 * PATIENCE, "the broker list expires", || {
        (sizegate.get("/readyz").0 == 200).then_some(())
    });
}

#[test]
fn a_store_outage_shows_in_the_body_of_readyz_and_does_not_fail_it() {
    let (broker, folder) = (Broker::sound(&TOPICS), tempfile::tempdir().unwrap());
    let store = folder.path().join("store");
    std::fs::create_dir(&store).unwrap();
    let yaml = format!(
        "claim_check: {{store: 'file://{}', keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]}}\n\
         rules: [{{name: r, topics: [orders], action: offload, offload: {{above: 64KiB}}}}]",
        store.display()
    );
    let sizegate = Sizegate::before(&broker.bootstrap()).yaml(&yaml).start();
    std::fs::remove_dir_all(&store).unwrap();
    std::fs::File::create(&store)
        .unwrap()
        .write_all(b"not a folder")
        .unwrap();
    let large = Part::new(
        &broker.topic("orders"),
        batch([Record::of_random(100_000, 1)]).build(),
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

#[test]
fn check_finds_brokers_without_a_port_and_its_fix_gives_them_one() {
    let kafka = Kafka::shared(KAFKA_VERSIONS[0]);
    let yaml = |node_ids: &str| {
        format!(
            "cluster: {{bootstrap_servers: ['{}']}}\nlistener: {{node_ports: {{first: 19093, node_ids: {node_ids}}}}}",
            kafka.bootstrap()
        )
    };
    let found = finding(&yaml("1001-1003"), "broker_outside_node_ids").unwrap();
    assert_eq!(found["severity"], "error");
    let advised = found["fix"].as_str().unwrap().split(' ').nth(1).unwrap();
    assert_eq!(finding(&yaml(advised), "broker_outside_node_ids"), None);
}

#[test]
fn check_finds_bootstrap_servers_of_different_clusters() {
    let [one, other] = KAFKA_VERSIONS.map(|version| Kafka::shared(version).bootstrap());
    let yaml = |second: &str| format!("cluster: {{bootstrap_servers: ['{one}', '{second}']}}");
    let found = finding(&yaml(&other), "bootstrap_clusters_differ").unwrap();
    assert_eq!(found["severity"], "error");
    assert_eq!(found["values"][0]["value"], bootstrap(&one));
    assert_eq!(found["values"][1]["value"], bootstrap(&other));
    assert_eq!(
        finding(
            &yaml(&one.replace("127.0.0.1", "localhost")),
            "bootstrap_clusters_differ"
        ),
        None
    );
}

#[test]
fn failing_over_to_another_cluster_is_logged_and_the_old_topics_are_dropped() {
    let (first, kafka) = (
        Broker::sound(&[("only-in-first", 1, 1000)]),
        Kafka::shared(KAFKA_VERSIONS[0]),
    );
    let servers = format!("{},{}", first.bootstrap(), kafka.bootstrap());
    let sizegate = Sizegate::before(&servers)
        .cluster("admin: {refresh_interval: 1h}")
        .start();
    let knows = |topic: &str| {
        sizegate.json(&format!("/api/v1/topics?topic={topic}"))["topics"][0].is_object()
    };
    assert!(knows("only-in-first"));
    let topic = kafka.topic("only-in-second", 1, &[]);
    drop(first);
    sizegate.log_line(&[
        "level=error",
        "the cluster id changed",
        "scripted",
        &bootstrap(kafka.bootstrap()),
    ]);
    assert!(!knows("only-in-first"));
    eventually(PATIENCE, "the new cluster is read", || {
        knows(&topic.name).then_some(())
    });
}

#[test]
fn a_new_cluster_id_is_in_force_once_a_client_has_seen_it_or_it_is_confirmed() {
    let id = Arc::new(Mutex::new("first"));
    let shown = Arc::clone(&id);
    let broker =
        with_metadata(move |response| response.cluster_id = Some(text(&shown.lock().unwrap())));
    let proxy = Inside::start(&broker, &[], "");
    let cluster = &proxy.shared.cluster;
    let (topic, node) = (cluster.topic("orders").unwrap(), cluster.node(1).unwrap());
    assert_eq!(
        (cluster.cluster_id().as_deref(), cluster.id_change()),
        (Some("first"), None)
    );

    *id.lock().unwrap() = "second";
    assert_eq!(bootstrap(proxy.address()), "second");
    assert_eq!(cluster.cluster_id().as_deref(), Some("second"));
    assert!(topic.is_retired() && node.is_retired());

    *id.lock().unwrap() = "third";
    let confirmed =
        proxy.workers[0].block_on(cluster.confirm_cluster_id(Some(1), std::time::Duration::ZERO));
    assert_eq!(confirmed.as_deref(), Some("third"));
}
