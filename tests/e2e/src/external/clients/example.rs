//! Runs the acceptance steps of the worked example, `config/libraryd.yaml`, with a real Java
//! producer. Each step is compared with a direct connection.

use sizegate_test_support::programs::Output;
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Program, Sizegate, eventually,
};

const EVENTS: &str = "library.events";
/// The example's agreed maximum size of a serialised event.
const AGREED: usize = 64 << 10;

/// Sends events of these sizes one at a time. `more` overrides the producer's default settings.
fn send(bootstrap: &str, values: &str, content: &str, more: &[(&str, &str)]) -> Output {
    let mut program = Program::java("SendSizes", LATEST_KAFKA)
        .arg("bootstrap", bootstrap)
        .arg("topic", EVENTS)
        .arg("values", values)
        .arg("content", content);
    for (key, value) in more {
        program = program.arg(&format!("p.{key}"), value);
    }
    program.run()
}

/// Returns the error message of the only failed record.
fn refusal(output: &Output) -> &str {
    let failed = output.only("ok", false);
    assert_eq!(failed["exception"], "RecordTooLargeException", "{failed}");
    failed["text"].as_str().unwrap()
}

/// Asserts that `text` is a refusal by sizegate, and that it contains the rule's remedy and
/// `facts`.
fn assert_ours(text: &str, facts: &str) {
    assert!(
        text.starts_with("sizegate refused library.events-0: "),
        "{text}"
    );
    for words in [
        "put the document in the object store and its address in the event.",
        facts,
    ] {
        assert!(text.contains(words), "{words:?} is not in {text}");
    }
}

#[test]
fn the_worked_example_enforces_its_limits_on_a_java_producer() {
    let kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default());
    for topic in [EVENTS, "library.events-retry-1", "library.events-dlt"] {
        kafka.create_topic(topic, 1, 1, &[]);
    }
    let sizegate = Sizegate::builder(&kafka.bootstrap())
        .file("config/libraryd.yaml")
        .start();
    eventually(HANG_TIMEOUT, "the family is known", || {
        let families = sizegate.json("/api/v1/families");
        let member = &families["families"][0]["members"][0];
        (member["aligned"] == true).then_some(())
    });
    let direct = kafka.bootstrap();
    let guarded = sizegate.bootstrap();
    let stored = || kafka.latest_offset(EVENTS, 0);
    let large_requests = ("max.request.size", "16777216");

    // Send values of one byte below the limit, exactly the limit, and one byte above it.
    let sizes = format!("{},{AGREED},{}", AGREED - 1, AGREED + 1);
    let output = send(&guarded, &sizes, "random", &[]);
    let fates: Vec<bool> = output.lines[..3]
        .iter()
        .map(|line| line["ok"] == true)
        .collect();
    assert_eq!(fates, [true, true, false], "{output:?}");
    let text = refusal(&output);
    assert_ours(
        text,
        "[gate=value size_bytes=65537 limit_bytes=65536 source=rule rule=library-events ",
    );
    assert_eq!(stored(), 2);
    send(&direct, &sizes, "random", &[]);
    assert_eq!(stored(), 5, "the broker alone accepts all three");

    // The producer itself rejects a record above the broker's limit, unless its `max.request.size`
    // is raised.
    let over = 1_100_000;
    let output = send(&guarded, &over.to_string(), "random", &[]);
    let text = refusal(&output);
    assert!(
        text.contains("the max.request.size configuration"),
        "{text}"
    );
    assert_eq!(output.lines[0]["local"], true);
    let output = send(&guarded, &over.to_string(), "random", &[large_requests]);
    // The refusal names the `batch` gate, because it is the cheapest check that fails. The batch
    // also exceeds the broker's limit, but the refusal reports the limit derived from the
    // dead-letter topic, because that one is lower.
    assert_ours(
        refusal(&output),
        "[gate=batch size_bytes=1100074 limit_bytes=983052 source=family member=library.events-dlt headroom_bytes=65536 ",
    );
    let output = send(&direct, &over.to_string(), "random", &[large_requests]);
    assert!(
        !refusal(&output).contains("sizegate"),
        "the broker itself refuses it"
    );
    assert_eq!(stored(), 5);

    // The broker accepts this record once it is compressed, but sizegate checks the uncompressed
    // value.
    let squeezed = [large_requests, ("compression.type", "zstd")];
    let output = send(&direct, &over.to_string(), "a", &[large_requests]);
    assert!(
        !refusal(&output).contains("sizegate"),
        "the broker itself refuses it"
    );
    send(&direct, &over.to_string(), "a", &squeezed).only("ok", true);
    assert_eq!(
        stored(),
        6,
        "the broker alone accepts the compressed record"
    );
    let output = send(&guarded, &over.to_string(), "a", &squeezed);
    let text = refusal(&output);
    // The refusal has the exact size even for compressed data, because a record stores its value's
    // length before the value.
    assert_ours(
        text,
        "[gate=value size_bytes=1100000 limit_bytes=65536 source=rule rule=library-events ",
    );
    assert!(text.contains("codec=zstd"), "{text}");
    assert_eq!(stored(), 6);

    let violations = |gate| {
        let labels = [("topic", EVENTS), ("gate", gate), ("action", "reject")];
        sizegate.metrics().sum("violations_total", &labels)
    };
    assert_eq!((violations("value"), violations("batch")), (2.0, 1.0));
}
