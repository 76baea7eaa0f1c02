//! `check --cluster` and `claim doctor` notice when a key or the claim check that tickets need is gone.

use std::fs::File;
use std::time::{Duration, SystemTime};

use serde_json::Value;
use sizegate_test_support::admin::delete_records;
use sizegate_test_support::command::sizegate;
use sizegate_test_support::stores::{Server, Store, all_files_below};
use sizegate_test_support::{Record, Sizegate, eventually};

use super::{
    Deployment, KEYS, PATIENCE, assert_says, claim_findings, diagnosed, gateway, rule, send,
};

const NEW_KEY: &str = "{id: k2, secret: 'the next secret of thirty-two bytes'}";
const CHANGED: &str = "[{id: k1, secret: 'another secret of thirty-two bytes'}]";

/// Returns the rule and severity of each finding.
fn kinds(findings: &[Value]) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    findings
        .iter()
        .map(|found| format!("{} {}", text(&found["severity"]), text(&found["rule"])))
        .collect()
}

fn with_fallback() -> Deployment {
    let deployment = Deployment::start(Store::folder());
    deployment.sibling(".claim.missing");
    deployment
}

#[test]
fn a_removed_key_is_found_by_the_oldest_ticket_with_or_without_a_rule() {
    let deployment = with_fallback();
    let (settings, topic) = (&deployment.settings, &deployment.topic);
    deployment.produce(1);
    let rotated = settings.with_keys(&KEYS.replace('[', &format!("[{NEW_KEY}, ")));
    let proxy = Sizegate::start(deployment.kafka, &rotated.claims());
    send(&proxy.bootstrap(), topic, Record::of_random(100_000, 2));

    let removed = settings.with_keys(&format!("[{NEW_KEY}]"));
    for settings in [&removed, &removed.with_rules("")] {
        let found = claim_findings(&settings.yaml(), topic);
        assert_eq!(kinds(&found), ["error claim_key_missing"]);
        assert_says(&found[0]["fix"], "Add key `k1`");
    }
    assert_says(
        &diagnosed(&removed, "tickets")[0]["said"],
        "`k1`, which is not in claim_check.keys",
    );
    assert_eq!(
        kinds(&claim_findings(&rotated.yaml(), topic)),
        [] as [&str; 0]
    );
}

#[test]
fn a_changed_secret_is_found_and_has_another_fingerprint() {
    let deployment = with_fallback();
    let (settings, topic) = (&deployment.settings, &deployment.topic);
    deployment.produce(1);
    let changed = settings.with_keys(CHANGED);
    assert_eq!(
        kinds(&claim_findings(&changed.yaml(), topic)),
        ["error claim_key_changed"]
    );
    let ticket = &diagnosed(&changed, "tickets")[0];
    assert_eq!(ticket["verdict"], "error");
    assert_says(&ticket["remedy"], "Restore the original secret of key `k1`");

    let fingerprints = |keys: &str| diagnosed(&settings.with_keys(keys), "keys")[0]["said"].clone();
    assert_says(&fingerprints(KEYS), "k1 (fingerprint ");
    assert_ne!(fingerprints(KEYS), fingerprints(CHANGED));
    let with_newline = r#"[{id: k1, secret: "a secret of thirty-two bytes, yes\n"}]"#;
    assert_eq!(fingerprints(KEYS), fingerprints(with_newline));
    assert_eq!(
        kinds(&claim_findings(&settings.yaml(), topic)),
        [] as [&str; 0]
    );
}

#[test]
fn a_keys_marker_warns_until_its_tickets_must_have_expired() {
    let deployment = with_fallback();
    let (settings, topic) = (&deployment.settings, &deployment.topic);
    deployment.produce(1);
    let marker = eventually(PATIENCE, "the key has a marker", || {
        all_files_below(deployment.folder())
            .into_iter()
            .find(|file| file.contains("/=keys/k1."))
    });
    delete_records(&deployment.kafka.bootstrap(), &topic.name, 1);
    let removed = settings.with_keys(&format!("[{NEW_KEY}]")).yaml();
    assert_eq!(
        kinds(&claim_findings(&removed, topic)),
        ["warning claim_key_missing"]
    );
    let changed = settings.with_keys(CHANGED).yaml();
    assert_eq!(
        kinds(&claim_findings(&changed, topic)),
        ["warning claim_key_changed"]
    );

    // The topics keep a record for 14 days at most.
    let Deployment {
        proxy,
        store,
        topic,
        ..
    } = deployment;
    drop(proxy);
    let Store::Folder(folder) = &store else {
        panic!("not a folder");
    };
    for (days, expected) in [(13, 1), (15, 0)] {
        let signed = SystemTime::now() - Duration::from_secs(days * 86_400);
        File::open(folder.join(&marker))
            .unwrap()
            .set_modified(signed)
            .unwrap();
        assert_eq!(
            claim_findings(&removed, &topic).len(),
            expected,
            "{days} days"
        );
    }
}

#[test]
fn a_removed_claim_check_is_found_by_the_rule_or_the_fallback_topic() {
    let deployment = Deployment::start(Store::folder());
    let topic = &deployment.topic;
    let found = |rules: &str| {
        let yaml = format!("cluster: {}\n{rules}\n", deployment.settings.cluster);
        kinds(&claim_findings(&yaml, topic))
    };
    let rejecting = rule(&topic.name, "action: reject");
    assert_eq!(found(&rejecting), [] as [&str; 0]);
    deployment.produce(1);
    send(&deployment.proxy.bootstrap(), topic, Record::value("small"));
    assert_eq!(found(&rejecting), ["error claim_check_missing"]);
    deployment.sibling(".claim.missing");
    assert_eq!(found(""), ["error claim_check_missing"]);
    let restored = deployment
        .settings
        .with_rules(&rule(&topic.name, "action: redeem"));
    assert_eq!(
        kinds(&claim_findings(&restored.yaml(), topic)),
        [] as [&str; 0]
    );
}

#[test]
fn check_says_what_it_could_not_read_and_does_not_fail_for_it() {
    let deployment = Deployment::start(Store::bucket(Server::Moto));
    deployment.sibling(".claim.missing");
    deployment.produce(1);
    let denied = gateway::before(&deployment.store.yaml(), |_| Some((403, "AccessDenied")));
    let settings = deployment.settings.with_store(&denied);
    let ran = sizegate(
        &["check", "--cluster", "--output", "json"],
        &settings.yaml(),
    );
    assert_ne!(ran.code, 2, "{ran:?}");
    assert_says(&ran.json()["advice"], "the store could not be listed");
    assert_says(&ran.json()["advice"], "receive.message.max.bytes");
    let changed = settings.with_keys(CHANGED).yaml();
    assert_eq!(
        kinds(&claim_findings(&changed, &deployment.topic)),
        ["error claim_key_changed"]
    );
}
