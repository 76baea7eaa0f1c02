//! Tests the proxy and `check --cluster` on brokers that do not list their ACLs, or list too many.

use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use kafka_protocol::messages::{ApiKey, CreateAclsRequest};
use serde_json::Value;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Sizegate, Topic, acl, admin,
    command, eventually, tcp,
};

use super::{denial, guarded, write};

const WARNING: &str = "the ACLs cannot be listed";
/// `AclPermissionType.ALLOW`
const ALLOW: i8 = 3;

/// A broker without logins whose authorizer can be made to throw.
struct FlakyBroker {
    kafka: Kafka,
    file: PathBuf,
}

impl FlakyBroker {
    fn start() -> Self {
        let file = new_dir("unlisting").join("failures");
        let options = KafkaOptions::default()
            .with_acls_except_for(&[])
            .property("authorizer.class.name", "UnlistingAuthorizer")
            .property("unlisting.file", file.to_str().unwrap());
        let kafka = Kafka::start(LATEST_KAFKA, options);
        Self { kafka, file }
    }

    fn fail(&self) {
        std::fs::write(&self.file, "").unwrap();
    }

    fn recover(&self) {
        std::fs::remove_file(&self.file).unwrap();
    }

    fn wait_for_failures(&self, count: u64) {
        eventually(HANG_TIMEOUT, "the listing fails", || {
            (self.file.metadata().unwrap().len() >= count).then_some(())
        });
    }

    fn proxy(&self) -> Sizegate {
        let builder = Sizegate::builder(&self.kafka.bootstrap());
        builder.cluster("admin: {refresh_interval: 1s}").start()
    }

    fn check(&self) -> Value {
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['{}']}}\n",
            self.kafka.bootstrap()
        );
        command::sizegate(&["check", "--cluster", "--output", "json"], &yaml).json()
    }
}

/// Returns an address whose connections reach `server` from another host.
fn from_another_host(server: String) -> SocketAddr {
    tcp::listen(move |client| {
        let server = tcp::connect_from("127.0.0.2", &server);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                std::io::copy(&mut &*client, &mut &server).and(server.shutdown(Shutdown::Both))
            });
            std::io::copy(&mut &server, &mut &*client)?;
            client.shutdown(Shutdown::Both)
        })
    })
}

/// Returns whether kcat on another host lists the cluster within its default timeout of five
/// seconds.
fn kcat_lists(proxy: &Sizegate) -> bool {
    let address = from_another_host(proxy.bootstrap()).to_string();
    let output = Command::new(sizegate_test_support::programs::script(
        "install/debian.sh",
        &["kcat"],
    ))
    .args(["-L", "-b", &address])
    .output()
    .unwrap();
    output.status.success()
}

fn write_from(source: &str, proxy: &Sizegate, topic: &Topic) -> Option<i16> {
    write(
        &mut Connection::from_stream(tcp::connect_from(source, proxy.node(1))),
        topic,
    )
}

fn listed(found: &Value) -> Vec<Value> {
    let mut findings = found["findings"].as_array().unwrap().iter();
    let finding = findings.find(|finding| finding["rule"] == "acl_by_host");
    finding.map_or_default(|finding| finding["values"].as_array().unwrap().clone())
}

#[test]
fn an_authorizer_that_cannot_list_delays_nobody_and_a_brief_failure_admits_no_denied_client() {
    let broker = FlakyBroker::start();
    let topic = broker.kafka.topic("unlisted", 1, &[]);
    acl::create(
        &broker.kafka.bootstrap(),
        &denial("User:*", &topic.name, "127.0.0.3"),
    );
    broker.fail();
    let proxy = broker.proxy();
    for _ in 0..3 {
        assert!(kcat_lists(&proxy));
    }
    let mut denied = Connection::from_stream(tcp::connect_from("127.0.0.3", proxy.node(1)));
    assert_eq!(write(&mut denied, &topic), Some(0));
    broker.wait_for_failures(2);
    proxy.log_line(&["warn", WARNING, "UNKNOWN_SERVER_ERROR", "acl_by_host"]);
    assert_eq!(proxy.log().matches(WARNING).count(), 1);

    broker.recover();
    assert!(denied.is_closed_within(HANG_TIMEOUT));

    broker.fail();
    broker.wait_for_failures(2);
    assert_eq!(
        ["127.0.0.2", "127.0.0.3"].map(|source| write_from(source, &proxy, &topic)),
        [Some(0), None]
    );
    assert_eq!(proxy.log().matches(WARNING).count(), 2);

    let advice = broker.check()["advice"].to_string();
    assert!(
        advice.contains("not checked: whether an ACL denies"),
        "{advice}"
    );

    // Following the warning's advice stops the requests.
    drop(proxy);
    let ignoring = Sizegate::start(
        &broker.kafka,
        "ignore: [{finding: acl_by_host, reason: OPA}]",
    );
    broker.fail();
    assert!(kcat_lists(&ignoring));
    assert!(!ignoring.log().contains(WARNING));
}

#[test]
fn a_listing_that_is_cut_off_or_hangs_delays_only_the_first_clients() {
    for hangs in [false, true] {
        let broker = guarded().bootstrap();
        let topic = guarded().topic("cut-off", 1, &[]);
        let listings = Arc::new(AtomicUsize::new(0));
        let server = broker.clone();
        let counted = Arc::clone(&listings);
        let relay = tcp::listen(move |client| {
            let requests = |from: &TcpStream, to: &TcpStream| loop {
                let frame = tcp::read_frame(from)?;
                if frame.starts_with(&(ApiKey::DescribeAcls as i16).to_be_bytes()) {
                    counted.fetch_add(1, SeqCst);
                    return if hangs {
                        tcp::read_frame(from).map(drop)
                    } else {
                        Ok(())
                    };
                }
                tcp::write_frame(to, &frame)?;
            };
            tcp::forward(client, &server, requests, |mut from, mut to| {
                std::io::copy(&mut from, &mut to).map(drop)
            })
        });
        let proxy = Sizegate::builder(&relay.to_string())
            .cluster(&format!(
                "broker_addresses: [{{advertised: '{broker}', connect: '{relay}'}}]"
            ))
            .start();
        if hangs {
            assert_eq!(write_from("127.0.0.2", &proxy, &topic), Some(0));
        }
        assert!(kcat_lists(&proxy), "hangs: {hangs}");
        assert!(listings.load(SeqCst) > 0);
    }
}

#[test]
fn an_unreachable_listener_of_the_control_plane_delays_only_the_first_clients() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let closing = tcp::listen(|_| Ok(()));
    let proxy = Sizegate::builder(&kafka.bootstrap())
        .cluster(&format!("admin: {{bootstrap_servers: ['{closing}']}}"))
        .start();
    let mut first = Connection::from_stream(tcp::connect_from("127.0.0.2", proxy.bootstrap()));
    first.api_versions("raw", "1");
    admin::metadata(&mut first, &[]);
    assert!(kcat_lists(&proxy));
}

#[test]
fn check_lists_every_deny_acl_first_however_many_other_acls_there_are() {
    let broker = FlakyBroker::start();
    let create = |acls: Vec<_>| {
        let request = CreateAclsRequest::default().with_creations(acls);
        let response = Connection::open(broker.kafka.bootstrap()).ask(&request, 3);
        assert!(response.results.iter().all(|result| result.error_code == 0));
        admin::wait_for_changes(&broker.kafka.bootstrap());
    };
    let by_host = |user: &str| {
        Vec::from_iter((1..=12).map(|host| denial(user, "orders", &format!("10.0.0.{host}"))))
    };
    create(by_host("User:zoe"));
    create(Vec::from_iter(
        by_host("User:ann")
            .into_iter()
            .map(|acl| acl.with_permission_type(ALLOW)),
    ));
    let sources =
        |found: &Value| Vec::from_iter(listed(found).iter().map(|value| value["source"].clone()));
    let found = broker.check();
    assert_eq!(
        sources(&found),
        [&["deny on orders"; 12][..], &["allow on orders"; 10]].concat()
    );
    assert!(!found["advice"].to_string().contains("ACL"), "{found}");

    // Together, these exceed the 8 MiB of a response.
    for part in 0..10 {
        let acl = |index| {
            denial(&format!("User:{part}-{index:010000}"), "orders", "*")
                .with_permission_type(ALLOW)
        };
        create(Vec::from_iter((0..100).map(acl)));
    }
    let found = broker.check();
    assert_eq!(sources(&found), ["deny on orders"; 12]);
    assert!(
        found["advice"]
            .to_string()
            .contains("not checked: whether an ACL allows"),
        "{found}"
    );
}
