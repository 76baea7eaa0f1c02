//! Tests the list of a topic's largest senders, and the metric that names its rule.

use serde_json::{Value, json};
use sizegate_test_support::batch::Codec;
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Part, Record, Sizegate, Topic, batch,
};

use crate::external::claim::offload::Folder;

/// The bytes that the encoding adds to a value of 8 KiB to 1 MiB without a key.
const OVERHEAD_BYTES: usize = 11;

fn send(sizegate: &Sizegate, client_id: &str, topic: &Topic, record_bytes: &[usize], codec: Codec) {
    let records = record_bytes
        .iter()
        .map(|bytes| Record::filled(bytes - OVERHEAD_BYTES));
    let mut connection = Connection::open(sizegate.bootstrap());
    connection.client_id = Some(client_id.to_owned());
    connection.produce(
        9,
        -1,
        &[Part::new(topic, batch(records).codec(codec).build())],
    );
}

fn senders(sizegate: &Sizegate, topic: &Topic, more: &str) -> Value {
    let body = sizegate.json(&format!("/api/v1/sizes?topic={}{more}", topic.name));
    let rows = body["senders"].as_array().unwrap().iter();
    rows.map(|row| json!([row["client_id"], row["size_bytes"], row["at_least"]]))
        .collect()
}

#[test]
fn the_size_is_the_records_as_sent_whatever_happens_to_it() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let folder = Folder::new();
    let [plain, refused, diverted, offloaded] =
        ["plain", "refused", "diverted", "offloaded"].map(|stem| kafka.topic(stem, 1, &[]));
    kafka.create_topic(&format!("{}.oversized", diverted.name), 1, 1, &[]);
    let rules = format!(
        "rules:\n- {{name: refusing, topics: [{}], limits: {{record_bytes: 64KiB}}}}\n\
         - {{name: 物流, topics: [{}], limits: {{record_bytes: 64KiB}}, action: divert}}\n",
        refused.name, diverted.name
    );
    let yaml = folder
        .yaml("")
        .replace("rules:\n", &rules)
        .replace("'*'", &offloaded.name);
    let sizegate = Sizegate::start(kafka, &yaml);
    for topic in [&plain, &refused, &diverted, &offloaded] {
        send(&sizegate, "small", topic, &[16_383], Codec::None);
        send(&sizegate, "least", topic, &[16_384], Codec::None);
        send(&sizegate, "shop-7d9f-x2kqp", topic, &[900_000], Codec::None);
        send(&sizegate, "shop-55c1-bqzzt", topic, &[800_000], Codec::None);
        send(
            &sizegate,
            "mixed",
            topic,
            &[100_000, 300_000, 20_000],
            Codec::Zstd,
        );
        let mut expected = vec![
            json!(["shop-7d9f-x2kqp", 900_000, false]),
            json!(["shop-55c1-bqzzt", 800_000, false]),
            json!(["mixed", 300_000, false]),
            json!(["least", 16_384, false]),
        ];
        let mut found = senders(&sizegate, topic, "").as_array().unwrap().clone();
        // Only a sample opens a compressed batch that no limit applies to.
        if topic.name == plain.name {
            found.retain(|row| row[0] != "mixed");
            expected.remove(2);
        }
        assert_eq!(found, expected, "{}", topic.name);
    }
    let metrics = sizegate.metrics();
    for (topic, rule) in [
        (&plain, "limits"),
        (&refused, "refusing"),
        (&diverted, "物流"),
        (&offloaded, "large"),
    ] {
        let of_topic = ("topic", &*topic.name);
        assert_eq!(metrics.sum("topic_rule_info", &[of_topic]), 1.0);
        assert_eq!(
            metrics.sum("topic_rule_info", &[of_topic, ("rule", rule)]),
            1.0
        );
    }
}

#[test]
fn an_unopened_batch_proves_its_average_and_the_lists_of_replicas_are_concatenated() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("senders", 1, &[]);
    let peer = Sizegate::start(kafka, "inspection: {decode: never}");
    let builder = Sizegate::builder(&kafka.bootstrap())
        .env("SIZEGATE__ADMIN__PEERS", &peer.admin().to_string());
    let own = builder.start();
    send(&own, "near", &topic, &[50_000], Codec::None);
    send(&peer, "far", &topic, &[20_000, 180_000], Codec::None);
    send(&peer, "unknown", &topic, &[900_000], Codec::Gzip);
    assert_eq!(
        senders(&own, &topic, "&peers=1"),
        json!([["far", 100_000, true], ["near", 50_000, false]])
    );
    let rows = own.json(&format!("/api/v1/sizes?topic={}&peers=1", topic.name))["senders"].clone();
    assert!(
        rows[0]["replica"].is_string() && rows[0]["replica"] != rows[1]["replica"],
        "{rows}"
    );
}
