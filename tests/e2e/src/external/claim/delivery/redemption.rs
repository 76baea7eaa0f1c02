//! Tests that tickets are redeemed even after their rule is changed or removed, and that producers
//! cannot forge them.

use std::fs;

use serde_json::json;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::store_link::Condition;
use sizegate_test_support::stores::{Bucket, Server, Store};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, Record, admin,
    batch, command, eventually,
};

use super::{
    Replica, SECRET, assert_held, claim_check, decode, fetch, offloading, produce, read,
    records_of, rule, values,
};
use crate::external::claim::deployment::{assert_mentions, claim, claim_text, cluster};
use crate::external::claim::redeem::{Ask, seen, sha256};

#[test]
fn tickets_are_redeemed_after_their_rule_is_changed_or_removed() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let mut proxy = Replica::start(kafka, &offloading(&store.yaml()));
    let sent = produce(&proxy, &topic, 0, &values(3, 100_000));
    let section = claim_check(&store.yaml());
    for rules in [
        rule("claims*", "observe"),
        rule("claims*", "reject"),
        rule("claims*", "redeem"),
        rule("elsewhere", "offload"),
        String::new(),
    ] {
        proxy.reload(&format!("{section}{rules}"));
        assert_eq!(read(&proxy, &topic, 3), sent, "{rules}");
    }
    proxy.replace(&section);
    let consumer = Program::java("Originals", LATEST_KAFKA).arg("records", 3);
    let consumer = consumer.arg("bootstrap", proxy.bootstrap());
    let output = consumer.arg("topic", &topic.name).run();
    assert!(seen(&output.lines).into_iter().eq(sent));

    proxy.reload("{}");
    proxy.log_line(&["level=error", "claim_check was removed", &topic.name]);
}

#[test]
fn action_redeem_stops_offloading_and_keeps_the_redeem_setting() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let mut proxy = Replica::start(kafka, &offloading(&store.yaml()));
    let sent = produce(&proxy, &topic, 0, &values(1, 100_000));
    let redeeming = claim_check(&store.yaml()) + &rule("claims*", "redeem");
    proxy.reload(&redeeming);
    let mut connection = Connection::open(proxy.bootstrap());
    let large = Part::new(&topic, batch([Record::filled(100_000)]).build());
    assert_eq!(connection.produce(9, -1, &[large])[0].code, 10);
    assert_eq!(store.keys().len(), 1);
    assert_eq!(read(&proxy, &topic, 1), sent);

    proxy.reload(&format!("{redeeming}  offload: {{redeem: false}}\n"));
    let (received, _) = fetch(&mut connection, &topic, 0);
    assert!(received[0].headers.keys().eq(["x-claim-check"]));
}

#[test]
fn a_replica_without_the_rule_redeems_the_first_ticket_of_a_waiting_fetch() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    for store in [Store::folder(), Store::bucket(Server::S3sFs)] {
        let topic = kafka.topic("claims", 1, &[]);
        // Put an object into the store first. If the store were empty, a replica without a rule
        // would inspect every topic, and the test would prove nothing.
        let mut writer = Replica::start(kafka, &offloading(&store.yaml()));
        produce(
            &writer,
            &kafka.topic("claims", 1, &[]),
            0,
            &values(1, 100_000),
        );
        writer.replace(&claim_check(&store.yaml()));
        let other = Replica::start(kafka, &claim_check(&store.yaml()));
        let waiting = [&writer, &other].map(|proxy| {
            let mut connection = Connection::open(proxy.bootstrap());
            let request = Ask::at(12, 0).request(&topic).with_max_wait_ms(100_000);
            connection.send(&request, 12);
            connection
        });
        writer.reload(&offloading(&store.yaml()));
        let sent = produce(&writer, &topic, 0, &values(1, 100_000));
        for mut connection in waiting {
            let (_, response) = connection.receive(12);
            let (mut received, _) = decode(records_of(&response).remove(0), 0);
            // On a busy machine, the value may arrive too late for this response.
            while received.is_empty() {
                (received, _) = fetch(&mut connection, &topic, 0);
            }
            assert_eq!(received[0].sha256, sent[&0]);
        }
    }
}

#[test]
fn a_topic_whose_marker_has_expired_is_still_redeemed_and_gets_a_new_one() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let mut proxy = Replica::start(kafka, &offloading(&store.yaml()));
    let sent = produce(&proxy, &topic, 0, &values(1, 100_000));
    let Store::Folder(folder) = &store else {
        unreachable!()
    };
    let object = folder.join(&store.keys()[0]);
    let marker = object.ancestors().nth(2).unwrap().join("=topic");
    proxy.stop_with_signal("KILL");
    fs::remove_file(&marker).unwrap();
    proxy.write(&claim_check(&store.yaml()));
    proxy.restart();
    assert_eq!(read(&proxy, &topic, 1), sent);
    eventually(HANG_TIMEOUT, "a new marker", || {
        marker.exists().then_some(())
    });
}

#[test]
fn a_replica_that_cannot_list_the_store_holds_tickets_and_serves_other_topics() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let bucket = Bucket::new(Server::S3sFs);
    let (link, store) = bucket.behind_link();
    let topic = kafka.topic("claims", 1, &[]);
    let ordinary = kafka.topic("plain", 1, &[]);
    let writer = Replica::start(kafka, &offloading(&bucket.yaml()));
    let mut connection = Connection::open(writer.bootstrap());
    let large = values(1, 100_000).remove(0);
    for (topic, value) in [(&topic, large.clone()), (&ordinary, b"small".to_vec())] {
        let part = Part::new(
            topic,
            batch([Record::value(value)]).codec(Codec::Lz4).build(),
        );
        assert_eq!(connection.produce(9, -1, &[part])[0].code, 0);
    }
    link.set(Condition::Stalled);
    let reader = Replica::start(kafka, &claim_check(&store));
    // Fetch both topics in one request. The response must contain the ordinary record and omit the
    // ticket.
    let mut both = Ask::at(12, 0).request(&topic);
    both.topics.extend(Ask::at(12, 0).request(&ordinary).topics);
    let mut connection = Connection::open(reader.bootstrap());
    let records = eventually(HANG_TIMEOUT, "the ordinary record", || {
        let records = records_of(&connection.ask(&both, 12));
        assert_eq!(records[0], "");
        (!records[1].is_empty()).then_some(records)
    });
    assert_eq!(decode(records[1].clone(), 0).0[0].sha256, sha256(b"small"));
    let labels = format!("claim_forged_total{{topic=\"{}\"", ordinary.name);
    assert!(!reader.get("/metrics").1.contains(&labels));

    link.set(Condition::Up);
    assert_eq!(read(&reader, &topic, 1)[&0], sha256(&large));
}

#[test]
fn a_changed_or_removed_key_holds_its_tickets_until_it_is_restored() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let original = offloading(&store.yaml());
    let mut proxy = Replica::start(kafka, &original);
    let sent = produce(&proxy, &topic, 0, &values(1, 100_000));
    for (changed, code, warning) in [
        (
            original.replace("yes", "no!"),
            "wrong_mac",
            "another secret",
        ),
        (
            original.replace("id: k1", "id: k2"),
            "unknown_key",
            "no longer",
        ),
    ] {
        proxy.replace(&changed);
        proxy.log_line(&["level=error", "k1", warning]);
        assert_held(&proxy, &topic, &[code]);
        proxy.reload(&original);
        assert_eq!(read(&proxy, &topic, 1), sent);
    }
}

#[test]
fn the_tickets_of_both_secrets_are_redeemed_after_following_the_log_about_an_overwritten_key() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let original = offloading(&store.yaml());
    let mut proxy = Replica::start(kafka, &original);
    let mut sent = produce(&proxy, &topic, 0, &values(2, 100_000));
    proxy.replace(&original.replace("yes", "no!"));
    sent.extend(produce(&proxy, &topic, 0, &values(3, 110_000)));
    let advice = "its original secret is restored and its other secret is added with a new id";
    proxy.log_line(&["level=error", "k1", advice]);

    let added = format!(
        "'}}, {{id: k2, secret: '{}'}}]",
        SECRET.replace("yes", "no!")
    );
    let both = original.replacen("'}]", &added, 1);
    proxy.replace(&both);
    assert_eq!(read(&proxy, &topic, 5), sent);
    let yaml = cluster(kafka) + &both;
    let counts = claim(&yaml, &["verify", &topic.name], 0)["counts"].take();
    assert_eq!(counts["tickets_by_key"], json!({"k1": 5}));
    assert_eq!(counts["tickets_by_other_key"], json!({"k2": 3}));
    let listed = claim_text(&yaml, &["verify", &topic.name], 0).out;
    assert_mentions(&listed, "Key \"k1\" is needed for 5 tickets");
    assert_mentions(&listed, "Key \"k2\" is needed for 3 tickets");
    let checked = command::sizegate(&["check", "--cluster"], &yaml).out;
    assert!(!checked.contains("claim_key_"), "{checked}");

    // The key id that the tickets' headers name must stay configured. The same secret under another
    // id is not enough.
    let counts = claim(
        &yaml.replace("id: k1", "id: k3"),
        &["verify", &topic.name],
        1,
    )["counts"]
        .take();
    assert_eq!(counts["unknown_key"], 5);
}

#[test]
fn a_secret_is_the_same_from_a_file_and_with_a_trailing_newline() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let with_secret =
        |secret: &str| offloading(&store.yaml()).replace(&format!("secret: '{SECRET}'"), secret);
    let mut proxy = Replica::start(kafka, &with_secret(&format!("secret: \"{SECRET}\\n\"")));
    let sent = produce(&proxy, &topic, 0, &values(1, 100_000));
    let file = proxy.dir.join("secret");
    for content in [format!("{SECRET}\n"), format!("\u{feff}{SECRET}\r\n")] {
        fs::write(&file, content).unwrap();
        proxy.reload(&with_secret(&format!("secret_file: {}", file.display())));
        assert_eq!(read(&proxy, &topic, 1), sent);
    }
}

#[test]
fn tickets_are_signed_for_the_new_id_after_the_cluster_is_rebuilt() {
    let mut kafka = Kafka::start(LATEST_KAFKA, KafkaOptions::default().apart([1]));
    let store = Store::folder();
    let topic = kafka.create_topic("claims", 1, 1, &[]);
    let mut proxy = Replica::start(&kafka, &offloading(&store.yaml()));
    produce(&proxy, &topic, 0, &values(1, 100_000));
    kafka.rebuild();
    let topic = kafka.create_topic("claims", 1, 1, &[]);
    let sent = produce(&proxy, &topic, 0, &values(1, 200_000));
    proxy.replace(&offloading(&store.yaml()));
    assert_eq!(read(&proxy, &topic, 1), sent);
}

#[test]
fn a_made_up_ticket_header_is_refused_on_every_redeemed_topic() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let topic = kafka.topic("claims", 1, &[]);
    let ordinary = kafka.topic("plain", 1, &[]);
    let mut proxy = Replica::start(kafka, &offloading(&store.yaml()));
    produce(&proxy, &topic, 0, &values(1, 100_000));
    let stored = admin::fetch_stored(&kafka.bootstrap(), &topic.name, 0, 1 << 20);
    let stored = sizegate_test_support::fixtures::tickets::values(&stored).remove(0);
    let forged = Record::value(stored).header("x-claim-check", "1;k9;AAAAAAAAAAAAAAAAAAAAAA");
    let section = claim_check(&store.yaml());
    let mut refusals = 0;
    for rules in [
        rule("claims*", "offload"),
        rule("claims*", "redeem"),
        String::new(),
    ] {
        proxy.reload(&format!("{section}{rules}"));
        let mut connection = Connection::open(proxy.bootstrap());
        let mut send = |topic, records: Vec<Record>, codec| {
            let part = Part::new(topic, batch(records).codec(codec).build());
            connection.produce(9, -1, &[part]).remove(0)
        };
        // The zstd batch is too large to be searched for ticket headers on the session's own
        // thread.
        for (codec, padding) in [(Codec::None, 1), (Codec::Zstd, 10), (Codec::Lz4, 1)] {
            let mut records = vec![Record::filled(60_000); padding];
            records.push(Record::value(
                "the words x-claim-check are allowed in a value",
            ));
            assert_eq!(send(&topic, records.clone(), codec).code, 0);
            records.push(forged.clone());
            let refused = send(&topic, records.clone(), codec);
            assert_eq!(refused.code, 87, "{codec} {rules}");
            assert!(refused.text.unwrap().contains("remove the header"));
            assert_eq!(send(&ordinary, records, codec).code, 0);
            refusals += 1;
        }
    }
    assert_eq!(
        proxy.count("claim_forged_total", &topic),
        f64::from(refusals)
    );
    let listed = proxy.json("/api/v1/refusals").to_string();
    assert!(
        listed.contains(&topic.name) && listed.contains("x-claim-check"),
        "{listed}"
    );
    let end = kafka.latest_offset(&topic.name, 0) as usize;
    assert_eq!(read(&proxy, &topic, end).len(), end);
}

#[test]
fn a_ticket_planted_before_the_rule_does_not_block_the_partition() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let source = kafka.topic("claims", 1, &[]);
    let topic = kafka.topic("later", 1, &[]);
    let mut proxy = Replica::start(kafka, &offloading(&store.yaml()));
    produce(&proxy, &source, 0, &values(1, 100_000));
    let stored = admin::fetch_stored(&kafka.bootstrap(), &source.name, 0, 1 << 20);
    let ticket =
        String::from_utf8(sizegate_test_support::fixtures::tickets::values(&stored)[0].to_vec())
            .unwrap();
    let planted = [ticket.replace(&source.name, &topic.name), ticket]
        .map(|ticket| Record::value(ticket).header("x-claim-check", "1;k9;AAAAAAAAAAAAAAAAAAAAAA"));
    let part = Part::new(&topic, batch(planted).build());
    assert_eq!(
        Connection::open(proxy.bootstrap()).produce(9, -1, &[part])[0].code,
        0
    );

    proxy.reload(&(claim_check(&store.yaml()) + &rule("later*", "offload")));
    let mut connection = Connection::open(proxy.bootstrap());
    let received = eventually(HANG_TIMEOUT, "both records", || {
        Some(fetch(&mut connection, &topic, 0).0).filter(|received| received.len() == 2)
    });
    for record in received {
        assert_eq!(record.headers["x-claim-error"], "unverified");
    }
    proxy.log_line(&["level=warn", "x-claim-error", &topic.name]);
    assert!(proxy.count("claim_forged_total", &topic) >= 2.0);
}
