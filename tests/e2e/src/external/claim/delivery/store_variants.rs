//! Tests stores that lack conditional writes, stores that close connections, and the rotation of
//! store credentials.

use std::fs;

use sizegate_test_support::scripted_s3::{Fault, S3};
use sizegate_test_support::stores::{Bucket, SECRET, Server};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Record, batch, eventually,
};

use super::{Replica, offloading, produce, read, values};

/// Adds `option` to the `store_options` in a store's YAML.
fn with_option(store: &str, option: &str) -> String {
    store.replace("store_options: {", &format!("store_options: {{{option}, "))
}

/// Produces the same value twice and reads both records back. Each Produce request must succeed
/// without a retry. `between` runs between the two requests.
fn assert_stores_and_resends(store: &str, between: impl FnOnce()) {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("claims", 1, &[]);
    let proxy = Replica::start(kafka, &offloading(store));
    let mut connection = Connection::open(proxy.bootstrap());
    let record = Record::random(70_000, 1);
    let mut send = || {
        let response =
            connection.produce(9, -1, &[Part::new(&topic, batch([record.clone()]).build())]);
        assert_eq!(response[0].code, 0, "{:?}", response[0].text);
    };
    send();
    between();
    send();
    let expected = crate::external::claim::redeem::sha256(&record.value.unwrap());
    assert!(
        read(&proxy, &topic, 2)
            .into_values()
            .eq([expected.clone(), expected])
    );
}

#[test]
fn conditional_put_can_be_disabled() {
    let bucket = Bucket::new(Server::S3sFs);
    assert_stores_and_resends(
        &with_option(&bucket.yaml(), "conditional_put: disabled"),
        || {},
    );
    assert_eq!(bucket.objects().len(), 1);
}

#[test]
fn a_store_that_does_not_implement_conditional_writes_works() {
    let s3 = S3::start();
    s3.reject_conditional_writes();
    assert_stores_and_resends(&s3.yaml(), || {});
    assert_eq!(s3.objects(), 1);
}

/// If an object already exists, MinIO rejects a conditional write to it and closes the connection.
#[test]
fn a_resend_succeeds_when_the_store_closes_the_connection_for_an_existing_object() {
    let s3 = S3::start();
    assert_stores_and_resends(&s3.yaml(), || {
        s3.set_persistent_fault("PUT", Some(Fault::Reset))
    });
}

#[test]
fn the_configured_checksum_algorithm_is_used() {
    let s3 = S3::start();
    assert_stores_and_resends(
        &with_option(&s3.yaml(), "checksum_algorithm: crc64nvme"),
        || {},
    );
    assert_eq!(
        s3.checksums(),
        Vec::<String>::new(),
        "no SHA-256 checksum may be sent"
    );
}

#[test]
fn a_rotated_secret_file_of_the_store_is_used_without_a_restart() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let bucket = Bucket::new(Server::S3sFs);
    let topic = kafka.topic("claims", 1, &[]);
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "expired\n").unwrap();
    let option = format!("secret_access_key_file: {}", file.path().display());
    let store = bucket
        .yaml()
        .replace(&format!("secret_access_key: {SECRET}"), &option);
    let proxy = Replica::start(kafka, &offloading(&store));
    let part = Part::new(&topic, batch([Record::filled(100_000)]).build());
    assert_eq!(
        Connection::open(proxy.bootstrap()).produce(9, -1, &[part])[0].code,
        19
    );

    fs::write(&file, format!("{SECRET}\n")).unwrap();
    // Large uploads use a separate HTTP client that tracks their progress. This value is large
    // enough to use that client.
    let sent = produce(&proxy, &topic, 0, &values(1, 500_000));
    assert_eq!(read(&proxy, &topic, 1), sent);
    eventually(HANG_TIMEOUT, "the reload is logged", || {
        proxy
            .log()
            .contains("store_options.secret_access_key")
            .then_some(())
    });
}
