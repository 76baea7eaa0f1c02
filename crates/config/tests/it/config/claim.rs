//! Tests the `claim_check` section and a rule's `offload` section.

use std::time::Duration;

use sizegate_config::{Redeem, StoreFailureAction, UnredeemedAction};

use super::{MINIMAL, load, with};

const SECRET: &str = "a secret of thirty-two bytes, yes";

/// Returns a minimal `claim_check` section with `more` appended.
fn claim_check(more: &str) -> String {
    format!(
        "claim_check:\n  store: file:///var/lib/sizegate/claims\n  keys: [{{id: k1, secret: '{SECRET}'}}]\n{more}\n"
    )
}

const RULE: &str =
    "rules: [{name: loans, topics: [loans], action: offload, offload: {redeem: false}}]\n";

#[test]
fn a_minimal_claim_check_section_has_the_documented_defaults() {
    let config = with(&format!("{}{RULE}", claim_check("")));
    let claim = config.claim_check.unwrap();
    assert_eq!(claim.store.to_string(), "file:///var/lib/sizegate/claims");
    assert_eq!(claim.layout.label(), "day");
    assert_eq!(claim.retention, Duration::from_hours(16 * 24));
    assert_eq!(claim.grace, Duration::from_mins(10));
    assert_eq!(claim.fallback.topic, "{topic}.claim.missing");
    assert_eq!(claim.fallback.on_missing, UnredeemedAction::Fallback);
    assert_eq!(claim.fallback.on_corrupt, UnredeemedAction::Fallback);
    let offload = config.rules[0].offload.clone().unwrap();
    assert_eq!(offload.above_bytes, 64 * 1024);
    assert_eq!(offload.on_store_failure, StoreFailureAction::Refuse);
    assert_eq!(offload.redeem, Redeem::Nobody);
    assert_eq!(with("").claim_check, None);
}

#[test]
fn every_claim_check_key_is_loaded_and_secrets_are_redacted() {
    let text = "
claim_check:
  store: s3://bucket/claims
  store_options: {region: eu-west-1, allow_http: true, access_key_id: k, secret_access_key_file: DIR/password}
  keys: [{id: k2, secret: 'another secret of thirty-two bytes'}, {id: k1, secret: 'a secret of thirty-two bytes, yes'}]
  layout: content
  retention: 30d
  grace: 5m
  fallback: {topic: claims.missing, on_missing: hold, on_corrupt: pass}
rules:
- name: loans
  topics: [loans]
  action: offload
  offload: {above: 128KiB, on_store_failure: inline_if_fits, redeem: false}
";
    let config = with(text);
    let claim = config.claim_check.as_ref().unwrap();
    let option = |key: &str| {
        let found = claim.store_options.iter().find(|option| option.key == key);
        found.map(|option| option.value.as_str())
    };
    assert_eq!(option("secret_access_key"), Some("hunter2"));
    assert_eq!(option("region"), Some("eu-west-1"));
    assert_eq!(claim.keys[0].id, "k2");
    assert_eq!(
        config.rules[0].offload.as_ref().unwrap().redeem,
        Redeem::Nobody
    );
    let shown = format!("{} {config:?}", config.to_json());
    for secret in ["hunter2", "thirty-two"] {
        assert!(!shown.contains(secret), "{shown}");
    }
    for (pointer, expected) in [
        ("/claim_check/store", "s3://bucket/claims"),
        ("/claim_check/store_options/region", "eu-west-1"),
        ("/claim_check/store_options/secret_access_key", "(hidden)"),
        ("/claim_check/keys/1/id", "k1"),
        ("/claim_check/retention", "30d"),
        ("/rules/0/offload/above", "128KiB"),
    ] {
        let json = config.to_json();
        assert_eq!(json.pointer(pointer).unwrap(), expected, "{pointer}");
    }
}

#[test]
fn claim_check_errors_name_the_offending_key() {
    for (text, expected) in [
        (
            RULE.to_owned(),
            "F:2: rules[0].action: `offload` needs the section `claim_check`, which configures the object store and the signing keys",
        ),
        (
            "claim_check: {keys: [{id: a, secret: 'a secret of thirty-two bytes, yes'}]}".to_owned(),
            "claim_check.store",
        ),
        ("claim_check: {store: 's3://b'}".to_owned(), "claim_check.keys"),
        ("claim_check: {store: 's3://b', keys: [{id: a, secret: short}]}".to_owned(), "32 bytes"),
        (
            "claim_check: {store: 'http://b', keys: [{id: a, secret: 'a secret of thirty-two bytes, yes'}]}".to_owned(),
            "claim_check.store",
        ),
        (claim_check("  store_options: {region: x}"), "claim_check.store_options.region: is not an option of this store"),
        (claim_check("  fallback: {topic: '{topic}'}"), "claim_check.fallback.topic"),
        (claim_check("  layout: hour"), "`day`, `content` or `event`"),
        (
            format!("{}rules: [{{name: a, topics: [__consumer_offsets], action: offload, offload: {{redeem: false}}}}]", claim_check("")),
            "rules[0].topics[0]: `__consumer_offsets` is an internal Kafka topic",
        ),
        (
            format!("{}inspection: {{decode: never}}\n{RULE}", claim_check("")),
            "`inspection.decode` is `never`",
        ),
        (
            "rules: [{name: a, topics: [t], offload: {above: 64KiB}}]".to_owned(),
            "rules[0].offload: has no effect with `action: reject`",
        ),
        (
            format!("{}rules: [{{name: a, topics: [t], action: offload, offload: {{redeem: maybe}}}}]", claim_check("")),
            "rules[0].offload.redeem",
        ),
        (
            format!("{}rules: [{{name: a, topics: [t], action: offload, offload: {{redeem: false, abov: 64KiB}}}}]", claim_check("")),
            "did you mean `above`?",
        ),
    ] {
        let mistakes = load(&format!("{MINIMAL}{text}")).expect_err(&text);
        assert_eq!(mistakes.len(), 1, "{text}\n{mistakes:?}");
        assert!(mistakes[0].contains(expected), "{text}\n{mistakes:?}");
        assert!(!mistakes[0].contains("thirty-two"), "{mistakes:?}");
    }
}

#[test]
fn a_missing_or_short_key_says_how_to_generate_one() {
    let with_keys = |keys: &str| format!("claim_check: {{store: 's3://b', {keys}}}");
    for keys in [
        String::new(),
        "keys: []".to_owned(),
        "keys: [{id: a}]".to_owned(),
        format!("keys: [{{id: a, secret: {}}}]", "x".repeat(31)),
        "keys: [{id: a, secret_file: DIR/password}]".to_owned(),
    ] {
        let mistakes = load(&format!("{MINIMAL}{}", with_keys(&keys))).expect_err(&keys);
        assert_eq!(mistakes.len(), 1, "{keys}\n{mistakes:?}");
        assert!(
            mistakes[0].contains("`openssl rand -base64 32`"),
            "{keys}\n{mistakes:?}"
        );
    }
    // The suggested command prints 44 characters of base64, which must be accepted as a secret.
    let generated = format!("{}+/=", "A".repeat(41));
    let config = with(&with_keys(&format!(
        "keys: [{{id: a, secret: {generated}}}]"
    )));
    assert_eq!(config.claim_check.unwrap().keys[0].secret, generated);
}

#[test]
fn a_reload_rotates_signing_keys_but_a_store_change_needs_a_restart() {
    let old = with(&claim_check("  store_options: {}"));
    let rotated = with(&claim_check("").replace("id: k1", "id: k2"));
    let secret = with(&claim_check("").replace("a secret", "A secret"));
    for new in [rotated, secret] {
        let reload = sizegate_config::reload(&old, &new);
        assert_eq!(reload.live, ["claim_check.keys"]);
        assert_eq!(reload.needs_restart, Vec::<String>::new());
        assert_eq!(reload.config, new);
    }
    let moved = with(&claim_check("  grace: 1m").replace("file:///var", "file:///srv"));
    let reload = sizegate_config::reload(&old, &moved);
    assert_eq!(reload.live, ["claim_check.grace"]);
    assert_eq!(reload.needs_restart, ["claim_check.store"]);
    let claim = reload.config.claim_check.unwrap();
    assert_eq!(claim.store, old.claim_check.unwrap().store);
    assert_eq!(claim.grace, Duration::from_mins(1));
}

#[test]
fn redeem_defaults_to_true_and_accepts_false_or_a_client_selector() {
    for (offload, expected) in [
        ("", "true"),
        (", offload: {above: 1MiB}", "true"),
        (", offload: {redeem: true}", "true"),
        (", offload: {redeem: false}", "false"),
        (
            ", offload: {redeem: {clients: {client_ids: ['reader-*']}}}",
            r#"{"clients":{"client_ids":["reader-*"]}}"#,
        ),
    ] {
        let rule = format!("rules: [{{name: a, topics: [t], action: offload{offload}}}]");
        let text = format!("{MINIMAL}{}{rule}", claim_check(""));
        let config = load(&text).unwrap_or_else(|mistakes| panic!("{mistakes:?}"));
        let json = config.to_json();
        let redeem = json.pointer("/rules/0/offload/redeem").unwrap();
        assert_eq!(redeem.to_string(), expected, "{rule}");
    }
}
