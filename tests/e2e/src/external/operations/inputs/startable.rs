//! Tests that `check` rejects the same configurations as `run`, with the same messages, and changes
//! nothing.

use super::MAKE_CERTIFICATES;
use crate::inputs::startable::claim_check;
use crate::inputs::{Folder, MINIMAL, assert_has};

#[test]
fn check_and_run_reject_the_same_configurations() {
    let folder = Folder::new();
    folder.shell(MAKE_CERTIFICATES);
    folder.write(
        "empty.pem",
        "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n",
    );
    let cluster = |rest: &str| format!("cluster: {{bootstrap_servers: ['127.0.0.1:1'], {rest}}}");
    let mismatched = "cert_file: server.pem, key_file: ca.key";
    let s3 = |options: &str| {
        claim_check(&format!(
            "store: s3://b\n  store_options: {{access_key_id: a, secret_access_key: s, {options}}}"
        ))
    };
    // Each pattern compiles alone, but together they exceed the regex size limit.
    let patterns: Vec<String> = (0..8).map(|n| format!("'/{n}\\w{{60}}/'")).collect();
    for (yaml, expected) in [
        (
            format!("{MINIMAL}listener: {{tls: {{{mismatched}}}}}"),
            "F:2: listener.tls.key_file: ",
        ),
        (
            format!(
                "{MINIMAL}listener: {{tls: {{cert_file: server.pem, key_file: server.key, client_ca_file: empty.pem}}}}"
            ),
            "F:2: listener.tls.client_ca_file: ",
        ),
        (
            cluster(&format!("tls: {{ca_file: ca.pem, {mismatched}}}")),
            "F:1: cluster.tls.key_file: ",
        ),
        (
            cluster(&format!(
                "tls: {{ca_file: ca.pem}}, admin: {{tls: {{{mismatched}}}}}"
            )),
            "F:1: cluster.admin.tls.key_file: ",
        ),
        (
            cluster("tls: {ca_file: empty.pem}"),
            "F:1: cluster.tls.ca_file: ",
        ),
        (
            cluster("tls: {ca_file: ca.pem, server_name: a..b}"),
            "F:1: cluster.tls.server_name: ",
        ),
        (
            claim_check(&format!("store: file://{}/claims", folder.path("ca.pem"))),
            "F:3: claim_check.store: ",
        ),
        (
            s3("endpoint: '127.0.0.1:1'"),
            "`endpoint` is not a valid endpoint",
        ),
        (
            s3("endpoint: 'http://127.0.0.1:1', allow_http: perhaps"),
            "F:3: claim_check.store: ",
        ),
        (
            format!(
                "{MINIMAL}rules: [{{name: a, topics: [{}]}}]",
                patterns.join(", ")
            ),
            "exceed the limit of 10 MiB when compiled",
        ),
    ] {
        let error = folder.rejected(&yaml);
        assert_has(&error, expected);
        let ran = folder.sizegate(&["run"], &yaml, &[]);
        assert_eq!((ran.code, ran.err), (64, error));
    }
    for command in ["check", "run"] {
        let ran = folder.sizegate(&[command], MINIMAL, &[("SIZEGATE_LOG", "loud")]);
        assert_eq!(ran.code, 64, "{ran:?}");
        assert_has(&ran.err, "SIZEGATE_LOG");
    }
}

#[test]
fn keys_that_need_another_key_say_so() {
    let folder = Folder::new();
    folder.shell(MAKE_CERTIFICATES);
    assert_has(
        &folder.rejected(format!("{MINIMAL}admin: {{metrics_require_token: true}}")),
        "F:2: admin.metrics_require_token: needs `admin.token_file`",
    );
    assert_has(
        &folder.rejected("cluster: {bootstrap_servers: [k:1], admin: {tls: {cert_file: server.pem, key_file: server.key}}}"),
        "F:1: cluster.admin.tls: needs `cluster.tls`",
    );
}
