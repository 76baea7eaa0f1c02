//! Tests the review of a policy without a cluster: `check --against` and the reference's CI script.

mod generated;
mod one_file;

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
    let old = "families: {detect: false}\nlimits: {record_bytes: 900KiB}\nrules: [{name: a, topics: [a1, a2, 'a.*', '/x.+/'], limits: {record_bytes: 1000}}]";
    let new = "families: {detect: false}\nrules: [{name: a, topics: [a1, a2, 'a.*', '/y.+/'], limits: {record_bytes: 999}}]";
    let groups = json!([
        {"topics": ["a.*", "a1", "a2"], "changes": {"record_bytes": {"old": 1000, "new": 999}}, "is_stricter": true,
         "reasons": ["record_bytes is new or lower"]},
        {"topics": ["yx"], "changes": {"rule": {"old": null, "new": "a"}, "record_bytes": {"old": 921_600, "new": 999}},
         "is_stricter": true, "reasons": ["record_bytes is new or lower"], "is_example": true},
        {"topics": ["*"], "changes": {"record_bytes": {"old": 921_600, "new": null}}, "is_stricter": false},
        {"topics": ["xx"], "changes": {"rule": {"old": "a", "new": null}, "record_bytes": {"old": 1000, "new": null}},
         "is_stricter": false, "is_example": true},
    ]);
    let found = against(old, new);
    assert_eq!(found["groups"], groups);
    let topics = json!("rules[a].topics: [a1,a2,a.*,/x.+/] -> [a1,a2,a.*,/y.+/]");
    let settings = found["settings"].as_array().unwrap();
    assert!(settings.len() == 3 && settings.contains(&topics), "{found}");
    let text = check(old, new, &[]).out;
    assert!(
        text.contains("stricter: 3 topics\n  topics: a.* a1 a2\n  record_bytes: 1,000 -> 999\n  reason: record_bytes is new or lower\n"),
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
fn the_end_of_trust_tickets_is_stricter_for_the_members_that_lose_it() {
    let file = |mode: &str, trusted: &[&str]| {
        let families = ["faxes", "scans"].map(|main| {
            let trust = trusted.contains(&main);
            format!(
                "{{main: {main}, retry: ['{{main}}-retry*'], dead_letter: [parked], trust_tickets: {trust}}}"
            )
        });
        let families = families.join(", ");
        format!("{STORE}mode: {mode}\nfamilies: {{members: [{families}]}}")
    };
    for mode in ["enforce", "observe"] {
        let both = file(mode, &["faxes", "scans"]);
        let one = file(mode, &["faxes"]);
        let group = json!({
            "topics": ["parked", "scans-retry*"],
            "changes": {"families.trust_tickets": {"old": true, "new": false}},
            "is_stricter": true,
            "reasons": ["the tickets of a main topic are no longer valid in this member"],
        });
        assert_eq!(against(&both, &one)["groups"], json!([group]), "{mode}");
        assert_eq!(against(&one, &both)["groups"], json!([]), "{mode}");
    }
}

#[test]
fn a_stricter_overlap_of_patterns_is_shown_by_a_name_that_neither_file_lists() {
    let rule = |name: &str, topics: &str, kib| {
        format!("{{name: {name}, topics: [{topics}], limits: {{record_bytes: {kib}KiB}}}}")
    };
    let (docs, invoices, listed) = (
        rule("d", "'docs.*'", 900),
        rule("i", "'*.invoice'", 128),
        rule("l", "docs.invoice", 1),
    );
    let dead = rule("q", "'*.dlq'", 900);
    let shop = rule("s", "'shop.*'", 100);
    let internal = rule("r", "'/.+-internal/'", 900);
    for (old, new, example, kib) in [
        (
            docs.clone(),
            format!("{invoices}, {docs}"),
            "docs.invoice",
            [900, 128],
        ),
        (
            format!("{listed}, {docs}"),
            format!("{listed}, {invoices}, {docs}"),
            "docs..invoice",
            [900, 128],
        ),
        (
            format!("{shop}, {dead}"),
            format!("{dead}, {shop}"),
            "shop.dlq",
            // The topic no longer shares its rule with ordinary topics, and so loses its room.
            [1024 + 64, 900],
        ),
        (internal, String::new(), "x-internal", [900, 64]),
    ] {
        let [old, new] =
            [old, new].map(|rules| format!("limits: {{record_bytes: 64KiB}}\nrules: [{rules}]"));
        let found = against(&old, &new);
        let group = &found["groups"][0];
        assert_eq!(
            json!([
                group["topics"],
                group["changes"]["record_bytes"],
                group["is_stricter"],
                group["is_example"]
            ]),
            json!([[example], {"old": kib[0] * 1024, "new": kib[1] * 1024}, true, true]),
            "{found}"
        );
        assert!(
            check(&old, &new, &[])
                .out
                .contains(&format!("  example: {example}\n"))
        );
    }
}

#[test]
fn less_room_for_dead_letters_is_stricter_for_a_name_like_a_members() {
    let limits = "limits: {record_bytes: 10000}\nfamilies: ";
    let old = format!("{limits}{{headroom: 2000}}");
    let mib = 1_048_576;
    let with_exception = |bytes: u64| {
        format!("{old}\nrules: [{{name: r, topics: [scans], limits: {{record_bytes: {bytes}}}}}]")
    };
    // Only the topics of the versioned rule have a limit that they share.
    let versioned = |headroom: u64| {
        format!(
            "families: {{headroom: {headroom}}}\n\
             rules: [{{name: r, topics: ['shop.*.v1'], limits: {{record_bytes: 10000}}}}]"
        )
    };
    for (old, new, example, change) in [
        (
            old.clone(),
            format!("{limits}{{headroom: 1000}}"),
            "x-dlt",
            [mib + 2_000, mib + 1_000],
        ),
        (
            old.clone(),
            format!("{limits}{{headroom: 2000, detect: false}}"),
            "x-dlt",
            [mib + 2_000, 10_000],
        ),
        // The main topic accepts more, but the largest limit is gone.
        (
            with_exception(3 * mib),
            with_exception(3 * mib).replace("3145728", "none"),
            "x-dlt",
            [3 * mib + 2_000, mib + 2_000],
        ),
        (
            versioned(2_000),
            versioned(1_000),
            "shop.dlq.v1",
            [mib + 2_000, mib + 1_000],
        ),
    ] {
        let found = against(&old, &new);
        let group = &found["groups"][0];
        let expected = json!({"record_bytes": {"old": change[0], "new": change[1]}});
        assert_eq!(group["changes"], expected, "{found}");
        assert!(
            group["is_stricter"] == true && group["is_example"] == true,
            "{found}"
        );
        assert_eq!(group["topics"], json!([example]), "{found}");
        let reason = group["reasons"][0].as_str().unwrap();
        let words = if change[1] > mib {
            "the file's largest record_bytes"
        } else {
            "no longer includes the room"
        };
        assert!(reason.contains(words), "{found}");
    }
}

#[test]
fn loosening_a_main_topic_is_not_stricter_for_its_dead_letters() {
    let file = |rule: &str| {
        format!("limits: {{record_bytes: 64KiB}}\nrules: [{{name: r, topics: [scans], {rule}}}]")
    };
    for rule in [
        "limits: {record_bytes: 512KiB}, action: observe",
        "limits: {record_bytes: none}",
        "limits: {record_bytes: 3MiB}",
    ] {
        let found = against(&file("limits: {record_bytes: 512KiB}"), &file(rule));
        let groups = found["groups"].as_array().unwrap();
        assert!(
            groups.iter().all(|it| it["is_stricter"] == false),
            "{found}"
        );
        // A new largest limit changes the room for dead letters too.
        assert_eq!(groups.len() > 1, rule.contains("3MiB"), "{found}");
    }
}

#[test]
fn a_limit_that_the_old_ones_imply_is_only_a_change() {
    let file = |rule: &str, more: &str| {
        format!("{STORE}rules: [{{name: a, topics: [a], {rule}}}]\n{more}")
    };
    let family = "families: {members: [{main: a, dead_letter: [a-dlt]}]}";
    let with = |limit: &str| format!("limits: {{record_bytes: 16000, {limit}}}");
    let record = with("");
    let ceiling = "limits: {record_bytes: 950KiB}".to_owned();
    let offloading = |limits: &str| format!("{limits}, action: offload");
    for (old, new, more, is_stricter) in [
        (record.clone(), record.clone(), family, false),
        (ceiling.clone(), ceiling, family, false),
        (record.clone(), with("value_bytes: 16000"), "", false),
        (record.clone(), with("value_bytes: 15000"), "", true),
        (record.clone(), with("estimate_bytes: 17000"), "", false),
        (record.clone(), with("estimate_bytes: 16000"), "", true),
        // A batch holds any number of records.
        (record.clone(), with("uncompressed_bytes: 1MiB"), "", true),
        (
            offloading(&record),
            offloading(&with("key_bytes: 16000")),
            "",
            true,
        ),
        (
            "limits: {batch_bytes: 16000}".into(),
            "limits: {batch_bytes: 16000}".into(),
            family,
            true,
        ),
        (
            "limits: {record_bytes: 1MiB}".into(),
            "limits: {record_bytes: 1MiB}".into(),
            family,
            true,
        ),
    ] {
        let found = against(&file(&old, ""), &file(&new, more));
        let group = &found["groups"][0];
        assert_eq!(group["topics"], json!(["a"]), "{found}");
        assert_eq!(group["is_stricter"], is_stricter, "{new}: {found}");
        let is_assumed = found["not_compared"]
            .to_string()
            .contains("limits of family members");
        assert_eq!(is_assumed, !is_stricter && !more.is_empty(), "{found}");
    }
}

#[test]
fn the_text_starts_with_the_review_and_shows_only_the_changed_entries_of_a_list() {
    let file = |bytes, mains: &[&str]| {
        let families = mains
            .iter()
            .map(|main| json!({"main": main, "dead_letter": ["{main}-dlt"]}));
        format!(
            "rules: [{{name: r, topics: [orders], limits: {{record_bytes: {bytes}}}}}]\nfamilies: {{members: {}}}",
            Value::from_iter(families)
        )
    };
    let old = file(9_000, &["carts", "scans"]);
    let text = check(&old, &file(8_000, &["carts", "faxes", "scans"]), &[]).out;
    assert!(text.starts_with("stricter: "), "{text}");
    assert!(
        text.contains("families.members: added {main:faxes,"),
        "{text}"
    );
    assert!(!text.contains("carts") && !text.contains("RULE"), "{text}");
    assert!(
        text.contains("is valid") && text.contains("advice: not checked"),
        "{text}"
    );
    let text = check(&old, &file(9_000, &["scans", "carts"]), &[]).out;
    assert!(text.contains("families.members: reordered\n"), "{text}");
}

#[test]
fn patterns_with_too_many_overlaps_are_named_as_not_compared() {
    let globs = Vec::from_iter((0..24).map(|number| format!("'*-w{number}x*'"))).join(", ");
    let file = |bytes| {
        format!("rules: [{{name: a, topics: [{globs}], limits: {{record_bytes: {bytes}}}}}]")
    };
    let found = against(&file(2000), &file(1000));
    let text = found["not_compared"][0].as_str().unwrap();
    assert!(
        text.starts_with("overlaps") && text.contains("--cluster"),
        "{found}"
    );
    assert_eq!(found["groups"][0]["is_stricter"], true);
}

#[test]
fn a_stricter_change_outside_the_limits_names_its_key() {
    let file = |retention: &str, rule: &str| {
        let store = STORE.replace("keys:", &format!("retention: {retention}, keys:"));
        format!("{store}rules: [{{name: a, topics: [a], {rule}}}]")
    };
    let limit = |bytes| format!("limits: {{record_bytes: {bytes}}}");
    let of_clients = |bytes| format!("clients: {{client_ids: ['batch-*']}}, {}", limit(bytes));
    let offload = "action: offload";
    for (old, new, key, client_id) in [
        (
            file("16d", &limit(900)),
            file("16d", &(limit(900) + ", codecs: {allow: [zstd]}")),
            "codecs.allow",
            None,
        ),
        (
            file("16d", &of_clients(900)),
            file("16d", &of_clients(800)),
            "record_bytes",
            Some("batch-"),
        ),
        (
            file("16d", offload),
            file("3d", offload),
            "claim_check.retention",
            None,
        ),
        (
            file("16d", "action: observe"),
            file("16d", "action: offload, offload: {max_bytes: 1MB}"),
            "offload.max_bytes",
            None,
        ),
    ] {
        let group = against(&old, &new)["groups"][0].clone();
        assert!(
            group["is_stricter"] == true && group["changes"][key].is_object(),
            "{group}"
        );
        assert_eq!(group["client"]["client_id"].as_str(), client_id);
    }
    let text = check(&file("16d", offload), &file("3d", offload), &[]).out;
    assert!(text.contains("may end offloading"), "{text}");
    assert_eq!(
        against(&file("3d", offload), &file("16d", offload))["groups"],
        json!([])
    );
}

#[test]
fn a_review_says_that_it_has_not_compared_secrets() {
    let file = |digit: &str| {
        format!(
            "claim_check: {{store: 'file:///claims', keys: [{{id: k, secret: 'x{}'}}]}}",
            digit.repeat(40)
        )
    };
    let text = check(&file("1"), &file("2"), &[]).out;
    assert!(
        text.contains("not compared: secrets")
            && !text.contains("Nothing has changed")
            && !text.contains("2222"),
        "{text}"
    );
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
