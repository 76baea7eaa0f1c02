//! Tests the dashboards in `deploy/grafana` without a Prometheus server.

use std::path::PathBuf;

use serde_json::Value;
use sizegate_test_support::programs::repo;

pub const DASHBOARDS: [&str; 4] = ["overview", "topic", "gate", "claims"];

pub fn deploy(path: &str) -> PathBuf {
    repo().join("deploy").join(path)
}

/// Every panel needs the `job` and `instance` labels to distinguish clusters and replicas.
#[test]
fn every_selector_of_every_dashboard_names_job_and_instance() {
    for dashboard in DASHBOARDS {
        let file = deploy("grafana").join(format!("{dashboard}.json"));
        let text = std::fs::read_to_string(file).unwrap();
        let board: Value = serde_json::from_str(&text).unwrap();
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
    let titles = DASHBOARDS.into_iter().flat_map(|dashboard| {
        let text =
            std::fs::read_to_string(deploy("grafana").join(format!("{dashboard}.json"))).unwrap();
        let board: Value = serde_json::from_str(&text).unwrap();
        let panels = board["panels"].as_array().unwrap().iter();
        Vec::from_iter(
            panels
                .filter(|panel| panel["type"] != "row")
                .map(|panel| panel["title"].clone()),
        )
    });
    let titles = Vec::from_iter(titles);
    assert!(titles.len() <= 84, "{}", titles.len());
    assert_eq!(titles[..2], ["Other records lost", "Records diverted"]);
}
