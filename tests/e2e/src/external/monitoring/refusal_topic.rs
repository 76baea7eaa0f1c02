//! Tests that `refusals.topic` receives each refusal as a JSON record, and a summary during bursts.
//! Failed writes are counted and do not delay clients. `refusals.record_key` identifies the refused
//! record.

use kafka_protocol::records::RecordBatchDecoder;
use serde_json::{Value, json};
use sizegate_test_support::batch::{Codec, Record};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Sizegate, Topic, admin, batch, eventually,
    unique,
};

const KAFKA: &str = LATEST_KAFKA;

/// Returns the key and JSON value of each record in a topic.
fn records(kafka: &Kafka, topic: &str) -> Vec<(String, Value)> {
    let mut bytes = admin::fetch_stored(&kafka.bootstrap(), topic, 0, 64 << 20);
    let batches = RecordBatchDecoder::decode_all(&mut bytes).unwrap();
    let records = batches.into_iter().flat_map(|batch| batch.records);
    let told = records.map(|record| {
        let key = record
            .key
            .map(|key| String::from_utf8(key.to_vec()).unwrap());
        let value = serde_json::from_slice(&record.value.unwrap()).unwrap();
        (key.unwrap_or_default(), value)
    });
    told.collect()
}

fn wait_for(kafka: &Kafka, topic: &str, count: usize) -> Vec<(String, Value)> {
    eventually(HANG_TIMEOUT, &format!("{count} records in {topic}"), || {
        let records = records(kafka, topic);
        (records.len() >= count).then_some(records)
    })
}

fn yaml(refusals: &str, record_key: &str) -> String {
    format!(
        "refusals: {{topic: {refusals}, record_key: {record_key}}}\n\
         rules:\n\
         - {{name: looked-at, topics: ['told-looked-*'], limits: {{record_bytes: 1000}}, action: observe}}\n\
         - {{name: small, topics: ['told-*'], limits: {{record_bytes: 1000}}}}"
    )
}

fn send(
    connection: &mut Connection,
    topic: &Topic,
    codec: Codec,
    records: Vec<Record>,
) -> (i16, String) {
    let part = Part::new(topic, batch(records).codec(codec).build());
    let response = connection.produce(9, -1, &[part]).remove(0);
    (response.code, response.text.unwrap_or_default())
}

/// Sends an oversized batch and asserts that it is refused. `n` makes it unique, because a repeated
/// batch counts as a loop.
fn refused_once(connection: &mut Connection, topic: &Topic, n: usize) {
    let record = Record::filled(1_500 + n);
    assert_eq!(send(connection, topic, Codec::None, vec![record]).0, 10);
}

#[test]
fn each_refusal_is_written_with_the_apis_fields_and_the_configured_key_format() {
    let kafka = Kafka::shared(KAFKA);
    for (record_key, shown) in [
        // The hash is the start of the output of `printf %s customer-4711 | sha256sum`.
        ("hash", json!("sha256:85d0c1e318151f3b")),
        ("prefix", json!("customer…")),
        ("full", json!("customer-4711")),
        ("none", Value::Null),
    ] {
        let refusals = kafka.topic("refusals", 1, &[]).name;
        let sizegate = Sizegate::start(kafka, &yaml(&refusals, record_key));
        let refused = kafka.topic("told", 1, &[]);
        let looked_at = kafka.topic("told-looked", 1, &[]);
        let mut connection = Connection::open(sizegate.bootstrap());
        for codec in [
            Codec::None,
            Codec::Gzip,
            Codec::Zstd,
            Codec::Lz4,
            Codec::Snappy,
        ] {
            let records = vec![
                Record::filled(10).key("first"),
                Record::random(1_500, 7).key("customer-4711"),
                Record::filled(20).key("last"),
            ];
            let (code, text) = send(&mut connection, &refused, codec, records.clone());
            assert_eq!(code, 10);
            // The client's error message must not reveal the key, because readers of the client's
            // log may not be allowed to see it.
            assert!(
                !text.contains("customer") && !text.contains("sha256"),
                "{text}"
            );
            assert_eq!(send(&mut connection, &looked_at, codec, records).0, 0);
        }
        let told = wait_for(kafka, &refusals, 10);
        assert_eq!(told.len(), 10);
        let kept = sizegate.json("/api/v1/refusals")["refusals"].clone();
        for (key, json) in &told {
            assert_eq!(json["topic"], **key);
            let is_observed = *key == looked_at.name;
            assert_eq!(
                json["action"],
                if is_observed { "observe" } else { "reject" }
            );
            assert_eq!(
                (&json["kind"], &json["refused_by"]),
                (&json!("refusal"), &json!("sizegate"))
            );
            assert_eq!(json["record_key"], shown, "{record_key}");
            let in_api = kept
                .as_array()
                .unwrap()
                .iter()
                .find(|kept| kept["id"] == json["id"]);
            let in_api = in_api.unwrap_or_else(|| panic!("{json}"));
            for field in [
                "gate",
                "size_bytes",
                "limit_bytes",
                "source",
                "rule",
                "partition",
                "batch_bytes",
                "codec",
                "records",
                "record",
                "record_key",
                "client_id",
                "address",
            ] {
                let told = json.get(field).cloned().unwrap_or_default();
                assert_eq!(told, in_api[field], "{field}: {json}");
            }
            assert_eq!(json["record"], 2);
            let text = in_api["text"].as_str().unwrap();
            assert!(text.starts_with(json["message"].as_str().unwrap()));
            assert!(
                !json.to_string().contains("aaaaaaaaaa"),
                "the record's value is not included"
            );
        }
        if record_key != "none" {
            sizegate.log_line(&["record_key=", shown.as_str().unwrap()]);
        }
    }
}

#[test]
fn a_burst_of_refusals_is_summarised_and_the_summary_is_written_on_shutdown() {
    let kafka = Kafka::shared(KAFKA);
    let refusals = kafka.topic("refusals", 1, &[]).name;
    let sizegate = Sizegate::start(kafka, &yaml(&refusals, "none"));
    let topic = kafka.topic("told", 1, &[]);
    let mut connection = Connection::open(sizegate.bootstrap());
    for n in 0..500 {
        refused_once(&mut connection, &topic, n);
    }
    drop(connection);
    let recent = sizegate.json("/api/v1/refusals/recent")["groups"].clone();
    assert_eq!(recent.as_array().unwrap().len(), 1);
    let group = &recent[0];
    assert_eq!(
        (&group["topic"], &group["gate"]),
        (&json!(topic.name), &json!("record"))
    );
    // Use the count for the last hour, because on a slow machine some refusals may be older than
    // ten minutes.
    assert_eq!(group["last_hour"], 500);
    let minutes = group["by_minute"].as_array().unwrap();
    assert_eq!(
        minutes
            .iter()
            .map(|minute| minute.as_u64().unwrap())
            .sum::<u64>(),
        500
    );
    let last = sizegate.json("/api/v1/refusals?limit=1")["refusals"][0]["id"].clone();
    assert_eq!(group["last_id"], last);
    // At shutdown, sizegate waits only two seconds for the broker. Wait until the refusal records
    // are stored, so that those two seconds are left for the summary. The broker may still append
    // the summary after sizegate has exited.
    wait_for(kafka, &refusals, 60);
    assert_eq!(sizegate.terminate(), 0);
    let told = wait_for(kafka, &refusals, 61);
    let of_kind = |kind: &str| told.iter().filter(|(_, json)| json["kind"] == kind).count();
    // Summaries are written every minute, so a slow machine may produce more than one.
    assert_eq!(of_kind("refusal"), 60);
    assert!(
        (1..5).contains(&of_kind("summary")),
        "{}",
        of_kind("summary")
    );
    let counted: u64 = told
        .iter()
        .filter_map(|(_, json)| json["count"].as_u64())
        .sum();
    assert_eq!(counted, 440);
}

#[test]
fn refusal_records_that_cannot_be_written_are_counted_and_do_not_delay_clients() {
    let kafka = Kafka::shared(KAFKA);
    let absent = unique("refusals-absent");
    let sizegate = Sizegate::start(kafka, &yaml(&absent, "none"));
    let topic = kafka.topic("told", 1, &[]);
    let mut connection = Connection::open(sizegate.bootstrap());
    for n in 0..20 {
        refused_once(&mut connection, &topic, n);
    }
    let count = |outcome: &str| {
        let metrics = sizegate.metrics();
        metrics.sum("refusal_records_total", &[("outcome", outcome)])
    };
    // No refusal record has been written or has expired yet, so the client's responses did not wait
    // for them.
    assert_eq!((count("written"), count("expired")), (0.0, 0.0));
    eventually(HANG_TIMEOUT, "all refusal records expire", || {
        (count("expired") == 20.0).then_some(())
    });
    sizegate.log_line(&[
        "could not be written to refusals.topic",
        "UNKNOWN_TOPIC_OR_PARTITION",
    ]);
    assert_eq!(count("written"), 0.0);
}
