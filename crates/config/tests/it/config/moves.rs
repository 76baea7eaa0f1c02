//! Tests the settings for the reference store, earlier stores, trusted origins and mirrors.

use super::{MINIMAL, assert_one_mistake, load};

fn claim_check(keys: &str) -> String {
    let key = "{id: k1, secret: a-secret-of-at-least-thirty-two-bytes}";
    format!("{MINIMAL}claim_check: {{store: 's3://b/claims', keys: [{key}], {keys}}}\n")
}

#[test]
fn each_mistake_about_stores_and_origins_is_reported_once() {
    for (keys, expected) in [
        (
            "reference_store: 's3://b/claims'",
            "overlaps `claim_check.store",
        ),
        (
            "reference_store: 's3://b/claims/kept'",
            "overlaps `claim_check.store",
        ),
        ("reference_store: 's3://b'", "overlaps `claim_check.store"),
        (
            "earlier_stores: ['s3://b/claims']",
            "is already named by `claim_check.store`",
        ),
        (
            "reference_store: 's3://r', earlier_stores: ['s3://old'], earlier_reference_stores: ['s3://old']",
            "is already named by `claim_check.earlier_stores[0]`",
        ),
        (
            "earlier_reference_stores: ['s3://old']",
            "has no effect without `reference_store`",
        ),
        (
            "trusted_origins: [{topics: [a]}]",
            "has no effect: write `cluster_id`",
        ),
        (
            "trusted_origins: [{cluster_id: east}]",
            "list the topics that the tickets were issued for",
        ),
        (
            "trusted_origins: [{topics: [a], copied_to: 'east.*'}]",
            "is not a topic name",
        ),
        (
            "mirrors: [{config_file: west.yaml}]",
            "set the id of the cluster",
        ),
    ] {
        assert_one_mistake(&claim_check(keys), expected);
    }
    let rule = "rules: [{name: a, topics: [a], action: offload, offload: {lifetime: reference}}]";
    assert_one_mistake(
        &(claim_check("") + rule),
        "needs `claim_check.reference_store`",
    );
}

#[test]
fn a_reference_store_in_the_same_bucket_causes_advice() {
    let advice = |store: &str| {
        load(&claim_check(&format!("reference_store: '{store}'")))
            .unwrap()
            .advice()
    };
    assert!(advice("s3://other").is_empty());
    assert!(advice("s3://b/claims-kept")[0].contains("lifecycle rule to the prefix `claims/`"));
}

#[test]
fn the_reference_store_inherits_options_only_from_the_same_provider() {
    let options = |store: &str| {
        let config = load(&claim_check(&format!(
            "store_options: {{region: r}}, reference_store: '{store}'"
        )));
        config
            .unwrap()
            .claim_check
            .unwrap()
            .reference_store
            .unwrap()
            .option_pairs()
    };
    assert_eq!(
        options("s3://other"),
        [("region".to_owned(), "r".to_owned())]
    );
    assert_eq!(options("gs://other"), []);
}

#[test]
fn a_reload_does_not_treat_the_running_store_as_an_earlier_one() {
    let running = load(&claim_check("")).unwrap();
    let moved = claim_check("earlier_stores: ['s3://old']")
        .replace("b/claims", "new")
        .replace("old", "b/claims");
    let reload = sizegate_config::reload(&running, &load(&moved).unwrap());
    assert_eq!(
        reload.needs_restart,
        ["claim_check.store", "claim_check.earlier_stores"]
    );
    assert_eq!(reload.config.claim_check, running.claim_check);
}
