//! Tests the manual's procedures for operating the claim check, and their edge cases.

use std::fs;

use serde_json::json;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::command::sizegate;
use sizegate_test_support::stores::all_files_below;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Part, Record, Sizegate, Topic, admin, batch, eventually,
};

use super::{assert_holds, deploy, object_of, read, send, stored, value};
use crate::external::claim::delivery::Replica;
use crate::external::claim::deployment::{
    KEYS, assert_mentions, claim, claim_text, cluster, folder_of, set_modified,
};

fn verified(yaml: &str, topic: &Topic) -> [u64; 2] {
    let counts = &claim(yaml, &["verify", &topic.name], 0)["counts"];
    ["sound", "erased"].map(|kind| counts[kind].as_u64().unwrap())
}

#[test]
fn an_erased_record_stays_erased_when_its_value_is_produced_again() {
    let deployment = deploy();
    for layout in ["day", "content", "event"] {
        let with_layout =
            |yaml: String| yaml.replace("layout: content", &format!("layout: {layout}"));
        let yaml = with_layout(deployment.yaml());
        let topic = deployment.topic(&format!("age-{layout}"), &[]);
        let proxy = Sizegate::start(deployment.kafka, &with_layout(deployment.policy()));
        let mut connection = Connection::open(proxy.bootstrap());
        let parts = [Part::new(&topic, batch([Record::value(value(1))]).build())];
        for erased in 0..2 {
            assert_eq!(connection.produce(9, -1, &parts)[0].code, 0);
            assert_eq!(verified(&yaml, &topic), [1, erased], "{layout}");
            claim(
                &yaml,
                &["erase", &topic.name, "0", &erased.to_string(), "--apply"],
                0,
            );
        }
    }
}

#[test]
fn equal_records_in_two_partitions_have_their_own_objects_in_the_event_layout() {
    let deployment = deploy();
    let with_layout = |yaml: String| yaml.replace("layout: content", "layout: event");
    let topic = deployment.create_topic("-age", 2, &[]);
    let proxy = Sizegate::start(deployment.kafka, &with_layout(deployment.policy()));
    let parts = [0, 1]
        .map(|partition| Part::at(&topic, partition, batch([Record::value(value(1))]).build()));
    Connection::open(proxy.bootstrap()).produce(9, -1, &parts);
    claim(
        &deployment.yaml(),
        &["erase", &topic.name, "0", "0", "--apply"],
        0,
    );
    assert_eq!(verified(&deployment.yaml(), &topic), [1, 1]);
}

#[test]
fn erase_removes_an_interrupted_upload_and_advises_gc_for_a_record_that_is_gone() {
    let deployment = deploy();
    let topic = deployment.topic("age", &[]);
    let yaml = deployment.yaml();
    (1..=2).for_each(|seed| deployment.produce(&topic, "key", seed));
    let object = object_of(&deployment.store, 2);
    fs::copy(&object, format!("{}#1", object.display())).unwrap();
    claim(&yaml, &["erase", &topic.name, "0", "1", "--apply"], 0);
    assert!(
        all_files_below(folder_of(&deployment.store))
            .iter()
            .all(|file| !file.contains('#'))
    );

    admin::delete_records(&deployment.kafka.bootstrap(), &topic.name, 1);
    let advice = claim_text(&yaml, &["erase", &topic.name, "0", "0"], 2).err;
    assert_mentions(&advice, "a record with the same ticket");
    assert_mentions(
        &advice,
        "claim gc --apply` daily, which takes up to five days",
    );
    // Each run starts a minute earlier in the day than the one before it, which is the slowest
    // case.
    let object = object_of(&deployment.store, 1);
    for day in 0..5 {
        claim(&yaml, &["gc", "--apply"], 0);
        assert_eq!(object.exists(), day < 2, "day {day}");
        for key in deployment.store.keys() {
            let path = folder_of(&deployment.store).join(key);
            let written = fs::metadata(&path).unwrap().modified().unwrap();
            set_modified(&path, written - std::time::Duration::from_secs(86_400 - 60));
        }
    }
    assert_holds(&deployment.store, &[], &[]);
}

#[test]
fn verify_shows_when_an_old_key_can_be_removed() {
    let deployment = deploy();
    let topic = deployment.topic("age", &[]);
    let name = "{id: k2, secret: 'another secret of thirty-two bytes'}";
    deployment.produce(&topic, "key", 1);
    let rotated = |yaml: String| yaml.replace("keys: [", &format!("keys: [{name}, "));
    let proxy = Sizegate::start(deployment.kafka, &rotated(deployment.policy()));
    send(&proxy.bootstrap(), &topic, Record::value(value(2)));
    let by_key = || {
        claim(&rotated(deployment.yaml()), &["verify", &topic.name], 0)["counts"]["tickets_by_key"]
            .clone()
    };
    let removed = deployment.yaml().replace(KEYS, &format!("[{name}]"));
    assert_eq!(by_key(), json!({"k1": 1, "k2": 1}));
    let counts = &claim(&removed, &["verify", &topic.name], 1)["counts"];
    assert_eq!([&counts["unknown_key"], &counts["forged"]], [1, 0]);

    admin::delete_records(&deployment.kafka.bootstrap(), &topic.name, 1);
    assert_eq!(by_key(), json!({"k2": 1}));
    assert_eq!(verified(&removed, &topic), [1, 0]);
}

#[test]
fn a_redriven_record_shows_as_resolved_and_is_not_redriven_into_a_compacted_topic() {
    let deployment = deploy();
    let kafka = deployment.kafka;
    let topic = deployment.topic("age", &[]);
    let yaml = deployment.yaml();
    deployment.produce(&topic, "key", 1);
    let fallback = Topic {
        name: format!("{}.claim.missing", topic.name),
        ..topic.clone()
    };
    let record = stored(kafka, &topic, 0)
        .header("x-claim-error", "missing")
        .header("x-original-topic", topic.name.as_str())
        .header("x-original-partition", "0")
        .header("x-original-offset", "0");
    send(&kafka.bootstrap(), &fallback, record);
    for (policy, fate) in [("compact", "not"), ("delete", "ready")] {
        kafka.alter_topic_config(&topic.name, &[("cleanup.policy", Some(policy))]);
        eventually(HANG_TIMEOUT, fate, || {
            (claim(&yaml, &["redrive", &topic.name], 1)[fate] == 1).then_some(())
        });
    }
    assert_mentions(
        &claim_text(&yaml, &["fallback", &topic.name], 1).out,
        "Restore the objects",
    );
    claim(&yaml, &["redrive", &topic.name, "--apply"], 0);
    assert_eq!(
        claim(&yaml, &["fallback", &topic.name], 0)["topics"][0]["records"][0]["redriven"],
        true
    );
}

#[test]
fn a_fallback_record_whose_redrive_may_be_deleted_is_sent_only_on_request() {
    let deployment = deploy();
    let kafka = deployment.kafka;
    let topic = deployment.topic("age", &[]);
    let yaml = deployment.yaml();
    let name = topic.name.as_str();
    deployment.produce(&topic, "key", 1);
    let fallback = Topic {
        name: format!("{name}.claim.missing"),
        ..topic.clone()
    };
    let record = stored(kafka, &topic, 0)
        .header("x-claim-error", "missing")
        .header("x-original-topic", name)
        .header("x-original-topic-id", topic.id.to_string())
        .header("x-original-partition", "0")
        .header("x-original-offset", "0");
    let parts = [Part::new(
        &fallback,
        batch([record]).base_timestamp(1_600_000_000_000).build(),
    )];
    assert_eq!(
        Connection::open(kafka.bootstrap()).produce(9, -1, &parts)[0].code,
        0
    );
    // Once the original record is deleted, `redrive` cannot tell whether it belonged to an aborted
    // transaction.
    admin::delete_records(&kafka.bootstrap(), name, 1);
    assert_eq!(
        claim(&yaml, &["redrive", name, "--apply"], 1)["records"][0]["withheld"],
        "unknown_outcome"
    );
    assert_eq!(
        claim(
            &yaml,
            &["redrive", name, "--apply", "--include-uncertain"],
            0
        )["back"],
        1
    );

    admin::delete_records(&kafka.bootstrap(), name, 2);
    for command in [&["fallback", name][..], &["redrive", name, "--apply"]] {
        let text = claim_text(&yaml, command, 1).out;
        assert_mentions(&text, "withheld: 1 record: uncertain");
        assert_mentions(&text, "--include-uncertain");
        for (since, code) in [("2020-09-13T12:26:40Z", 1), ("2020-09-13T12:26:40.001Z", 0)] {
            claim(&yaml, &[command, &["--since", since]].concat(), code);
        }
    }
    assert_eq!(kafka.latest_offset(name, 0), 2);
    for back in [1, 0] {
        assert_eq!(
            claim(
                &yaml,
                &["redrive", name, "--apply", "--include-uncertain"],
                0
            )["back"],
            back
        );
    }
    claim(&yaml, &["fallback", name], 0);
}

#[test]
fn a_compacted_topic_gets_no_expiring_ticket_and_its_old_ones_are_reported() {
    let deployment = deploy();
    let compacted = deployment.topic("age", &[("cleanup.policy", "compact")]);
    deployment.produce(&compacted, "key", 1);
    assert_holds(&deployment.reference, &[1], &[]);

    let changed = deployment.topic("age2", &[]);
    deployment.produce(&changed, "key", 2);
    deployment
        .kafka
        .alter_topic_config(&changed.name, &[("cleanup.policy", Some("compact"))]);
    let by_reference = deployment.policy().replace(
        "action: offload}",
        "action: offload, offload: {lifetime: reference}}",
    );
    let proxy = Sizegate::start(deployment.kafka, &by_reference);
    proxy.log_line(&["can outlive their objects", &changed.name]);
    eventually(HANG_TIMEOUT, "the page lists the topic", || {
        (proxy.json("/api/v1/claims")["short_retention_topics"] == json!([changed.name]))
            .then_some(())
    });
}

#[test]
fn a_copy_that_loses_its_trust_stays_inspected_after_a_restart() {
    let deployment = deploy();
    let kafka = deployment.kafka;
    let topic = deployment.topic("age", &[]);
    let copy = deployment.topic("copy", &[]);
    deployment.produce(&topic, "key", 1);
    send(&kafka.bootstrap(), &copy, stored(kafka, &topic, 0));
    let trust = format!(
        "  trusted_origins: [{{topics: [{}], copied_to: {}}}]\n",
        topic.name, copy.name
    );
    let mut replica = Replica::start(kafka, &(deployment.policy() + &trust));
    assert!(read(&replica.bootstrap(), &copy, 0)[0].1.value == Some(value(1)));
    eventually(HANG_TIMEOUT, "the copy's marker", || {
        all_files_below(folder_of(&deployment.store))
            .iter()
            .any(|file| file.contains(&copy.name))
            .then_some(())
    });
    replica.replace(&deployment.policy());
    eventually(HANG_TIMEOUT, "the ticket is marked", || {
        let headers = read(&replica.bootstrap(), &copy, 0).remove(0).1.headers;
        headers
            .iter()
            .any(|(name, _)| name == "x-claim-error")
            .then_some(())
    });
    assert!(replica.metrics().sum("claim_forged_total", &[]) > 0.0);
}

#[test]
fn the_advice_to_give_tickets_to_one_consumer_works() {
    let deployment = deploy();
    let topic = deployment.topic("age", &[]);
    deployment.produce(&topic, "key", 1);
    let policy = |first: &str, second: &str| {
        let name = &topic.name;
        let stores = deployment.claim_check();
        format!(
            "rules:\n- {{name: a, topics: [{name}], clients: {{client_ids: [browser]}}, action: offload, offload: {{redeem: {first}}}}}\n\
             - {{name: b, topics: [{name}], action: offload, offload: {{redeem: {second}}}}}\n{stores}"
        )
    };
    let check = |policy: &str| {
        crate::check::unwrapped(&sizegate(&["check"], &(cluster(deployment.kafka) + policy)).out)
    };
    let checked = check(&policy("false", "true"));
    assert!(
        checked.contains("redeem: {except:") && !checked.contains("all consumers"),
        "{checked}"
    );

    let own_id = Connection::open(deployment.kafka.bootstrap())
        .client_id
        .unwrap();
    for (excepted, is_redeemed) in [("browser", true), (&*own_id, false)] {
        let redeem = format!("{{except: {{client_ids: [{excepted}]}}}}");
        assert!(!check(&policy(&redeem, &redeem)).contains("selects only producers"));
        let proxy = Sizegate::start(deployment.kafka, &policy(&redeem, &redeem));
        assert_eq!(
            read(&proxy.bootstrap(), &topic, 0)[0].1.value == Some(value(1)),
            is_redeemed
        );
    }
}

#[test]
fn a_refusal_under_an_offloading_rule_names_the_real_cause() {
    let deployment = deploy();
    let topic = deployment.topic("age", &[]);
    let memory = "memory: {limit: 128MiB}\n";
    let proxy = Sizegate::start(deployment.kafka, &(deployment.policy() + memory));
    let mut connection = Connection::open(proxy.bootstrap());
    let mut send = |record, codec| {
        connection
            .produce(
                9,
                -1,
                &[Part::new(&topic, batch([record]).codec(codec).build())],
            )
            .remove(0)
    };
    assert_mentions(
        &send(Record::filled(8_000_000), Codec::Zstd).text.unwrap(),
        "Send it uncompressed",
    );
    assert_eq!(send(Record::filled(8_000_000), Codec::None).code, 0);
    assert_mentions(
        &send(Record::filled(10).key(value(1)), Codec::None)
            .text
            .unwrap(),
        "because of its key",
    );
    let arguments = [
        "explain",
        &topic.name,
        "--value-bytes",
        "8000000",
        "--compressed-bytes",
        "1000",
    ];
    assert_mentions(
        &sizegate(&arguments, &(deployment.yaml() + memory)).out,
        "memory.limit",
    );
}
