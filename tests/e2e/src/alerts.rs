//! Tests the expressions in `deploy/prometheus/alerts.yml` without a Prometheus server.

use regex::Regex;
use sizegate_test_support::programs::repo;

use crate::dashboards::deploy;

fn without_spaces(text: &str) -> String {
    text.split_whitespace().collect()
}

/// Returns the expression that counts a counter's events in a window, including the first value of
/// each new series.
fn count_of(counter: &str, labels: &str, window: &str) -> String {
    // The inner selector only has to find the same series, so it need not exclude the scratch
    // topics.
    let others = labels.replace(r#"topic!~"sizegate-probe-.*""#, "");
    let others = others.replace(",}", "}").replace("{}", "");
    without_spaces(&format!(
        r#"increase({counter}{labels}[{window}])
             or
           label_replace(
             sum_over_time((
               min_over_time({counter}{labels}[1m])
                 unless {counter}{others} offset 1m
                 unless on (job, instance) (
                   ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                     unless on (job, instance) (up offset 1m == 1)
                 )
                 and on () sizegate:watching offset 1m
             )[{window}:1m]),
             "born", "yes", "", ""
           )"#
    ))
}

#[test]
fn every_increase_of_a_per_topic_counter_includes_the_first_value_of_a_new_series() {
    let reference = std::fs::read_to_string(repo().join("docs/reference/metrics.md")).unwrap();
    let has_topic = |counter: &str| {
        let start = format!("| `{counter}` | counter |");
        let row = reference.lines().find_map(|line| line.strip_prefix(&start));
        let (labels, _) = row.expect(counter).split_once('|').unwrap();
        labels.contains("`topic`")
    };
    let rules = std::fs::read_to_string(deploy("prometheus/alerts.yml")).unwrap();
    let increase = Regex::new(r"increase\((\w+)(\{[^}]*\})?\[(\w+)\]\)").unwrap();
    let mut checked = 0;
    for alert in rules.split("- alert: ").skip(1) {
        let name = alert.lines().next().unwrap();
        let alert = without_spaces(alert);
        let found = Vec::from_iter(increase.captures_iter(&alert));
        assert_eq!(found.len(), alert.matches("increase(").count(), "{name}");
        for call in found.iter().filter(|call| has_topic(&call[1])) {
            let labels = call.get(2).map_or("", |labels| labels.as_str());
            let expected = count_of(&call[1], labels, &call[3]);
            let rest = &alert[call.get(0).unwrap().start()..];
            assert!(rest.starts_with(&expected), "{name} lacks {expected}");
            checked += 1;
        }
    }
    assert!(checked > 10, "{checked}");
}

#[test]
fn every_link_to_a_route_that_can_combine_replicas_asks_for_the_peers() {
    let reference = std::fs::read_to_string(repo().join("docs/reference/http-api.md")).unwrap();
    let (_, exceptions) = reference
        .split_once("every GET route under `/api/v1` except")
        .unwrap();
    let (exceptions, _) = exceptions.split_once('.').unwrap();
    let rules = std::fs::read_to_string(deploy("prometheus/alerts.yml")).unwrap();
    let link = Regex::new(r#"/api/v1/(\w+)([^\s"]*)"#).unwrap();
    let mut checked = 0;
    for link in link.captures_iter(&rules) {
        if !exceptions.contains(&format!("`{}`", &link[1])) {
            let mut parameters = link[2].split(['?', '&']);
            assert!(parameters.any(|it| it == "peers=1"), "{}", &link[0]);
            checked += 1;
        }
    }
    assert!(checked >= 8, "{checked}");
}
