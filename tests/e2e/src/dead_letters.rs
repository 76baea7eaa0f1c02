//! Tests the advice for a refused dead letter, and how it is counted.

use serde_json::{Value, json};
use sizegate_test_support::fixtures::advice::merge;
use sizegate_test_support::scripted::Broker;
use sizegate_test_support::{Connection, Part, Record, Response, Sizegate, batch, command};

const TOPICS: [&str; 3] = ["orders", "orders-dlq", "payments"];
const MESSAGE_TOO_LARGE: i16 = 10;
const OVERSIZED_BYTES: usize = 2_000_000;

fn broker() -> Broker {
    Broker::healthy(&TOPICS.map(|topic| (topic, 1, 4_000_000)))
}

fn send(broker: &Broker, proxy: &Sizegate, topic: &str, record: Record) -> Response {
    let parts = [Part::new(&broker.topic(topic), batch([record]).build())];
    Connection::open(proxy.bootstrap())
        .produce(9, -1, &parts)
        .remove(0)
}

fn yaml(config: &Value) -> String {
    let sections = config.as_object().unwrap().iter();
    sections
        .map(|(key, value)| format!("{key}: {value}\n"))
        .collect()
}

fn explain(broker: &Broker, config: &Value, arguments: &[&str]) -> Value {
    let cluster = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n",
        broker.bootstrap()
    );
    let arguments = [&["explain", "--output", "json"], arguments].concat();
    command::sizegate(&arguments, &(cluster + &yaml(config))).json()
}

/// Applies one of `explain`'s changes as its text says.
fn apply(config: &mut Value, change: &Value) {
    let paste = change["paste"].as_str().unwrap();
    let rules = config["rules"].as_array_mut().unwrap();
    let position = rules.iter().position(|rule| rule["name"] == change["name"]);
    match change["kind"].as_str().unwrap() {
        "rule" => merge(&mut rules[position.unwrap()], paste),
        "rule_copy" => {
            let mut copy = rules[position.unwrap()].clone();
            merge(&mut copy, paste);
            rules.insert(position.unwrap(), copy);
        }
        "new_rule" => {
            let mut rule = json!({});
            merge(&mut rule, &paste[2..].replace("\n  ", "\n"));
            rules.push(rule);
        }
        kind => panic!("{kind}"),
    }
}

#[test]
fn the_advice_for_a_refused_dead_letter_makes_it_pass_and_loosens_no_main_topic() {
    let limit = json!({"record_bytes": 64_000});
    let with_headers = json!({"record_bytes": 64_000, "headers_bytes": 1_000});
    let rule =
        |topics: Value, limits: &Value| json!([{"name": "r", "topics": topics, "limits": limits}]);
    let key_only = json!({"key_bytes": 100});
    for config in [
        json!({"limits": limit, "rules": []}),
        json!({"limits": {"value_bytes": 64_000}, "rules": []}),
        json!({"limits": {"record_bytes": 9_000}, "rules": rule(json!(["orders", "payments"]), &limit)}),
        json!({"rules": rule(json!(["*"]), &limit)}),
        json!({"rules": rule(json!(TOPICS), &with_headers)}),
        json!({"limits": limit, "rules": rule(json!(["orders-dlq", "payments"]), &key_only)}),
    ] {
        let broker = broker();
        let start = |config: &Value| {
            Sizegate::builder(&broker.bootstrap())
                .yaml(&yaml(config))
                .start()
        };
        let oversized = || Record::filled(OVERSIZED_BYTES);
        let refused = send(&broker, &start(&config), "orders-dlq", oversized());
        let text = refused.text.unwrap();
        assert!(
            text.contains("for dead-letter topics (1 MiB as a minimum")
                && text.contains("declare this topic in families.members, or else to raise ")
                && !text.contains("main topic"),
            "{text}"
        );

        let mut declared = config.clone();
        declared["families"] =
            json!({"members": [{"main": "orders", "dead_letter": ["orders-dlq"]}]});

        let mut by_refusal = config.clone();
        let key = text.split("or else to raise ").nth(1).unwrap();
        let key = key.split(' ').next().unwrap();
        let own = json!({"name": "own", "topics": ["orders-dlq"], "limits": {key: 2_100_000}});
        by_refusal["rules"].as_array_mut().unwrap().insert(0, own);

        let mut by_explain = config.clone();
        let answer = explain(&broker, &config, &["--error", &text]);
        let verdict = answer["verdict"].as_str().unwrap();
        assert!(
            verdict.contains("declare it in families.members"),
            "{verdict}"
        );
        for change in answer["changes"].as_array().unwrap() {
            assert!(!change["paste"].to_string().contains("none"), "{change}");
            apply(&mut by_explain, change);
        }

        let mut remedies = vec![by_refusal, by_explain];
        // A declared member keeps the top-level limits if it has a rule of its own.
        if config["rules"][0]["limits"] != key_only {
            remedies.push(declared);
        }
        for changed in remedies {
            let proxy = start(&changed);
            let code = |topic, record| send(&broker, &proxy, topic, record).code;
            assert_eq!(code("orders-dlq", oversized()), 0, "{changed}");
            let with_trace = Record::filled(63_000).header("trace", vec![b't'; 1_000_000]);
            assert_eq!(code("orders-dlq", with_trace), 0, "{changed}");
            for main in ["orders", "payments"] {
                assert_eq!(
                    code(main, Record::filled(64_001)),
                    MESSAGE_TOO_LARGE,
                    "{changed}"
                );
            }
        }

        // Without the configuration, `explain` must not name the shared rule either.
        let pasted = command::sizegate_without_config(&["explain", "--error", &text]).out;
        let pasted = Vec::from_iter(pasted.split_whitespace()).join(" ");
        assert!(
            pasted.contains("declare it in families.members")
                && pasted.contains("Give orders-dlq a rule of its own"),
            "{pasted}"
        );
    }
}

#[test]
fn explain_names_the_headroom_only_for_a_declared_members_dead_letter_that_has_outgrown_it() {
    let broker = Broker::healthy(&TOPICS.map(|topic| (topic, 1, 1_048_588)));
    let notes = |config: &Value, topic| {
        explain(&broker, config, &[topic, "--value-bytes", "1066667"])["notes"].to_string()
    };
    let mut config = json!({"limits": {"record_bytes": "950KiB"}});
    assert!(!notes(&config, "orders-dlq").contains("families.headroom"));
    config["families"] = json!({"members": [{"main": "orders", "dead_letter": ["orders-dlq"]}]});
    assert!(notes(&config, "orders-dlq").contains("raise families.headroom"));
    assert!(!notes(&config, "orders").contains("families.headroom"));
    config["families"]["headroom"] = json!("320KiB");
    assert!(!notes(&config, "orders-dlq").contains("raise families.headroom"));
}

#[test]
fn explain_keeps_the_advice_about_the_headers_of_a_dead_letter_that_is_sent_back() {
    let broker = broker();
    let config = json!({"limits": {"record_bytes": "64KiB"}});
    let proxy = Sizegate::builder(&broker.bootstrap())
        .yaml(&yaml(&config))
        .start();
    for (value_bytes, is_for_headers) in [(64_000, true), (66_000, false)] {
        let record = Record::filled(value_bytes);
        let dead_letter = record
            .clone()
            .header("kafka_dlt-exception-stacktrace", vec![b't'; 4_000]);
        let text = send(&broker, &proxy, "orders", dead_letter).text.unwrap();
        let with_config = explain(&broker, &config, &["--error", &text])["verdict"].to_string();
        let pasted = command::sizegate_without_config(&["explain", "--error", &text]).out;
        for advice in [text, with_config, pasted] {
            let advice = Vec::from_iter(advice.split_whitespace()).join(" ");
            assert_eq!(
                advice.contains("end fewer or shorter headers"),
                is_for_headers,
                "{advice}"
            );
        }
        assert_eq!(
            send(&broker, &proxy, "orders", record).code == 0,
            is_for_headers
        );
    }
}

#[test]
fn a_refused_dead_letter_is_counted_unless_its_client_splits_the_batch() {
    let broker = broker();
    let proxy = Sizegate::builder(&broker.bootstrap())
        .listener("frame_bytes: 3MiB")
        .yaml("limits: {record_bytes: 64KiB}")
        .start();
    let counted = || {
        let labels = [("refused_by", "sizegate")];
        proxy.metrics().sum("dead_letters_refused_total", &labels)
    };
    let mut expected = 0.0;
    // The second size exceeds the limit on requests.
    for bytes in [OVERSIZED_BYTES, 3_500_000] {
        for (software, topic, records, is_counted) in [
            ("apache-kafka-java", "orders", 1, false),
            ("apache-kafka-java", "orders-dlq", 1, true),
            ("apache-kafka-java", "orders-dlq", 2, false),
            ("librdkafka", "orders-dlq", 2, true),
        ] {
            let mut connection = Connection::open(proxy.bootstrap());
            connection.api_versions(software, "4.4.0");
            let both = [Record::filled(bytes), Record::filled(10)];
            let records = batch(both.into_iter().take(records)).build();
            let parts = [Part::new(&broker.topic(topic), records)];
            assert_eq!(connection.produce(9, -1, &parts)[0].code, MESSAGE_TOO_LARGE);
            expected += f64::from(is_counted);
            assert_eq!(counted(), expected, "{bytes} {software} {topic}");
        }
    }
}

#[test]
fn only_an_observing_rule_counts_a_stored_dead_letter_as_observed() {
    let broker = broker();
    let proxy = Sizegate::builder(&broker.bootstrap())
        .yaml(
            "limits: {record_bytes: 64KiB}\n\
             rules: [{name: r, topics: [payments], action: observe}]\n\
             families: {members: [{main: orders, dead_letter: [orders-dlq]}]}",
        )
        .start();
    for (topic, expected) in [("orders-dlq", [0.0, 1.0]), ("payments", [1.0, 0.0])] {
        assert_eq!(
            send(&broker, &proxy, topic, Record::filled(200_000)).code,
            0
        );
        let counts = ["observed", "exempt"].map(|verdict| {
            let labels = [("topic", topic), ("verdict", verdict)];
            proxy.metrics().sum("produce_batches_total", &labels)
        });
        assert_eq!(counts, expected, "{topic}");
    }
}
