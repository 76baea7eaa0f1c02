//! Tests health checks, and rolling restarts of replicas behind a load balancer.

use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, io};

use sizegate_test_support::process::{Supervised, new_dir};
use sizegate_test_support::sizegate::program;
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, LATEST_KAFKA, Program, eventually, http, ports, unique,
};

use crate::deploy::check;

/// One of several sizegate processes that share a configuration. Each listens on its own IP
/// address.
struct Replica {
    process: Supervised,
    admin: SocketAddr,
    ip: &'static str,
}

/// The settings that all replicas share. Every replica advertises the load balancer's address to
/// clients.
#[derive(Clone, Copy)]
struct Fleet<'a> {
    kafka: &'a Kafka,
    first_port: u16,
}

impl Fleet<'_> {
    fn env(self, ip: &str) -> Vec<(&'static str, String)> {
        let port = |n: u16| self.first_port + n;
        vec![
            (
                "SIZEGATE__CLUSTER__BOOTSTRAP_SERVERS",
                self.kafka.bootstrap(),
            ),
            ("SIZEGATE__LISTENER__BIND", format!("{ip}:{}", port(0))),
            ("SIZEGATE__LISTENER__ADVERTISED_HOST", "127.0.0.1".into()),
            ("SIZEGATE__LISTENER__NODE_PORTS__FIRST", port(1).to_string()),
            ("SIZEGATE__LISTENER__NODE_PORTS__NODE_IDS", "1".into()),
            ("SIZEGATE__ADMIN__BIND", format!("{ip}:{}", port(2))),
        ]
    }

    fn start(self, ip: &'static str) -> Replica {
        let dir = new_dir("replica");
        let mut command = Command::new(program());
        command.arg("run").envs(self.env(ip));
        let replica = Replica {
            process: Supervised::spawn(&command, &dir),
            admin: format!("{ip}:{}", self.first_port + 2).parse().unwrap(),
            ip,
        };
        eventually(HANG_TIMEOUT, "the replica is ready", || {
            matches!(http::get(replica.admin, "/readyz"), Ok((200, _))).then_some(())
        });
        replica
    }

    /// Replaces a replica as a rolling update does: sends SIGTERM, waits for the exit, and starts a
    /// new one at the same address.
    fn replace(self, replica: &mut Replica) {
        replica.process.signal("TERM");
        let code = replica.process.wait(HANG_TIMEOUT);
        assert_eq!(code, Some(0), "{}", replica.process.output_tail());
        *replica = self.start(replica.ip);
    }
}

/// Starts a TCP load balancer. Each new connection goes to the next replica that accepts it, as
/// with HAProxy's `redispatch`.
fn balance(port: u16, to: &'static [&'static str]) {
    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let turn = Arc::new(AtomicUsize::new(0));
    std::thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let first = turn.fetch_add(1, Ordering::Relaxed);
            let upstream = (0..to.len())
                .find_map(|n| TcpStream::connect((to[(first + n) % to.len()], port)).ok());
            let Some(upstream) = upstream else { continue };
            let from = client.try_clone().unwrap();
            let back = upstream.try_clone().unwrap();
            std::thread::spawn(move || carry(from, upstream));
            std::thread::spawn(move || carry(back, client));
        }
    });
}

fn carry(mut from: TcpStream, mut to: TcpStream) {
    let _ = io::copy(&mut from, &mut to);
    let _ = to.shutdown(Shutdown::Write);
}

const RECORDS: u64 = 12_000;
const REPLICAS: &[&str] = &["127.0.0.2", "127.0.0.3"];

#[test]
fn a_rolling_restart_disrupts_neither_a_producer_nor_a_consumer_group() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("rolling", 3, &[]);
    let fleet = Fleet {
        kafka,
        first_port: ports::free_ports(3),
    };
    let mut replicas = [fleet.start(REPLICAS[0]), fleet.start(REPLICAS[1])];
    balance(fleet.first_port, REPLICAS);
    balance(fleet.first_port + 1, REPLICAS);
    let bootstrap = format!("127.0.0.1:{}", fleet.first_port);

    let group = Program::java("GroupRead", LATEST_KAFKA)
        .arg("bootstrap", &bootstrap)
        .arg("topic", &topic.name)
        .arg("group", unique("rolling"))
        .arg("records", RECORDS)
        .spawn();
    group.line("both members are reading", |line| line["reading"] == true);
    let producer = Program::java("IdempotentLoad", LATEST_KAFKA)
        .arg("bootstrap", &bootstrap)
        .arg("topic", &topic.name)
        .arg("partitions", 3)
        .arg("records", RECORDS)
        .arg("per_second", 1500);
    // The producer pauses until both replicas have been replaced, so that some records are sent
    // after the restarts.
    let resume = producer.dir().join("go-on");
    let producer = producer
        .arg("hold_at", 10_000)
        .arg("hold", resume.display())
        .spawn();
    for (replica, at) in replicas.iter_mut().zip([2_000, 5_000]) {
        producer.line("enough records", |line| {
            line["progress"].as_u64() >= Some(at)
        });
        fleet.replace(replica);
    }
    fs::write(resume, "").unwrap();

    let produced = producer.finish();
    let end = produced.lines.last().unwrap();
    assert_eq!(end["failed"].as_array().unwrap().len(), 0, "{end}");
    assert_eq!(end["acked"].as_array().unwrap().len() as u64, RECORDS);
    let stored: i64 = (0..3).map(|n| kafka.latest_offset(&topic.name, n)).sum();
    assert_eq!(stored as u64, RECORDS, "each record is stored once");
    let read = group.finish();
    let end = read.lines.last().unwrap();
    assert_eq!(end["read"], RECORDS, "{end}");
    assert_eq!(end["repeated"], 0, "{end}");
    assert_eq!(end["errors"].as_array().unwrap().len(), 0, "{end}");
}

#[test]
fn check_ready_queries_the_running_proxy_and_reports_why_it_is_not_ready() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let fleet = Fleet {
        kafka,
        first_port: ports::free_ports(3),
    };
    let env = fleet.env("127.0.0.1");
    let nobody = check(&["--ready"], &env);
    assert_eq!(nobody.status.code(), Some(2));
    let said = String::from_utf8_lossy(&nobody.stderr).into_owned();
    assert!(
        said.contains("no response from 127.0.0.1:") && said.contains("admin.bind"),
        "{said}"
    );

    let replica = fleet.start("127.0.0.1");
    // Retry, because `check --ready` waits only two seconds for a response, which a busy machine
    // can exceed.
    let is_ready = |env: &[(&str, String)]| {
        eventually(HANG_TIMEOUT, "ready", || {
            let ready = check(&["--ready"], env);
            (ready.status.code() == Some(0)).then_some(ready.stdout)
        })
    };
    assert_eq!(String::from_utf8_lossy(&is_ready(&env)), "ready\n");
    // `check --ready` must work without bootstrap servers, because they may be given only on the
    // command line of `run`.
    is_ready(&env[1..]);
    drop(replica);

    let lonely = Fleet {
        kafka,
        first_port: ports::free_ports(3),
    };
    let mut env = lonely.env("127.0.0.1");
    env[0].1 = format!("127.0.0.1:{}", ports::free_ports(1));
    let mut command = Command::new(program());
    command.arg("run").envs(env.clone());
    let _process = Supervised::spawn(&command, &new_dir("lonely"));
    eventually(HANG_TIMEOUT, "check reports unreachable brokers", || {
        let output = check(&["--ready"], &env);
        let is_explained = output
            .stdout
            .starts_with(b"not ready: no broker is reachable");
        (output.status.code() == Some(1) && is_explained).then_some(())
    });
}
