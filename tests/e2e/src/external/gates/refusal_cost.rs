//! Tests that sizegate reports and counts collateral records: the valid records that fail because
//! their batch is refused. Observe mode must predict the same counts.

use sizegate_test_support::{Kafka, LATEST_KAFKA, Program, Sizegate};

/// Sends five records in one batch, of which the third is too large. Returns the number of records
/// that failed, the metrics for refused and collateral records, and the refusal message.
fn send(program: Program, mode: &str) -> (usize, [f64; 2], String) {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("cost", 1, &[]).name;
    let sizegate = Sizegate::start(
        kafka,
        &format!("mode: {mode}\nlimits: {{record_bytes: 32KiB}}"),
    );
    let program = program
        .arg("bootstrap", sizegate.bootstrap())
        .arg("topic", &topic);
    let output = program
        .arg("values", "100,100,40000,100,100")
        .arg("together", true)
        .run();
    let labels = [
        ("topic", &*topic),
        (
            "action",
            if mode == "observe" {
                "observe"
            } else {
                "reject"
            },
        ),
    ];
    let counts = ["refused_records_total", "collateral_records_total"]
        .map(|name| sizegate.metrics().sum(name, &labels));
    let recent = sizegate.json("/api/v1/refusals/recent");
    assert_eq!(
        recent["groups"][0]["collateral_records"].as_f64(),
        Some(counts[1]),
        "{recent}"
    );
    let refusals = sizegate.json("/api/v1/refusals");
    let first = refusals["refusals"].as_array().unwrap().last().unwrap();
    (
        output.lines_where("ok", false).len(),
        counts,
        first["text"].as_str().unwrap().to_owned(),
    )
}

fn librdkafka() -> Program {
    Program::python("produce.py").arg("client", "confluent")
}

#[test]
fn observe_mode_predicts_the_records_that_a_refusal_costs() {
    let advice = "the whole batch, including 4 other records. Send smaller records, or store the content elsewhere and send a \
                  reference. To protect the other records, use action: divert. \
                  Consumers do not see a diverted record until it is redriven. sizegate check --cluster prints the command \
                  that creates the side topic. Or set message.max.bytes=32768 in the producer, \
                  but only if the application skips a record that its library rejects";
    for (mode, failed, verb) in [("observe", 0, "would fail"), ("enforce", 5, "fails")] {
        let (lost, counts, text) = send(librdkafka(), mode);
        assert_eq!((lost, counts), (failed, [5.0, 4.0]), "{text}");
        assert!(
            text.contains(&format!("librdkafka {verb} {advice}")),
            "{text}"
        );
        let fields = " collateral_records=4 library=librdkafka notes=divertible id=";
        assert!(text.contains(fields), "{text}");
    }
}

#[test]
fn an_idempotent_producer_is_advised_to_offload() {
    let (_, _, text) = send(librdkafka().arg("idempotent", true), "observe");
    assert!(
        text.contains("other records, use action: offload, "),
        "{text}"
    );
}

#[test]
fn a_client_that_resends_the_other_records_loses_none() {
    let kafka_python = Program::python("produce.py").arg("client", "kafka-python");
    for program in [Program::java("SendSizes", LATEST_KAFKA), kafka_python] {
        let (lost, [_, collateral], text) = send(program, "enforce");
        assert_eq!((lost, collateral), (1, 0.0), "{text}");
        assert!(!text.contains("other records"), "{text}");
    }
}

#[test]
fn a_producer_that_stops_is_named_and_its_lost_records_are_counted_once() {
    for (mode, failed, verb) in [("observe", 0, "would stop"), ("enforce", 3, "stops")] {
        let program = Program::python("produce.py")
            .arg("client", "kafka-python")
            .arg("idempotent", true);
        let (lost, [_, collateral], text) = send(program, mode);
        assert_eq!((lost, collateral), (failed, 2.0), "{text}");
        assert!(
            text.contains(&format!("kafka-python producer {verb}")),
            "{text}"
        );
    }
}

#[test]
fn the_log_names_the_missing_side_topic_after_a_reload_that_follows_the_advice() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("cost", 1, &[]).name;
    let rule = format!(
        "rules: [{{name: cost, topics: [{topic}], limits: {{record_bytes: 32KiB}}, action: reject}}]"
    );
    let mut sizegate = Sizegate::start(kafka, &rule);
    let delivered = |sizegate: &Sizegate| {
        let program = librdkafka().arg("bootstrap", sizegate.bootstrap());
        let program = program.arg("topic", &topic).arg("together", true);
        program
            .arg("values", "100,40000,100")
            .run()
            .lines_where("ok", true)
            .len()
    };
    assert_eq!(delivered(&sizegate), 0);

    let file = sizegate.process().dir().join("sizegate.yaml");
    let diverting = std::fs::read_to_string(&file)
        .unwrap()
        .replace("action: reject", "action: divert");
    std::fs::write(file.with_extension("next"), &diverting).unwrap();
    std::fs::rename(file.with_extension("next"), &file).unwrap();
    sizegate.log_line(&["configuration reloaded"]);
    assert_eq!(delivered(&sizegate), 0);
    let log = sizegate.log();
    assert!(
        log.contains(&format!("the side topic {topic}.oversized does not exist")),
        "{log}"
    );
}
