//! Tests that sizegate takes the client's address from the PROXY protocol header.

use sizegate_test_support::scripted::Broker;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Record, Sizegate, admin, batch,
    eventually, ports,
};

use super::haproxy::Haproxy;
use super::{LIMIT, refusal};

const TOPICS: [(&str, i32, u64); 1] = [("orders", 1, 1_000_000)];
const HEADER: &[u8] = b"PROXY TCP4 192.0.2.7 192.0.2.1 40000 9092\r\n";

fn trusting(bootstrap: &str, network: &str, yaml: &str) -> Sizegate {
    Sizegate::builder(bootstrap)
        .listener(&format!(
            "proxy_protocol: {{trusted_networks: [{network}]}}"
        ))
        .yaml(yaml)
        .start()
}

fn own_address(connection: &Connection) -> String {
    connection.stream().local_addr().unwrap().to_string()
}

#[test]
fn both_versions_from_haproxy_give_the_clients_address_on_every_port() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let small = kafka.topic("small", 1, &[]);
    let large = kafka.topic("large", 1, &[]);
    let rule = format!(
        "rules: [{{name: small, topics: [{}], {LIMIT}}}]",
        small.name
    );
    let sizegate = trusting(&kafka.bootstrap(), "127.0.0.0/8", &rule);
    let servers = [
        format!("{} send-proxy", sizegate.bootstrap()),
        format!("{} send-proxy", sizegate.node(1)),
        format!("{} send-proxy-v2", sizegate.bootstrap()),
        format!("{} send-proxy-v2 proxy-v2-options crc32c", sizegate.node(1)),
    ];
    let routes: Vec<_> = (ports::free_ports(4)..).zip(servers).collect();
    let _haproxy = Haproxy::start(&routes);
    for (port, server) in &routes {
        let mut connection = Connection::open(("127.0.0.1", *port));
        let refused = refusal(&sizegate, &mut connection, &small);
        let address = own_address(&connection);
        assert_eq!(refused["address"], address, "{server}");
        // Batches of this size are spliced in both directions.
        let records = batch([Record::random(900_000, (*port).into())]).build();
        let responses = connection.produce(9, -1, &[Part::new(&large, records)]);
        assert_eq!(responses[0].code, 0, "{server}");
        let stored = admin::fetch_stored(&kafka.bootstrap(), &large.name, 0, 8 << 20);
        assert!(super::fetch(&mut connection, &large) == stored, "{server}");
    }
}

#[test]
fn haproxys_health_checks_are_not_logged() {
    let broker = Broker::healthy(&TOPICS);
    for (version, port) in [("send-proxy", 0), ("send-proxy-v2", 1)] {
        let sizegate = trusting(&broker.bootstrap(), "127.0.0.1/32", "");
        let target = [sizegate.bootstrap(), sizegate.node(1)];
        let server = format!("{} {version} check inter 100ms", target[port]);
        let _haproxy = Haproxy::start(&[(ports::free_ports(1), server)]);
        eventually(HANG_TIMEOUT, "several health checks", || {
            (sizegate.metrics().sum("connections_closed_total", &[]) >= 4.0).then_some(())
        });
        let log = sizegate.log();
        assert!(!log.contains("connection closed"), "{log}");
    }
}

#[test]
fn a_trusted_peer_that_sends_no_client_address_is_treated_as_the_client() {
    let broker = Broker::healthy(&TOPICS);
    let sizegate = trusting(&broker.bootstrap(), "127.0.0.1/32", LIMIT);
    let local = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";
    for header in [b"".as_slice(), b"PROXY UNKNOWN\r\n", local] {
        let mut connection = Connection::open(sizegate.node(1));
        connection.send_bytes(header);
        let refused = refusal(&sizegate, &mut connection, &broker.topic("orders"));
        assert_eq!(refused["address"], own_address(&connection), "{header:?}");
    }
}

#[test]
fn an_untrusted_peer_is_served_only_without_a_header() {
    let broker = Broker::healthy(&TOPICS);
    let sizegate = trusting(&broker.bootstrap(), "192.0.2.0/24", LIMIT);
    let mut connection = Connection::open(sizegate.bootstrap());
    let refused = refusal(&sizegate, &mut connection, &broker.topic("orders"));
    assert_eq!(refused["address"], own_address(&connection));

    let mut connection = Connection::open(sizegate.bootstrap());
    connection.send_bytes(HEADER);
    assert!(connection.is_closed_within(HANG_TIMEOUT));
    let advice = "not in listener.proxy_protocol.trusted_networks";
    sizegate.log_line(&[advice, &own_address(&connection)]);
    assert!(!sizegate.log().contains("192.0.2.7"));
}

#[test]
fn an_invalid_or_second_header_closes_the_connection() {
    let broker = Broker::healthy(&TOPICS);
    let sizegate = trusting(&broker.bootstrap(), "127.0.0.1/32", "");
    let second = [HEADER, b"PROXY TCP4 192.0.2.8 192.0.2.1 1 9092\r\n"].concat();
    for (bytes, words) in [
        (
            b"PROXY TCP4 a b 1 2\r\n".as_slice(),
            ["proxy_header", "its source_address field is invalid"],
        ),
        (&second, ["foreign_protocol", "192.0.2.7:40000"]),
    ] {
        let mut connection = Connection::open(sizegate.bootstrap());
        connection.send_bytes(bytes);
        assert!(connection.is_closed_within(HANG_TIMEOUT));
        sizegate.log_line(&words);
    }
}

#[test]
fn a_loop_through_a_load_balancer_that_adds_a_header_is_detected() {
    let port = ports::free_ports(1);
    let sizegate = Sizegate::builder(&format!("127.0.0.1:{port}"))
        .listener("proxy_protocol: {trusted_networks: [127.0.0.1/32]}")
        .start_unready();
    let _haproxy = Haproxy::start(&[(port, format!("{} send-proxy-v2", sizegate.bootstrap()))]);
    sizegate.log_line(&["loop back to this sizegate"]);
}

#[test]
fn a_required_header_must_be_sent() {
    let kafka = sizegate_test_support::Kafka::shared(sizegate_test_support::LATEST_KAFKA);
    let sizegate = Sizegate::builder(&kafka.bootstrap())
        .listener("proxy_protocol: {trusted_networks: [127.0.0.1/32], required: true}")
        .start();
    let request = kafka_protocol::messages::ApiVersionsRequest::default();
    for (header, is_served) in [
        ("", false),
        ("PROXY TCP4 192.0.2.1 192.0.2.2 7 8\r\n", true),
    ] {
        let mut connection = Connection::open(sizegate.bootstrap());
        connection.send_bytes(header.as_bytes());
        connection.send(&request, 0);
        assert_eq!(connection.read_frame().is_ok(), is_served);
    }
    sizegate.log_line(&["listener.proxy_protocol.required"]);
}
