//! Tests connection limits, idle clients, clients that never read, and unexpected PROXY protocol
//! headers.

use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use kafka_protocol::messages::{ApiKey, ListGroupsRequest};
use sizegate_test_support::certs::Certs;
use sizegate_test_support::client::{frame, produce_request};
use sizegate_test_support::process::{Supervised, new_dir};
use sizegate_test_support::scripted::{Broker, Step};
use sizegate_test_support::sizegate::{Metrics, program};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Part, Record, Sizegate, batch, eventually, http, ports,
};

const TOPICS: [(&str, i32, u64); 1] = [("orders", 1, 100_000_000)];

/// Starts a proxy with these limits on open files, and returns it with its client and admin
/// addresses.
fn with_open_files(broker: &Broker, soft: u32, hard: u32) -> (Supervised, SocketAddr, SocketAddr) {
    let dir = new_dir("limited");
    let port = ports::free_ports(3);
    let [clients, admin] = [port, port + 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let config = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\nadmin: {{bind: '{admin}'}}\n\
         listener: {{bind: '{clients}', node_ports: {{first: {}, node_ids: [1]}}}}\n",
        broker.bootstrap(),
        port + 1
    );
    std::fs::write(dir.join("sizegate.yaml"), config).unwrap();
    let mut command = Command::new("bash");
    command.arg("-c").arg(format!(
        "ulimit -Sn {soft} && ulimit -Hn {hard} && exec \"$0\" run --config \"$1\""
    ));
    command.arg(program()).arg(dir.join("sizegate.yaml"));
    let process = Supervised::spawn(&command, &dir);
    eventually(HANG_TIMEOUT, "sizegate is ready", || {
        matches!(http::get(admin, "/readyz"), Ok((200, _))).then_some(())
    });
    (process, clients, admin)
}

/// Connects `count` clients, and returns those that the broker answered.
fn served_of(count: usize, address: SocketAddr) -> Vec<Connection> {
    let served = (0..count).filter_map(|_| {
        let mut connection = Connection::open(address);
        connection.send(&kafka_protocol::messages::ApiVersionsRequest::default(), 0);
        match connection.read_frame() {
            Ok(_) => Some(connection),
            Err(end) => {
                assert_eq!(
                    end,
                    sizegate_test_support::ErrorKind::Closed,
                    "a client is left waiting"
                );
                None
            }
        }
    });
    served.collect()
}

#[test]
#[cfg(target_os = "linux")]
fn the_soft_limit_on_open_files_is_raised() {
    let broker = Broker::healthy(&TOPICS);
    let (_process, clients, _) = with_open_files(&broker, 64, 1024);
    assert_eq!(served_of(60, clients).len(), 60);
}

#[test]
#[cfg(target_os = "linux")]
fn connections_are_capped_to_the_hard_limit_and_the_admin_server_still_answers() {
    let broker = Broker::healthy(&TOPICS);
    let (process, clients, admin) = with_open_files(&broker, 200, 200);
    let served = served_of(120, clients);
    let log = process.stdout() + &process.stderr();
    assert!(
        log.contains(&format!("effective_max_connections={}", served.len())),
        "{}: {log}",
        served.len()
    );
    assert_eq!(http::get(admin, "/livez").unwrap().0, 200);
    let metrics = Metrics::parse(&http::get(admin, "/metrics").unwrap().1);
    let refused = metrics.sum("connections_closed_total", &[("reason", "too_many")]);
    assert_eq!(refused as usize, 120 - served.len());
}

#[test]
fn clients_that_never_read_do_not_make_a_producer_wait_for_memory() {
    const BUDGET: usize = 8 << 20;
    const DEAF_CLIENTS: usize = 24;
    let broker = Broker::start(&TOPICS, |request, _| {
        (request.api_key == ApiKey::ListGroups as i16).then(|| {
            // The response is larger than the socket buffers between the proxy and the client.
            let mut response = vec![0; 6 << 20];
            let length = response.len() as u32 - 4;
            response[..4].copy_from_slice(&length.to_be_bytes());
            response[4..8].copy_from_slice(&request.correlation_id.to_be_bytes());
            vec![Step::Send(response)]
        })
    });
    let yaml = "memory: {budget: 8MiB}\nlimits: {record_bytes: 1000000}";
    let sizegate = Sizegate::builder(&broker.bootstrap())
        .listener("frame_bytes: 2MiB")
        .yaml(yaml)
        .start();
    let connect = || Connection::open(sizegate.node(1));
    let metric = |name| sizegate.metrics().sum(name, &[]) as usize;
    let deaf: Vec<Connection> = (0..DEAF_CLIENTS)
        .map(|_| {
            let mut connection = connect();
            connection.send(&ListGroupsRequest::default(), 0);
            connection
        })
        .collect();
    eventually(HANG_TIMEOUT, "responses are backlogged", || {
        // Wait until the backlogged responses exceed their share of the budget. Above that share,
        // connections read in small steps.
        (metric("held_bytes") > (BUDGET / 4 + (3 << 20)) / 4).then_some(())
    });

    // A frame that never completes holds memory too.
    let records = batch([Record::filled(600_000), Record::filled(600_000)]).build();
    let part = [Part::new(&broker.topic("orders"), records)];
    let mut slow = connect();
    slow.send_bytes(&frame(&produce_request(None, 1, &part), 9, 1, None)[..100_000]);
    for _ in 0..10 {
        assert_eq!(connect().produce(9, 1, &part)[0].code, 0);
    }
    assert_eq!(metric("memory_waits_total"), 0);
    drop((deaf, slow));
    eventually(HANG_TIMEOUT, "all memory is released", || {
        (metric("held_bytes") == 0).then_some(())
    });
}

/// Returns the seconds until the kernel's next keepalive probe on the socket with these ports, or
/// `None` if the socket has no keepalive timer.
#[cfg(target_os = "linux")]
fn keepalive_seconds(local_port: u16, remote_port: u16) -> Option<u64> {
    let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let mut rows = sockets
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>());
    let has = |address: &str, port: u16| address.ends_with(&format!(":{port:04X}"));
    let row = rows.find(|row| has(row[1], local_port) && has(row[2], remote_port))?;
    // Timer 2 is keepalive; its time is in hundredths of a second (proc_net_tcp in the kernel's
    // documentation).
    Some(u64::from_str_radix(row[5].strip_prefix("02:")?, 16).unwrap() / 100)
}

#[test]
#[cfg(target_os = "linux")]
fn both_sides_of_an_idle_connection_use_tcp_keepalive() {
    let broker = Broker::healthy(&TOPICS);
    let sizegate = Sizegate::builder(&broker.bootstrap()).start();
    let mut connection = Connection::open(sizegate.node(1));
    connection.api_versions("raw", "1");
    let client: &TcpStream = connection.stream();
    let upstream = broker.peers()[broker.received()[0].connection];
    for (local, remote) in [
        (client.peer_addr().unwrap(), client.local_addr().unwrap()),
        (upstream, broker.cluster.address),
    ] {
        let seconds = eventually(HANG_TIMEOUT, "the socket has a keepalive timer", || {
            keepalive_seconds(local.port(), remote.port())
        });
        assert!(
            seconds < 240,
            "the next probe is in {seconds} s, after Azure's idle timeout"
        );
    }
}

#[test]
fn the_log_names_the_proxy_protocol_on_plain_and_tls_listeners() {
    let broker = Broker::healthy(&TOPICS);
    let dir = tempfile::tempdir().unwrap();
    let certs = Certs::generate(&dir.path().join("certs"));
    let tls = format!(
        "tls: {{cert_file: {}, key_file: {}}}",
        certs.cert("server").display(),
        certs.key("server").display()
    );
    let version_1 = b"PROXY TCP4 127.0.0.1 127.0.0.1 40000 9092\r\n".as_slice();
    let version_2 = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0".as_slice();
    for (listener, header) in [
        ("", version_1),
        ("", version_2),
        (&tls, version_1),
        (&tls, version_2),
    ] {
        let sizegate = Sizegate::builder(&broker.bootstrap())
            .listener(listener)
            .start();
        Connection::open(sizegate.bootstrap()).send_bytes(header);
        let line = sizegate.log_line(&["connection closed"]);
        assert!(line.contains("PROXY protocol header"), "{line}");
    }
}

#[test]
fn the_start_up_line_has_the_admin_address() {
    let broker = Broker::healthy(&TOPICS);
    let sizegate = Sizegate::builder(&broker.bootstrap()).start();
    let line = sizegate.log_line(&["sizegate is listening"]);
    assert!(
        line.contains(&format!(" admin={}", sizegate.admin())),
        "{line}"
    );
}
