//! Tests brokers that advertise the proxy's own ports, and brokers for which the proxy has no port.

use serde_json::Value;
use sizegate_test_support::kafka::KafkaOptions;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Record, Sizegate, batch, eventually, ports,
};

use crate::own_addresses::{check, readiness};

#[test]
fn a_broker_that_advertises_the_proxys_port_fails_readiness_and_causes_no_loop() {
    let first = ports::free_ports(6);
    let advertised = format!("PLAIN://127.0.0.1:{first}");
    let options = KafkaOptions::default().property("advertised.listeners", &advertised);
    let kafka = Kafka::start(LATEST_KAFKA, options);
    let mut sizegate = Sizegate::builder(&kafka.bootstrap())
        .env("SIZEGATE__LISTENER__NODE_PORTS__FIRST", &first.to_string())
        .start_unready();
    let named = format!(
        "broker 1 advertises sizegate's own address 127.0.0.1:{first} (listener.node_ports)"
    );
    eventually(HANG_TIMEOUT, "/readyz names the broker", || {
        let (status, body) = readiness(&sizegate)?;
        (status == 503 && body.contains(&named)).then_some(())
    });
    sizegate.log_line(&[&named]);
    let metrics = sizegate.metrics();
    let labels = [("node_id", "1"), ("reason", "own_address")];
    assert_eq!(metrics.sum("broker_unusable", &labels), 1.0);

    // When a client connects to that broker's port, the proxy closes the connection instead of
    // connecting to itself.
    for _ in 0..3 {
        let mut connection = Connection::open(format!("127.0.0.1:{first}"));
        connection.client_id = Some("checkout".into());
        connection.send_bytes(&[0, 0, 0, 12, 0, 18, 0, 0, 0, 0, 0, 1, 0, 2, b'a', b'b']);
        assert!(connection.is_closed_within(HANG_TIMEOUT));
    }
    let metrics = sizegate.metrics();
    assert_eq!(metrics.sum("connections_total", &[]), 3.0);
    assert!(sizegate.process().is_running());

    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\nlistener: {{bind: '127.0.0.1:{}', advertised_host: 127.0.0.1, node_ports: \
         {{first: {first}, node_ids: 1-5}}}}\n",
        kafka.bootstrap(),
        first + 5
    );
    let (code, said, _) = check(&yaml, &["--cluster"]);
    assert_eq!(code, 2, "{said}");
    assert!(crate::check::unwrapped(&said).contains(&named), "{said}");
    assert!(!said.contains("TLS"), "{said}");
}

#[test]
fn a_broker_outside_node_ids_leaves_the_replica_ready_for_the_others() {
    let kafka = Kafka::start(LATEST_KAFKA, sizegate_test_support::KafkaOptions::nodes(2));
    let sizegate = Sizegate::builder(&kafka.bootstrap())
        .env("SIZEGATE__LISTENER__NODE_PORTS__NODE_IDS", "2-7")
        .start();
    let named = "broker 1 is outside listener.node_ports.node_ids";
    let (status, body) = sizegate.get("/readyz");
    assert_eq!(status, 200, "{body}");
    assert!(
        body.starts_with("ready\n") && body.contains(&format!("warning: {named}")),
        "{body}"
    );
    sizegate.log_line(&["listener.node_ports.node_ids", "[1]"]);
    let labels = [("node_id", "1"), ("reason", "outside_node_ids")];
    assert_eq!(sizegate.metrics().sum("broker_unusable", &labels), 1.0);
    let view = sizegate.json("/api/v1/status");
    assert_eq!(view["why_not_ready"], Value::Array(Vec::new()));
    let told = view["control_plane"]["brokers_outside"][0]
        .as_str()
        .unwrap();
    assert!(told.contains(named), "{told}");

    // Broker 2 has the first port, and leads one of the two partitions.
    let topic = kafka.topic("outside", 2, &[]);
    let mut connection = Connection::open(sizegate.node(1));
    let parts = [0, 1].map(|index| Part::at(&topic, index, batch([Record::filled(10)]).build()));
    let responses = connection.produce(9, -1, &parts);
    assert!(
        responses.iter().any(|response| response.code == 0),
        "{responses:?}"
    );
}
