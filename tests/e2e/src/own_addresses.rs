//! Tests loop detection for a proxy that points at itself, either in its configuration or through
//! another proxy.

use std::collections::HashSet;
use std::net::TcpStream;
use std::process::Command;

use sizegate_test_support::scripted::Broker;
use sizegate_test_support::sizegate::program;
use sizegate_test_support::{Connection, HANG_TIMEOUT, Sizegate, eventually, ports};

pub fn check(yaml: &str, arguments: &[&str]) -> (i32, String, String) {
    let dir = tempfile::TempDir::new().unwrap();
    let file = dir.path().join("sizegate.yaml");
    std::fs::write(&file, yaml).unwrap();
    let output = Command::new(program())
        .args(["check", "--config"])
        .arg(&file)
        .args(arguments)
        .output()
        .unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (
        output.status.code().unwrap(),
        text(&output.stdout),
        text(&output.stderr),
    )
}

/// Returns the status and body of `/readyz`, or `None` if the admin server is not listening yet.
pub fn readiness(sizegate: &Sizegate) -> Option<(u16, String)> {
    sizegate_test_support::http::get(sizegate.admin(), "/readyz").ok()
}

#[test]
fn a_bootstrap_server_that_is_the_proxy_itself_is_rejected_with_file_line_and_key() {
    let ports = "node_ports: {first: 19093, node_ids: 1-3}";
    let sni = "sni: {bootstrap: kafka.example.com, node: \"b{node_id}.kafka.example.com\", advertised_port: 9092}\n  \
               tls: {cert_file: /x, key_file: /y}";
    for (server, bind, told, key) in [
        ("127.0.0.1:19092", "127.0.0.1:19092", ports, "listener.bind"),
        ("localhost:19092", "127.0.0.1:19092", ports, "listener.bind"),
        ("localhost:19092", "0.0.0.0:19092", ports, "listener.bind"),
        ("127.0.0.7:19092", "0.0.0.0:19092", ports, "listener.bind"),
        ("[::1]:19092", "[::]:19092", ports, "listener.bind"),
        ("127.0.0.1:19092", "[::]:19092", ports, "listener.bind"),
        (
            "127.0.0.1:19093",
            "127.0.0.1:19092",
            ports,
            "listener.node_ports",
        ),
        (
            "127.0.0.1:19095",
            "0.0.0.0:19092",
            ports,
            "listener.node_ports",
        ),
        (
            "Proxy.example.com:19094",
            "0.0.0.0:19092",
            "advertised_host: proxy.example.com\n  node_ports: {first: 19093, node_ids: 1-3}",
            "listener.advertised_host",
        ),
        (
            "kafka.example.com:9092",
            "0.0.0.0:19092",
            sni,
            "listener.sni",
        ),
        (
            "b17.kafka.example.com:9092",
            "0.0.0.0:19092",
            sni,
            "listener.sni",
        ),
    ] {
        let yaml = format!(
            "cluster:\n  bootstrap_servers: ['kafka:9092', '{server}']\nlistener:\n  bind: '{bind}'\n  {told}\n"
        );
        let (code, _, said) = check(&yaml, &[]);
        assert_eq!(code, 64, "{server}: {said}");
        let line = said
            .lines()
            .find(|line| line.contains("cluster.bootstrap_servers"))
            .unwrap_or_else(|| panic!("{server}: {said}"));
        assert!(line.contains("sizegate.yaml:2: "), "{line}");
        assert!(
            line.contains(&format!("is sizegate's own address ({key})")),
            "{line}"
        );
        assert!(line.contains("list the Kafka brokers here"), "{line}");
    }
    for (server, bind) in [
        ("127.0.0.1:9092", "127.0.0.1:19092"),
        ("127.0.0.2:19092", "127.0.0.1:19092"),
        ("127.0.0.1:19096", "127.0.0.1:19092"),
        ("192.0.2.7:19092", "0.0.0.0:19092"),
        ("kafka.example.com:19092", "0.0.0.0:19092"),
    ] {
        let yaml = format!(
            "cluster:\n  bootstrap_servers: ['{server}']\nlistener:\n  bind: '{bind}'\n  {ports}\n"
        );
        let (code, _, said) = check(&yaml, &[]);
        assert_eq!(code, 0, "{server}: {said}");
    }
}

/// A loop through another proxy cannot be detected from addresses alone.
#[test]
fn two_proxies_that_point_at_each_other_detect_and_report_the_loop() {
    let first = ports::free_ports(2);
    let one = first;
    let two = first + 1;
    let start = |bind: u16, other: u16| {
        Sizegate::builder(&format!("127.0.0.1:{other}"))
            .env("SIZEGATE__LISTENER__BIND", &format!("127.0.0.1:{bind}"))
            .start_unready()
    };
    let proxies = [start(one, two), start(two, one)];
    let looped = |sizegate: &Sizegate| {
        readiness(sizegate).is_some_and(|(status, body)| {
            status == 503 && body.contains("loop back to this sizegate through another proxy")
        })
    };
    eventually(HANG_TIMEOUT, "a proxy detects the loop", || {
        proxies.iter().any(looped).then_some(())
    });
    let closed = || -> f64 {
        let closed = proxies.iter().map(|sizegate| {
            let metrics = sizegate.metrics();
            metrics.sum("connections_closed_total", &[("reason", "loop")])
        });
        closed.sum()
    };
    // Wait until several connections have looped back, to check that they share one log line
    // despite their different client ids. Stop early if both proxies have detected the loop: they
    // then forward nothing, so no more connections loop back.
    eventually(HANG_TIMEOUT, "several connections loop back", || {
        (proxies.iter().all(looped) || closed() >= 5.0).then_some(())
    });
    // The proxy counts and then logs a connection only after both of its sides have closed, so wait
    // for the log line.
    let lines = eventually(HANG_TIMEOUT, "the looped connection is logged", || {
        let lines = proxies.iter().map(|sizegate| {
            let log = sizegate.log();
            log.matches("the client is this sizegate itself").count()
        });
        Some(lines.sum::<usize>()).filter(|lines| *lines > 0)
    });
    assert!((1..=2).contains(&lines), "{lines}");
    // A client's request causes only a few connections, and all of them are closed.
    for port in [one, two] {
        let mut connection = Connection::open(format!("127.0.0.1:{port}"));
        connection.send_bytes(&[0, 0, 0, 12, 0, 18, 0, 0, 0, 0, 0, 1, 0, 2, b'a', b'b']);
        assert!(connection.is_closed_within(HANG_TIMEOUT));
    }
    eventually(HANG_TIMEOUT, "no connection is left", || {
        let open = |sizegate: &Sizegate| sizegate.metrics().sum("connections", &[]);
        (proxies.iter().map(open).sum::<f64>() <= 1.0).then_some(())
    });
}

/// The operating system reuses a source port for connections to different destinations.
#[test]
fn a_client_with_the_source_port_of_a_broker_connection_is_not_mistaken_for_a_loop() {
    let broker = Broker::healthy(&[("orders", 1, 1_000)]);
    let bind = ports::free_ports(1);
    let sizegate = Sizegate::builder(&broker.bootstrap())
        .env("SIZEGATE__LISTENER__BIND", &format!("0.0.0.0:{bind}"))
        .start();
    // Each open client connection keeps one connection to the broker open.
    let open = |address: &str| {
        let mut connection = Connection::open(address);
        connection.api_versions("raw", "1");
        connection
    };
    let _held: Vec<_> = (0..200)
        .map(|_| open(&format!("127.0.0.1:{bind}")))
        .collect();
    let upstreams: HashSet<u16> = broker.peers().iter().map(|peer| peer.port()).collect();
    assert!(upstreams.len() > 200);
    // Connect to many loopback addresses until a client gets the same source port as a broker
    // connection. The kernel starts at a different source port for each destination, so about one
    // attempt in a hundred succeeds.
    let addresses = (0..64).flat_map(|a| (2..255).map(move |b| format!("127.0.{a}.{b}:{bind}")));
    let is_hit = |client: &TcpStream| upstreams.contains(&client.local_addr().unwrap().port());
    let stream = addresses
        .map(|address| TcpStream::connect(address).unwrap())
        .find(is_hit)
        .expect("no client got the source port of a broker connection");
    let mut client = Connection::from_stream(stream);
    client.api_versions("raw", "1");
    let closed = [("reason", "loop")];
    let metrics = sizegate.metrics();
    assert_eq!(metrics.sum("connections_closed_total", &closed), 0.0);
}
