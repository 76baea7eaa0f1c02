//! Tests that an alert for a condition ignores a short disturbance and fires for a lasting one,
//! however the disturbance, the scrapes and the evaluations are timed.

use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::{assert_promtool_passes, deploy};

/// An alert, and the counter that it watches.
type Condition = (&'static str, &'static str);

const STORE: Condition = (
    "SizegateClaimStoreFails",
    r#"claim_store_requests_total{operation="put",outcome="transient","#,
);
const MEMORY: Condition = ("SizegateMemoryWaits", "memory_waits_total{");
const STUCK: Condition = ("SizegateStuckConsumer", r#"fetch_stuck_total{topic="t","#);

/// The time between two values of an input series, in seconds.
const STEP: u32 = 5;
const START: u32 = 300;
const END: u32 = 1_800;

/// Events that occur every `period` seconds for `duration` seconds.
#[derive(Debug, Clone, Copy)]
struct Trouble {
    duration: u32,
    period: u32,
}

const fn steady(duration: u32) -> Trouble {
    Trouble {
        duration,
        period: 1,
    }
}

/// Writes a rule file with one of the shipped alerts, because evaluating all of them takes many
/// times as long.
fn rule_file(alert: &str) -> NamedTempFile {
    let rules = std::fs::read_to_string(deploy("prometheus/alerts.yml")).unwrap();
    let (_, rest) = rules.split_once(&format!("- alert: {alert}\n")).unwrap();
    let body = rest.split("\n\n").next().unwrap();
    let file = NamedTempFile::new().unwrap();
    let group = format!("groups:\n  - name: one\n    rules:\n      - alert: {alert}\n{body}\n");
    std::fs::write(&file, group).unwrap();
    file
}

/// Asserts whether an alert ever fires if Prometheus scrapes and evaluates every `interval`
/// seconds.
#[track_caller]
fn assert_fires((alert, counter): Condition, trouble: Trouble, interval: u32, fires: bool) {
    // The scrapes either coincide with the evaluations or, as usual, do not. The trouble begins at
    // any time between two scrapes.
    let timings = [0, STEP].into_iter().flat_map(|scrape_delay| {
        [1, interval / 2, interval - 1].map(|delay| (scrape_delay, START + scrape_delay + delay))
    });
    let test = |(scrape_delay, start): (u32, u32)| -> Value {
        let values = (0..=END).step_by(STEP as usize).map(|time| {
            let elapsed = time.checked_sub(start).map(|it| it.min(trouble.duration));
            let count = elapsed.map_or(0, |elapsed| 1 + elapsed / trouble.period);
            // A per-topic counter has no series before its first event.
            let is_absent = count == 0 && counter.contains("topic=");
            if time % interval != scrape_delay || is_absent {
                "_".to_owned()
            } else {
                count.to_string()
            }
        });
        let expr = format!(
            r#"count(max_over_time(ALERTS{{alertname="{alert}",alertstate="firing"}}[{END}s])) or vector(0)"#
        );
        json!({
            "name": format!("scrapes at +{scrape_delay} s, trouble from {start} s"),
            "interval": format!("{STEP}s"),
            "input_series": [{
                "series": format!(r#"sizegate_{counter}job="sizegate",instance="i"}}"#),
                "values": Vec::from_iter(values).join(" "),
            }],
            "promql_expr_test": [{
                "expr": expr,
                "eval_time": format!("{END}s"),
                "exp_samples": [{"labels": "{}", "value": u8::from(fires)}],
            }],
        })
    };
    let rule = rule_file(alert);
    let tests = json!({
        "rule_files": [deploy("prometheus/recording.yml"), rule.path()],
        "evaluation_interval": format!("{interval}s"),
        "tests": Vec::from_iter(timings.map(test)),
    });
    let what = format!("{alert}, {trouble:?}, every {interval} s");
    assert_promtool_passes(&what, &tests);
}

#[test]
fn a_disturbance_of_45_seconds_fires_no_condition() {
    for condition in [STORE, MEMORY, STUCK] {
        for interval in [15, 60] {
            assert_fires(condition, steady(45), interval, false);
        }
    }
}

#[test]
fn a_store_pages_for_120_seconds_of_failures_but_not_for_60() {
    for interval in [15, 60] {
        assert_fires(STORE, steady(60), interval, false);
        assert_fires(STORE, steady(120), interval, true);
    }
}

#[test]
fn lasting_waits_for_memory_and_a_slow_loop_of_a_consumer_fire() {
    let slow_loop = Trouble {
        duration: END,
        period: 7 * 60,
    };
    for interval in [15, 60] {
        assert_fires(MEMORY, steady(300), interval, true);
        assert_fires(STUCK, slow_loop, interval, true);
    }
}
