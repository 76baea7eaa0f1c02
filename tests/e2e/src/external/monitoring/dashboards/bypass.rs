//! Tests the rollout guide's query for producers that bypass sizegate, with the JMX exporter on a
//! real broker.

use std::collections::BTreeMap;
use std::time::Duration;

use sizegate_test_support::guide::Guide;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::programs::script;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, Record, Sizegate,
    Topic, batch, eventually, ports,
};

use super::Prometheus;

fn send(bootstrap: &str, topic: &Topic, records: usize, value_bytes: usize) -> i16 {
    let records = batch((0..records).map(|_| Record::filled(value_bytes))).build();
    Connection::open(bootstrap).produce(9, 1, &[Part::new(topic, records)])[0].code
}

impl Prometheus {
    fn by_topic(&self, query: &str) -> BTreeMap<String, f64> {
        let data = self.ask("query", &[("query", query)]);
        let samples = data["result"].as_array().unwrap().iter();
        BTreeMap::from_iter(samples.map(|sample| {
            let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
            (
                text(&sample["metric"]["topic"]),
                text(&sample["value"][1]).parse().unwrap(),
            )
        }))
    }
}

#[test]
fn the_query_gives_the_share_of_direct_records_despite_refusals_and_counts_transactions_as_stated()
{
    let guide = Guide::read("docs/rollout.md");
    let port = ports::free_ports(1);
    let rules = new_dir("exporter").join("rules.yml");
    // On a busy machine, the exporter cannot read all of a broker's beans within a scrape's second.
    let beans = "includeObjectNames: ['kafka.server:name=MessagesInPerSec,*']";
    let guides_rule = guide.block("MessagesInPerSec");
    std::fs::write(&rules, format!("{beans}\n{guides_rule}")).unwrap();
    let jars = script("install/kafka-libs.sh", &[LATEST_KAFKA, "exporter"]);
    let agent = jars.join("jmx_prometheus_javaagent-1.0.1.jar");
    let options = KafkaOptions {
        jvm_options: vec![format!(
            "-javaagent:{}=127.0.0.1:{port}:{}",
            agent.display(),
            rules.display()
        )],
        ..KafkaOptions::default().apart([1])
    };
    let kafka = Kafka::start(LATEST_KAFKA, options);
    let topics = ["proxied", "mixed", "direct", "transactional", "idle"]
        .map(|name| kafka.create_topic(name, 1, 1, &[]));
    let [proxied, mixed, direct, transactional, _] = &topics;
    let sizegate = Sizegate::start(&kafka, "limits: {record_bytes: 64KiB}");
    let proxy = sizegate.bootstrap();
    let broker = kafka.bootstrap();
    // Prometheus ignores the first value of a series, so all of them must exist before the traffic.
    for topic in &topics {
        assert_eq!(
            send(
                if topic.name == direct.name {
                    &broker
                } else {
                    &proxy
                },
                topic,
                1,
                10
            ),
            0
        );
    }
    let job =
        format!("  - {{job_name: kafka, static_configs: [{{targets: ['127.0.0.1:{port}']}}]}}\n");
    let prometheus = Prometheus::start_with(&sizegate, &job);
    eventually(HANG_TIMEOUT, "both sides are scraped", || {
        let counts = [
            "sizegate_records_total",
            "kafka_server_brokertopicmetrics_messagesin_total",
        ];
        (counts.map(|name| prometheus.by_topic(name).len()) == [4, 5]).then_some(())
    });

    assert_eq!(send(&proxy, proxied, 400, 10), 0);
    assert_eq!(send(&proxy, proxied, 10, 70_000), 10);
    assert_eq!(send(&proxy, mixed, 300, 10), 0);
    assert_eq!(send(&proxy, mixed, 10, 70_000), 10);
    assert_eq!(send(&broker, mixed, 100, 10), 0);
    assert_eq!(send(&broker, direct, 50, 10), 0);
    for _ in 0..3 {
        let sent = Program::java("SendSizes", LATEST_KAFKA)
            .arg("bootstrap", &proxy)
            .arg("topic", &transactional.name)
            .arg("values", "10,10,10,10")
            .arg("together", true)
            .arg("p.transactional.id", "billing")
            .run();
        assert_eq!(sent.only("transaction", "commit")["ok"], true);
    }

    let expected = [
        ("direct", 1.0),
        ("mixed", 0.25),
        ("proxied", 0.0),
        ("transactional", 0.2),
    ];
    // Prometheus extrapolates both counters, and that error shrinks with each scrape.
    eventually(HANG_TIMEOUT, "the shares are those of the traffic", || {
        std::thread::sleep(Duration::from_secs(1));
        let shares = prometheus.by_topic(&guide.block("sizegate_records_total"));
        eprintln!("{shares:?}");
        let is_close = |(topic, share): &(&str, f64)| {
            shares
                .get(*topic)
                .is_some_and(|it| (it - share).abs() < 0.015)
        };
        (shares.len() == expected.len() && expected.iter().all(is_close)).then_some(())
    });
}
