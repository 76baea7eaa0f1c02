//! Tests the admin server's token authentication, and the histograms that `/metrics` exposes by
//! default.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;
use sizegate_test_support::sizegate::{Builder, program};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Sizegate, batch_of_bytes, eventually,
};

use crate::admin_access::{Reply, read_reply, send_get};

pub(crate) const TOKEN: &str = "9mU+first/token=";
pub(crate) const ROTATED: &str = "Zk3+second/token=";

const PROTECTED: [&str; 16] = [
    "/",
    "/page/main.js",
    "/api/v1/status",
    "/api/v1/status?peers=1",
    "/api/v1/topics",
    "/api/v1/sizes?topic=orders",
    "/api/v1/refusals",
    "/api/v1/refusals/recent",
    "/api/v1/families",
    "/api/v1/clients",
    "/api/v1/lingering",
    "/api/v1/fetch",
    "/api/v1/claims",
    "/api/v1/config",
    "/api/v1/explain",
    "/no-such-path",
];

pub(crate) fn get(sizegate: &Sizegate, path: &str, token: Option<&str>) -> Reply {
    read_reply(send_get(sizegate.admin(), path, token))
}

/// Writes a token file with a trailing newline, as `echo` does. Replaces an existing file
/// atomically, as the kubelet does.
pub(crate) fn write_token(dir: &Path, name: &str, token: &str) -> PathBuf {
    let file = dir.join(name);
    let next = dir.join("next");
    std::fs::write(&next, format!("{token}\n")).unwrap();
    std::fs::rename(next, &file).unwrap();
    file
}

pub(crate) fn with_token(kafka: &Kafka, file: &Path) -> Builder {
    Sizegate::builder(&kafka.bootstrap()).env("SIZEGATE__ADMIN__TOKEN_FILE", file.to_str().unwrap())
}

#[test]
fn the_token_protects_everything_except_health_and_metrics_and_can_be_rotated() {
    let dir = tempfile::tempdir().unwrap();
    let file = write_token(dir.path(), "token", TOKEN);
    let mut sizegate = with_token(Kafka::shared(LATEST_KAFKA), &file).start();
    for path in ["/livez", "/readyz", "/metrics"] {
        assert_eq!(get(&sizegate, path, None).status, 200, "{path}");
    }
    for path in PROTECTED {
        for wrong in [None, Some(ROTATED)] {
            let denied = get(&sizegate, path, wrong);
            assert_eq!(denied.status, 401, "{path}");
            assert!(
                denied.head.contains("www-authenticate: bearer "),
                "{}",
                denied.head
            );
            let error: Value = serde_json::from_str(&denied.body).unwrap();
            assert!(
                error["error"].as_str().unwrap().contains("token"),
                "{error}"
            );
        }
        let allowed = get(&sizegate, path, Some(TOKEN));
        let expected = match path {
            "/api/v1/explain" => 405,
            "/no-such-path" => 404,
            _ => 200,
        };
        assert_eq!(allowed.status, expected, "{path}");
        assert!(!allowed.body.contains(TOKEN), "{path}");
    }
    let question = r#"{"topic": "orders"}"#;
    let explained =
        sizegate_test_support::http::request(sizegate.admin(), "POST", "/api/v1/explain", question);
    assert_eq!(explained.unwrap().0, 401);

    write_token(dir.path(), "token", ROTATED);
    sizegate.process().signal("HUP");
    eventually(HANG_TIMEOUT, "the new token is accepted", || {
        (get(&sizegate, "/", Some(ROTATED)).status == 200).then_some(())
    });
    assert_eq!(get(&sizegate, "/", Some(TOKEN)).status, 401);

    // An unusable token file must not disable authentication.
    write_token(dir.path(), "token", "");
    sizegate.process().signal("HUP");
    sizegate.log_line(&["admin.token_file", "is empty"]);
    assert_eq!(get(&sizegate, "/", None).status, 401);
    assert_eq!(get(&sizegate, "/", Some(ROTATED)).status, 200);
    let log = sizegate.log();
    assert!(!log.contains(TOKEN) && !log.contains(ROTATED), "{log}");
}

#[test]
fn metrics_can_require_the_token_and_suggest_presents_it() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("tokened", 1, &[]);
    let dir = tempfile::tempdir().unwrap();
    let file = write_token(dir.path(), "token", TOKEN);
    let sizegate = with_token(kafka, &file)
        .env("SIZEGATE__ADMIN__METRICS_REQUIRE_TOKEN", "true")
        .start();
    assert_eq!(get(&sizegate, "/metrics", None).status, 401);
    assert_eq!(get(&sizegate, "/metrics", Some(TOKEN)).status, 200);
    assert_eq!(get(&sizegate, "/readyz", None).status, 200);

    let records = batch_of_bytes(1_000).base_timestamp(-1).build();
    let stored =
        Connection::open(sizegate.bootstrap()).produce(12, -1, &[Part::new(&topic, records)]);
    assert_eq!(stored[0].code, 0);
    let suggest = |token_file: Option<&Path>| -> Output {
        let mut suggest = Command::new(program());
        suggest.args(["suggest", "--from", &format!("http://{}", sizegate.admin())]);
        if let Some(file) = token_file {
            suggest.arg("--token-file").arg(file);
        }
        suggest.output().unwrap()
    };
    let wrong = write_token(dir.path(), "wrong", ROTATED);
    for (token_file, advice) in [
        (None, "pass the proxy's admin token with --token-file"),
        (Some(&*wrong), "does not match"),
        (Some(&*dir.path().join("missing")), "--token-file: "),
    ] {
        let output = suggest(token_file);
        let error = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{error}");
        assert!(
            error.contains(advice) && !error.contains(ROTATED),
            "{error}"
        );
    }
    let yaml = eventually(HANG_TIMEOUT, "suggest reads the metrics", || {
        let output = suggest(Some(&file));
        output
            .status
            .success()
            .then(|| String::from_utf8(output.stdout).unwrap())
    });
    assert!(yaml.contains(&topic.name), "{yaml}");
}

/// Checks that `/metrics` has these buckets even without the `histograms` parameter, because the
/// dashboards depend on them.
#[test]
fn every_size_histogram_has_buckets_by_default() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("bucketed", 1, &[]);
    let sizegate = Sizegate::start(kafka, "inspection: {decode: always}");
    let records = batch_of_bytes(5_000).base_timestamp(-1).build();
    let stored =
        Connection::open(sizegate.bootstrap()).produce(12, -1, &[Part::new(&topic, records)]);
    assert_eq!(stored[0].code, 0);
    sizegate_test_support::admin::fetch_stored(&sizegate.bootstrap(), &topic.name, 0, 1 << 20);
    let metrics = eventually(HANG_TIMEOUT, "the fetch is counted", || {
        let metrics = sizegate_test_support::sizegate::Metrics::parse(&sizegate.get("/metrics").1);
        metrics.has("fetch_batch_bytes_count").then_some(metrics)
    });
    for name in [
        "batch_wire",
        "batch_uncompressed",
        "record",
        "estimate",
        "fetch_batch",
    ] {
        let at_most = |le| {
            metrics.sum(
                &format!("{name}_bytes_bucket"),
                &[("topic", &topic.name), ("le", le)],
            )
        };
        assert_eq!(
            ["4096", "16384", "+Inf"].map(at_most),
            [0.0, 1.0, 1.0],
            "{name}"
        );
    }
}
