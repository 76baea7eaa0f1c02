//! Uses `promtool` to test the panels' values on synthetic series. These cover restarts, a topic's
//! first event and family limits.

use serde_json::json;

use super::{DASHBOARDS, assert_promtool_passes, queries_over};

/// Asserts the samples of a panel's first query at `minute`. The range is an hour, and each series
/// has one value per minute.
#[track_caller]
fn assert_shows(panel: &str, minute: u32, series: &[(&str, &str)], expected: &[(&str, f64)]) {
    let mut all = DASHBOARDS
        .into_iter()
        .flat_map(|dashboard| queries_over(dashboard, "orders", "record", ["1h", "4m"], 60));
    let query = all.find(|query| query.place.contains(panel)).unwrap();
    let process = [("build_info{}", "1x200")];
    let process = process
        .iter()
        .filter(|(name, _)| series.iter().all(|(other, _)| other != name));
    let input = process.chain(series).map(|(name, values)| {
        let target = if name.contains("instance=") {
            "{job=\"j\","
        } else {
            "{job=\"j\",instance=\"i\","
        };
        json!({"series": format!("sizegate_{}", name.replace('{', target)), "values": values})
    });
    let samples = Vec::from_iter(
        expected
            .iter()
            .map(|(labels, value)| json!({"labels": labels, "value": value})),
    );
    let test =
        json!({"expr": query.expr, "eval_time": format!("{minute}m"), "exp_samples": samples});
    let tests = json!({"tests": [{"interval": "1m", "input_series": Vec::from_iter(input), "promql_expr_test": [test]}]});
    assert_promtool_passes(panel, &tests);
}

#[test]
fn totals_are_exact_across_restarts_and_gaps() {
    let totals = [
        (
            "overview: \"Refused\"",
            r#"produce_batches_total{topic="orders",verdict="refused"}"#,
        ),
        (
            "\"Other records lost\"",
            r#"collateral_records_total{topic="orders",action="reject"}"#,
        ),
        (
            "\"Records diverted\"",
            r#"diverted_records_total{topic="orders"}"#,
        ),
        (
            "gate: \"Violations\"",
            r#"violations_total{topic="orders",gate="record"}"#,
        ),
        (
            "claims: \"Offloaded\"",
            r#"claim_offloaded_records_total{topic="orders"}"#,
        ),
    ];
    let cases = [
        // A new series, whose process restarts.
        "_x70 9 59x5 stale _x10 2 72x40",
        // An old series with a failed scrape.
        "1000x70 1059 stale _x3 1059 1131x60",
        // A process that returns after more than an hour.
        "1000x10 stale _x95 100 131x20",
        // A process that exits and never returns.
        "1000x70 1131 stale",
    ];
    for (panel, series) in totals {
        for values in cases {
            assert_shows(panel, 120, &[(series, values)], &[("{}", 131.0)]);
        }
    }
}

#[test]
fn a_topics_first_violations_are_drawn_and_a_gap_in_the_scrapes_is_not() {
    let violations = r#"violations_total{topic="orders",gate="record",action="reject"}"#;
    let panel = "\"Violations by gate\"";
    let labels = r#"{gate="record",action="reject"}"#;
    assert_shows(panel, 10, &[(violations, "_x10 30x20")], &[(labels, 0.5)]);
    assert_shows(panel, 20, &[(violations, "_x10 30x20")], &[(labels, 0.0)]);
    let gap = "30x8 stale 30x20";
    assert_shows(
        panel,
        10,
        &[(violations, gap), ("build_info{}", gap)],
        &[(labels, 0.0)],
    );
}

#[test]
fn each_topic_shows_its_closest_limit_and_scratch_topics_rank_nowhere() {
    let series = [
        (r#"largest_bytes{topic="orders",gate="batch"}"#, "40x9"),
        (
            r#"limit_bytes{topic="orders",gate="batch",source="topic"}"#,
            "1000x9",
        ),
        (r#"largest_bytes{topic="orders",gate="record"}"#, "30x9"),
        (
            r#"limit_bytes{topic="orders",gate="record",source="rule"}"#,
            "40x9",
        ),
        (r#"largest_bytes{topic="main",gate="batch"}"#, "900x9"),
        (r#"largest_bytes{topic="main",gate="record"}"#, "100x9"),
        (
            r#"limit_bytes{topic="main",gate="batch",source="family"}"#,
            "200x9",
        ),
        (
            r#"violations_total{topic="logs",gate="headers"}"#,
            "_x5 1x4",
        ),
        (
            r#"produce_batches_total{topic="logs",verdict="refused"}"#,
            "_x5 1x4",
        ),
        (
            r#"violations_total{topic="sizegate-probe-1",gate="record"}"#,
            "_x5 8x4",
        ),
        (
            r#"produce_batches_total{topic="sizegate-probe-1",verdict="refused"}"#,
            "_x5 8x4",
        ),
    ];
    let closest = [
        (r#"{topic="orders",gate="record"}"#, 0.75),
        (r#"{topic="main",gate="batch"}"#, 0.5),
        (r#"{topic="logs",gate="headers"}"#, 1.0),
    ];
    assert_shows("Topics closest to a limit", 9, &series, &closest);
    assert_shows(
        "Topics with the most refusals",
        9,
        &series,
        &[(r#"{topic="logs"}"#, 1.0)],
    );
}

#[test]
fn the_producer_delay_is_the_mean_wait() {
    let series = [
        (r#"linger_seconds_sum{topic="orders"}"#, "0+2.5x9"),
        (r#"linger_seconds_count{topic="orders"}"#, "0+2x9"),
    ];
    assert_shows(
        "Producer delay for large records",
        9,
        &series,
        &[("{}", 1.25)],
    );
}

#[test]
fn a_topic_counts_once_however_many_replicas_report_its_limit() {
    let of_replica = |instance| {
        ["a", "b", "c"].map(|topic| format!(r#"limit_bytes{{instance="{instance}",topic="{topic}",gate="record",source="rule"}}"#))
    };
    let names = ["i", "k"].map(of_replica).concat();
    let series = Vec::from_iter(names.iter().map(|name| (name.as_str(), "1000x9")));
    assert_shows(
        "Limits by source",
        9,
        &series,
        &[(r#"{source="rule"}"#, 3.0)],
    );
}
