//! Tests the advice for a refused dead letter.

use serde_json::{Value, json};
use sizegate_test_support::fixtures::advice::merge;
use sizegate_test_support::scripted::Broker;
use sizegate_test_support::{Connection, Part, Record, Response, Sizegate, batch, command};

const TOPICS: [&str; 3] = ["orders", "orders-dlq", "payments"];
const MESSAGE_TOO_LARGE: i16 = 10;
const OVERSIZED_BYTES: usize = 200_000;

fn broker() -> Broker {
    Broker::healthy(&TOPICS.map(|topic| (topic, 1, 1_048_588)))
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
            text.contains("for its main topic")
                && text.contains("give this topic a rule of its own with"),
            "{text}"
        );

        let mut by_refusal = config.clone();
        let setting = text.split("a rule of its own with ").nth(1).unwrap();
        let setting = setting.split('.').next().unwrap();
        let mut own = json!({"name": "own", "topics": ["orders-dlq"]});
        merge(&mut own, &format!("limits:\n  {setting}"));
        by_refusal["rules"].as_array_mut().unwrap().insert(0, own);

        let mut by_explain = config.clone();
        let answer = explain(&broker, &config, &["orders-dlq", "--value-bytes", "200000"]);
        for change in answer["changes"].as_array().unwrap() {
            apply(&mut by_explain, change);
        }

        for changed in [by_refusal, by_explain] {
            let proxy = start(&changed);
            let code = |topic, record| send(&broker, &proxy, topic, record).code;
            assert_eq!(code("orders-dlq", oversized()), 0, "{changed}");
            let with_trace = Record::filled(63_000).header("trace", vec![b't'; 60_000]);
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
            pasted.contains("Give orders-dlq a rule of its own"),
            "{pasted}"
        );
    }
}

#[test]
fn explain_names_the_headroom_for_a_dead_letter_that_has_outgrown_it() {
    let family = json!({"main": "orders", "dead_letter": ["orders-dlq"]});
    for (members, limit, value_bytes) in [
        (json!([]), "64KiB", "200000"),
        (json!([family]), "950KiB", "1066667"),
    ] {
        let mut config =
            json!({"limits": {"record_bytes": limit}, "families": {"members": members}});
        let notes = |config: &Value, topic| {
            explain(&broker(), config, &[topic, "--value-bytes", value_bytes])["notes"].to_string()
        };
        assert!(notes(&config, "orders-dlq").contains("raise families.headroom"));
        assert!(!notes(&config, "orders").contains("families.headroom"));
        config["families"]["headroom"] = json!("320KiB");
        assert!(!notes(&config, "orders-dlq").contains("raise families.headroom"));
    }
}
