//! Tests the configuration files in `config/`.

use saphyr_parser::{Event, Parser};
use sizegate_config::{BatchLimit, ConfiguredLimit, Overrides};
use sizegate_test_support::programs::repo;

use super::{load, load_with};

fn read(name: &str) -> String {
    let path = repo().join("config").join(name);
    std::fs::read_to_string(path).expect(name)
}

/// Uncomments the optional settings. Their lines start with a `#` that is not followed by a space.
fn switched_on(text: &str) -> String {
    let on = |line: &str| match line.split_once('#') {
        Some((indent, key)) if indent.trim().is_empty() && !key.starts_with(' ') => {
            format!("{indent}{key}\n")
        }
        _ => format!("{line}\n"),
    };
    text.lines().map(on).collect()
}

/// Returns the dotted path of every key in a YAML document. A list entry is written as `[]`.
fn keys(text: &str) -> Vec<String> {
    // A list or section that the parser is inside. A section holds the key whose value is being
    // parsed.
    enum Open {
        List,
        Section(Option<String>),
    }
    let mut found = Vec::new();
    let mut open: Vec<Open> = Vec::new();
    let close = |open: &mut Vec<Open>| {
        if let Some(Open::Section(key)) = open.last_mut() {
            *key = None;
        }
    };
    for event in Parser::new_from_str(text) {
        match event.expect("YAML").0 {
            Event::MappingStart(..) => open.push(Open::Section(None)),
            Event::SequenceStart(..) => open.push(Open::List),
            Event::MappingEnd | Event::SequenceEnd => {
                open.pop();
                close(&mut open);
            }
            Event::Scalar(text, ..) => match open.last_mut() {
                Some(Open::Section(key @ None)) => {
                    *key = Some(text.into_owned());
                    let mut path = String::new();
                    for level in &open {
                        match level {
                            Open::List => path.push_str("[]"),
                            Open::Section(key) => {
                                let dot = if path.is_empty() { "" } else { "." };
                                path = format!("{path}{dot}{}", key.as_deref().unwrap_or_default());
                            }
                        }
                    }
                    found.push(path);
                }
                _ => close(&mut open),
            },
            _ => {}
        }
    }
    found
}

#[test]
fn the_reference_names_every_key_and_no_other() {
    let mut found = keys(&switched_on(&read("sizegate.yaml")));
    let mut known = sizegate_config::known_keys();
    found.sort();
    known.sort();
    assert_eq!(found, known);
}

#[test]
fn uncommented_settings_in_the_reference_config_equal_the_defaults() {
    assert_eq!(
        load(&read("sizegate.yaml")),
        load("cluster: {bootstrap_servers: [localhost:9092]}\n")
    );
}

#[test]
fn commented_out_settings_in_the_reference_config_are_valid() {
    let text = switched_on(&read("sizegate.yaml"));
    let env = [
        ("KAFKA_PASSWORD", "hunter2"),
        ("CLAIM_SECRET", "a secret of thirty-two bytes, yes"),
    ];
    let mistakes = load_with(&text, &Overrides::default(), &env)
        .expect_err("conflicting alternatives and missing files should be reported");
    for mistake in &mistakes {
        let expected = mistake.contains(": cannot read `/etc/sizegate/")
            || mistake.contains("password_file: cannot be combined with `password`")
            || mistake.contains("secret_file: cannot be combined with `secret`")
            || mistake.contains("divert: has no effect with `action: offload`")
            || mistake.contains("except: cannot be combined with `clients`")
            || mistake.contains("listener.sni: cannot be combined with `node_ports`")
            || mistake.contains("has no effect with `mechanism: SCRAM-SHA-512`");
        assert!(expected, "{mistake}");
    }
    assert_eq!(mistakes.len(), 19, "{}", mistakes.join("\n"));
}

#[test]
fn the_minimal_config_equals_the_defaults() {
    assert_eq!(
        load(&read("minimal.yaml")),
        load("cluster: {bootstrap_servers: [localhost:9092]}\n")
    );
}

#[test]
fn the_libraryd_example_limits_values_to_64_kib() {
    let config = load(&read("libraryd.yaml")).expect("the example should be valid");
    assert_eq!(
        config.rules[0].limits.value_bytes,
        Some(ConfiguredLimit::At(65_536))
    );
    assert_eq!(
        config.rules[0].limits.batch_bytes,
        Some(BatchLimit::Inherit)
    );
    assert!(config.advice().is_empty(), "{:?}", config.advice());
}
