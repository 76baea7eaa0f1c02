//! Tests the control plane against a real Kafka cluster with SASL, TLS and ACLs.

use std::assert_matches;
use std::time::{Duration, Instant};

use sizegate_cluster::{LimitsError, Lookup, PartitionRange, ReadError};
use sizegate_protocol::vocabulary::LimitSource;
use sizegate_test_support::fixtures::secured::{
    DESCRIBE, DESCRIBE_CONFIGS, SESSION, allow, secured_kafka,
};
use sizegate_test_support::kafka::{ACL_TEST_USER, PLAIN_USER, SCRAM_256_USER, SCRAM_512_USER};
use sizegate_test_support::{Connection, HANG_TIMEOUT, Kafka, Part, Record, batch, eventually};

use crate::external::control_plane::Running;

const ATTEMPTS: usize = 8;

pub fn sasl<'a>(mechanism: &'a str, login: (&'a str, &'a str)) -> Vec<(&'a str, &'a str)> {
    let (username, password) = login;
    vec![
        ("CLUSTER__ADMIN__SASL__MECHANISM", mechanism),
        ("CLUSTER__ADMIN__SASL__USERNAME", username),
        ("CLUSTER__ADMIN__SASL__PASSWORD", password),
    ]
}

const MECHANISMS: [(&str, (&str, &str)); 3] = [
    ("PLAIN", PLAIN_USER),
    ("SCRAM-SHA-256", SCRAM_256_USER),
    ("SCRAM-SHA-512", SCRAM_512_USER),
];

#[test]
fn every_sasl_mechanism_authenticates_and_outlasts_the_session_lifetime() {
    let kafka = secured_kafka();
    let running = MECHANISMS.map(|(mechanism, user)| {
        Running::start(&kafka.sasl_bootstrap(), &sasl(mechanism, user)).up()
    });
    // One successful attempt is enough. A control plane that does not reauthenticate would fail
    // every attempt, whereas a busy machine fails only some.
    let is_any = (0..ATTEMPTS).any(|_| stay_up(kafka, &running, SESSION + SESSION / 3));
    assert!(is_any, "{:?}", running.map(|one| one.cluster.status()));
}

/// Returns whether all control planes stay up for `time`, and no SASL session expires on the broker
/// during that time.
fn stay_up(kafka: &Kafka, running: &[Running], time: Duration) -> bool {
    let expired = || kafka.log(1).matches("expired").count();
    // Wait for recovery first: a control plane that went down in the previous attempt would fail
    // this one immediately.
    let are_up = || running.iter().all(|one| one.cluster.status().is_up);
    eventually(HANG_TIMEOUT, "all control planes are up", || {
        are_up().then_some(())
    });
    let began = Instant::now();
    let before = expired();
    while began.elapsed() < time {
        if !are_up() {
            return false;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    expired() == before
}

#[test]
fn a_wrong_password_error_names_the_user_and_the_mechanism() {
    for (mechanism, (username, _)) in MECHANISMS {
        let credentials = sasl(mechanism, (username, "wrong"));
        let running = Running::start(&secured_kafka().sasl_bootstrap(), &credentials);
        let error = running.error();
        assert!(
            error.contains(&format!("user \"{username}\" with {mechanism}")),
            "{error}"
        );
        assert!(running.cluster.is_reached() && !running.cluster.status().is_up);
        let orders = running.wait(running.cluster.find_topic("orders"));
        assert_matches!(orders, Lookup::Unreachable);
    }
}

#[test]
fn a_security_protocol_mismatch_is_diagnosed() {
    let kafka = secured_kafka();
    let none = Running::start(&kafka.sasl_bootstrap(), &[]).error();
    assert!(none.contains("is cluster.admin.sasl missing?"), "{none}");
    let needless = Running::start(&kafka.bootstrap(), &sasl("PLAIN", PLAIN_USER)).error();
    assert!(needless.contains("does not use SASL"), "{needless}");
    let plaintext = Running::start(&kafka.tls_bootstrap(), &[]).error();
    assert!(plaintext.contains("is cluster.tls missing?"), "{plaintext}");
}

#[test]
fn tls_is_verified() {
    let kafka = secured_kafka();
    let ca = kafka.certs().ca().display().to_string();
    let ca = ("CLUSTER__TLS__CA_FILE", ca.as_str());
    Running::start(&kafka.tls_bootstrap(), &[ca]).up();
    let named = [ca, ("CLUSTER__TLS__SERVER_NAME", "b1.kafka.test")];
    Running::start(&kafka.tls_bootstrap(), &named).up();

    let elsewhere = [ca, ("CLUSTER__TLS__SERVER_NAME", "elsewhere.test")];
    let error = Running::start(&kafka.tls_bootstrap(), &elsewhere).error();
    assert!(error.contains("elsewhere.test"), "{error}");
    let error = Running::start(&kafka.bootstrap(), &[ca]).error();
    assert!(error.starts_with("TLS 127.0.0.1"), "{error}");
    let own = kafka.certs().cert("client").display().to_string();
    let stranger = [("CLUSTER__TLS__CA_FILE", own.as_str())];
    let error = Running::start(&kafka.tls_bootstrap(), &stranger).error();
    assert!(error.contains("invalid peer certificate"), "{error}");
}

#[test]
fn the_client_certificate_is_sent_to_a_broker_that_requires_one() {
    let kafka = secured_kafka();
    let path = |path: std::path::PathBuf| path.display().to_string();
    let ca = path(kafka.certs().ca());
    let cert = path(kafka.certs().cert("client"));
    let key = path(kafka.certs().key("client"));
    let mut settings = sasl("SCRAM-SHA-512", SCRAM_512_USER);
    settings.push(("CLUSTER__TLS__CA_FILE", &ca));
    let error = Running::start(&kafka.sasl_tls_bootstrap(), &settings).error();
    assert!(error.to_lowercase().contains("certificate"), "{error}");
    settings.extend([
        ("CLUSTER__TLS__CERT_FILE", cert.as_str()),
        ("CLUSTER__TLS__KEY_FILE", key.as_str()),
    ]);
    Running::start(&kafka.sasl_tls_bootstrap(), &settings).up();
}

#[test]
fn missing_permissions_are_reported_with_the_required_acl_until_it_is_granted() {
    let kafka = secured_kafka();
    let topic = kafka.topic("guarded", 1, &[]);
    let running = Running::start(
        &kafka.sasl_bootstrap(),
        &sasl("SCRAM-SHA-256", SCRAM_256_USER),
    )
    .up();
    assert_matches!(running.look_up(&topic.name), Lookup::Hidden);
    assert_matches!(running.look_up_id(topic.id), Lookup::Hidden);

    allow(kafka, "User:bob", &topic.name, DESCRIBE);
    let found = eventually(HANG_TIMEOUT, "the topic is visible", || {
        running.cluster.topic(&topic.name)
    });
    assert_eq!(found.id, topic.id);
    assert_eq!(running.read(&found, 1), Err(LimitsError::Forbidden));
    let missing = eventually(HANG_TIMEOUT, "the missing permission is reported", || {
        running
            .cluster
            .status()
            .missing_rights
            .filter(|text| text.contains("1 of 1 topics"))
    });
    assert!(
        missing.contains("--allow-principal 'User:bob' --operation DescribeConfigs"),
        "{missing}"
    );
    assert_eq!(found.batch_limit(), None);

    allow(kafka, "User:bob", &topic.name, DESCRIBE_CONFIGS);
    eventually(HANG_TIMEOUT, "no permission is reported as missing", || {
        running
            .cluster
            .status()
            .missing_rights
            .is_none()
            .then_some(())
    });
    assert_eq!(
        running.read(&found, 1).unwrap().batch_limit(),
        Some((1_048_588, LimitSource::Broker))
    );
}

/// The code of `AclOperation.READ`.
const READ: i8 = 3;

#[test]
fn stored_batches_are_read_with_our_credentials_once_read_is_granted() {
    let kafka = secured_kafka();
    let topic = kafka.topic("stored", 1, &[]);
    let sent = batch([Record::value("stored")]).build();
    let response =
        Connection::open(kafka.bootstrap()).produce(9, -1, &[Part::new(&topic, sent.clone())]);
    assert_eq!(response[0].code, 0);
    let path = |path: std::path::PathBuf| path.display().to_string();
    let ca = path(kafka.certs().ca());
    let cert = path(kafka.certs().cert("client"));
    let key = path(kafka.certs().key("client"));
    let mut settings = sasl("SCRAM-SHA-256", ACL_TEST_USER);
    settings.extend([
        ("CLUSTER__TLS__CA_FILE", ca.as_str()),
        ("CLUSTER__TLS__CERT_FILE", &cert),
        ("CLUSTER__TLS__KEY_FILE", &key),
    ]);
    let running = Running::start(&kafka.sasl_tls_bootstrap(), &settings);
    let runtime = crate::control_plane::runtime();
    let read_once = || {
        runtime.block_on(async {
            let mut reader = running.cluster.reader(&topic.name).await?;
            let mut batches = reader.batches([PartitionRange::new(0, 0..1)]);
            Ok(batches.next().await?.map(|batch| batch.bytes.len()))
        })
    };
    // Retry on timeouts, because the handshake with a newly started broker can be slow.
    let read = || {
        eventually(
            HANG_TIMEOUT,
            "the handshake completes in time",
            || match read_once() {
                Err(ReadError::Call(error)) if error.to_string().ends_with("timed out") => None,
                read => Some(read),
            },
        )
    };
    let forbidden = |read: &Result<_, ReadError>| matches!(read, Err(ReadError::Forbidden(_)));
    assert!(forbidden(&read()), "{:?}", read());
    // Describe and DescribeConfigs make the topic and its limits visible, but reading its records
    // requires Read.
    allow(kafka, "User:dave", &topic.name, DESCRIBE_CONFIGS);
    allow(kafka, "User:dave", &topic.name, DESCRIBE);
    assert!(forbidden(&read()), "{:?}", read());
    allow(kafka, "User:dave", &topic.name, READ);
    assert_eq!(read().unwrap(), Some(sent.len()));
}
