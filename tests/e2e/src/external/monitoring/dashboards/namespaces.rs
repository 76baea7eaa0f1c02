//! Tests that every alert keeps the `namespace` of its series, and that the recorded series have
//! none.

use serde_json::{Value, json};

use super::{alert_names, assert_promtool_passes, deploy};

const RISING: &str = "0+60x70";

/// The series of an installation in which every alert fires. `up` is the only one without the
/// prefix `sizegate_`.
const TROUBLE: [(&str, &str, &str); 31] = [
    ("up", "", "0x70"),
    ("control_plane_up", "", "0x70"),
    ("limits_age_seconds", "", "999x70"),
    (
        "broker_unusable",
        r#"node_id="7",reason="own_address""#,
        "1x70",
    ),
    ("broker_port_conflicts", "", "1x70"),
    ("ready", "", "0x70"),
    ("certificate_expires_timestamp_seconds", "", "9999x70"),
    ("config_last_reload_success", "", "0x70"),
    ("memory_waits_total", "", RISING),
    ("config_requests_total", r#"verdict="refused""#, RISING),
    ("family_aligned", r#"main="t",member="m""#, "0x70"),
    (
        "claim_store_requests_total",
        r#"operation="get",outcome="transient""#,
        RISING,
    ),
    (
        "collateral_records_total",
        r#"topic="t",action="reject""#,
        RISING,
    ),
    (
        "produce_batches_total",
        r#"topic="t",verdict="forwarded""#,
        RISING,
    ),
    (
        "produce_batches_total",
        r#"topic="t",verdict="refused""#,
        RISING,
    ),
    (
        "produce_batches_total",
        r#"topic="t",verdict="observed""#,
        RISING,
    ),
    ("near_limit_total", r#"topic="t",gate="record""#, RISING),
    (
        "broker_refusals_total",
        r#"topic="t",code="MESSAGE_TOO_LARGE""#,
        RISING,
    ),
    (
        "dead_letters_refused_total",
        r#"topic="t",refused_by="broker""#,
        RISING,
    ),
    ("diverted_records_total", r#"topic="t""#, RISING),
    ("refusal_loops_total", r#"topic="t""#, RISING),
    ("fetch_stuck_total", r#"topic="t""#, RISING),
    ("linger_suspects_total", r#"topic="t""#, RISING),
    (
        "claim_fallback_records_total",
        r#"topic="t",class="missing""#,
        RISING,
    ),
    (
        "claim_fallback_records_total",
        r#"topic="t",class="transient""#,
        RISING,
    ),
    ("claim_held_partitions", r#"topic="t""#, "1x70"),
    ("claim_fallback_failures_total", r#"topic="t""#, RISING),
    ("claim_retention_margin_seconds", r#"topic="t""#, "0x70"),
    ("claim_orphans_total", r#"topic="t""#, RISING),
    ("claim_forged_total", r#"topic="t""#, RISING),
    (
        "limit_bytes",
        r#"topic="t",gate="batch",source="topic""#,
        "1000x70",
    ),
];

/// Returns a series of the only replica in a namespace. Prometheus treats an empty label as absent.
fn series(namespace: &str, (name, labels, values): (&str, &str, &str)) -> Value {
    let prefix = if name == "up" { "" } else { "sizegate_" };
    let label = if namespace.is_empty() {
        String::new()
    } else {
        format!(r#"namespace="{namespace}","#)
    };
    json!({"series": format!(r#"{prefix}{name}{{job="sizegate",instance="{namespace}:9644",{label}{labels}}}"#), "values": values})
}

#[test]
fn every_alert_fires_once_without_a_namespace_and_once_for_each_namespace_in_trouble() {
    let troubled = ["", "production", "staging"];
    let mut input = Vec::from_iter(
        troubled
            .iter()
            .flat_map(|namespace| TROUBLE.map(|it| series(namespace, it))),
    );
    // This installation has a topic of the same name, whose traffic would hide the others' share of
    // refusals.
    input.push(series(
        "healthy",
        (
            "produce_batches_total",
            r#"topic="t",verdict="forwarded""#,
            "0+1000000x70",
        ),
    ));
    let firing = alert_names().into_iter().flat_map(|name| {
        troubled.map(|namespace| {
            let label = if namespace.is_empty() {
                String::new()
            } else {
                format!(r#",namespace="{namespace}""#)
            };
            json!({"labels": format!(r#"{{alertname="{name}"{label}}}"#), "value": 1})
        })
    });
    let checks = [
        (
            r#"count by (alertname, namespace) (ALERTS{alertstate="firing"})"#,
            Vec::from_iter(firing),
        ),
        (r#"{__name__=~"sizegate:.*", namespace!=""}"#, Vec::new()),
        (
            "count(sizegate:refused:ratio_rate5m)",
            vec![json!({"labels": "{}", "value": 1})],
        ),
    ];
    let checks = checks
        .map(|(expr, samples)| json!({"expr": expr, "eval_time": "65m", "exp_samples": samples}));
    let tests = json!({
        "rule_files": [deploy("prometheus/recording.yml"), deploy("prometheus/alerts.yml")],
        "evaluation_interval": "5m",
        "tests": [{"interval": "1m", "input_series": input, "promql_expr_test": checks}],
    });
    assert_promtool_passes("namespaces", &tests);
}
