//! Tests YAML, sizes, addresses and patterns in the forms that people write.

use sizegate_test_support::{Kafka, LATEST_KAFKA, unique};

use crate::inputs::configs::{advice, sample};
use crate::inputs::{Folder, MINIMAL, assert_has};

#[test]
fn a_security_protocol_must_agree_with_cluster_tls() {
    let folder = Folder::new();
    folder.shell(super::MAKE_CERTIFICATES);
    let yaml = |protocol: &str, more: &str| {
        format!("cluster: {{bootstrap_servers: ['{protocol}://k:9093']{more}}}")
    };
    let tls = ", tls: {ca_file: ca.pem}";
    for protocol in ["SSL", "SASL_SSL"] {
        assert_has(
            &folder.rejected(yaml(protocol, "")),
            &format!("`{protocol}://` needs `cluster.tls`"),
        );
        folder.accepted(yaml(protocol, tls));
    }
    assert_has(
        &folder.rejected(yaml("PLAINTEXT", tls)),
        "means no TLS, but `cluster.tls` is set",
    );
}

#[test]
fn a_regular_expression_written_as_a_glob_is_reported_and_both_fixes_work() {
    assert_has(
        &advice(sample("regex-as-glob.yaml")).concat(),
        "write `orders-*` or `/orders-.*/`",
    );
    assert_eq!(
        advice(format!(
            "{MINIMAL}rules: [{{name: a, topics: ['orders.*']}}]"
        )),
        [""; 0]
    );

    let kafka = Kafka::shared(LATEST_KAFKA);
    let orders = unique("orders");
    for name in [orders.clone(), format!("{orders}-eu")] {
        kafka.create_topic(&name, 1, 1, &[]);
    }
    let idle_patterns = |pattern: &str| {
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['{}']}}\nrules: [{{name: a, topics: [{orders}, '{pattern}']}}]",
            kafka.bootstrap()
        );
        let found = Folder::new()
            .sizegate(&["check", "--cluster", "--output", "json"], yaml, &[])
            .json();
        let findings = found["findings"].as_array().unwrap().iter();
        findings
            .filter(|finding| finding["rule"] == "pattern_matches_no_topic")
            .map(|finding| finding["values"][0]["value"].as_str().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        idle_patterns(&format!("{orders}-.*")),
        [format!("{orders}-.*")]
    );
    assert_eq!(idle_patterns(&format!("{orders}-*")), [""; 0]);
    assert_eq!(idle_patterns(&format!("/{orders}-.*/")), [""; 0]);
}
