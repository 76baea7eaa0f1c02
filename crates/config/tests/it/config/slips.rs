//! Tests that common typing mistakes cause a warning or an error that says how to fix them.

use sizegate_config::{Env, Overrides};

use super::{MINIMAL, load, with};

#[track_caller]
fn assert_advice(text: &str, expected: Option<&str>) {
    let advice = with(text).advice();
    assert_eq!(
        advice.len(),
        usize::from(expected.is_some()),
        "{text}: {advice:?}"
    );
    assert!(
        expected.is_none_or(|words| advice[0].contains(words)),
        "{text}: {advice:?}"
    );
}

#[test]
fn typographic_quotes_around_a_client_cause_advice() {
    let rule =
        |id: &str| format!("rules: [{{name: a, topics: [t], clients: {{client_ids: [{id}]}}}}]");
    assert_advice(&rule("“migrator-*”"), Some("write \"migrator-*\""));
    assert_advice(&rule("\"migrator-*\""), None);
    assert_advice(&rule("o’brien"), None);
}

#[test]
fn a_record_limit_that_lacks_its_unit_causes_advice() {
    assert_advice("limits: {record_bytes: 128}", Some("write 128KiB"));
    assert_advice(
        "rules: [{name: a, topics: [t], limits: {value_bytes: 999}}]",
        Some("rule `a` has value_bytes of only 999"),
    );
    for limits in [
        "record_bytes: 1000",
        "record_bytes: 1001",
        "record_bytes: 128KiB",
        "key_bytes: 128",
    ] {
        assert_advice(&format!("limits: {{{limits}}}"), None);
    }
}

#[test]
fn an_exception_that_drops_the_next_rules_topic_config_causes_advice() {
    const BOUNDS: &str = "topic_config: {max_message_bytes: {max: 2MiB}}";
    let rules = |first: &str| {
        format!(
            "rules:\n- {{name: exception, {first}}}\n- {{name: all, topics: ['orders*'], {BOUNDS}}}"
        )
    };
    let for_client = "topics: ['orders*'], clients: {client_ids: [migrator]}";
    for first in [for_client, "topics: [orders-eu]"] {
        assert_advice(
            &rules(first),
            Some("rule `exception` has no topic_config, so that of rule `all`"),
        );
        assert_advice(&rules(&format!("{first}, {BOUNDS}")), None);
    }
    assert_advice(&rules("topics: [bills]"), None);
}

#[test]
fn an_unquoted_side_topic_is_shown_with_the_quotes_that_fix_it() {
    for divert in ["\n      topic: NAME", " {topic: NAME}"] {
        let text = |name: &str| {
            format!(
                "rules:\n  - name: a\n    topics: [t]\n    action: divert\n    divert:{}\n",
                divert.replace("NAME", name)
            )
        };
        let mistakes = load(&format!("{MINIMAL}{}", text("{topic}.oversized")))
            .unwrap_err()
            .concat();
        let (_, quoted) = mistakes.split_once("quote it: ").expect(&mistakes);
        assert_eq!(
            with(&text(quoted)).rules[0].side_topic.as_deref(),
            Some("{topic}.oversized")
        );
    }
}

#[test]
fn a_letter_in_another_encoding_is_reported_with_its_line() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("sizegate.yaml");
    std::fs::write(
        &path,
        [MINIMAL.as_bytes(), b"mode: observe\n# Gr\xf6\xdfe\n"].concat(),
    )
    .unwrap();
    let errors = sizegate_config::load(
        Some(&path),
        &Overrides::default(),
        &Env::default(),
        |_, key| Some(key.to_owned()),
    )
    .unwrap_err();
    assert!(
        errors
            .to_string()
            .contains("sizegate.yaml:3: cannot be read: the file is not UTF-8"),
        "{errors}"
    );
}
