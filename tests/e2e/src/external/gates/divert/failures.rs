//! Tests failures of diverting. If an oversized record cannot be diverted, its batch must be
//! refused with a message that says why. No acknowledged record may be lost.

use serde_json::Value;
use sizegate_test_support::{HANG_TIMEOUT, Kafka, Program, Sizegate, command, eventually};

use super::{RULE, VERSION, counts, mixed, send, topics};

fn findings(kafka: &Kafka, topic: &str) -> Vec<Value> {
    let rule = RULE.replace("logs*", &format!("{topic}*"));
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{rule}",
        kafka.bootstrap()
    );
    let found = command::sizegate(&["check", "--cluster", "--output", "json"], &yaml).json();
    let all = found["findings"].as_array().unwrap().iter();
    all.filter(|finding| finding["rule"].as_str().unwrap().starts_with("divert_"))
        .cloned()
        .collect()
}

#[test]
fn the_fix_for_a_missing_or_small_side_topic_lets_the_batch_pass() {
    let kafka = Kafka::shared(VERSION);
    let sizegate = Sizegate::start(kafka, RULE);
    for (limit, reason) in [
        (None, "does not exist"),
        (
            Some("20000"),
            "is too small: set its max.message.bytes to 40",
        ),
    ] {
        let main = kafka.topic("logs", 1, &[]);
        let side = format!("{}.oversized", main.name);
        if let Some(limit) = limit {
            kafka.create_topic(&side, 1, 1, &[("max.message.bytes", limit)]);
        }
        let response = send(&sizegate, &main, mixed().build());
        let text = response.text.unwrap();
        assert_eq!(
            (response.code, kafka.latest_offset(&main.name, 0)),
            (10, 0),
            "{text}"
        );
        assert!(
            text.contains(&format!(
                "Nothing was diverted, because the side topic {side} {reason}"
            )),
            "{text}"
        );

        assert!(!text.contains("To protect the other records"), "{text}");

        let found = findings(kafka, &main.name);
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(
            command::kafka_tool(found[0]["fix"].as_str().unwrap()).code,
            0
        );
        eventually(HANG_TIMEOUT, "the batch passes", || {
            (send(&sizegate, &main, mixed().build()).code == 0).then_some(())
        });
        assert_eq!(findings(kafka, &main.name), [Value::Null; 0]);
    }
}

#[test]
fn check_warns_about_compacted_topics() {
    let kafka = Kafka::shared(VERSION);
    let compacted = [("cleanup.policy", "compact")];
    let main = kafka.topic("logs", 1, &compacted);
    let side = kafka.create_topic(&format!("{}.oversized", main.name), 1, 1, &compacted);
    let found = findings(kafka, &main.name);
    let named: Vec<_> = found
        .iter()
        .map(|finding| (finding["rule"].as_str(), finding["topics"][0].as_str()))
        .collect();
    assert_eq!(
        named,
        [&main, &side].map(|topic| (Some("divert_compacted"), Some(&*topic.name)))
    );

    let response = send(&Sizegate::start(kafka, RULE), &main, mixed().build());
    assert_eq!(response.code, 10);
    assert!(
        response.text.as_ref().unwrap().contains("is compacted"),
        "{response:?}"
    );
}

#[test]
fn a_batch_that_diverting_cannot_fix_is_refused_and_nothing_is_copied() {
    let kafka = Kafka::shared(VERSION);
    let (main, side) = topics(kafka);
    let sizegate = Sizegate::start(kafka, &RULE.replace("32KiB", "32KiB, batch_bytes: 100000"));

    for (batch, reason) in [
        (
            mixed().producer(7, 0, 0),
            "the batch is idempotent; use action: offload, or set divert.placeholder, but only for text",
        ),
        (
            mixed().count(4),
            "the batch has an obsolete format or cannot be decoded",
        ),
    ] {
        let response = send(&sizegate, &main, batch.build());
        assert_eq!(response.code, 10, "{response:?}");
        assert!(
            response.text.as_ref().unwrap().contains(reason),
            "{response:?}"
        );
    }
    assert_eq!(counts(kafka, &main, &side), (0, 0));
}

#[test]
fn a_kill_between_the_two_writes_duplicates_the_copy_and_loses_nothing() {
    use sizegate_test_support::relay::{Phase, Relay, Sender};

    let kafka = Kafka::shared(VERSION);
    let (main, side) = topics(kafka);
    let relay = Relay::start(&kafka.bootstrap());
    let file = sizegate_test_support::process::new_dir("config").join("sizegate.yaml");
    std::fs::write(&file, RULE).unwrap();
    let mut sizegate = Sizegate::builder(&relay.bootstrap())
        .file(file.to_str().unwrap())
        .start();
    relay.arm((
        Sender::Session,
        kafka_protocol::messages::ApiKey::Produce,
        Phase::Request,
    ));
    let producer = Program::python("produce.py")
        .arg("client", "confluent")
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &main.name)
        .arg("values", "100,40000,100")
        .arg("together", true)
        .spawn();
    relay.wait(HANG_TIMEOUT);
    assert_eq!(counts(kafka, &main, &side), (0, 1));
    sizegate.stop_with_signal("KILL");
    sizegate.restart();
    assert_eq!(producer.finish().lines_where("ok", true).len(), 3);
    assert_eq!(counts(kafka, &main, &side), (2, 2));
}

#[test]
fn an_unreachable_control_plane_listener_causes_a_retriable_error() {
    let kafka = Kafka::shared(VERSION);
    let (main, _side) = topics(kafka);
    let closed = sizegate_test_support::ports::free_ports(1);
    let admin = format!("admin: {{bootstrap_servers: ['127.0.0.1:{closed}']}}");
    let file = sizegate_test_support::process::new_dir("config").join("sizegate.yaml");
    std::fs::write(&file, format!("cluster: {{{admin}}}")).unwrap();
    let sizegate = Sizegate::builder(&kafka.bootstrap())
        .file(file.to_str().unwrap())
        .start();
    // After a reload adds the rule, `/readyz` lists diverting as unavailable, because the control
    // plane cannot connect.
    std::fs::write(&file, format!("cluster: {{{admin}}}\n{RULE}")).unwrap();
    eventually(HANG_TIMEOUT, "diverting is listed as off", || {
        sizegate
            .get("/readyz")
            .1
            .contains("diverting (")
            .then_some(())
    });
    let response = send(&sizegate, &main, mixed().build());
    assert_eq!(response.code, 19, "{response:?}");
}
