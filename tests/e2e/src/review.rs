//! Tests what a platform team sees of a policy without a cluster: `check --against`, shared rules and the reference's CI script.

use std::fs;

use serde_json::{Value, json};
use sizegate_test_support::command::{self, CommandOutput};
use sizegate_test_support::guide::Guide;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::sizegate::program;

const CLUSTER: &str = "cluster: {bootstrap_servers: ['127.0.0.1:1']}\n";
const STORE: &str =
    "claim_check: {store: 'file:///claims', keys: [{id: k1, secret_file: /no/such/file}]}\n";

fn check(old: &str, new: &str, more: &[&str]) -> CommandOutput {
    let file = new_dir("review").join("old.yaml");
    fs::write(&file, format!("{CLUSTER}{old}")).unwrap();
    let arguments = ["check", "--no-secrets", "--against", file.to_str().unwrap()];
    command::sizegate(&[&arguments, more].concat(), &format!("{CLUSTER}{new}"))
}

fn against(old: &str, new: &str) -> Value {
    let checked = check(old, new, &["--output", "json"]);
    assert_eq!(checked.code, 0, "{checked:?}");
    checked.json()["against"].clone()
}

#[test]
fn topics_with_equal_changes_form_a_group_and_the_stricter_groups_come_first() {
    let old = "limits: {record_bytes: 900KiB}\nrules: [{name: a, topics: [a1, a2, 'a.*', '/x.+/'], limits: {record_bytes: 1000}}]";
    let new = "rules: [{name: a, topics: [a1, a2, 'a.*', '/y.+/'], limits: {record_bytes: 999}}]";
    let groups = json!([
        {"topics": ["a.*", "a1", "a2"], "changes": {"record_bytes": {"old": 1000, "new": 999}}, "is_stricter": true},
        {"topics": ["*"], "changes": {"record_bytes": {"old": 921_600, "new": null}}, "is_stricter": false},
    ]);
    let found = against(old, new);
    assert_eq!(found["groups"], groups);
    let topics = json!("rules[a].topics: [a1,a2,a.*,/x.+/] -> [a1,a2,a.*,/y.+/]");
    let settings = found["settings"].as_array().unwrap();
    assert!(settings.len() == 3 && settings.contains(&topics), "{found}");
    let text = check(old, new, &[]).out;
    assert!(
        text.contains("stricter: 3 topics\n  topics: a.* a1 a2\n  record_bytes: 1,000 -> 999\n"),
        "{text}"
    );
    assert_eq!(against(old, old), json!({"groups": [], "settings": []}));
}

#[test]
fn a_change_is_stricter_if_it_can_stop_a_record_that_passed() {
    let limit = "limits: {record_bytes: 2KiB}";
    let offload = |more: &str| format!("action: offload, offload: {{above: 2KiB{more}}}");
    for (old, new, is_stricter) in [
        (
            limit.to_owned(),
            "limits: {record_bytes: 3KiB}".to_owned(),
            false,
        ),
        (
            limit.to_owned(),
            "limits: {record_bytes: 2KiB, key_bytes: 9}".to_owned(),
            true,
        ),
        (
            limit.to_owned(),
            "limits: {record_bytes: 1KiB}, action: observe".to_owned(),
            false,
        ),
        (
            "limits: {ratio: 10.5}".to_owned(),
            "limits: {ratio: 10.25}".to_owned(),
            true,
        ),
        (format!("{limit}, action: observe"), limit.to_owned(), true),
        (format!("{limit}, action: divert"), limit.to_owned(), true),
        (limit.to_owned(), format!("{limit}, action: divert"), false),
        (offload(""), "action: redeem".to_owned(), true),
        (offload(""), offload(", max_bytes: 9KiB"), true),
        (
            offload(", max_bytes: 9KiB"),
            offload(", max_bytes: 8KiB"),
            true,
        ),
        (
            offload(", max_bytes: 9KiB"),
            offload(", max_bytes: none"),
            false,
        ),
        (
            limit.to_owned(),
            format!("{limit}, {}", offload(", max_bytes: 9KiB")),
            false,
        ),
    ] {
        let file = |rule: &str| format!("{STORE}rules: [{{name: a, topics: [a], {rule}}}]");
        let groups = against(&file(&old), &file(&new))["groups"].clone();
        assert_eq!(
            (&groups[0]["topics"], &groups[0]["is_stricter"]),
            (&json!(["a"]), &json!(is_stricter)),
            "{old} -> {new}"
        );
    }
}

#[test]
fn each_file_has_its_own_families() {
    let rules = "rules: [{name: dead, topics: [orders-dlt], limits: {value_bytes: 5000}}]\n";
    let family = "families: {members: [{main: orders, dead_letter: ['{main}-dlt']}]}";
    let groups = against(rules, &format!("{rules}{family}"))["groups"].clone();
    assert_eq!(groups[0]["topics"], json!(["orders"]), "{groups}");
    assert_eq!(
        groups[0]["changes"]["value_bytes"],
        json!({"old": null, "new": 5000})
    );
}

#[test]
fn an_invalid_or_missing_old_file_is_a_usage_error_that_names_it() {
    let invalid = check("limits: {record_bytes: many}", "", &[]);
    assert!(
        invalid.code == 64 && invalid.err.contains("old.yaml:2"),
        "{invalid:?}"
    );
    let missing = command::sizegate(&["check", "--against", "/no/old.yaml"], CLUSTER);
    assert!(
        missing.code == 64 && missing.err.contains("/no/old.yaml"),
        "{missing:?}"
    );
}

#[test]
fn top_level_keys_that_start_with_x_only_hold_anchors() {
    let plain = "rules: [{name: a, topics: [a], limits: {record_bytes: 1KiB}}]";
    let anchored = "x-small: &small {record_bytes: 1KiB}\nx-unused.key: ['${UNSET}']\nrules: [{name: a, topics: [a], limits: *small}]";
    assert_eq!(
        against(plain, anchored),
        json!({"groups": [], "settings": []})
    );
    assert_eq!(check("", "limits: {x-note: 1}", &[]).code, 64);
}

#[test]
fn a_rules_name_may_have_visible_characters_outside_ascii() {
    let longest = "物".repeat(100);
    let too_long = "物".repeat(101);
    for (name, code) in [
        ("物流", 0),
        ("équipe", 0),
        ("e\u{301}-1", 0),
        (&longest, 0),
        (&too_long, 64),
        ("a\u{a0}b", 64),
        ("a\u{200b}", 64),
        ("é b", 64),
        ("é=", 64),
        ("a\u{3164}", 64),
    ] {
        let yaml = format!(
            "{CLUSTER}rules: [{{name: \"{name}\", topics: [a], limits: {{key_bytes: 9}}}}]"
        );
        assert_eq!(command::sizegate(&["check"], &yaml).code, code, "{name}");
    }
}

#[test]
fn explain_advises_a_copy_of_a_rule_that_can_match_topics_outside_the_family() {
    let family = "families: {members: [{main: orders, dead_letter: [orders-dlt]}]}";
    for (topics, kind, listed) in [
        ("[orders]", "rule", ""),
        ("[orders, orders-dlt]", "rule", ""),
        ("[orders, payments]", "rule_copy", "topics: [\"orders\"]"),
        (
            "['orders*']",
            "rule_copy",
            "topics: [\"orders\", \"orders-dlt\"]",
        ),
    ] {
        let yaml = format!(
            "{CLUSTER}rules: [{{name: shop, topics: {topics}, limits: {{record_bytes: 64KiB}}}}]\n{family}"
        );
        let arguments = [
            "explain",
            "orders",
            "--offline",
            "--value-bytes",
            "200000",
            "--output",
            "json",
        ];
        let changes = command::sizegate(&arguments, &yaml).json()["changes"].clone();
        let [change] = &changes.as_array().unwrap()[..] else {
            panic!("{changes}")
        };
        assert_eq!(
            (&change["kind"], &change["name"]),
            (&json!(kind), &json!("shop")),
            "{topics}"
        );
        assert!(
            change["paste"].as_str().unwrap().contains(listed),
            "{change}"
        );
    }
}

#[test]
fn the_references_ci_script_fails_without_the_limit_even_above_the_producers_own() {
    let script = Guide::read("docs/reference/rules.md").block("--against");
    let script = script
        .replace(" 100000 ", " 2000000 ")
        .replace(" 200000 ", " 2200000 ");
    let limited = "limits: {record_bytes: 2MiB}\n";
    for (new, is_passing) in [
        (limited, true),
        ("", false),
        ("limits: {record_bytes: 1MiB}\n", false),
    ] {
        let dir = new_dir("ci");
        fs::write(dir.join("old.yaml"), format!("{CLUSTER}{limited}")).unwrap();
        fs::write(dir.join("sizegate.yaml"), format!("{CLUSTER}{new}")).unwrap();
        let programs = "sizegate() { \"$0\" \"$@\"; }\ngit() { cat old.yaml; }\n";
        let mut shell = std::process::Command::new("sh");
        let ran = shell
            .args(["-c", &format!("{programs}{script}"), program()])
            .current_dir(&dir)
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&ran.stdout);
        assert_eq!(ran.status.success(), is_passing, "{new}\n{ran:?}");
        assert_eq!(
            text.contains("record_bytes: 2,097,152 ->"),
            !is_passing,
            "{text}"
        );
    }
}
