//! Tests YAML syntax, sizes, addresses and patterns in the forms that users write.

use std::fmt::Write;

use serde_json::{Value, json};
use sizegate_test_support::programs::repo;

use super::{Folder, MINIMAL, assert_has};

pub fn sample(name: &str) -> Vec<u8> {
    std::fs::read(repo().join("tests/data/inputs").join(name)).unwrap()
}

#[track_caller]
fn config(yaml: impl AsRef<[u8]>) -> Value {
    Folder::new().accepted(yaml)["config"].take()
}

#[track_caller]
fn mistakes(yaml: impl AsRef<[u8]>) -> String {
    Folder::new().rejected(yaml)
}

#[track_caller]
pub fn advice(yaml: impl AsRef<[u8]>) -> Vec<String> {
    serde_json::from_value(Folder::new().accepted(yaml)["advice"].take()).unwrap()
}

#[test]
fn aliases_and_merge_keys_share_values() {
    let rules = &config(sample("anchors.yaml"))["rules"];
    assert_eq!(
        rules[1]["limits"],
        json!({"uncompressed_bytes": "4MiB", "record_bytes": "64KiB"})
    );
    assert_eq!(
        rules[2]["limits"],
        json!({"uncompressed_bytes": "4MiB", "record_bytes": "1MiB"})
    );

    // A section's own keys override those merged with `<<`, whether they come before or after it.
    // Earlier merged sections override later ones.
    let rules = &config(format!(
        "{MINIMAL}rules:\n\
         - {{name: a, topics: [a], limits: &a {{key_bytes: 1, value_bytes: 1}}}}\n\
         - {{name: b, topics: [b], limits: &b {{key_bytes: 2, value_bytes: 2, headers_bytes: &n 2}}}}\n\
         - {{name: c, topics: [c], limits: {{value_bytes: *n, <<: [*a, *b]}}}}\n"
    ))["rules"];
    assert_eq!(
        rules[2]["limits"],
        json!({"key_bytes": "1", "value_bytes": "2", "headers_bytes": "2"})
    );
    assert_has(
        &mistakes(format!("{MINIMAL}limits: {{<<: 5}}")),
        "F:2: `<<` merges a section",
    );
}

#[test]
fn alias_bombs_are_rejected() {
    let levels = |first: &str, count: usize, level: fn(usize) -> String| {
        (1..count).fold(format!("a0: &a0 {first}\n"), |text, n| {
            format!("{text}a{n}: &a{n} {}\n", level(n - 1))
        })
    };
    let tenfold = |n: usize| format!("[{}]", format!("*a{n}, ").repeat(10));
    let too_large = "expand to more than 250,000 values";
    assert_has(&mistakes(levels("x", 30, tenfold)), too_large);
    assert_has(
        &mistakes(levels(&"x".repeat(1 << 20), 4, tenfold)),
        too_large,
    );
    assert_has(
        &mistakes(levels("x", 100, |n| format!("[*a{n}]"))),
        "nested deeper than 32",
    );
}

#[test]
fn folded_strings_and_variables_lose_their_last_line_break() {
    assert_eq!(
        config(sample("remedy-folded.yaml"))["rules"][0]["remedy"],
        "Put the note in the object store and send its address."
    );
    let yaml = format!("{MINIMAL}mode: ${{MODE}}\nlimits:\n  key_bytes: |\n    1KiB\n");
    let ran = Folder::new().sizegate(
        &["check", "--output", "json"],
        yaml,
        &[("MODE", "observe\r\n")],
    );
    let config = &ran.json()["config"];
    assert_eq!(
        (&config["mode"], &config["limits"]["key_bytes"]),
        (&json!("observe"), &json!("1KiB"))
    );
}

#[test]
fn sizes_and_times_are_read_and_an_ambiguous_unit_is_rejected() {
    let text = String::from_utf8(sample("sizes.yaml")).unwrap();
    let error = mistakes(&text);
    assert_has(&error, "F:7: limits.key_bytes: `4k` is not");
    assert_has(&error, "did you mean `4KiB` or `4KB`?\nsizegate: 1 error");
    let config = config(text.replace("4k", "4KiB"));
    // The file gives this size as `1.5MiB`, which is printed as a whole number of KiB.
    assert_eq!(config["limits"]["record_bytes"], "1536KiB");
    assert_eq!(config["limits"]["value_bytes"], "1MB");
    assert_eq!(config["limits"]["uncompressed_bytes"], "4MiB");
    assert_eq!(config["listener"]["idle_timeout"], "90m");
    assert_has(
        &mistakes(format!("{MINIMAL}limits:\n  record_bytes: 1,5MiB")),
        "write decimals with a point",
    );
}

#[test]
fn bootstrap_servers_are_read_as_kafka_clients_read_them() {
    let two = json!(["kafka-1:9092", "kafka-2:9092"]);
    for yaml in [
        sample("bootstrap-scheme.yaml"),
        sample("bootstrap-one-string.yaml"),
        b"cluster:\n  bootstrap_servers: >\n    kafka-1:9092,\n    kafka-2:9092,\n".to_vec(),
    ] {
        assert_eq!(config(yaml)["cluster"]["bootstrap_servers"], two);
    }
    assert_has(
        &mistakes("cluster: {bootstrap_servers: 'kafka-1:9092 kafka-2:9092'}"),
        "separate several addresses with commas",
    );
}

#[test]
fn empty_documents_byte_order_marks_and_utf_16_change_nothing() {
    let plain = "cluster:\n  bootstrap_servers: [kafka-1:9092]\n";
    assert_eq!(config(sample("trailing-separator.yaml")), config(plain));
    assert_eq!(
        config(format!("\u{feff}---\n# generated\n---\n{plain}")),
        config(plain)
    );
    assert_eq!(
        config(sample("utf-16.yaml")),
        config(format!("{plain}mode: observe"))
    );
    let big_endian = |text: &str| {
        text.encode_utf16()
            .flat_map(u16::to_be_bytes)
            .collect::<Vec<u8>>()
    };
    assert_eq!(
        config(big_endian(&format!("\u{feff}{plain}"))),
        config(plain)
    );
    assert_has(
        &mistakes(big_endian(plain)),
        "UTF-16 is read only with a byte order mark",
    );
}

#[test]
fn copy_and_paste_artifacts_are_reported_only_in_an_invalid_file() {
    assert_has(
        &mistakes(format!("```yaml\n{MINIMAL}```\n")),
        "F:1: is a Markdown code fence",
    );
    for pasted in [
        "limits:\n  key_bytes:\u{a0}1KiB",
        "limits:\n\u{a0}\u{a0}key_bytes: 1KiB",
    ] {
        assert_has(
            &mistakes(format!("{MINIMAL}{pasted}")),
            "F:3: has a no-break space",
        );
    }
    let remedy =
        format!("{MINIMAL}rules:\n- name: a\n  topics: [a]\n  remedy: >\n    See:\u{a0}wiki\n");
    assert_eq!(config(remedy)["rules"][0]["remedy"], "See:\u{a0}wiki");
}

#[test]
fn a_limit_in_other_words_gets_its_gates_key_as_a_suggestion() {
    for (written, key) in [
        ("max_bytes", "record_bytes"),
        ("max_size", "record_bytes"),
        ("message_bytes", "record_bytes"),
        ("max_value_size", "value_bytes"),
        ("kye_bytes", "key_bytes"),
        ("header_bytes", "headers_bytes"),
    ] {
        assert_has(
            &mistakes(format!("{MINIMAL}limits: {{{written}: 64KiB}}")),
            &format!("did you mean `{key}`?"),
        );
    }
    let unrelated = mistakes(format!("{MINIMAL}limits: {{row_bytes: 64KiB}}"));
    assert!(!unrelated.contains("did you mean"), "{unrelated}");
}

#[test]
fn a_kafka_setting_name_gets_the_equivalent_key_as_a_suggestion() {
    assert_has(
        &mistakes(sample("kafka-key.yaml")),
        "did you mean `batch_bytes`?",
    );
    for (yaml, key) in [
        ("limits: {max.request.size: 1MiB}", "estimate_bytes"),
        ("message.max.bytes: 1MiB", "limits.batch_bytes"),
        (
            "rules: [{name: a, topics: [a], topic_config: {max.message.bytes: {}}}]",
            "max_message_bytes",
        ),
    ] {
        assert_has(
            &mistakes(format!("{MINIMAL}{yaml}")),
            &format!("did you mean `{key}`?"),
        );
    }
}

#[test]
fn a_boolean_tls_value_is_rejected_with_the_correct_syntax() {
    let error = mistakes(sample("tls-true.yaml"));
    assert_has(&error, "is a single value, not a section");
    assert_has(&error, "set it to `{}`");
}

#[test]
fn a_default_replaces_a_variable_that_is_unset_or_empty() {
    for (env, expected) in [
        (vec![], "kafka-1:9092"),
        (vec![("KAFKA_BROKERS", "")], "kafka-1:9092"),
        (vec![("KAFKA_BROKERS", "other:1")], "other:1"),
    ] {
        let ran = Folder::new().sizegate(
            &["check", "--output", "json"],
            sample("variable-default.yaml"),
            &env,
        );
        assert_eq!(
            ran.json()["config"]["cluster"]["bootstrap_servers"],
            json!([expected])
        );
    }
    assert_has(
        &mistakes(format!("{MINIMAL}mode: ${{MODE:observe}}")),
        "a default is written `${NAME:-DEFAULT}`",
    );
}

#[test]
fn an_unspecified_advertised_host_gets_a_warning() {
    let with_host = |host: &str| {
        advice(format!(
            "{MINIMAL}listener: {{bind: '0.0.0.0:19092', advertised_host: '{host}'}}"
        ))
    };
    for host in ["0.0.0.0", "::"] {
        assert_has(
            &with_host(host).concat(),
            &format!("advertised_host is `{host}`, a wildcard address"),
        );
    }
    assert_has(
        &with_host("LOCALHOST.").concat(),
        "would connect to themselves",
    );
    assert_eq!(with_host("proxy.test"), [""; 0]);
}

#[test]
fn ten_thousand_families_load_and_a_cycle_through_all_of_them_is_detected() {
    const FAMILIES: usize = 10_000;
    let yaml = |last_retry: usize| {
        let mut text = format!("{MINIMAL}families:\n  members:\n");
        for n in 0..FAMILIES {
            let next = if n + 1 == FAMILIES { last_retry } else { n + 1 };
            writeln!(
                text,
                "  - {{main: t{n}, retry: [t{next}], dead_letter: ['{{main}}-dlt']}}"
            )
            .unwrap();
        }
        text
    };
    assert_eq!(
        config(yaml(FAMILIES))["families"]["members"]
            .as_array()
            .unwrap()
            .len(),
        FAMILIES
    );
    assert_has(
        &mistakes(yaml(0)),
        "families.members[0].main: forms a cycle: t0, t1, t2,",
    );
}
