//! Tests that no client acts with the permissions of sizegate's certificate.

use std::sync::atomic::Ordering;

use kafka_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};
use sizegate_test_support::client::text;
use sizegate_test_support::{Connection, HANG_TIMEOUT, Sizegate, command, eventually};

use super::{ConfigFile, PROXY_LOGIN, certificate, grant, guarded, late, logged_in, write};

const FINDING: &str = "client_certificate_shared";
const IGNORE: &str =
    "ignore: [{finding: client_certificate_shared, reason: A firewall admits one host.}]\n";

/// Returns a configuration with sizegate's certificate, and these keys under `cluster.admin`.
fn cluster(admin: &str) -> String {
    format!("cluster: {{{}, admin: {{{admin}}}}}\n", certificate())
}

/// Starts a proxy that listens on all interfaces, as the image does.
fn start_public(file: &ConfigFile, bootstrap: &str) -> Sizegate {
    file.builder(bootstrap).on_all_interfaces().start_unready()
}

/// Returns whether `check --cluster` reports the finding.
fn is_reported(bootstrap: &str, admin: &str, bind: &str) -> bool {
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{bootstrap}'], {}, admin: {{{admin}}}}}\n\
         listener: {{bind: '{bind}:19092', advertised_host: proxy.test}}\n",
        certificate()
    );
    let found = command::sizegate(&["check", "--cluster", "--output", "json"], &yaml).json();
    let findings = found["findings"]
        .as_array()
        .unwrap_or_else(|| panic!("{found}"));
    findings.iter().any(|finding| finding["rule"] == FINDING)
}

#[test]
fn sizegate_does_not_start_if_the_brokers_require_no_sasl() {
    let kafka = guarded();
    let certs = guarded().certs();
    let [ca, cert, key] = [certs.ca(), certs.cert("server"), certs.key("server")];
    let mutual_tls = format!(
        "listener: {{tls: {{cert_file: {}, key_file: {}, client_ca_file: {}}}}}",
        cert.display(),
        key.display(),
        ca.display()
    );
    let for_one_topic = "ignore: [{finding: client_certificate_shared, topic: orders, reason: r}]";
    for (admin, more) in [
        ("", ""),
        ("", &*mutual_tls),
        ("", for_one_topic),
        (PROXY_LOGIN, ""),
    ] {
        let file = ConfigFile::new(&(cluster(admin) + more));
        let mut proxy = start_public(&file, &kafka.tls_bootstrap());
        assert_eq!(
            proxy.process().wait(HANG_TIMEOUT),
            Some(64),
            "{admin} {more}"
        );
        let error = proxy.process().stderr();
        assert!(
            error.contains("cluster.tls.cert_file") && error.contains(FINDING),
            "{error}"
        );
    }
    assert!(is_reported(&kafka.tls_bootstrap(), "", "0.0.0.0"));
}

#[test]
fn plain_check_only_warns_and_contacts_nobody() {
    let broker = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}'], {}}}\nlistener: {{bind: '0.0.0.0:19092', advertised_host: proxy.test}}\n",
        broker.local_addr().unwrap(),
        certificate()
    );
    let ran = command::sizegate(&["check", "--output", "json"], &yaml);
    assert_eq!(ran.code, 0, "{}", ran.out);
    assert!(
        ran.json()["advice"].to_string().contains(FINDING),
        "{}",
        ran.out
    );
    broker.set_nonblocking(true).unwrap();
    assert!(broker.accept().is_err());
}

#[test]
fn a_sidecar_on_loopback_uses_the_certificate() {
    let kafka = guarded();
    let file = ConfigFile::new(&cluster(""));
    let proxy = file.builder(&kafka.tls_bootstrap()).start();
    let topic = kafka.topic("sidecar", 1, &[]);
    assert_eq!(write(&mut Connection::open(proxy.node(1)), &topic), Some(0));
    assert!(!is_reported(&kafka.tls_bootstrap(), "", "127.0.0.1"));
}

#[test]
fn a_loopback_listener_with_the_proxy_protocol_is_no_sidecar() {
    let relayed = "listener: {proxy_protocol: {trusted_networks: [127.0.0.1/32]}}\n";
    let file = ConfigFile::new(&(cluster("") + relayed));
    let mut proxy = file.builder(&guarded().tls_bootstrap()).start_unready();
    assert_eq!(proxy.process().wait(HANG_TIMEOUT), Some(64));
    let error = proxy.process().stderr();
    assert!(
        error.contains("listener.proxy_protocol") && error.contains(FINDING),
        "{error}"
    );

    let file = ConfigFile::new(&(cluster("") + relayed + IGNORE));
    file.builder(&guarded().tls_bootstrap()).start();
}

#[test]
fn a_certificate_for_the_control_plane_alone_is_not_shared() {
    let kafka = guarded();
    let ca = guarded().certs().ca();
    let file = ConfigFile::new(&format!(
        "cluster: {{tls: {{ca_file: {}}}, admin: {{{}}}}}",
        ca.display(),
        certificate()
    ));
    let proxy = start_public(&file, &kafka.tls_bootstrap());
    proxy.log_line(&["sizegate is listening"]);
    assert!(!proxy.log().contains(FINDING), "{}", proxy.log());
}

#[test]
fn ignore_admits_every_client_and_a_reload_cannot_remove_it() {
    let kafka = guarded();
    let file = ConfigFile::new(&(cluster("") + IGNORE));
    let mut proxy = start_public(&file, &kafka.tls_bootstrap());
    proxy.wait_until_ready();
    let topic = kafka.topic("ignored", 1, &[]);
    assert_eq!(write(&mut Connection::open(proxy.node(1)), &topic), Some(0));

    file.reload(&mut proxy, &cluster(""));
    proxy.log_line(&["configuration is invalid", FINDING]);
    assert_eq!(write(&mut Connection::open(proxy.node(1)), &topic), Some(0));
}

#[test]
fn brokers_without_sasl_that_start_late_serve_nobody_until_the_finding_is_ignored() {
    let kafka = guarded();
    let file = ConfigFile::new(&cluster(""));
    let (bootstrap, is_up) = late(kafka.tls_bootstrap());
    let mut proxy = start_public(&file, &bootstrap.to_string());
    proxy.log_line(&["sizegate is listening"]);
    is_up.store(true, Ordering::Relaxed);
    eventually(HANG_TIMEOUT, "readiness names the finding", || {
        let (status, body) = proxy.get("/readyz");
        (status == 503 && body.contains(FINDING)).then_some(())
    });

    let topic = kafka.topic("late", 1, &[]);
    assert_eq!(write(&mut Connection::open(proxy.node(1)), &topic), None);
    proxy.log_line(&["reason=unauthenticated", FINDING]);
    // The listener rejects a handshake but keeps the connection, so sending one proves nothing.
    for (mechanism, version) in [("PLAIN", 1), ("PLAIN", 0), ("GSSAPI", 1), ("GSSAPI", 0)] {
        let mut connection = Connection::open(proxy.node(1));
        connection.send(
            &SaslHandshakeRequest::default().with_mechanism(text(mechanism)),
            version,
        );
        assert_ne!(
            connection
                .receive::<SaslHandshakeResponse>(version)
                .1
                .error_code,
            0
        );
        assert_eq!(
            write(&mut connection, &topic),
            None,
            "{mechanism} {version}"
        );
    }
    assert_eq!(kafka.latest_offset(&topic.name, 0), 0);

    file.reload(&mut proxy, &(cluster("") + IGNORE));
    proxy.wait_until_ready();
    assert_eq!(write(&mut Connection::open(proxy.node(1)), &topic), Some(0));
}

#[test]
fn a_sasl_cluster_is_served_also_if_it_starts_late_or_the_control_plane_has_its_own_listener() {
    let kafka = guarded();
    let topic = kafka.topic("sasl", 1, &[]);
    grant("ann", &format!("Write on `{}`", topic.name));
    let own_listener = format!("bootstrap_servers: ['{}']", kafka.tls_bootstrap());
    for admin in [PROXY_LOGIN, &own_listener, ""] {
        let (bootstrap, is_up) = late(kafka.sasl_tls_bootstrap());
        let file = ConfigFile::new(&cluster(admin));
        let proxy = start_public(&file, &bootstrap.to_string());
        proxy.log_line(&["sizegate is listening"]);
        is_up.store(true, Ordering::Relaxed);
        proxy.wait_until_ready();
        let as_user = |user| {
            write(
                &mut logged_in(Connection::open(proxy.bootstrap()), user),
                &topic,
            )
        };
        assert_eq!(
            [as_user("ann"), as_user("stranger")],
            [Some(0), Some(29)],
            "{admin}"
        );
        assert_eq!(
            write(&mut Connection::open(proxy.bootstrap()), &topic),
            None
        );
        assert!(!proxy.get("/readyz").1.contains(FINDING), "{admin}");
        proxy.wait_until_ready();
        // Commands need a login.
        assert!(
            admin.is_empty() || !is_reported(&kafka.sasl_tls_bootstrap(), admin, "0.0.0.0"),
            "{admin}"
        );
        start_public(&file, &kafka.sasl_tls_bootstrap()).wait_until_ready();
    }
}
