//! Tests which certificate sizegate presents to a real broker, and which broker certificates
//! sizegate accepts.

use std::sync::OnceLock;

use sizegate_test_support::command::CommandOutput;
use sizegate_test_support::kafka::PLAIN_USER;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Sizegate, batch_of_bytes,
    eventually,
};

use super::{MAKE_CERTIFICATES, MAKE_VERSION_1};
use crate::inputs::{Folder, advised_commands, assert_has};

/// Returns a broker whose TLS listener requires client certificates and whose SASL sessions last
/// two seconds. One test replaces the certificate of the broker's SASL_SSL listener.
pub fn broker() -> &'static Kafka {
    static BROKER: OnceLock<Kafka> = OnceLock::new();
    BROKER.get_or_init(|| {
        let options = KafkaOptions {
            sasl: true,
            tls: true,
            ..KafkaOptions::default()
        }
        .property("listener.name.tls.ssl.client.auth", "required")
        .property(
            "listener.name.sasl.scram-sha-256.connections.max.reauth.ms",
            "2000",
        )
        .property("ssl.allow.dn.changes", "true")
        .property("ssl.allow.san.changes", "true");
        Kafka::start(LATEST_KAFKA, options)
    })
}

fn ca(kafka: &Kafka) -> String {
    format!("ca_file: {}", kafka.certs().ca().display())
}

fn identity(kafka: &Kafka, leaf: &str) -> String {
    let cert = kafka.certs().cert(leaf);
    let key = kafka.certs().key(leaf);
    format!("cert_file: {}, key_file: {}", cert.display(), key.display())
}

fn login() -> String {
    format!(
        "admin: {{sasl: {{mechanism: PLAIN, username: {}, password: {}}}}}",
        PLAIN_USER.0, PLAIN_USER.1
    )
}

/// Runs `check --cluster`, and retries if a busy broker did not answer in time.
fn check_cluster(folder: &Folder, yaml: &str) -> CommandOutput {
    eventually(HANG_TIMEOUT, "an answer from the broker", || {
        let ran = folder.sizegate(&["check", "--cluster", "--output", "json"], yaml, &[]);
        (!ran.out.contains("timed out") && !ran.out.contains("did not answer")).then_some(ran)
    })
}

pub fn wait_for_control_plane(proxy: &Sizegate, is_up: bool) {
    proxy.log_line(&["sizegate is listening"]);
    eventually(HANG_TIMEOUT, &format!("control plane up: {is_up}"), || {
        (proxy.metrics().sum("control_plane_up", &[]) == f64::from(is_up)).then_some(())
    });
}

#[test]
fn the_control_planes_certificate_is_never_presented_for_clients() {
    let kafka = broker();
    let topic = kafka.topic("mtls", 1, &[]);
    let produce = |proxy: &Sizegate| {
        let mut client = Connection::open(proxy.bootstrap());
        client.send_produce(8, -1, &[Part::new(&topic, batch_of_bytes(100).build())]);
        client
            .receive_produce(8)
            .map(|(_, responses)| responses[0].code)
    };
    let (tls, own) = (
        format!("tls: {{{}}}", ca(kafka)),
        format!("admin: {{tls: {{{}}}}}", identity(kafka, "client")),
    );
    let proxy = Sizegate::builder(&kafka.tls_bootstrap())
        .cluster(&tls)
        .cluster(&own)
        .start_unready();
    wait_for_control_plane(&proxy, true);
    assert!(produce(&proxy).is_err());
    assert_eq!(kafka.latest_offset(&topic.name, 0), 0);
    let body = eventually(HANG_TIMEOUT, "not ready", || {
        let (status, body) = proxy.get("/readyz");
        (status == 503 && body.contains("cluster.tls.cert_file")).then_some(body)
    });
    assert!(!body.contains("cluster.admin.tls"), "{body}");

    let yaml = |rest: &str| {
        format!(
            "cluster: {{bootstrap_servers: ['{}'], {rest}}}",
            kafka.tls_bootstrap()
        )
    };
    let folder = Folder::new();
    assert_eq!(
        check_cluster(&folder, &yaml(&format!("{tls}, {own}"))).json()["cluster"]["brokers"][0],
        1
    );
    assert_eq!(check_cluster(&folder, &yaml(&tls)).code, 2);

    // By contrast, a certificate in `cluster.tls` is presented for clients, so the broker admits an
    // anonymous client.
    let shared = format!("tls: {{{}, {}}}", ca(kafka), identity(kafka, "client"));
    let proxy = Sizegate::builder(&kafka.tls_bootstrap())
        .cluster(&shared)
        .start();
    assert_eq!(produce(&proxy), Ok(0));
}

#[test]
fn check_finds_that_only_the_control_plane_can_connect_and_its_fix_helps() {
    let kafka = broker();
    let folder = Folder::new();
    let ca = ca(kafka);
    let identity = identity(kafka, "client");
    let finding = |tls: &str| {
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['{}'], tls: {{{tls}}}, admin: {{tls: {{{identity}}}}}}}",
            kafka.tls_bootstrap()
        );
        let found = check_cluster(&folder, &yaml).json();
        let mut findings = found["findings"].as_array().unwrap().iter();
        findings
            .find(|finding| finding["rule"] == "clients_cannot_connect")
            .cloned()
    };
    let found = finding(&ca).unwrap();
    assert_eq!(found["severity"], "error");
    assert_has(&found["fix"].to_string(), "Set cluster.tls.cert_file");
    assert_eq!(finding(&format!("{ca}, {identity}")), None);
}

#[test]
fn the_control_planes_certificate_is_reloaded() {
    let kafka = broker();
    let folder = Folder::new();
    let install = |leaf: &str| {
        std::fs::copy(kafka.certs().store(leaf), folder.0.join("own.pem")).unwrap();
    };
    install("expired");
    let own = folder.path("own.pem");
    let proxy = Sizegate::builder(&kafka.tls_bootstrap())
        // The certificate for clients is valid, but the control plane must not fall back to it.
        .cluster(&format!(
            "tls: {{{}, {}}}",
            ca(kafka),
            identity(kafka, "client")
        ))
        .cluster(&format!(
            "admin: {{tls: {{cert_file: {own}, key_file: {own}}}}}"
        ))
        .start_unready();
    let line = proxy.log_line(&["control plane is down", "cluster.admin.tls.cert_file"]);
    assert!(!line.contains("cluster.tls.cert_file"), "{line}");
    wait_for_control_plane(&proxy, false);

    // Clients are served meanwhile, so the replica is ready.
    proxy.wait_until_ready();
    assert_has(
        &proxy.get("/readyz").1,
        "warning: limits cannot be refreshed",
    );
    let part = Part::new(&kafka.topic("served", 1, &[]), batch_of_bytes(100).build());
    assert_eq!(
        Connection::open(proxy.bootstrap()).produce(8, -1, &[part])[0].code,
        0
    );

    install("client");
    wait_for_control_plane(&proxy, true);
}

#[test]
fn broker_certificates_that_other_clients_accept_work_once_reissued_as_advised() {
    let kafka = broker();
    let folder = Folder::new();
    folder.shell(MAKE_CERTIFICATES);
    let mut installed = 0;
    let mut check = |ca_file: &str| {
        installed += 1;
        let keystore = folder.path(&format!("keystore-{installed}.pem"));
        folder.shell(&format!("cat server.key server.pem > {keystore}"));
        kafka.alter_broker_config(
            "1",
            &[(
                "listener.name.sasltls.ssl.keystore.location",
                Some(&keystore),
            )],
        );
        format!(
            "cluster: {{bootstrap_servers: ['{}'], tls: {{ca_file: {ca_file}, server_name: localhost}}, {}}}",
            kafka.sasl_tls_bootstrap(),
            login()
        )
    };
    for (make, ca_file, cause) in [
        (
            "openssl x509 -req -in server.csr -CA ca.pem -CAkey ca.key -days 30 -extfile <(echo basicConstraints=CA:FALSE) -out server.pem",
            "ca.pem",
            "has no subjectAltName",
        ),
        (MAKE_VERSION_1, "ca.pem", "is X.509 version 1"),
        (
            "openssl x509 -req -sha1 -in server.csr -CA ca.pem -CAkey ca.key -days 30 -extfile <(echo subjectAltName=DNS:localhost) -out server.pem",
            "ca.pem",
            "is signed with an unsupported algorithm, usually SHA-1",
        ),
        (
            "openssl x509 -req -sha512 -in server.csr -CA ca.pem -CAkey ca.key -days 30 -extfile <(echo subjectAltName=DNS:localhost) -out server.pem",
            "ca.pem",
            "ECDSA with SHA-512",
        ),
        (
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:secp521r1 -nodes -subj /CN=p521 -keyout p521.key -out p521.pem
             openssl x509 -req -in server.csr -CA p521.pem -CAkey p521.key -extfile <(echo subjectAltName=DNS:localhost) -out server.pem
             cat ca.pem p521.pem > both.pem",
            "both.pem",
            "a P-521 key",
        ),
        (
            "openssl req -x509 -key server.key -subj /CN=localhost -days 30 -addext subjectAltName=DNS:localhost -out server.pem",
            "server.pem",
            "is marked as a CA",
        ),
    ] {
        folder.shell(make);
        let yaml = check(ca_file);
        let error = eventually(HANG_TIMEOUT, cause, || {
            let error = check_cluster(&folder, &yaml).json()["error"]
                .as_str()?
                .to_owned();
            error.contains(cause).then_some(error)
        });
        assert!(
            !error.contains("server_name") && !error.contains("Context {"),
            "{error}"
        );
        folder.shell(&advised_commands(&error)[0].replace("HOST", "localhost"));
        let yaml = check(ca_file);
        eventually(HANG_TIMEOUT, "the reissued certificate is accepted", || {
            (check_cluster(&folder, &yaml).json()["cluster"]["brokers"][0] == 1).then_some(())
        });
    }
}
