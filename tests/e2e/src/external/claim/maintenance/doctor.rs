//! `claim doctor` tries what renewals and `gc` need, and reports versioning.

use std::collections::HashSet;
use std::sync::Mutex;

use sizegate_test_support::stores::{Server, Store};

use super::{Deployment, assert_says, diagnosed, gateway};

#[test]
fn a_store_that_forbids_overwriting_or_copying_is_reported() {
    let deployment = Deployment::start(Store::bucket(Server::Moto));
    let (settings, direct) = (&deployment.settings, deployment.store.yaml());
    for name in ["renew", "copy"] {
        assert_eq!(diagnosed(settings, name)[0]["verdict"], "fine");
    }
    // Like GCS without storage.objects.delete: objects can be created but not replaced.
    let written = Mutex::new(HashSet::new());
    let create_only = gateway::before(&direct, move |head| {
        let path = head.strip_prefix("put ")?.split(' ').next()?.to_owned();
        let exists = !written.lock().unwrap().insert(path);
        (exists && !head.contains("if-none-match:")).then_some((403, "AccessDenied"))
    });
    let renew = &diagnosed(&settings.with_store(&create_only), "renew")[0];
    assert_eq!(renew["verdict"], "error");
    assert_says(&renew["remedy"], "storage.objects.delete");

    let no_copy = gateway::before(&direct, |head| {
        head.contains("x-amz-copy-source:")
            .then_some((403, "AccessDenied"))
    });
    let copy = &diagnosed(&settings.with_store(&no_copy), "copy")[0];
    assert_eq!(copy["verdict"], "warning");
    assert_says(&copy["remedy"], "claim gc");
    assert_eq!(deployment.store.keys(), [] as [String; 0]);
}

#[test]
fn a_versioned_bucket_is_reported() {
    let deployment = Deployment::start(Store::bucket(Server::Moto));
    assert_eq!(
        diagnosed(&deployment.settings, "versioning")[0]["verdict"],
        "fine"
    );
    let Store::Bucket(bucket) = &deployment.store else {
        panic!("not a bucket");
    };
    bucket.enable_versioning();
    let versioning = &diagnosed(&deployment.settings, "versioning")[0];
    assert_eq!(versioning["verdict"], "warning");
    assert_says(&versioning["said"], "versioning is enabled");
    assert_says(&versioning["remedy"], "noncurrent versions");
}

#[test]
fn the_newest_ticket_is_redeemed() {
    let deployment = Deployment::start(Store::folder());
    let settings = &deployment.settings;
    deployment.produce(1);
    deployment.produce(2);
    let sound = &diagnosed(settings, "tickets")[0];
    assert_eq!(sound["verdict"], "fine");
    assert_says(&sound["said"], "at offset 1 is signed with key `k1`");

    let other = Store::folder();
    let moved = &diagnosed(&settings.with_store(&other.yaml()), "tickets")[0];
    assert_eq!(moved["verdict"], "error");
    assert_says(&moved["said"], "refers to another store");
    for key in deployment
        .store
        .keys()
        .iter()
        .filter(|key| key.contains("/dt="))
    {
        deployment.store.delete(key);
    }
    assert_says(
        &diagnosed(settings, "tickets")[0]["said"],
        "its object is missing or corrupt",
    );
}
