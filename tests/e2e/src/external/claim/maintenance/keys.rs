//! Tests removing a key or the `claim_check` section while existing tickets still need it.
//! `check --cluster` and `claim doctor` must report the problem.

use std::time::{Duration, SystemTime};

use serde_json::Value;
use sizegate_test_support::admin::delete_records;
use sizegate_test_support::stores::{Server, Store, all_files_below};
use sizegate_test_support::{HANG_TIMEOUT, Record, eventually};

use super::{claim_findings, deploy, gateway, rule, send};
use crate::external::claim::deployment::{
    Deployment, KEYS, assert_mentions, diagnosed, folder_of, set_modified,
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
    let deployment = deploy(Store::folder());
    deployment.sibling(".claim.missing");
    deployment
}

#[test]
fn a_removed_key_is_found_by_the_oldest_ticket_with_or_without_a_rule() {
    let deployment = with_fallback();
    let topic = deployment.main_topic();
    deployment.offload(1);
    let rotated = deployment.with_keys(&KEYS.replace('[', &format!("[{NEW_KEY}, ")));
    let proxy = rotated.start();
    send(&proxy.bootstrap(), topic, Record::random(100_000, 2));

    let removed = deployment.with_keys(&format!("[{NEW_KEY}]"));
    for variant in [&removed, &removed.with_rules("")] {
        let found = claim_findings(&variant.yaml(), topic);
        assert_eq!(kinds(&found), ["error claim_key_missing"]);
        assert_mentions(&found[0]["fix"], "Add key `k1`");
    }
    assert_mentions(
        &diagnosed(&removed.yaml(), "tickets")[0]["said"],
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
    let topic = deployment.main_topic();
    deployment.offload(1);
    let changed = deployment.with_keys(CHANGED);
    assert_eq!(
        kinds(&claim_findings(&changed.yaml(), topic)),
        ["error claim_key_changed"]
    );
    let ticket = &diagnosed(&changed.yaml(), "tickets")[0];
    assert_eq!(ticket["verdict"], "error");
    assert_mentions(&ticket["remedy"], "Restore the original secret of key `k1`");

    let fingerprints =
        |keys: &str| diagnosed(&deployment.with_keys(keys).yaml(), "keys")[0]["said"].clone();
    assert_mentions(&fingerprints(KEYS), "k1 (fingerprint ");
    assert_ne!(fingerprints(KEYS), fingerprints(CHANGED));
    let with_newline = r#"[{id: k1, secret: "a secret of thirty-two bytes, yes\n"}]"#;
    assert_eq!(fingerprints(KEYS), fingerprints(with_newline));
    assert_eq!(
        kinds(&claim_findings(&deployment.yaml(), topic)),
        [] as [&str; 0]
    );
}

#[test]
fn a_keys_marker_warns_until_its_tickets_must_have_expired() {
    let mut deployment = with_fallback();
    let topic = deployment.main_topic();
    deployment.offload(1);
    let marker = eventually(HANG_TIMEOUT, "the key has a marker", || {
        all_files_below(folder_of(&deployment.store))
            .into_iter()
            .find(|file| file.contains("/=keys/k1."))
    });
    delete_records(&deployment.kafka.bootstrap(), &topic.name, 1);
    let removed = deployment.with_keys(&format!("[{NEW_KEY}]")).yaml();
    assert_eq!(
        kinds(&claim_findings(&removed, topic)),
        ["warning claim_key_missing"]
    );
    let changed = deployment.with_keys(CHANGED).yaml();
    assert_eq!(
        kinds(&claim_findings(&changed, topic)),
        ["warning claim_key_changed"]
    );

    // The topics retain a record for at most 14 days (`retention.ms` plus `segment.ms`).
    let topic = topic.clone();
    deployment.proxy = None;
    for (days, expected) in [(13, 1), (15, 0)] {
        let signed = SystemTime::now() - Duration::from_secs(days * 86_400);
        set_modified(&folder_of(&deployment.store).join(&marker), signed);
        assert_eq!(
            claim_findings(&removed, &topic).len(),
            expected,
            "{days} days"
        );
    }
}

#[test]
fn a_removed_claim_check_is_found_by_the_rule_or_the_fallback_topic() {
    let deployment = deploy(Store::folder());
    let topic = deployment.main_topic();
    let found = |rules: &str| {
        let yaml = format!("{}{rules}\n", deployment.cluster);
        kinds(&claim_findings(&yaml, topic))
    };
    let rejecting = rule(&topic.name, "action: reject");
    assert_eq!(found(&rejecting), [] as [&str; 0]);
    deployment.offload(1);
    send(
        &deployment.proxy().bootstrap(),
        topic,
        Record::value("small"),
    );
    assert_eq!(found(&rejecting), ["error claim_check_missing"]);
    deployment.sibling(".claim.missing");
    assert_eq!(found(""), ["error claim_check_missing"]);
    let restored = deployment.with_rules(&rule(&topic.name, "action: redeem"));
    assert_eq!(
        kinds(&claim_findings(&restored.yaml(), topic)),
        [] as [&str; 0]
    );
}

#[test]
fn check_reports_a_store_that_it_cannot_list_and_continues() {
    let deployment = deploy(Store::bucket(Server::Moto));
    deployment.sibling(".claim.missing");
    deployment.offload(1);
    let denied = gateway::before(&deployment.store.yaml(), |_| Some((403, "AccessDenied")));
    let unlisted = deployment.with_store(&denied);
    let ran = unlisted.run(&["check", "--cluster", "--output", "json"]);
    assert_ne!(ran.code, 2, "{ran:?}");
    assert_mentions(&ran.json()["advice"], "the store could not be listed");
    assert_mentions(&ran.json()["advice"], "receive.message.max.bytes");
    let changed = unlisted.with_keys(CHANGED).yaml();
    assert_eq!(
        kinds(&claim_findings(&changed, deployment.main_topic())),
        ["error claim_key_changed"]
    );
}
