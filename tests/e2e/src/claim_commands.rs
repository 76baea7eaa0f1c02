//! Tests the `sizegate claim` commands in the cases that need no real broker.

#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use sizegate_test_support::command::sizegate;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::sizegate::program;

pub const SECRET: &str = "a secret of thirty-two bytes, yes";

/// Without validation, an invalid endpoint causes a panic at the first request.
#[test]
fn an_invalid_store_endpoint_in_the_environment_is_reported() {
    let dir = new_dir("environment");
    let file = dir.join("sizegate.yaml");
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['127.0.0.1:1']}}\nclaim_check:\n  store: s3://bucket/claims\n  \
         keys: [{{id: k1, secret: '{SECRET}'}}]\n"
    );
    std::fs::write(&file, yaml).unwrap();
    for key in ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"] {
        let output = std::process::Command::new(program())
            .args(["claim", "verify", "any", "--config"])
            .arg(&file)
            .env(key, "127.0.0.1:9000")
            .output()
            .unwrap();
        let err = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{err}");
        assert!(
            err.contains(&format!("`{key}` is not a valid endpoint")),
            "{err}"
        );
    }
    let _ = std::fs::remove_dir_all(&dir);
}

#[test]
fn capacity_prints_the_documented_estimate_and_validates_prices() {
    let rates = [
        "claim",
        "capacity",
        "--events-per-day",
        "1000000",
        "--value-bytes",
        "307206",
    ];
    let run = |more: &[&str]| {
        let output = std::process::Command::new(program())
            .args(rates)
            .args(more)
            .output()
            .unwrap();
        let out = String::from_utf8(output.stdout).unwrap();
        (output.status.code().unwrap(), out)
    };
    let (code, out) = run(&[]);
    assert_eq!(code, 0, "{out}");
    let docs = std::fs::read_to_string(
        sizegate_test_support::programs::repo().join("docs/reference/claim-check.md"),
    );
    assert!(
        docs.unwrap().contains(out.trim_end()),
        "docs/reference/claim-check.md does not show:\n{out}"
    );
    for (what, size) in [
        ("Kafka, without claim check", "6.45 TB"),
        ("Kafka, ticket payloads only", "4.89 GB"),
        ("Kafka, tickets in batches of 10", "6.60 GB"),
        ("Kafka, one ticket per batch", "7.75 GB"),
        ("store, added per day", "307 GB"),
    ] {
        let line = out.lines().find(|line| line.starts_with(what));
        assert!(
            line.is_some_and(|line| line.contains(size)),
            "{what} {size}: {out}"
        );
    }
    assert!(!out.contains("MONTHLY COST"));
    let (code, out) = run(&["--kafka-gb-month", "0.1", "--output", "json"]);
    let account: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!(code, 0);
    assert_eq!(account["account"]["costs"]["without"], 645.1326);
    assert_eq!(run(&["--puts-1000", "-1"]).0, 64);
    assert_eq!(run(&["--kafka-gb-month", "NaN"]).0, 64);
}

#[test]
fn claim_commands_report_a_missing_claim_check_or_an_unreachable_cluster() {
    let none = sizegate(
        &["claim", "doctor"],
        "cluster: {bootstrap_servers: ['127.0.0.1:1']}\n",
    );
    assert_eq!(none.code, 64);
    assert!(none.err.contains("has no claim_check"), "{none:?}");
    let dir = new_dir("claims");
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['127.0.0.1:1']}}\nclaim_check:\n  store: file://{}\n  \
         keys: [{{id: k1, secret: '{SECRET}'}}]\n",
        dir.display()
    );
    for arguments in [
        &["claim", "doctor"][..],
        &["claim", "verify", "t"],
        &["claim", "inspect", "t", "0", "0"],
        &["claim", "redeem", "t", "0", "0"],
        &["claim", "orphans"],
        &["claim", "retention-check"],
    ] {
        let ran = sizegate(arguments, &yaml);
        assert_eq!(
            (ran.code, ran.out.as_str()),
            (2, ""),
            "{arguments:?}: {ran:?}"
        );
        assert!(ran.err.contains("127.0.0.1:1"), "{ran:?}");
    }
    let _ = std::fs::remove_dir_all(&dir);
}
