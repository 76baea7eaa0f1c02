//! Tests the panels' values for traffic of known sizes.

use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Record, Sizegate, batch, eventually,
};

use super::{DASHBOARDS, Prometheus, Query, queries};

impl Prometheus {
    fn numbers(&self, query: &Query) -> Vec<f64> {
        let data = self.ask("query", &[("query", &query.expr)]);
        let samples = data["result"].as_array().unwrap().iter();
        samples
            .map(|sample| sample["value"][1].as_str().unwrap().parse().unwrap())
            .collect()
    }
}

#[test]
fn panels_show_the_true_values_when_nothing_is_wrong_and_after_one_refusal() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("panels", 1, &[]);
    let sizegate = Sizegate::start(kafka, "limits: {batch_bytes: 300000}\nnear_limit: 0.95");
    let prometheus = Prometheus::start(&sizegate);
    let all = DASHBOARDS.map(|dashboard| queries(dashboard, &topic.name, "batch"));
    let all: Vec<&Query> = all.iter().flatten().collect();
    let shows = |panel: &str, expected: f64| {
        let query = all
            .iter()
            .find(|query| query.place.contains(panel))
            .unwrap();
        eventually(HANG_TIMEOUT, &format!("{panel} shows {expected}"), || {
            let numbers = prometheus.numbers(query);
            matches!(numbers[..], [found] if (found - expected).abs() <= expected * 1e-9)
                .then_some(())
        });
    };
    let mut connection = Connection::open(sizegate.bootstrap());
    let mut send = |bytes| {
        let part = Part::new(&topic, batch([Record::filled(bytes)]).build());
        connection.produce(9, -1, &[part])[0].code
    };

    // A value of 270,000 bytes makes a batch of 270,072.
    let median = all
        .iter()
        .find(|query| query.place.contains("\"Batch size and limit\" (\"A"))
        .unwrap();
    let ratio = all
        .iter()
        .find(|query| {
            query
                .place
                .contains("Compression ratio of measured batches")
        })
        .unwrap();
    let ratio = eventually(
        HANG_TIMEOUT,
        "the histogram and the sample have a rate",
        || {
            assert_eq!(send(270_000), 0);
            std::thread::sleep(std::time::Duration::from_millis(200));
            prometheus.numbers(median).pop()?;
            prometheus.numbers(ratio).pop()
        },
    );
    assert!((ratio - 1.0).abs() < 1e-9, "{ratio}");
    shows("\"Batch size and limit\" (\"A", 270_072.0);
    shows("\"Batch size and limit\" (\"B", 270_072.0);
    shows("\"Batch size and limit\" (\"C", 300_000.0);
    shows("Topics closest to a limit", 270_072.0 / 300_000.0);
    shows("\"Average batch size\" (\"A", 270_072.0);
    shows("\"Control plane up", 1.0);
    let refusals = [
        "overview: \"Refused\"",
        "gate: \"Violations\"",
        "\"Topics with violations\"",
    ];
    let others = [
        "Other records lost",
        "Records diverted",
        "Forwarded over a limit",
        "\"Misaligned\"",
        "Near the limit",
        "Lost values",
        "Blocked partitions\"",
        "Forged tickets",
    ];
    refusals
        .iter()
        .chain(&others)
        .for_each(|panel| shows(panel, 0.0));

    assert_eq!(send(310_000), 10);
    refusals.iter().for_each(|panel| shows(panel, 1.0));
    shows("Topics with the most refusals", 1.0);
    shows("Topics closest to a limit", 1.0);

    eventually(HANG_TIMEOUT, "the topic is quiet", || {
        prometheus.numbers(median).is_empty().then_some(())
    });
    for query in all {
        let numbers = prometheus.numbers(query);
        assert!(
            numbers.iter().all(|number| number.is_finite()),
            "{}: {numbers:?}",
            query.place
        );
    }
}
