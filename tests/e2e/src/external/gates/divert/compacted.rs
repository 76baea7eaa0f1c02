//! Tests that nothing is diverted from or to a compacted topic, and that the predictions agree with
//! the proxy.

use std::time::Duration;

use sizegate_test_support::{Kafka, Program, Record, Sizegate, batch, command, eventually};

use super::{RULE, VERSION, counts, send};

#[test]
fn an_oversized_record_is_refused_if_its_topic_or_side_topic_is_compacted() {
    let kafka = Kafka::shared(VERSION);
    let enforcing = Sizegate::start(kafka, RULE);
    let observing = Sizegate::start(kafka, &format!("mode: observe\n{RULE}"));
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n{RULE}",
        kafka.bootstrap()
    );
    for (of_main, of_side) in [
        ("compact", "delete"),
        ("compact,delete", "delete"),
        ("delete", "compact"),
        ("delete", "compact,delete"),
    ] {
        let main = kafka.topic("logs", 1, &[("cleanup.policy", of_main)]);
        let side = format!("{}.oversized", main.name);
        let side = kafka.create_topic(&side, 1, 1, &[("cleanup.policy", of_side)]);
        let sent = Program::python("produce.py")
            .arg("client", "confluent")
            .arg("bootstrap", enforcing.bootstrap())
            .arg("topic", &main.name)
            .arg("keyed", true)
            .arg("values", "100,40000")
            .run();
        assert_eq!(sent.lines_where("ok", false).len(), 1, "{sent:?}");
        assert_eq!(counts(kafka, &main, &side), (1, 0));

        let text = eventually(Duration::from_mins(1), "the topics are checked", || {
            let oversized = batch([Record::filled(40_000).key("k")]).build();
            assert_eq!(send(&observing, &main, oversized).code, 0);
            let text = observing.json("/api/v1/refusals")["refusals"][0]["text"].to_string();
            (!text.contains("could not be checked in time")).then_some(text)
        });
        assert!(
            text.contains("would refuse") && text.contains("is compacted"),
            "{text}"
        );
        for (arguments, words) in [
            (
                &[
                    "explain",
                    &main.name,
                    "--value-bytes",
                    "40000",
                    "--key-bytes",
                    "1",
                ][..],
                "compacted",
            ),
            (&["scan", &main.name], "would be refused"),
            (&["check", "--cluster"], "divert_compacted"),
        ] {
            let ran = command::sizegate(arguments, &yaml.replace("logs*", &main.name));
            assert!(ran.code == 1 && ran.out.contains(words), "{ran:?}");
        }
    }
}

#[test]
fn a_compacted_topics_batch_is_still_divided() {
    let kafka = Kafka::shared(VERSION);
    let topic = kafka.topic("logs", 1, &[("cleanup.policy", "compact")]);
    let proxy = Sizegate::start(kafka, &RULE.replace("record_bytes", "batch_bytes"));
    let records = ["a", "b", "c"].map(|key| Record::filled(20_000).key(key));
    assert_eq!(send(&proxy, &topic, batch(records).build()).code, 0);
    assert_eq!(kafka.latest_offset(&topic.name, 0), 3);
}
