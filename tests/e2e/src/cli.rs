//! Tests the `sizegate` command line: output, exit codes and help.

use std::process::Command;

use sizegate_test_support::fixtures::cli::{err, file, out, sizegate};
use sizegate_test_support::sizegate::program;

use crate::check::unwrapped;

#[test]
fn check_prints_a_summary_of_a_valid_config() {
    let env = [("SIZEGATE__MEMORY__LIMIT", "none")];
    let output = sizegate(&["check", "--config", "config/libraryd.yaml"], &env);
    assert_eq!(output.status.code(), Some(0), "{}", err(&output));
    let expected = "\
config/libraryd.yaml is valid.

brokers      localhost:9092
clients      127.0.0.1:19092
advertised   localhost, ports 19093-19102, for brokers 0-9
admin        http://127.0.0.1:9644
mode         enforce
frame_bytes  100MiB
memory       no limit, with a budget of 512MiB

RULE            SETTING  VALUE
library-events  topics   library.events library.events.*
                action   reject
                limits   batch_bytes=inherit uncompressed_bytes=4MiB
                         value_bytes=64KiB
(limits)        topics   every other topic
                action   reject
                limits   batch_bytes=inherit

A topic with a name like dlq or orders-retry-0 that shares a rejecting limit
gets the configuration's largest limit, and at least 1MiB, plus 64KiB
(families.headroom).

FAMILY          RETRY                  DEAD LETTER         ALIGNMENT  HEADROOM
library.events  library.events-retry*  library.events-dlt  enforce    64KiB
";
    assert_eq!(out(&output), expected);
    assert_eq!(err(&output), "");
}

#[test]
fn check_lists_every_store_origin_and_mirror() {
    let (_dir, path) = file(
        "cluster: {bootstrap_servers: [b:9092]}
claim_check:
  store: s3://a
  earlier_stores: ['s3://b']
  reference_store: s3://c
  earlier_reference_stores: ['s3://d']
  keys: [{id: k1, secret: a-secret-of-at-least-thirty-two-bytes}]
  trusted_origins: [{cluster_id: east, topics: [scans], copied_to: 'east.{topic}'}]
  mirrors: [{cluster_id: west}]
",
    );
    let output = sizegate(&["check", "--config", path.to_str().unwrap()], &[]);
    let expected = "\
claim_check.earlier_stores            s3://b
claim_check.reference_store           s3://c
claim_check.earlier_reference_stores  s3://d
claim_check.trusted_origins           scans of east, copied to east.{topic}
claim_check.mirrors                   west
";
    assert!(
        out(&output).contains(expected),
        "{}{}",
        out(&output),
        err(&output)
    );
}

#[test]
fn check_shows_the_limits_that_a_rule_inherits_and_gives_advice() {
    let (_dir, path) = file(
        "cluster: {bootstrap_servers: [b:9092]}\nlistener: {bind: '0.0.0.0:9092'}\nlimits: {record_bytes: 1MiB, ratio: 100}\n\
         rules: [{name: a, topics: [t], limits: {record_bytes: 64KiB}, action: observe},\n\
         {name: b, topics: [u], limits: {record_bytes: none, ratio: none}}]\n",
    );
    let output = sizegate(
        &["check"],
        &[("SIZEGATE_CONFIG", path.to_str().expect("a path"))],
    );
    let text = out(&output);
    for rule in [
        "a topics t action observe limits batch_bytes=inherit record_bytes=64KiB ratio=100",
        "b topics u action reject limits batch_bytes=inherit record_bytes=none ratio=none",
        "every other topic action reject limits batch_bytes=inherit record_bytes=1MiB ratio=100",
    ] {
        assert!(unwrapped(&text).contains(rule), "{text}");
    }
    assert!(
        text.contains("\nadvice: listener.advertised_host is `localhost`"),
        "{text}"
    );
    assert_eq!(output.status.code(), Some(0), "advice is not an error");
}

#[test]
fn check_shows_which_clients_a_rule_is_for() {
    let (_dir, path) = file(
        "cluster: {bootstrap_servers: [b:9092]}\nrules:\n- {name: vip, topics: ['*'], clients: {client_ids: [a, 'b-*'], \
         principals: [/c|d/]}, limits: {batch_bytes: none}}\n- {name: all, topics: ['*'], limits: {record_bytes: 64KiB}}\n",
    );
    let output = sizegate(&["check", "--config", path.to_str().expect("a path")], &[]);
    let expected = "
RULE      SETTING  VALUE
vip       topics   *
          clients  client_id=a|b-* principal=/c|d/
          action   reject
          limits   batch_bytes=none
all       topics   *
          action   reject
          limits   batch_bytes=inherit record_bytes=64KiB
";
    assert!(out(&output).contains(expected), "{}", out(&output));
}

#[test]
fn check_and_run_report_the_same_config_errors_and_exit_with_64() {
    let (_dir, path) = file("cluster: {bootstrap_servers: [b:9092]}\nmode: on\nnear_limit: 2\n");
    let path = path.to_str().expect("a path");
    let expected = format!(
        "{path}:2: mode: `on` is not `enforce` or `observe`\n{path}:3: near_limit: `2` is not a fraction above 0 and \
         at most 1, such as `0.8`\nsizegate: 2 errors in the configuration\n"
    );
    for command in ["check", "run"] {
        let output = sizegate(&[command, "--config", path], &[]);
        assert_eq!(
            (output.status.code(), err(&output), out(&output)),
            (Some(64), expected.clone(), String::new())
        );
    }
    let output = sizegate(&["check", "--output", "json", "--config", path], &[]);
    assert_eq!(output.status.code(), Some(64));
    let found: serde_json::Value = serde_json::from_str(&out(&output)).expect("JSON");
    assert_eq!(found["ok"], false);
    assert_eq!(found["advice"], serde_json::json!([]));
    assert_eq!(
        found["mistakes"][0],
        serde_json::json!({"place": format!("{path}:2"), "key": "mode", "text": "`on` is not `enforce` or `observe`"})
    );
}

#[test]
fn check_prints_the_effective_config_as_json() {
    let output = sizegate(
        &["check", "--bootstrap-servers", "b:9092", "--output", "json"],
        &[("SIZEGATE__LISTENER__FRAME_BYTES", "1MiB")],
    );
    let found: serde_json::Value = serde_json::from_str(&out(&output)).expect("JSON");
    assert_eq!(
        (&found["ok"], &found["mistakes"]),
        (&true.into(), &serde_json::json!([]))
    );
    assert_eq!(found["config"]["listener"]["frame_bytes"], "1MiB");
    assert_eq!(found["config"]["cluster"]["bootstrap_servers"][0], "b:9092");
}

#[test]
fn bad_usage_exits_with_64_and_help_and_version_with_0() {
    for arguments in [
        &["bogus"][..],
        &[],
        &["run", "--bogus"],
        &["run", "--drain-timeout", "25"],
        &["run", "--workers", "0"],
        &["check", "--output", "xml"],
        &["completions", "tcsh"],
    ] {
        let output = sizegate(arguments, &[]);
        assert_eq!(output.status.code(), Some(64), "{arguments:?}");
        assert!(
            !err(&output).is_empty() && out(&output).is_empty(),
            "{arguments:?}"
        );
    }
    for arguments in [
        &["--help"][..],
        &["--version"],
        &["run", "--help"],
        &["help", "check"],
    ] {
        let output = sizegate(arguments, &[]);
        assert_eq!(output.status.code(), Some(0), "{arguments:?}");
        assert!(
            err(&output).is_empty() && !out(&output).is_empty(),
            "{arguments:?}"
        );
    }
}

#[test]
fn the_version_includes_the_commit_and_the_compiler() {
    let line = out(&sizegate(&["--version"], &[]));
    let expected = regex::Regex::new(
        r"^sizegate \d+\.\d+\.\d+ \(commit ([0-9a-f]{12}|unknown), rustc \d+\.\d+\.\d+.*\)\n$",
    );
    assert!(expected.expect("a pattern").is_match(&line), "{line}");
}

#[test]
fn invalid_flag_combinations_and_sizes_are_rejected_with_an_explanation() {
    let brokers = "--bootstrap-servers=127.0.0.1:1";
    let lacking = "requires a record size: add --value-bytes, --key-bytes or --headers-bytes\n";
    for (arguments, expected) in [
        (
            &["explain", "orders", brokers, "--max-request-size=10"][..],
            &*format!("sizegate: --max-request-size {lacking}"),
        ),
        (
            &["explain", "orders", brokers, "--records=2"],
            &format!("sizegate: --records {lacking}"),
        ),
        (
            &["explain", "orders", brokers, "--compressed-bytes=100"],
            &format!("sizegate: --compressed-bytes {lacking}"),
        ),
        // Each error names the flag that has the invalid size. Flags accept the same units as the
        // configuration file, such as `GB`.
        (
            &["explain", "orders", brokers, "--value-bytes=3GB"],
            "sizegate: --value-bytes exceeds 2147483647, the maximum size of a record\n",
        ),
        (
            &[
                "explain",
                "orders",
                brokers,
                "--value-bytes=0",
                "--compressed-bytes=60",
            ],
            "sizegate: --compressed-bytes must be at least 61: it is the size of the whole batch on the wire, including the batch header\n",
        ),
        (
            &["check", brokers, "--ready", "--output=json"],
            "sizegate: --ready prints one line of text and cannot be combined with --output json\n",
        ),
    ] {
        let output = sizegate(arguments, &[]);
        assert_eq!(
            (output.status.code(), err(&output)),
            (Some(64), expected.to_owned()),
            "{arguments:?}"
        );
    }
    let both = sizegate(&["check", brokers, "--ready", "--cluster"], &[]);
    assert_eq!(both.status.code(), Some(64));
    assert!(err(&both).contains("cannot be used with"), "{}", err(&both));
}

#[test]
fn a_failed_write_to_stdout_exits_with_2() {
    for arguments in [
        &["check", "--bootstrap-servers=b:9092"][..],
        &["completions", "bash"],
        &["--help"],
    ] {
        let full = std::fs::File::options()
            .write(true)
            .open("/dev/full")
            .expect("a full device");
        let output = Command::new(program())
            .args(arguments)
            .stdout(full)
            .output()
            .expect("the binary runs");
        assert_eq!(output.status.code(), Some(2), "{arguments:?}");
        assert!(
            err(&output).starts_with("sizegate: cannot write to standard output: No space left"),
            "{}",
            err(&output)
        );
    }
}

#[test]
fn an_empty_sizegate_config_variable_counts_as_unset() {
    let output = sizegate(
        &["check", "--bootstrap-servers=b:9092"],
        &[("SIZEGATE_CONFIG", "")],
    );
    assert_eq!(output.status.code(), Some(0), "{}", err(&output));
}

#[test]
fn a_connection_error_lists_every_bootstrap_server_with_its_own_reason() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let silent = silent.local_addr().expect("an address");
    let servers = format!("--bootstrap-servers=127.0.0.1:1,127.0.0.1:2,{silent}");
    let output = sizegate(&["explain", "orders", &servers], &[]);
    let text = err(&output);
    assert_eq!(output.status.code(), Some(2), "{text}");
    for words in [
        &*format!("sizegate: waiting for 127.0.0.1:1,127.0.0.1:2,{silent}\n"),
        "connect 127.0.0.1:1: ",
        "; connect 127.0.0.1:2: ",
        &format!("; {silent} did not answer ApiVersions within "),
        " s: check that it is a Kafka listener and that cluster.tls matches its security protocol",
    ] {
        assert!(text.contains(words), "{words}: {text}");
    }
}

/// A script that requests JSON must be able to parse the output after any failure.
#[test]
fn errors_are_printed_as_json_when_json_output_is_requested() {
    let (_dir, bad) = file("mode: on\n");
    let (_other, good) = file("cluster: {bootstrap_servers: ['127.0.0.1:1']}\n");
    let bad = bad.to_str().unwrap();
    let good = good.to_str().unwrap();
    for (arguments, code, words) in [
        (vec!["explain", "orders", "--config", bad], 64, "mode"),
        (
            vec!["explain", "orders", "--config", good],
            2,
            "127.0.0.1:1",
        ),
        (
            vec!["explain", "orders", "--records", "3", "--config", good],
            64,
            "--records requires a record size",
        ),
        (vec!["align", "--config", bad], 64, "mode"),
        (vec!["align", "--config", good], 2, "127.0.0.1:1"),
        (vec!["check", "--config", bad], 64, "mode"),
        (
            vec!["check", "--cluster", "--config", good],
            2,
            "127.0.0.1:1",
        ),
        (vec!["check", "--ready"], 64, "--output"),
        (vec!["suggest", "--from", "/nowhere/metrics"], 2, "/nowhere"),
    ] {
        let output = sizegate(&[&arguments[..], &["--output", "json"]].concat(), &[]);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}");
        let said: serde_json::Value = serde_json::from_str(&out(&output))
            .unwrap_or_else(|error| panic!("{arguments:?}: {error}: {}", out(&output)));
        let error = said["error"].as_str().unwrap_or_else(|| panic!("{said}"));
        assert!(error.contains(words), "{arguments:?}: {error}");
    }
}

#[test]
fn a_misspelled_environment_variable_is_reported_with_a_suggestion() {
    let (_dir, path) = file("cluster: {bootstrap_servers: [kafka:9092]}\n");
    let check = ["check", "--config", path.to_str().unwrap()];
    let output = sizegate(&check, &[("SIZEGATE_MODE", "observe")]);
    let said = unwrapped(&out(&output));
    assert!(
        said.contains("SIZEGATE_MODE has no effect")
            && said.contains("did you mean SIZEGATE__MODE?"),
        "{said}"
    );
    let output = sizegate(
        &check,
        &[
            ("SIZEGATE__MODE", "observe"),
            ("SIZEGATE_PORT", "tcp://10.0.0.1:9092"),
        ],
    );
    assert!(!out(&output).contains("has no effect"), "{}", out(&output));
}

#[test]
fn a_binary_config_file_is_rejected_as_not_utf_8() {
    let (_dir, path) = file("");
    std::fs::write(&path, [0x1f, 0x8b, 0x08, 0xff, 0xfe]).unwrap();
    let output = sizegate(&["check", "--config", path.to_str().unwrap()], &[]);
    assert_eq!(output.status.code(), Some(64));
    assert!(
        err(&output).contains("the file is not UTF-8 text"),
        "{}",
        err(&output)
    );
}

#[test]
fn check_shows_the_claim_check_settings_without_secrets() {
    let (_dir, path) = file(
        "cluster: {bootstrap_servers: [b:9092]}\nclaim_check:\n  store: s3://claims/kafka\n  retention: 20d\n  \
         store_options: {endpoint: 'https://127.0.0.1:1', access_key_id: hunter2-id, secret_access_key: hunter2-key}\n  \
         keys: [{id: k2, secret: hunter2-of-at-least-thirty-two-bytes}, {id: k1, secret: hunter2-that-was-used-before-the-other}]\n\
         rules:\n- {name: new, topics: [a], limits: {record_bytes: 1MiB}, action: offload, offload: {above: 64KiB}}\n\
         - {name: old, topics: [b], action: redeem}\n",
    );
    let output = sizegate(&["check", "-c", path.to_str().expect("a path")], &[]);
    assert_eq!(output.status.code(), Some(0), "{}", err(&output));
    let text = out(&output);
    for words in [
        "\nclaim_check.store          s3://claims/kafka\n",
        "secret_access_key",
        "\nclaim_check.keys           k2 (signs new tickets), k1\n",
        "\nclaim_check.retention      20d\n",
        "on_missing=fallback",
        "\nnew   64KiB          refuse            all consumers\n",
        "\nold   -              -                 all consumers\n",
    ] {
        assert!(text.contains(words), "{words}: {text}");
    }
    assert!(!text.contains("hunter2"), "{text}");
}

#[test]
fn the_short_config_flag_and_kafkas_spelling_of_bootstrap_server_work() {
    let (_dir, path) = file("mode: observe\n");
    let path = path.to_str().expect("a path");
    let output = sizegate(
        &[
            "check",
            "-c",
            path,
            "--bootstrap-server",
            "b:9092",
            "--output",
            "json",
        ],
        &[],
    );
    let found: serde_json::Value = serde_json::from_str(&out(&output)).expect("JSON");
    assert_eq!(found["config"]["mode"], "observe");
    assert_eq!(found["config"]["cluster"]["bootstrap_servers"][0], "b:9092");
}

#[test]
fn a_configuration_file_without_its_flag_gets_a_tip() {
    for (arguments, has_tip) in [
        (&["check", "sizegate.yaml"][..], true),
        (&["run", "sizegate.yml"], true),
        (&["divert", "redrive", "logs", "sizegate.yaml"], true),
        (&["check", "orders"], false),
        (&["suggest", "sizegate.yaml"], false),
    ] {
        let output = sizegate(arguments, &[]);
        assert_eq!(output.status.code(), Some(64), "{arguments:?}");
        let said = err(&output);
        assert_eq!(said.contains("'--config sizegate.y"), has_tip, "{said}");
    }
}

#[test]
fn the_help_of_explain_groups_its_flags() {
    let help = out(&sizegate(&["explain", "-h"], &[]));
    for (heading, flag) in [
        ("Errors and topic changes:", "--error"),
        ("Source of the limits:", "--config"),
        ("Record:", "--value-bytes"),
        ("Producer:", "--client-id"),
        ("Output:", "--details"),
    ] {
        let group = help.split("\n\n").find(|group| group.starts_with(heading));
        assert!(group.is_some_and(|group| group.contains(flag)), "{help}");
    }
}

#[test]
fn check_mentions_diverting_and_offloading_only_if_they_are_configured() {
    for (action, diverts) in [("reject", false), ("divert", true)] {
        let (_dir, path) = file(&format!(
            "cluster: {{bootstrap_servers: [b:9092]}}\nmemory: {{limit: 48MiB}}\n\
             limits: {{batch_bytes: 64KiB}}\nrules: [{{name: a, topics: [a], action: {action}}}]"
        ));
        let arguments = ["check", "--no-secrets", "--config", path.to_str().unwrap()];
        let said = out(&sizegate(&arguments, &[]));
        assert_eq!(said.contains("can divert at most"), diverts, "{said}");
        assert_eq!(said.contains("divert"), diverts, "{said}");
        for word in ["offload", "claim", "store"] {
            assert!(!said.contains(word), "{said}");
        }
    }
}
