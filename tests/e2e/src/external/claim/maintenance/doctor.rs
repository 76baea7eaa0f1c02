//! Tests that `claim doctor` reports bucket versioning, and checks that the store allows the
//! operations that object renewal and `gc` need.

use std::collections::HashSet;
use std::sync::Mutex;

use sizegate_test_support::stores::{Server, Store};

use super::{deploy, gateway};
use crate::external::claim::deployment::{assert_mentions, diagnosed};

#[test]
fn a_store_that_forbids_overwriting_or_copying_is_reported() {
    let deployment = deploy(Store::bucket(Server::Moto));
    let direct = deployment.store.yaml();
    for name in ["renew", "copy"] {
        assert_eq!(diagnosed(&deployment.yaml(), name)[0]["verdict"], "fine");
    }
    // Simulate GCS without the permission `storage.objects.delete`: objects can be created but not
    // overwritten.
    let written = Mutex::new(HashSet::new());
    let create_only = gateway::before(&direct, move |head| {
        let path = head.strip_prefix("put ")?.split(' ').next()?.to_owned();
        let exists = !written.lock().unwrap().insert(path);
        (exists && !head.contains("if-none-match:")).then_some((403, "AccessDenied"))
    });
    let renew = &diagnosed(&deployment.with_store(&create_only).yaml(), "renew")[0];
    assert_eq!(renew["verdict"], "error");
    assert_mentions(&renew["remedy"], "storage.objects.delete");

    let no_copy = gateway::before(&direct, |head| {
        head.contains("x-amz-copy-source:")
            .then_some((403, "AccessDenied"))
    });
    let copy = &diagnosed(&deployment.with_store(&no_copy).yaml(), "copy")[0];
    assert_eq!(copy["verdict"], "warning");
    assert_mentions(&copy["remedy"], "claim gc");
    assert_eq!(deployment.store.keys(), [] as [String; 0]);
}

#[test]
fn a_versioned_bucket_is_reported() {
    let deployment = deploy(Store::bucket(Server::Moto));
    assert_eq!(
        diagnosed(&deployment.yaml(), "versioning")[0]["verdict"],
        "fine"
    );
    deployment.bucket().enable_versioning();
    let versioning = &diagnosed(&deployment.yaml(), "versioning")[0];
    assert_eq!(versioning["verdict"], "warning");
    assert_mentions(&versioning["said"], "versioning is enabled");
    assert_mentions(&versioning["remedy"], "noncurrent versions");
}

#[test]
fn doctor_redeems_the_newest_ticket_and_reports_why_it_cannot() {
    let deployment = deploy(Store::folder());
    deployment.offload(1);
    deployment.offload(2);
    let sound = &diagnosed(&deployment.yaml(), "tickets")[0];
    assert_eq!(sound["verdict"], "fine");
    assert_mentions(&sound["said"], "at offset 1 is signed with key `k1`");

    let other = Store::folder();
    let moved = &diagnosed(&deployment.with_store(&other.yaml()).yaml(), "tickets")[0];
    assert_eq!(moved["verdict"], "error");
    assert_mentions(&moved["said"], "refers to another store");
    for key in deployment
        .store
        .keys()
        .iter()
        .filter(|key| key.contains("/dt="))
    {
        deployment.store.delete(key);
    }
    assert_mentions(
        &diagnosed(&deployment.yaml(), "tickets")[0]["said"],
        "its object is missing or corrupt",
    );
}
