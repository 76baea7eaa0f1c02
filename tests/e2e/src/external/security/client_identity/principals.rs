//! Tests the principal that sizegate takes from an OAuth token or a client certificate.

use std::process::Command;

use bytes::Bytes;
use kafka_protocol::messages::SaslAuthenticateRequest;
use serde_json::Value;
use sizegate_test_support::oauth::{self, Client};
use sizegate_test_support::process::new_dir;
use sizegate_test_support::sizegate::Builder;
use sizegate_test_support::{
    Connection, ErrorKind, Part, Record, Sizegate, batch, batch_of_bytes, ports,
};

use super::haproxy::Haproxy;
use super::{LIMIT, fetch, refusal};

fn before_oauth() -> Builder {
    let sasl = Client::named("sizegate").sasl_yaml();
    Sizegate::builder(&oauth::kafka().sasl_bootstrap()).cluster(&format!("admin: {{sasl: {sasl}}}"))
}

/// Starts sizegate with mutual TLS, and an HAProxy in front of it. HAProxy sends a PROXY header and
/// then presents the `client` certificate.
fn with_certificate(builder: Builder) -> (Sizegate, Haproxy, u16) {
    let certs = oauth::kafka().certs();
    let sizegate = builder
        .listener(&format!(
            "tls: {{cert_file: {}, key_file: {}, client_ca_file: {}}}",
            certs.cert("server").display(),
            certs.key("server").display(),
            certs.ca().display()
        ))
        .listener("proxy_protocol: {trusted_networks: [127.0.0.1/32]}")
        .start();
    let server = format!(
        "{} send-proxy-v2-ssl ssl crt {} ca-file {}",
        sizegate.node(1),
        certs.store("client").display(),
        certs.ca().display()
    );
    let port = ports::free_ports(1);
    (sizegate, Haproxy::start(&[(port, server)]), port)
}

/// Returns a rule for one principal, and a laxer one for everyone else.
fn rules(principal: &str) -> String {
    format!(
        "rules:\n  - {{name: named, topics: ['*'], clients: {{principals: ['{principal}']}}, limits: {{record_bytes: 500}}}}\n  \
         - {{name: others, topics: ['*'], {LIMIT}}}\n"
    )
}

fn principal_and_rule(refusal: &Value) -> [&str; 2] {
    ["principal", "rule"].map(|field| refusal[field].as_str().unwrap_or_default())
}

#[test]
fn the_subject_of_an_accepted_token_selects_rules_and_survives_reauthentication() {
    let topic = oauth::kafka().topic("tokens", 1, &[]);
    let sizegate = before_oauth().yaml(&rules("billing")).start();
    for (subject, rule) in [("billing", "named"), ("shipping", "others")] {
        let mut connection = Connection::open(sizegate.node(1));
        for _login in 0..2 {
            let token = Client::named(subject).token();
            let response = oauth::authenticate(&mut connection, &token);
            assert_eq!((response.error_code, response.auth_bytes.len()), (0, 0));
            let refused = refusal(&sizegate, &mut connection, &topic);
            assert_eq!(principal_and_rule(&refused), [subject, rule]);
            assert!(!sizegate.log().contains(&token));
        }
    }
}

#[test]
fn a_rejected_token_sets_no_principal_and_does_not_count_as_a_login() {
    let topic = oauth::kafka().topic("rejected", 1, &[]);
    let sizegate = before_oauth().yaml(&rules("billing")).start();
    let billing = Client::named("billing").token();
    let shipping = Client::named("shipping").token();
    let (claims, _) = billing.rsplit_once('.').unwrap();
    let (_, other_signature) = shipping.rsplit_once('.').unwrap();
    let rejected = || {
        let mut connection = Connection::open(sizegate.node(1));
        let response = oauth::authenticate(&mut connection, &format!("{claims}.{other_signature}"));
        assert!(
            response.error_code == 0 && !response.auth_bytes.is_empty(),
            "{response:?}"
        );
        connection
    };

    let mut connection = rejected();
    connection.send_produce(9, -1, &[Part::new(&topic, batch_of_bytes(2000).build())]);
    assert_eq!(connection.receive_produce(9), Err(ErrorKind::Closed));
    assert_eq!(
        sizegate.json("/api/v1/refusals")["refusals"],
        serde_json::json!([])
    );

    // The broker accepts another token in the same exchange.
    let mut connection = rejected();
    let message = Bytes::from(format!("n,a=shipping,\x01auth=Bearer {shipping}\x01\x01"));
    let response = connection.ask(
        &SaslAuthenticateRequest::default().with_auth_bytes(message),
        2,
    );
    assert_eq!((response.error_code, response.auth_bytes.len()), (0, 0));
    let refused = refusal(&sizegate, &mut connection, &topic);
    assert_eq!(principal_and_rule(&refused), ["shipping", "others"]);
}

#[test]
fn a_certificates_subject_selects_rules() {
    let kafka = oauth::kafka();
    let printed = Command::new(sizegate_test_support::toolchain::installed("openssl"))
        .args(["x509", "-noout", "-subject", "-nameopt", "RFC2253", "-in"])
        .arg(kafka.certs().cert("client"))
        .output();
    let printed = String::from_utf8(printed.unwrap().stdout).unwrap();
    let subject = printed.strip_prefix("subject=").unwrap().trim();
    let topic = kafka.topic("certificates", 1, &[]);
    let builder = Sizegate::builder(&kafka.bootstrap()).yaml(&rules(subject));
    let (sizegate, _haproxy, port) = with_certificate(builder);
    // Later connections resume the TLS session.
    for _ in 0..3 {
        let mut connection = Connection::open(("127.0.0.1", port));
        let refused = refusal(&sizegate, &mut connection, &topic);
        assert_eq!(principal_and_rule(&refused), [subject, "named"]);
        let address = connection.stream().local_addr().unwrap();
        assert_eq!(refused["address"], address.to_string());
    }
}

#[test]
fn a_certificate_does_not_count_as_a_login_and_a_sasl_principal_overrides_it() {
    let topic = oauth::kafka().topic("both", 1, &[]);
    let (sizegate, _haproxy, port) = with_certificate(before_oauth().yaml(&rules("CN=client")));
    let address = format!("127.0.0.1:{port}");
    let mut connection = Connection::open(&address);
    connection.send_produce(9, -1, &[Part::new(&topic, batch_of_bytes(2000).build())]);
    assert_eq!(connection.receive_produce(9), Err(ErrorKind::Closed));

    let mut connection = Client::named("billing").connect(&address);
    let refused = refusal(&sizegate, &mut connection, &topic);
    assert_eq!(principal_and_rule(&refused), ["billing", "others"]);
}

#[test]
fn only_the_listed_subjects_receive_original_values() {
    let topic = oauth::kafka().topic("redeemed", 1, &[]);
    let yaml = format!(
        "claim_check: {{store: 'file://{}', keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]}}\n\
         rules: [{{name: large, topics: [{}], limits: {{record_bytes: 64KiB}}, action: offload, \
         offload: {{redeem: {{clients: {{principals: [billing]}}}}}}}}]",
        new_dir("store").display(),
        topic.name
    );
    let sizegate = before_oauth().yaml(&yaml).start();
    let connect = |subject| Client::named(subject).connect(&sizegate.node(1));
    let records = batch([Record::random(100_000, 1)]).build();
    let responses = connect("shipping").produce(9, -1, &[Part::new(&topic, records)]);
    assert_eq!(responses[0].code, 0, "{responses:?}");
    assert!(fetch(&mut connect("billing"), &topic).len() > 100_000);
    assert!((1..2000).contains(&fetch(&mut connect("shipping"), &topic).len()));
}

#[test]
fn the_control_plane_reconnects_if_its_token_gets_another_subject() {
    use std::time::{Duration, Instant};
    let first = Client::unique("before");
    let file = new_dir("token").join("token");
    first.set_lifetime_seconds(6);
    let expired = Instant::now() + Duration::from_secs(7);
    std::fs::write(&file, first.token()).unwrap();
    let admin = format!(
        "admin: {{refresh_interval: 100ms, sasl: {{mechanism: OAUTHBEARER, token_file: '{}'}}}}",
        file.display()
    );
    let sizegate = Sizegate::builder(&oauth::kafka().sasl_bootstrap())
        .cluster(&admin)
        .start();
    std::fs::write(&file, Client::unique("after").token()).unwrap();
    sizegate_test_support::eventually(
        Duration::from_mins(1),
        "a refresh after the first token has expired",
        || {
            let is_late = Instant::now() > expired;
            (is_late && sizegate.json("/api/v1/status")["control_plane"]["limits_age_seconds"] == 0)
                .then_some(())
        },
    );
    assert!(
        !sizegate.log().contains("authentication failed"),
        "{}",
        sizegate.log()
    );
}
