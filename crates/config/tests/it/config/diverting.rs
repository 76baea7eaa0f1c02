//! Tests the `divert` section of a rule.

use super::load;

fn rule(settings: &str) -> String {
    format!(
        "cluster: {{bootstrap_servers: ['b:9092']}}\nrules: [{{name: r, topics: [t], {settings}}}]\n"
    )
}

#[test]
fn the_words_for_off_are_not_placeholders() {
    for (written, expected) in [
        ("none", None),
        ("false", None),
        ("Off", None),
        ("no", None),
        ("''", Some("")),
        ("nothing", Some("nothing")),
    ] {
        let config = load(&rule(&format!(
            "action: divert, divert: {{placeholder: {written}}}"
        )))
        .unwrap();
        assert_eq!(
            config.rules[0].placeholder.as_deref(),
            expected,
            "{written}"
        );
    }
}

#[test]
fn an_observed_rule_keeps_its_divert_section_but_not_its_offload_section() {
    for (section, side_topic) in [("", None), (", divert: {}", Some("{topic}.oversized"))] {
        let config = load(&rule(&format!("action: observe{section}"))).unwrap();
        assert_eq!(config.rules[0].side_topic.as_deref(), side_topic);
    }
    let error = load(&rule("action: observe, offload: {above: 1KiB}")).unwrap_err();
    assert!(
        format!("{error:?}").contains("`action: redeem`"),
        "{error:?}"
    );
}
