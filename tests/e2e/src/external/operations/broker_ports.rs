//! Tests broker ports that are derived from ids (`node_ports.count`) or translated
//! (`node_ports.advertised_first`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use kafka_protocol::messages::metadata_response::MetadataResponseBroker;
use kafka_protocol::messages::{ApiVersionsRequest, BrokerId, MetadataRequest, MetadataResponse};
use serde_json::Value;
use sizegate_protocol::wire::api::METADATA;
use sizegate_test_support::client::text;
use sizegate_test_support::scripted::{self, Broker, Request, Step};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Program, Sizegate, admin, command,
    eventually, ports,
};

use crate::external::security::client_identity::haproxy::Haproxy;

/// Scripted brokers that can join and leave instantly. Each names itself as the controller, so that
/// a Metadata response shows which broker sent it.
struct Fleet {
    bootstrap: Broker,
    brokers: BTreeMap<i32, Broker>,
    live: Live,
    serves_control_plane: bool,
}

/// The port of each live broker.
type Live = Arc<Mutex<BTreeMap<i32, u16>>>;

impl Fleet {
    fn start(node_ids: &[i32], serves_control_plane: bool) -> Self {
        let live = Live::default();
        let mut fleet = Self {
            bootstrap: Self::broker(-1, &live, serves_control_plane),
            brokers: BTreeMap::new(),
            live,
            serves_control_plane,
        };
        node_ids.iter().for_each(|node_id| fleet.add(*node_id));
        fleet
    }

    fn broker(node_id: i32, live: &Live, serves_control_plane: bool) -> Broker {
        // sizegate sends its own probe over a client's connection, with the control plane's client
        // id. The client id therefore cannot distinguish a probe from a control plane request, so
        // track the connections instead.
        let logged_in = Arc::new(Mutex::new(BTreeSet::new()));
        let script = |logs_in: bool| {
            let live = Arc::clone(live);
            let logged_in = Arc::clone(&logged_in);
            move |request: &Request, _: &scripted::Cluster| {
                let mut logged_in = logged_in.lock().unwrap();
                logged_in.extend(logs_in.then_some(request.connection));
                (request.api_key == METADATA).then(|| {
                    if logged_in.contains(&request.connection) {
                        vec![Step::Send(request.response(&metadata(node_id, &live)))]
                    } else {
                        vec![Step::Close]
                    }
                })
            }
        };
        Broker::start_with_control_script(&[], script(true), script(serves_control_plane))
    }

    fn add(&mut self, node_id: i32) {
        let broker = Self::broker(node_id, &self.live, self.serves_control_plane);
        let port = broker.cluster.address.port();
        self.live.lock().unwrap().insert(node_id, port);
        self.brokers.insert(node_id, broker);
    }

    fn remove(&mut self, node_id: i32) {
        self.live.lock().unwrap().remove(&node_id);
        self.brokers.remove(&node_id);
    }

    fn replica(&self) -> Sizegate {
        Sizegate::builder(&self.bootstrap.bootstrap())
            .node_ports("count: 4")
            .start()
    }
}

fn metadata(node_id: i32, live: &Live) -> MetadataResponse {
    let live = live.lock().unwrap();
    // List the brokers in descending order, to show that a port conflict is decided by id and not
    // by position in the list.
    let brokers = live.iter().rev().map(|(node_id, port)| {
        MetadataResponseBroker::default()
            .with_node_id(BrokerId(*node_id))
            .with_host(text("127.0.0.1"))
            .with_port((*port).into())
    });
    MetadataResponse::default()
        .with_brokers(brokers.collect())
        .with_cluster_id(Some(text("fleet")))
        .with_controller_id(BrokerId(node_id))
}

fn port_at(sizegate: &Sizegate, offset: i32) -> String {
    sizegate.node(offset + 1)
}

/// Lists each broker's id with its advertised port, as an offset from the first broker port. Port 0
/// is listed as `None`.
fn advertised(sizegate: &Sizegate) -> Vec<(i32, Option<i32>)> {
    let response = admin::metadata(&mut Connection::open(sizegate.bootstrap()), &[]);
    let first: i32 = port_at(sizegate, 0)
        .rsplit(':')
        .next()
        .unwrap()
        .parse()
        .unwrap();
    let offset = |port: i32| (port != 0).then_some(port - first);
    let brokers = response.brokers.iter();
    let mut offsets: Vec<_> = brokers.map(|it| (it.node_id.0, offset(it.port))).collect();
    offsets.sort_unstable();
    offsets
}

/// Returns the broker that answers on a port, or `None` if the connection is closed.
fn answering(sizegate: &Sizegate, offset: i32) -> Option<i32> {
    let mut connection = Connection::open(port_at(sizegate, offset));
    connection.send(&ApiVersionsRequest::default(), 0);
    connection.read_frame().ok()?;
    connection.send(&MetadataRequest::default(), 12);
    let (_, response) = connection.try_receive::<MetadataResponse>(12).ok()?;
    Some(response.controller_id.0)
}

fn wait_until_port_leads_to(sizegate: &Sizegate, offset: i32, node_id: i32) {
    eventually(
        HANG_TIMEOUT,
        &format!("the port leads to broker {node_id}"),
        || (answering(sizegate, offset) == Some(node_id)).then_some(()),
    );
}

fn conflicts(sizegate: &Sizegate) -> f64 {
    let metrics = sizegate.metrics();
    assert!(metrics.has("broker_port_conflicts"));
    metrics.sum("broker_port_conflicts", &[])
}

fn config(bootstrap: &str, node_ports: &str) -> String {
    let port = ports::free_ports(1);
    format!(
        "cluster: {{bootstrap_servers: ['{bootstrap}']}}\nadmin: {{bind: '127.0.0.1:{port}'}}\n\
         listener: {{node_ports: {{first: 19093, {node_ports}}}}}"
    )
}

fn findings(bootstrap: &str, node_ports: &str) -> Vec<Value> {
    let arguments = ["check", "--cluster", "--output", "json"];
    let found = command::sizegate(&arguments, &config(bootstrap, node_ports)).json();
    let findings = found["findings"].as_array().unwrap().iter();
    let about_ports = |finding: &&Value| finding["rule"].as_str().unwrap().starts_with("broker_");
    findings.filter(about_ports).cloned().collect()
}

#[test]
fn a_connection_is_closed_when_its_port_is_reassigned_to_another_broker() {
    let mut fleet = Fleet::start(&[1001, 1002], true);
    let sizegate = fleet.replica();
    wait_until_port_leads_to(&sizegate, 1, 1001);
    let [mut moved, mut kept] = [1, 2].map(|offset| Connection::open(port_at(&sizegate, offset)));
    for connection in [&mut moved, &mut kept] {
        connection.ask(&MetadataRequest::default(), 12);
    }
    // Broker 1 takes the port from broker 1001, because the lower id wins. Broker 1001 keeps
    // running.
    fleet.add(1);
    assert_eq!(advertised(&sizegate)[0], (1, Some(1)));
    assert!(moved.is_closed_within(HANG_TIMEOUT));
    assert_eq!(answering(&sizegate, 1), Some(1));
    assert_eq!(
        kept.ask(&MetadataRequest::default(), 12).controller_id.0,
        1002
    );
}

#[test]
fn a_replacement_broker_gets_the_port_even_on_a_replica_that_served_no_metadata() {
    for serves_control_plane in [true, false] {
        let mut fleet = Fleet::start(&[1001, 1002], serves_control_plane);
        let told = fleet.replica();
        let other = fleet.replica();
        assert_eq!(advertised(&told), [(1001, Some(1)), (1002, Some(2))]);
        wait_until_port_leads_to(&other, 1, 1001);

        fleet.remove(1001);
        fleet.add(1005);
        fleet.add(i32::MAX);
        let expected = [(1002, Some(2)), (1005, Some(1)), (i32::MAX, Some(3))];
        assert_eq!(advertised(&told), expected);
        for replica in [&told, &other] {
            wait_until_port_leads_to(replica, 1, 1005);
            wait_until_port_leads_to(replica, 3, i32::MAX);
            assert_eq!(replica.get("/readyz").0, 200);
            assert!(!replica.log().contains("node_ids"), "{}", replica.log());
        }
    }
}

#[test]
fn a_port_without_a_broker_closes_the_connection_until_one_joins() {
    let mut fleet = Fleet::start(&[1], true);
    let sizegate = fleet.replica();
    assert_eq!(answering(&sizegate, 2), None);
    fleet.add(6);
    wait_until_port_leads_to(&sizegate, 2, 6);
}

#[test]
fn replicas_resolve_a_port_conflict_identically_and_report_it_while_it_lasts() {
    let mut fleet = Fleet::start(&[5], true);
    let early = fleet.replica();
    assert_eq!(
        (advertised(&early), conflicts(&early)),
        (vec![(5, Some(1))], 0.0)
    );

    fleet.add(1);
    let late = fleet.replica();
    let message = "broker 5 maps to the port of broker 1 and borrows an unused one";
    late.log_line(&["level=error", message, "count: 5"]);
    for replica in [&early, &late] {
        assert_eq!(advertised(replica), [(1, Some(1)), (5, Some(3))]);
        wait_until_port_leads_to(replica, 1, 1);
        wait_until_port_leads_to(replica, 3, 5);
        assert_eq!(conflicts(replica), 1.0);
        assert_eq!(replica.get("/readyz").0, 200);
    }
    late.log_line(&[message]);
    assert_eq!(late.log().matches(message).count(), 1);

    fleet.remove(1);
    assert_eq!(
        (advertised(&late), conflicts(&late)),
        (vec![(5, Some(1))], 0.0)
    );
    late.log_line(&["every broker has its own port again"]);
}

#[test]
fn real_brokers_that_join_get_ports_until_none_is_left() {
    let mut kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    let start = |bootstrap: &str, keys: &str| Sizegate::builder(bootstrap).node_ports(keys).start();
    let sizegate = start(&kafka.bootstrap(), "count: 2");
    kafka.add_broker();
    assert_eq!(advertised(&sizegate), [(1, Some(1)), (2, Some(0))]);
    let topic = kafka.topic("joined", 2, &[]);
    for partition in 0..2 {
        // `latest_offset` connects to the partition's leader at the address that sizegate
        // advertises.
        assert_eq!(
            admin::latest_offset(&sizegate.bootstrap(), &topic.name, partition),
            0
        );
    }
    assert_eq!(findings(&kafka.bootstrap(), "count: 2"), [] as [Value; 0]);
    let outside = findings(&kafka.bootstrap(), "node_ids: 1-1");
    assert!(
        outside[0]["also"]
            .as_str()
            .unwrap()
            .contains("node_ports.count")
    );

    let crowded = start(&kafka.bootstrap(), "count: 1");
    assert_eq!(advertised(&crowded), [(1, Some(0)), (2, None)]);
    crowded.log_line(&["broker 2 maps to the port of broker 1 and is unreachable"]);
    let found = findings(&kafka.bootstrap(), "count: 1");
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(
        [&found[0]["rule"], &found[0]["severity"]],
        ["broker_port_conflict", "error"]
    );
    let fix = found[0]["fix"].as_str().unwrap();
    assert!(
        fix.starts_with("Set listener.node_ports.count: 2 "),
        "{fix}"
    );
}

#[test]
fn clients_and_probe_use_advertised_ports_that_differ_from_the_bound_ones() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("translated", 1, &[]);
    // Broker 1 has the second port in both modes.
    for brokers in ["count: 2", "node_ids: 0-1"] {
        let outer = ports::free_ports(2);
        let keys = format!("{brokers}, advertised_first: {outer}");
        let sizegate = Sizegate::builder(&kafka.bootstrap())
            .node_ports(&keys)
            .listener("proxy_protocol: {trusted_networks: [127.0.0.1/32]}")
            .start();
        sizegate.log_line(&[
            "sizegate is listening",
            &format!("{outer}-{} (bound to", outer + 1),
        ]);
        let server = format!("{} send-proxy-v2", port_at(&sizegate, 1));
        let _haproxy = Haproxy::start(&[(outer + 1, server)]);
        let leader = admin::leader(&sizegate.bootstrap(), &topic.name, 0);
        assert_eq!(leader, format!("127.0.0.1:{}", outer + 1));

        let output = Program::python("produce.py")
            .arg("client", "confluent")
            .arg("bootstrap", sizegate.bootstrap())
            .arg("topic", &topic.name)
            .arg("values", "100")
            .run();
        assert_eq!(output.lines[0]["ok"], true, "{output:?}");

        let yaml = config(&kafka.bootstrap(), &keys)
            .replace("listener: {", "listener: {advertised_host: 127.0.0.1, ");
        let ran = command::sizegate(&["probe", "--through", &sizegate.bootstrap()], &yaml);
        assert_eq!(ran.code, 0, "{ran:?}");
        assert!(
            ran.out.contains("accepted") && !ran.out.contains("unreachable"),
            "{ran:?}"
        );
        assert!(!ran.err.contains("node_ids"), "{ran:?}");
    }
}

#[test]
fn check_summarises_derived_and_translated_ports() {
    let bootstrap = format!("127.0.0.1:{}", ports::free_ports(1));
    for (keys, summary) in [
        (
            "count: 100",
            "ports 19093-19192, for any broker (19093 + id mod 100)",
        ),
        (
            "node_ids: 1-3, advertised_first: 31093",
            "ports 31093-31095 (bound to 19093-19095), for brokers 1-3",
        ),
    ] {
        let ran = command::sizegate(&["check"], &config(&bootstrap, keys));
        let unwrapped = Vec::from_iter(ran.out.split_whitespace()).join(" ");
        assert!(ran.code == 0 && unwrapped.contains(summary), "{ran:?}");
    }
}
