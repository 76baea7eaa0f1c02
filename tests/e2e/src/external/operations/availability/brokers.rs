//! Tests how sizegate handles a broker that hangs, disappears, has no port on the proxy, or belongs
//! to another cluster.

use std::net::TcpListener;
use std::time::Duration;

use sizegate_test_support::fixtures::bootstrap::{bootstrap, broker};
use sizegate_test_support::fixtures::secured::secured_kafka;
use sizegate_test_support::kafka::PLAIN_USER;
use sizegate_test_support::scripted::{Broker, Step};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, KAFKA_VERSIONS, Kafka, LATEST_KAFKA, Sizegate, admin, command,
    eventually,
};

use crate::availability::brokers::{becomes_unready, hanging_after_api_versions};

/// The time by which a client's broker list must have expired: twice its lifetime.
const MAX_EXPIRY_TIME: Duration = Duration::from_mins(2);

fn finding(yaml: &str, rule: &str) -> Option<serde_json::Value> {
    let found = command::sizegate(&["check", "--cluster", "--output", "json"], yaml).json();
    let mut findings = found["findings"].as_array().unwrap().iter();
    findings.find(|finding| finding["rule"] == rule).cloned()
}

#[test]
fn a_client_gets_metadata_however_the_first_bootstrap_servers_fail() {
    let kafka = Kafka::shared(LATEST_KAFKA);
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
    let sizegate = Sizegate::builder(&servers.join(",")).start();
    assert_eq!(
        bootstrap(sizegate.bootstrap()),
        bootstrap(kafka.bootstrap())
    );
}

#[test]
fn a_bootstrap_server_that_answers_only_api_versions_does_not_hide_a_broker() {
    let (kafka, (silent, _)) = (secured_kafka(), hanging_after_api_versions(true));
    for first in [
        silent.bootstrap(),
        kafka.controllers(),
        kafka.sasl_bootstrap(),
    ] {
        let sizegate = Sizegate::builder(&format!("{first},{}", kafka.bootstrap())).start();
        assert_eq!(
            bootstrap(sizegate.bootstrap()),
            bootstrap(kafka.bootstrap()),
            "{first}"
        );
        eventually(HANG_TIMEOUT, "the control plane is up", || {
            (sizegate.metrics().sum("control_plane_up", &[]) == 1.0).then_some(())
        });
    }
}

#[test]
fn a_bootstrap_server_that_answers_only_api_versions_does_not_hide_a_sasl_listener() {
    let (kafka, (silent, _)) = (secured_kafka(), hanging_after_api_versions(true));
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
        .map(|admin| Sizegate::builder(&servers).cluster(admin).start_unready());
    for sizegate in proxies {
        sizegate.wait_until_ready();
        let mut connection = Connection::open(sizegate.bootstrap());
        connection.sasl_plain(user, password);
        assert_eq!(admin::metadata(&mut connection, &[]).brokers.len(), 1);
    }
}

#[test]
fn a_controller_is_not_a_usable_broker() {
    let sizegate = Sizegate::builder(&secured_kafka().controllers()).start_unready();
    becomes_unready(
        &sizegate,
        "have no version of Metadata in common: this is probably a controller's port",
    );
}

#[test]
fn without_credentials_readiness_uses_the_clients_broker_list_until_it_expires() {
    let sizegate = Sizegate::builder(&secured_kafka().sasl_bootstrap())
        .env("SIZEGATE__LISTENER__NODE_PORTS__NODE_IDS", "5")
        .start();
    let mut connection = Connection::open(sizegate.bootstrap());
    connection.sasl_plain(PLAIN_USER.0, PLAIN_USER.1);
    admin::metadata(&mut connection, &[]);
    becomes_unready(&sizegate, "broker ids [1] are all outside");
    eventually(MAX_EXPIRY_TIME, "the broker list expires", || {
        (sizegate.get("/readyz").0 == 200).then_some(())
    });
}

#[test]
fn check_finds_brokers_without_a_port_and_its_fix_gives_them_one() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let yaml = |node_ids: &str| {
        format!(
            "cluster: {{bootstrap_servers: ['{}']}}\nlistener: {{node_ports: {{first: 19093, node_ids: {node_ids}}}}}",
            kafka.bootstrap()
        )
    };
    let found = finding(&yaml("1001-1003"), "broker_outside_node_ids").unwrap();
    assert_eq!(found["severity"], "error");
    let advised = found["fix"].as_str().unwrap().split(' ').nth(2).unwrap();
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
    let first = Broker::healthy(&[("only-in-first", 1, 1000)]);
    let kafka = Kafka::shared(LATEST_KAFKA);
    let servers = format!("{},{}", first.bootstrap(), kafka.bootstrap());
    let sizegate = Sizegate::builder(&servers)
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
    eventually(HANG_TIMEOUT, "the new cluster is read", || {
        knows(&topic.name).then_some(())
    });
}
