//! Tests the dashboards in `deploy/grafana` without a Prometheus server.

use std::path::PathBuf;

use serde_json::Value;
use sizegate_test_support::programs::repo;

pub const DASHBOARDS: [&str; 4] = ["overview", "topic", "gate", "claims"];

pub fn deploy(path: &str) -> PathBuf {
    repo().join("deploy").join(path)
}

pub fn board(dashboard: &str) -> Value {
    let file = deploy("grafana").join(format!("{dashboard}.json"));
    serde_json::from_str(&std::fs::read_to_string(file).unwrap()).unwrap()
}

/// Returns the panels of all dashboards, without the rows.
pub fn panels() -> impl Iterator<Item = Value> {
    let panels = DASHBOARDS
        .into_iter()
        .flat_map(|dashboard| board(dashboard)["panels"].as_array().unwrap().clone());
    panels.filter(|panel| panel["type"] != "row")
}

/// Every panel needs the `job` and `instance` labels to distinguish clusters and replicas.
#[test]
fn every_selector_of_every_dashboard_names_job_and_instance() {
    for dashboard in DASHBOARDS {
        let board = board(dashboard);
        let panels = board["panels"].as_array().unwrap().iter();
        let targets =
            panels.flat_map(|panel| panel["targets"].as_array().cloned().unwrap_or_default());
        let annotations = board["annotations"]["list"].as_array().unwrap().clone();
        for expr in targets
            .chain(annotations)
            .map(|query| query["expr"].as_str().unwrap().to_owned())
        {
            for selector in expr.split("sizegate_").skip(1) {
                let labels = selector.split('}').next().unwrap();
                assert!(
                    labels.contains("{job=~\"$job\", instance=~\"$instance\""),
                    "{dashboard}: {expr}"
                );
            }
        }
    }
}

#[test]
fn the_dashboards_stay_within_84_panels_and_start_with_lost_and_diverted_records() {
    let titles = Vec::from_iter(panels().map(|panel| panel["title"].clone()));
    assert!(titles.len() <= 84, "{}", titles.len());
    assert_eq!(titles[..2], ["Other records lost", "Records diverted"]);
}

/// By default, Grafana scales the bars from the smallest value to the largest, and leaves a single
/// bar unnamed.
#[test]
fn every_bar_gauge_starts_at_zero_and_names_its_bars_and_a_share_ends_at_one() {
    let gauges = Vec::from_iter(panels().filter(|panel| panel["type"] == "bargauge"));
    assert_eq!(gauges.len(), 4);
    for panel in gauges {
        let title = &panel["title"];
        let defaults = &panel["fieldConfig"]["defaults"];
        assert_eq!(defaults["min"], 0, "{title}");
        assert_eq!(
            defaults["max"] == 1,
            defaults["unit"] == "percentunit",
            "{title}"
        );
        assert!(
            defaults["displayName"]
                .as_str()
                .is_some_and(|name| name.contains("${__field.labels.")),
            "{title}"
        );
    }
}

/// Grafana's default thresholds turn a value red at 80.
#[test]
fn every_stat_and_gauge_has_a_fixed_colour_or_its_own_thresholds() {
    for panel in panels().filter(|panel| panel["type"] == "stat" || panel["type"] == "bargauge") {
        let defaults = &panel["fieldConfig"]["defaults"];
        let is_fixed =
            defaults["color"]["mode"] == "fixed" && defaults["color"]["fixedColor"].is_string();
        assert!(
            is_fixed || defaults["thresholds"]["steps"].is_array(),
            "{}",
            panel["title"]
        );
    }
}
