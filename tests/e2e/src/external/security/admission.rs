//! Tests that no default admits a stranger, against a broker with TLS, logins and ACLs.

mod admin_server;
mod config_requests;
mod denied_hosts;
mod shared_certificate;
mod unlisted_acls;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use kafka_protocol::messages::create_acls_request::AclCreation;
use sizegate_test_support::acl::Acl;
use sizegate_test_support::client::text;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::sizegate::Builder;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Sizegate, Topic,
    batch_of_bytes, eventually, tcp,
};

/// Every user's password.
const PASSWORD: &str = "pw";
/// The users other than `proxy`, which is a super user. Each has only the ACLs that a test grants.
const USERS: [&str; 5] = ["ann", "ben", "stranger", "limited", "everywhere"];
const PROXY_LOGIN: &str = "sasl: {mechanism: PLAIN, username: proxy, password: pw}";

/// Returns the broker. Both of its TLS listeners require a certificate, and the certificate
/// `client` is a super user.
fn guarded() -> &'static Kafka {
    static GUARDED: OnceLock<Kafka> = OnceLock::new();
    GUARDED.get_or_init(|| {
        let users = USERS
            .iter()
            .chain(&["proxy"])
            .map(|user| format!("user_{user}=\"{PASSWORD}\""));
        let users = Vec::from_iter(users).join(" ");
        let jaas =
            format!("org.apache.kafka.common.security.plain.PlainLoginModule required {users};");
        let options = KafkaOptions {
            sasl: true,
            tls: true,
            ..KafkaOptions::default()
        }
        .with_acls_except_for(&["proxy", "CN=client"])
        .property("listener.name.tls.ssl.client.auth", "required")
        .property("listener.name.sasltls.ssl.client.auth", "required")
        .property(
            "listener.name.sasl.sasl.enabled.mechanisms",
            "PLAIN,SCRAM-SHA-512,TICKET",
        )
        .property(
            "listener.name.sasl.ticket.sasl.jaas.config",
            "TicketLogin required;",
        )
        .property("listener.name.sasl.plain.sasl.jaas.config", &jaas)
        .property("listener.name.sasltls.plain.sasl.jaas.config", &jaas);
        Kafka::start(LATEST_KAFKA, options)
    })
}

/// Creates the ACLs that `text` lists, such as "Write on `orders`".
fn grant(user: &str, text: &str) {
    for acl in Acl::named_in(text, user) {
        acl.create(guarded());
    }
}

/// Returns the keys of `cluster.tls` with sizegate's certificate.
fn certificate() -> String {
    let certs = guarded().certs();
    let [ca, cert, key] = [certs.ca(), certs.cert("client"), certs.key("client")];
    format!(
        "tls: {{ca_file: {}, cert_file: {}, key_file: {}}}",
        ca.display(),
        cert.display(),
        key.display()
    )
}

/// A configuration file that a test can change.
struct ConfigFile(PathBuf);

impl ConfigFile {
    fn new(yaml: &str) -> Self {
        let file = Self(new_dir("admission").join("sizegate.yaml"));
        std::fs::write(&file.0, yaml).unwrap();
        file
    }

    fn builder(&self, bootstrap: &str) -> Builder {
        Sizegate::builder(bootstrap).file(self.0.to_str().unwrap())
    }

    /// Replaces the file, and waits until the proxy has applied or rejected it.
    fn reload(&self, proxy: &mut Sizegate, yaml: &str) {
        let reloads = |proxy: &Sizegate| {
            let log = proxy.log();
            log.matches("configuration reloaded").count()
                + log.matches("configuration is invalid").count()
        };
        let before = reloads(proxy);
        std::fs::write(&self.0, yaml).unwrap();
        proxy.process().signal("HUP");
        eventually(HANG_TIMEOUT, "the reload", || {
            (reloads(proxy) > before).then_some(())
        });
    }
}

/// Returns an address that closes every connection until the flag is set, and then leads to
/// `broker`.
fn late(broker: String) -> (SocketAddr, Arc<AtomicBool>) {
    let is_up = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_up);
    let address = tcp::listen(move |client| {
        let copy = |mut from: &std::net::TcpStream, mut to: &std::net::TcpStream| {
            std::io::copy(&mut from, &mut to).map(drop)
        };
        if flag.load(Ordering::Relaxed) {
            tcp::forward(client, &broker, copy, copy)
        } else {
            Ok(())
        }
    });
    (address, is_up)
}

/// Returns an ACL that denies a principal every operation on the topic from this host or network.
fn denial(principal: &str, topic: &str, host: &str) -> AclCreation {
    AclCreation::default()
        .with_resource_type(2)
        .with_resource_name(text(topic))
        .with_resource_pattern_type(3)
        .with_principal(text(principal))
        .with_host(text(host))
        .with_operation(2)
        .with_permission_type(2)
}

fn logged_in(mut connection: Connection, user: &str) -> Connection {
    connection.sasl_plain(user, PASSWORD);
    connection
}

/// Sends a record, and returns the error code, or `None` if the connection is closed.
fn write(connection: &mut Connection, topic: &Topic) -> Option<i16> {
    connection.send_produce(9, -1, &[Part::new(topic, batch_of_bytes(100).build())]);
    Some(connection.receive_produce(9).ok()?.1[0].code)
}
