//! Tests that the number of metric series is bounded regardless of topic and client names, and that
//! a deleted topic's series are removed.

use std::collections::HashSet;
use std::time::Duration;

use sizegate_test_support::admin::{delete_topic, fetch_stored, metadata};
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Sizegate, Topic, batch_of_bytes, eventually, unique,
};

/// The value of `telemetry.topics`: the maximum number of topics with their own label.
const LABELS: usize = 5;

/// Returns the name and labels of every series.
fn series(sizegate: &Sizegate) -> HashSet<String> {
    series_at(sizegate, "/metrics")
}

fn series_at(sizegate: &Sizegate, path: &str) -> HashSet<String> {
    let (status, text) = sizegate.get(path);
    assert_eq!(status, 200);
    let samples = text.lines().filter(|line| !line.starts_with('#'));
    samples
        .map(|line| line.rsplit_once(' ').unwrap().0.to_owned())
        .collect()
}

fn topics_in(series: &HashSet<String>) -> HashSet<String> {
    let topic = |series: &String| {
        let (_, rest) = series.split_once("topic=\"")?;
        Some(rest.split('"').next()?.to_owned())
    };
    series.iter().filter_map(topic).collect()
}

#[test]
fn metric_cardinality_is_bounded_and_the_series_of_deleted_topics_are_removed() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let sizegate = Sizegate::builder(&kafka.bootstrap())
        .cluster("admin: {refresh_interval: 1s}")
        .yaml(&format!("telemetry: {{topics: {LABELS}}}"))
        .start();
    let topics: Vec<Topic> = (0..12)
        .map(|_| kafka.topic("counted", 1, &[("retention.ms", "-1")]))
        .collect();
    let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
    let mut connection = Connection::open(sizegate.bootstrap());
    metadata(&mut connection, &names);
    for topic in &topics {
        for bytes in [200, 70_000] {
            let parts = [Part::new(topic, batch_of_bytes(bytes).build())];
            assert_eq!(connection.produce(12, -1, &parts)[0].code, 0);
        }
        assert!(!fetch_stored(&sizegate.bootstrap(), &topic.name, 0, 1_024).is_empty());
    }
    // Use topics that do not exist, and a different client id and software name for each
    // connection.
    for n in 0..300 {
        let mut connection = Connection::open(sizegate.bootstrap());
        connection.client_id = Some(format!("client-{n}"));
        connection.api_versions(&format!("software-{n}"), "1.0");
        let invented = Topic {
            name: unique("invented"),
            id: uuid::Uuid::new_v4(),
        };
        let parts = [Part::new(&invented, batch_of_bytes(200).build())];
        assert_ne!(connection.produce(12, -1, &parts)[0].code, 0);
    }
    let all = series(&sizegate);
    let counted = topics_in(&all);
    assert_eq!(counted.len(), LABELS + 1, "{counted:?}");
    assert!(counted.contains("_other"));
    let softwares = all
        .iter()
        .filter(|series| series.contains("software=\""))
        .count();
    assert!(softwares <= 101, "{softwares}");
    assert!(
        all.iter()
            .all(|series| !series.contains("invented") && !series.contains("client-"))
    );
    // Check the maximum number of series per topic that docs/reference/metrics.md states.
    let most_of_one = |path: &str, most: usize| {
        let all = series_at(&sizegate, path);
        for topic in topics_in(&all) {
            let label = format!("topic=\"{topic}\"");
            let of_topic = all.iter().filter(|series| series.contains(&label)).count();
            assert!(of_topic <= most, "{path}, {topic}: {of_topic}");
        }
        all.len()
    };
    let few = most_of_one("/metrics", 75);
    assert!(few < (LABELS + 1) * 75 + 400, "{few} series");
    assert!(most_of_one("/metrics?histograms=none", 15) < few);
    assert!(most_of_one("/metrics?histograms=all", 150) > few);

    for name in &names {
        delete_topic(&kafka.bootstrap(), name);
    }
    eventually(
        Duration::from_mins(1),
        "the series of deleted topics are removed",
        || {
            let left = topics_in(&series(&sizegate));
            (left.len() <= 1).then_some(())
        },
    );
}
