//! Tests `offload.max_bytes`: the proxy, observe mode, `explain` and `scan` agree, and nothing is
//! uploaded.

use std::fs;

use sizegate_test_support::batch::Codec;
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Record, Sizegate, Topic, batch, command,
};

use super::offload::Folder;

const MAX_BYTES: usize = 2 << 20;
const MAXIMUM: &str = ", max_bytes: 2MiB";
const MESSAGE_TOO_LARGE: i16 = 10;

/// Sends a value after one that is only above the threshold, and returns the error code and
/// message.
fn send(sizegate: &Sizegate, topic: &Topic, value_bytes: usize, codec: Codec) -> (i16, String) {
    let records = [Record::filled(100_000), Record::filled(value_bytes)];
    let part = Part::new(topic, batch(records).codec(codec).build());
    let response = Connection::open(sizegate.bootstrap())
        .produce(9, -1, &[part])
        .remove(0);
    (response.code, response.text.unwrap_or_default())
}

fn with_cluster(kafka: &Kafka, yaml: &str) -> String {
    format!(
        "cluster: {{bootstrap_servers: [{:?}]}}\n{yaml}",
        kafka.bootstrap()
    )
}

#[test]
fn a_larger_value_is_refused_in_every_codec_and_the_advice_raises_the_key() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let folder = Folder::new();
    let topic = kafka.topic("maximum", 1, &[]);
    let sizegate = folder.start(kafka, MAXIMUM);
    let codecs = [
        Codec::None,
        Codec::Gzip,
        Codec::Snappy,
        Codec::Lz4,
        Codec::Zstd,
    ];
    let refusals = codecs.map(|codec| send(&sizegate, &topic, MAX_BYTES + 1, codec));
    for (code, text) in &refusals {
        assert_eq!(*code, MESSAGE_TOO_LARGE, "{text}");
        for words in [
            "raise offload.max_bytes",
            "gate=value",
            "limit_bytes=2097152",
            "rule=large",
            "record=2",
        ] {
            assert!(text.contains(words), "{words}: {text}");
        }
    }
    assert!(folder.objects().is_empty() && kafka.latest_offset(&topic.name, 0) == 0);
    for codec in codecs {
        for bytes in [MAX_BYTES - 1, MAX_BYTES] {
            assert_eq!(send(&sizegate, &topic, bytes, codec).0, 0);
        }
    }

    let pasted = command::sizegate_without_config(&["explain", "--error", &refusals[0].1]).out;
    assert!(
        pasted.contains("offload:") && pasted.contains("max_bytes: 2304KiB"),
        "{pasted}"
    );
    let explain = |bytes: usize| {
        let bytes = bytes.to_string();
        let arguments = [
            "explain",
            &topic.name,
            "--value-bytes",
            &bytes,
            "--max-request-size",
            "9MiB",
            "--output",
            "json",
        ];
        command::sizegate(&arguments, &with_cluster(kafka, &folder.yaml(MAXIMUM)))
    };
    assert_eq!(explain(MAX_BYTES).code, 0);
    let refused = explain(MAX_BYTES + 1);
    let changes = refused.json()["changes"].clone();
    assert_eq!(
        (refused.code, changes.as_array().unwrap().len()),
        (1, 1),
        "{changes}"
    );
    assert!(
        changes[0]["paste"]
            .as_str()
            .unwrap()
            .ends_with("offload:\n  max_bytes: 2304KiB"),
        "{changes}"
    );
    assert_eq!(
        send(
            &folder.start(kafka, ", max_bytes: 2304KiB"),
            &topic,
            MAX_BYTES + 1,
            Codec::Zstd
        )
        .0,
        0
    );
}

#[test]
fn the_maximum_holds_for_a_batch_that_would_be_forwarded_unopened() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let folder = Folder::new();
    let topic = kafka.topic("maximum", 1, &[]);
    let start = |offload: &str, more: &str| {
        Sizegate::start(
            kafka,
            &(folder.yaml(offload).replace("record_bytes: 64KiB, ", "") + more),
        )
    };
    // The batch is too large to open in this memory.
    for (offload, code) in [(MAXIMUM, MESSAGE_TOO_LARGE), ("", 0)] {
        let sizegate = start(offload, "memory: {limit: 256MiB}\n");
        assert_eq!(send(&sizegate, &topic, 90_000_000, Codec::Zstd).0, code);
    }
    let sizegate = start(&format!("{MAXIMUM}, on_store_failure: inline_if_fits"), "");
    fs::remove_dir_all(&folder.0).unwrap();
    fs::write(&folder.0, "not a folder").unwrap();
    assert_eq!(
        send(&sizegate, &topic, MAX_BYTES + 1, Codec::Zstd).0,
        MESSAGE_TOO_LARGE
    );
    let mut connection = Connection::open(sizegate.bootstrap());
    let part = |bytes| {
        [Part::new(
            &topic,
            batch([Record::filled(bytes)]).codec(Codec::Zstd).build(),
        )]
    };
    connection.send_produce(9, 0, &part(MAX_BYTES + 1));
    assert_eq!(connection.produce(9, -1, &part(10))[0].code, 0);
    assert_eq!(kafka.latest_offset(&topic.name, 0), 3);
}

#[test]
fn observe_mode_and_scan_report_a_refusal_and_a_family_member_is_exempt() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let folder = Folder::new();
    let topic = kafka.topic("maximum", 1, &[]);
    let member = kafka.create_topic(&format!("{}-dlt", topic.name), 1, 1, &[]);
    let family = format!(
        "families: {{members: [{{main: {}, dead_letter: [{}], writer_max_request_size: none}}]}}\n",
        topic.name, member.name
    );
    let yaml = folder.yaml(MAXIMUM) + &family;
    let observing = Sizegate::start(kafka, &format!("{yaml}mode: observe\n"));
    for (bytes, verb) in [
        (MAX_BYTES, "would offload"),
        (MAX_BYTES + 1, "would refuse"),
    ] {
        assert_eq!(send(&observing, &topic, bytes, Codec::Zstd).0, 0);
        let latest = observing.json("/api/v1/refusals?limit=1")["refusals"][0]["text"].to_string();
        assert!(latest.replace("also ", "").contains(verb), "{latest}");
    }
    let scanned = command::sizegate(
        &["scan", &topic.name, "--output", "json"],
        &with_cluster(kafka, &yaml),
    );
    let verdicts = serde_json::json!({"offloaded": 1, "refused": 1});
    assert_eq!(
        (scanned.code, &scanned.json()["topics"][0]["verdicts"]),
        (1, &verdicts)
    );

    let enforcing = Sizegate::start(kafka, &yaml);
    assert_eq!(
        send(&enforcing, &topic, MAX_BYTES + 1, Codec::Lz4).0,
        MESSAGE_TOO_LARGE
    );
    assert_eq!(send(&enforcing, &member, MAX_BYTES + 1, Codec::Lz4).0, 0);
}

#[test]
fn a_maximum_below_the_threshold_is_a_mistake() {
    let folder = Folder::new();
    for (offload, code) in [
        (", max_bytes: 65535", 64),
        (", max_bytes: 64KiB", 0),
        (", max_bytes: none", 0),
    ] {
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['127.0.0.1:1']}}\n{}",
            folder.yaml(offload)
        );
        let checked = command::sizegate(&["check"], &yaml);
        assert_eq!(
            (checked.code, checked.err.contains("max_bytes")),
            (code, code == 64),
            "{checked:?}"
        );
    }
}

#[test]
fn a_maximum_must_have_room_for_the_largest_ticket() {
    for (max_bytes, code) in [(4095, 64), (4096, 0)] {
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['127.0.0.1:1']}}\n{}",
            Folder::new().yaml(&format!(", above: 1KiB, max_bytes: {max_bytes}"))
        );
        let checked = command::sizegate(&["check"], &yaml);
        assert_eq!(checked.code, code, "{checked:?}");
    }
}
