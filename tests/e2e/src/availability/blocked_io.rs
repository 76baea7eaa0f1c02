//! Tests that sizegate still serves clients and can exit when nobody reads its log or when reading
//! a file hangs.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use kafka_protocol::messages::{ApiKey, SaslHandshakeResponse};
use serde_json::Value;
use sizegate_test_support::certs::Certs;
use sizegate_test_support::client::text;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::scripted::{Broker, Cluster, Request, Step};
use sizegate_test_support::sizegate::Builder;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Part, Record, Sizegate, batch, eventually, ports,
};

const TOPICS: [(&str, i32, u64); 1] = [("orders", 1, 1_000_000)];
const MESSAGE_TOO_LARGE: i16 = 10;

fn make_fifo(path: &Path) {
    assert!(Command::new("mkfifo").arg(path).status().unwrap().success());
}

fn logging_proxy(broker: &Broker) -> Builder {
    Sizegate::builder(&broker.bootstrap())
        .yaml("limits: {record_bytes: 1KiB}\ntelemetry: {log: json, log_level: debug}")
}

/// Starts a proxy that writes its standard output and standard error to one pipe. Also returns the
/// pipe's read end, from which nothing has been read.
fn start_with_unread_log(broker: &Broker) -> (Sizegate, File) {
    let pipe = new_dir("log").join("pipe");
    make_fifo(&pipe);
    // Opening a FIFO for both directions does not wait for the other end.
    let unread = File::options().read(true).write(true).open(&pipe).unwrap();
    (logging_proxy(broker).output_to(&pipe).start(), unread)
}

/// Sends a valid and an oversized record from a new client, which causes several log lines.
fn serve_client(sizegate: &Sizegate, broker: &Broker, number: usize) {
    let mut connection = Connection::open(sizegate.node(1));
    connection.client_id = Some(format!("client-{number}-{}", "x".repeat(200)));
    for (bytes, code) in [(100, 0), (2_000, MESSAGE_TOO_LARGE)] {
        let part = Part::new(
            &broker.topic("orders"),
            batch([Record::filled(bytes)]).build(),
        );
        assert_eq!(connection.produce(9, -1, &[part])[0].code, code);
    }
}

fn dropped_lines(sizegate: &Sizegate) -> u64 {
    sizegate.metrics().sum("log_lines_dropped_total", &[]) as u64
}

/// Generates log lines until both the pipe and the proxy's log queue are full, so that lines are
/// dropped.
fn fill_log(sizegate: &Sizegate, broker: &Broker) {
    for number in 0..20_000 {
        serve_client(sizegate, broker, number);
        if number % 100 == 0 && dropped_lines(sizegate) >= 100 {
            return;
        }
    }
    panic!("the queue is not bounded");
}

#[test]
fn clients_are_served_while_the_log_is_blocked_and_one_line_counts_the_dropped_ones() {
    let broker = Broker::healthy(&TOPICS);
    let (mut sizegate, unread) = start_with_unread_log(&broker);
    fill_log(&sizegate, &broker);
    assert_eq!(sizegate.get("/readyz").0, 200);

    let mut lines = BufReader::new(unread).lines().map(Result::unwrap);
    let mut read_bytes = 0;
    let report = lines.find_map(|line| {
        read_bytes += line.len() + 1;
        let line: Value = serde_json::from_str(&line).unwrap();
        (line["target"] == "sizegate_telemetry::log::queue").then_some(line)
    });
    assert_eq!(report.unwrap()["count"], dropped_lines(&sizegate));
    // The lines before the report are those that were buffered: about 1 MiB in the log queue, and
    // 64 KiB in the pipe.
    assert!((1_000_000..1_130_000).contains(&read_bytes), "{read_bytes}");

    sizegate.process().signal("TERM");
    let mut rest = lines.take_while(|line| !line.contains("shutting down"));
    assert_eq!(rest.find(|line| line.contains("were dropped")), None);
}

#[test]
fn sigterm_ends_a_process_whose_log_is_blocked() {
    let broker = Broker::healthy(&TOPICS);
    let (sizegate, _unread) = start_with_unread_log(&broker);
    fill_log(&sizegate, &broker);
    assert_eq!(sizegate.terminate(), 0);
}

#[test]
fn a_reader_that_keeps_up_gets_every_debug_line_until_the_exit() {
    const CLIENTS: usize = 3_000;
    let broker = Broker::healthy(&TOPICS);
    let mut sizegate = logging_proxy(&broker).start();
    (0..CLIENTS).for_each(|number| serve_client(&sizegate, &broker, number));
    sizegate.stop_with_signal("TERM");
    let log = sizegate.log();
    assert!(log.len() > 1 << 20, "the log is smaller than the queue");
    let closes = log.lines().filter(|line| line.contains("\"reason\":"));
    assert_eq!(closes.count(), CLIENTS);
    assert!(log.contains("shutting down") && !log.contains("were dropped"));
}

/// Replaces a file with a FIFO, so that reading it blocks as it would on a hanging volume.
fn hang(file: &Path) {
    let fifo = PathBuf::from(format!("{}.new", file.display()));
    make_fifo(&fifo);
    fs::rename(fifo, file).unwrap();
}

#[test]
fn clients_are_accepted_during_each_read_of_a_changed_certificate() {
    let broker = Broker::healthy(&TOPICS);
    let certs = Certs::generate(&new_dir("certs"));
    let cert = certs.cert("server");
    let key = certs.key("server");
    let tls = format!(
        "tls: {{cert_file: {}, key_file: {}}}",
        cert.display(),
        key.display()
    );
    let sizegate = Sizegate::builder(&broker.bootstrap())
        .listener(&tls)
        .start();
    let changed = fs::read_to_string(&cert).unwrap() + "\n";
    hang(&cert);
    while !sizegate.log().contains("certificates reloaded") {
        // Opening the FIFO for writing blocks until sizegate opens it for reading.
        let mut pending_read = File::options().write(true).open(&cert).unwrap();
        // The same thread serves the admin port, accepts clients and handles signals, so this
        // checks all three.
        assert_eq!(sizegate.get("/livez").0, 200);
        hang(&cert);
        pending_read.write_all(changed.as_bytes()).unwrap();
        assert!(
            !sizegate.log().contains("are invalid"),
            "{}",
            sizegate.log()
        );
    }
}

#[test]
fn a_ca_file_that_hangs_fails_the_login_instead_of_stopping_the_control_plane() {
    let cluster = Cluster {
        session_lifetime_ms: Some(0),
        ..Cluster::new(&TOPICS)
    };
    let offer_tokens = |request: &Request, _: &Cluster| {
        let offer = SaslHandshakeResponse::default().with_mechanisms(vec![text("OAUTHBEARER")]);
        (request.api_key == ApiKey::SaslHandshake as i16)
            .then(|| vec![Step::Send(request.response(&offer))])
    };
    let broker = Broker::start_with_cluster(cluster, |_, _| None, offer_tokens);
    let ca = Certs::generate(&new_dir("certs")).ca();
    let admin = format!(
        "admin: {{sasl: {{mechanism: OAUTHBEARER, oauth: {{token_endpoint: 'https://127.0.0.1:{}/token', client_id: gate, \
         client_secret: secret, ca_file: {}}}}}}}",
        ports::free_ports(1),
        ca.display()
    );
    let sizegate = Sizegate::builder(&broker.bootstrap())
        .cluster(&admin)
        .start();
    hang(&ca);
    eventually(HANG_TIMEOUT, "a note about the file", || {
        let (status, body) = sizegate.get("/readyz");
        (status == 200 && body.contains("reading the CA certificates timed out")).then_some(())
    });
}
