//! Tests that `gc` and `orphans` treat an object as unreferenced only after reading every topic
//! that could refer to it.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use sizegate_test_support::admin::{TopicAcl, delete_records};
use sizegate_test_support::command::CommandOutput;
use sizegate_test_support::fixtures::secured::secured_kafka;
use sizegate_test_support::kafka::ACL_TEST_USER;
use sizegate_test_support::stores::{Server, Store};
use sizegate_test_support::{Record, Topic};

use super::{deploy, deploy_on, gateway, rule, send};
use crate::external::claim::deployment::{Deployment, WEEK, cluster_at, folder_of};

/// `AclOperation.READ`, which implies DESCRIBE.
const READ: i8 = 3;
/// `AclOperation.DESCRIBE`
const DESCRIBE: i8 = 8;

#[track_caller]
fn assert_stops(ran: &CommandOutput, cause: &str) {
    assert_eq!(ran.code, 2, "{ran:?}");
    assert!(ran.err.contains(cause), "no `{cause}` in {ran:?}");
}

/// Creates an old object whose only remaining ticket is in the topic `holder`. The function `copy`
/// transforms the ticket's text before it is written there.
fn move_ticket(deployment: &Deployment, holder: &Topic, copy: impl Fn(String) -> String) {
    let offset = deployment
        .kafka
        .latest_offset(&deployment.main_topic().name, 0);
    deployment.offload(offset as u64);
    let broker = deployment.kafka.bootstrap();
    send(
        &broker,
        holder,
        Record::value(copy(deployment.ticket(offset))),
    );
    delete_records(&broker, &deployment.main_topic().name, offset + 1);
    deployment.age_by_days(3);
}

#[test]
fn tickets_protect_their_objects_when_the_store_has_another_address() {
    let deployment = deploy(Store::folder());
    deployment.offload(1);
    deployment.offload(2);
    let elsewhere = tempfile::tempdir().unwrap();
    let mount = elsewhere.path().join("claims");
    std::os::unix::fs::symlink(folder_of(&deployment.store), &mount).unwrap();
    let moved = deployment.with_store(&format!("  store: file://{}\n", mount.display()));
    let theirs = format!(
        "refer to the store file://{}",
        folder_of(&deployment.store).display()
    );
    for _ in 0..2 {
        deployment.age_by_days(3);
        assert_stops(&moved.claim(&["gc", "--apply"]), &theirs);
        assert_eq!(deployment.objects(), 2);
    }
    assert_stops(&moved.claim(&["orphans"]), &theirs);

    // Without the proxy's key, the tickets cannot be verified, but they still protect their
    // objects.
    let keyless = moved.with_keys("[{id: other, secret: 'another secret of thirty-two bytes'}]");
    let ran = keyless.claim(&["gc", "--apply", "--output", "json"]);
    assert_eq!(ran.json()["topics"][0]["with_ticket"], 2, "{ran:?}");
    assert_eq!(deployment.objects(), 2);
}

#[test]
fn a_forged_ticket_with_another_address_does_not_stop_gc() {
    let deployment = deploy(Store::folder());
    deployment.offload(1);
    let forged = deployment.ticket(0).replace("file://", "s3://other");
    let forged = Record::value(forged).header("x-claim-check", "1;k1;AAAAAAAAAAAAAAAAAAAAAA");
    send(
        &deployment.kafka.bootstrap(),
        deployment.main_topic(),
        forged,
    );
    let ran = deployment.claim(&["gc", "--apply"]);
    assert_eq!(ran.code, 0, "{ran:?}");
}

#[test]
fn a_misspelt_topic_stops_gc_and_orphans() {
    let deployment = deploy(Store::folder());
    let copy = deployment.sibling("-copy");
    move_ticket(&deployment, &copy, |ticket| ticket);
    let typo = format!("{}y", copy.name);
    let cause = format!("there is no topic {typo}");
    for command in [
        &["gc", "--apply"][..],
        &["gc", "--apply", "--gone-topics"],
        &["orphans"],
    ] {
        assert_stops(
            &deployment.claim(&[command, &["--also", &typo]].concat()),
            &cause,
        );
        assert_stops(&deployment.claim(&[command, &[&typo]].concat()), &cause);
    }
    let ran = deployment.claim(&["gc", "--apply", "--also", &copy.name, "--output", "json"]);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(
        ran.json()["tickets_read_from"],
        serde_json::json!([deployment.main_topic().name, copy.name])
    );
    assert_eq!(deployment.objects(), 1);
    assert_eq!(deployment.claim(&["gc", "--apply"]).code, 0);
    assert_eq!(deployment.objects(), 0);
}

#[test]
fn a_ticket_protects_its_object_in_any_form() {
    let deployment = deploy(Store::folder());
    let dead_letters = deployment.sibling("-dlt");
    move_ticket(&deployment, &dead_letters, |ticket| {
        ticket.replace("\"v\":1", "\"v\":2")
    });
    move_ticket(&deployment, &dead_letters, |ticket| {
        ticket.replace('/', "\\/")
    });
    move_ticket(&deployment, &dead_letters, |ticket| {
        serde_json::json!({"error": "failed", "payload": ticket}).to_string()
    });
    assert_eq!(deployment.claim(&["gc", "--apply"]).code, 0);
    assert_eq!(deployment.objects(), 3);
}

#[test]
fn side_topics_protect_objects_after_the_rule_or_the_topic_is_gone() {
    let deployment = deploy(Store::folder());
    let name = deployment.main_topic().name.as_str();
    for suffix in [".claim.missing", "-retry-0", "-dlt"] {
        move_ticket(&deployment, &deployment.sibling(suffix), |ticket| ticket);
    }
    // Add an unreferenced object before each run, to prove that the run collects garbage.
    let add_garbage = || {
        let key = deployment
            .store
            .keys()
            .into_iter()
            .find(|key| key.contains("/dt=") && !key.contains("/trash/"));
        let key = key.unwrap();
        deployment.store.put(
            &format!("{}{}", &key[..key.len() - 64], "0".repeat(64)),
            "garbage",
        );
        deployment.age_by_days(3);
    };
    let collects = |variant: &Deployment, words: &[&str]| {
        add_garbage();
        let orphans = variant.claim(&["orphans", "--output", "json"]).json();
        assert_eq!(orphans["topics"][0]["with_ticket"], 3, "{orphans:#}");
        let ran = variant.claim(&[&["gc", "--apply"], words].concat());
        assert_eq!((ran.code, deployment.objects()), (0, 3), "{ran:?}");
    };
    let without_rule = deployment.with_rules("");
    collects(&without_rule, &[name]);
    collects(&deployment.with_rules(&rule(name, "action: redeem")), &[]);
    let mut renamed = without_rule.clone();
    renamed.options += "  fallback: {topic: lost-claims}\n";
    collects(&renamed, &[name]);
    deployment.kafka.delete_topic(name);
    let ran = without_rule.claim(&["gc", name]);
    assert!(ran.err.contains("add --gone-topics"), "{ran:?}");
    collects(&without_rule, &["--gone-topics"]);
}

#[test]
fn gc_does_not_treat_a_topic_hidden_by_acls_as_deleted() {
    let kafka = secured_kafka();
    let deployment = deploy_on(kafka, Store::folder(), 1, &WEEK);
    let name = &deployment.main_topic().name;
    let dead_letters = deployment.sibling("-dlt");
    deployment.offload(100);
    move_ticket(&deployment, &dead_letters, |ticket| ticket);
    let other = kafka.topic("tools-other", 1, &WEEK);
    let (user, password) = ACL_TEST_USER;
    let principal = format!("User:{user}");
    let acl = |topic: &str, operation: i8, allows: bool| {
        TopicAcl {
            principal: &principal,
            topic,
            operation,
            allows,
        }
        .create(&kafka.bootstrap());
    };
    let restricted = Deployment {
        cluster: format!(
            "cluster: {{bootstrap_servers: ['{}'], admin: {{sasl: {{mechanism: SCRAM-SHA-256, username: {user}, password: {password}}}}}}}\n",
            kafka.sasl_bootstrap()
        ),
        ..deployment.with_rules(&rule(&other.name, "action: offload"))
    };
    acl(&other.name, READ, true);
    acl(&format!("{}.claim.missing", other.name), DESCRIBE, true);
    let stops_for = |variant: &Deployment, hidden: &str| {
        let cause = format!("sizegate: topic {hidden} may hold tickets");
        let ran = variant.claim(&["gc", "--gone-topics", "--apply"]);
        assert_eq!(deployment.objects(), 2, "{ran:?}");
        assert!(ran.err.starts_with(&cause), "{ran:?}");
        assert_stops(&ran, "kafka-acls.sh");
        assert_stops(
            &variant.claim(&["orphans"]),
            &format!("topic {hidden} may hold"),
        );
    };
    stops_for(&restricted, name);

    // With `redeem: false`, consumers receive tickets and may copy them to the dead-letter topic.
    // The ACLs hide that topic from `gc`, so `gc` must stop.
    acl(name, READ, true);
    acl(&format!("{name}.claim.missing"), DESCRIBE, true);
    let copies = restricted.with_rules(&rule(name, "action: offload, offload: {redeem: false}"));
    let ran = copies.claim(&["verify", name]);
    assert_eq!(ran.code, 0, "{ran:?}");
    let declared = format!(
        "{}\nfamilies: {{detect: false, members: [{{main: {name}, dead_letter: ['{{main}}-dl?']}}]}}",
        copies.rules
    );
    for variant in [&copies, &copies.with_rules(&declared)] {
        let ran = variant.claim(&["gc", "--apply"]);
        assert_stops(&ran, "retry and dead-letter topics may hold tickets");
        assert_eq!(deployment.objects(), 2);
    }
    let exact = copies.with_rules(&declared.replace("dl?", "dlt"));
    stops_for(&exact, &dead_letters.name);

    acl(&dead_letters.name, READ, true);
    acl(
        &format!("{}.claim.missing", dead_letters.name),
        DESCRIBE,
        true,
    );
    let ran = exact.json(&["gc", "--apply"], 0);
    // `gc` collects the first object, because the record with its ticket was deleted.
    assert_eq!(deployment.objects(), 1, "{ran:?}");
}

#[test]
fn an_unexpectedly_empty_store_stops_gc_and_orphans() {
    let deployment = deploy(Store::folder());
    deployment.offload(1);
    let unmounted = Store::folder();
    let variant = deployment.with_store(&unmounted.yaml());
    for command in [
        &["gc", "--apply"][..],
        &["gc", "--restore"],
        &["gc", &deployment.main_topic().name],
        &["orphans"],
    ] {
        assert_stops(&variant.claim(command), "is empty");
    }
}

#[test]
fn reading_through_a_proxy_that_redeems_deletes_nothing() {
    let deployment = deploy(Store::folder());
    deployment.offload(1);
    deployment.age_by_days(3);
    let through = Deployment {
        cluster: cluster_at(&deployment.proxy().bootstrap()),
        ..deployment.clone()
    };
    let ran = through.claim(&["gc", "--apply"]);
    assert_eq!((ran.code, deployment.objects()), (0, 1), "{ran:?}");
    let ran = through.claim(&["verify", &deployment.main_topic().name, "--output", "json"]);
    assert_eq!(ran.json()["counts"]["tickets"], 1, "{ran:?}");
}

/// A proxy built from commit 615bc8d redeems tickets even for `claim gc`. Through such a proxy,
/// `gc` sees large values but no tickets. This test simulates that with a topic that has a large
/// value and no ticket.
#[test]
fn a_topic_with_objects_and_large_values_but_no_ticket_deletes_nothing() {
    let deployment = deploy(Store::folder());
    deployment.offload(1);
    let broker = deployment.kafka.bootstrap();
    send(&broker, deployment.main_topic(), Record::random(200_000, 1));
    delete_records(&broker, &deployment.main_topic().name, 1);
    deployment.age_by_days(3);
    let ran = deployment.claim(&["gc", "--apply"]);
    assert_stops(&ran, "use the brokers' addresses instead");
    assert_eq!(deployment.objects(), 1);
}

#[test]
fn a_listing_resumes_after_a_failed_page_and_markers_are_not_objects() {
    let deployment = deploy(Store::bucket(Server::Moto));
    (0..5).for_each(|seed| deployment.offload(seed));
    let pages = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&pages);
    let flaky = gateway::before(&deployment.store.yaml(), move |head| {
        let is_later_page = head.contains("continuation-token=") && !head.contains("delimiter=");
        (is_later_page && counted.fetch_add(1, Relaxed) == 0).then_some((503, "SlowDown"))
    });
    for command in ["gc", "orphans"] {
        pages.store(0, Relaxed);
        let ran = deployment
            .with_store(&flaky)
            .claim(&[command, "--output", "json"]);
        assert_eq!(ran.code, 0, "{ran:?}");
        assert!(pages.load(Relaxed) > 0);
        let found = ran.json();
        assert_eq!(found["topics"].as_array().unwrap().len(), 1, "{found:#}");
        let of = &found["topics"][0];
        assert_eq!(
            (&of["objects"], &of["with_ticket"]),
            (&5.into(), &5.into()),
            "{found:#}"
        );
        assert_eq!(found["foreign_objects"].as_u64().unwrap_or(0), 0);
    }
}

#[test]
fn an_unrecognised_response_to_a_listing_stops_gc() {
    let deployment = deploy(Store::bucket(Server::Moto));
    deployment.offload(1);
    for (status, reason) in [(200, "is empty"), (404, "object store error")] {
        let broken = gateway::before(&deployment.store.yaml(), move |_| {
            Some((status, "page not found"))
        });
        for command in [&["gc", "--apply"][..], &["orphans"]] {
            assert_stops(&deployment.with_store(&broken).claim(command), reason);
        }
    }
}
