//! Tests tickets in a topic or cluster other than the one that they were issued for.

use std::fs;
use std::sync::Arc;
use std::time::SystemTime;

use sizegate_test_support::stores::Store;
use sizegate_test_support::{Kafka, LATEST_KAFKA, Record};
use sizegate_ticket::{
    ContentType, Digest, Issuer, KeyLayout, Keys, Namespace, ObjectForm, SigningKey,
};

use super::{StoredTicket, first_from, folder_of, send, wait_for_listings};
use crate::external::claim::delivery::{
    Replica, assert_held, claim_check, offloading, produce, read, values,
};
use crate::external::claim::redeem::sha256;

const INVALID_RECORD: i16 = 87;
const EAST_SECRET: &str = "the secret of the cluster in the east";

#[test]
fn a_ticket_is_valid_in_its_dead_letter_topic_only_if_the_family_trusts_it() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let main = kafka.topic("claims", 1, &[]);
    let other = kafka.topic("claims", 1, &[]);
    let dead_letters = kafka.create_topic(&format!("{}.dlq", main.name), 1, 1, &[]);
    let detected = offloading(&store.yaml()) + "families:\n  detect: true\n";
    let declared = |trust| {
        let main = &main.name;
        format!(
            "{detected}  members: [{{main: {main}, dead_letter: ['{{main}}.dlq'], trust_tickets: {trust}}}]\n"
        )
    };
    let mut proxy = Replica::start(kafka, &detected);
    let values = values(3, 100_000);
    produce(&proxy, &main, 0, &values[..1]);
    produce(&proxy, &other, 0, &values[1..2]);
    let ticket = |topic, offset| StoredTicket::at(kafka, topic, offset).record();
    let with_large_value = vec![ticket(&main, 0), Record::value(values[2].clone())];
    for config in [detected.clone(), declared(false)] {
        proxy.reload(&config);
        let (code, text) = send(proxy.bootstrap(), &dead_letters, with_large_value.clone());
        assert!(
            code == INVALID_RECORD && text.contains("trust_tickets"),
            "{code} {text}"
        );
    }

    proxy.reload(&declared(true));
    assert_eq!(
        send(proxy.bootstrap(), &dead_letters, with_large_value).0,
        0
    );
    assert_eq!(
        send(proxy.bootstrap(), &dead_letters, vec![ticket(&main, 0)]).0,
        0
    );
    let received: Vec<String> = read(&proxy, &dead_letters, 3).into_values().collect();
    assert_eq!(received, [0, 2, 0].map(|at| sha256(&values[at])));
    for (topic, record) in [
        (&dead_letters, ticket(&other, 0)),
        (&main, ticket(&dead_letters, 1)),
        (&other, ticket(&main, 0)),
    ] {
        assert_eq!(
            send(proxy.bootstrap(), topic, vec![record]).0,
            INVALID_RECORD
        );
    }
}

/// Stores a value and issues its ticket, as a proxy in front of the cluster `east` would.
fn issue_in_east(store: &Store, topic: &str, value: &[u8]) -> StoredTicket {
    let folder = folder_of(store);
    let issuer = Issuer {
        topic: topic.into(),
        namespace: Arc::new(Namespace::new(
            &format!("file://{}", folder.display()),
            "east",
        )),
        keys: Arc::new(
            Keys::new([SigningKey::new("k1", EAST_SECRET.as_bytes()).unwrap()]).unwrap(),
        ),
        layout: KeyLayout::Content,
    };
    let digest = Digest::of(value);
    let size = value.len() as u64;
    let now = SystemTime::now();
    let key = issuer.object_key(&digest, ObjectForm::Plain, now);
    store.put(key.key(), "");
    fs::write(folder.join(key.key()), value).unwrap();
    let ticket = issuer.ticket(
        &key,
        digest,
        size,
        &ContentType::default(),
        (ObjectForm::Plain, size),
        now,
    );
    StoredTicket {
        signature: issuer.keys.sign("east", topic, &ticket),
        ticket,
    }
}

#[test]
fn a_trusted_origin_is_redeemed_without_a_rule_and_cannot_be_forged() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let store = Store::folder();
    let copy = kafka.topic("copy", 1, &[]);
    let values = values(3, 100_000);
    let genuine = issue_in_east(&store, "scans", &values[0]);
    let untrusted = issue_in_east(&store, "payroll", &values[1]);
    let mut relabelled = untrusted.clone();
    relabelled.ticket.uri = relabelled.ticket.uri.replace("/payroll/", "/scans/");
    let mut redirected = untrusted.clone();
    redirected.signature.clone_from(&genuine.signature);
    let copied = [&genuine, &untrusted, &relabelled, &redirected];
    assert_eq!(
        send(
            kafka.bootstrap(),
            &copy,
            copied.map(StoredTicket::record).into()
        )
        .0,
        0
    );

    let origin = format!(
        "  trusted_origins: [{{cluster_id: east, topics: [scans], copied_to: {}}}]\n",
        copy.name
    );
    let without_key = claim_check(&store.yaml()) + &origin;
    let mut proxy = Replica::start(kafka, &without_key);
    wait_for_listings(&proxy);
    assert_held(&proxy, &copy, &["claim_check.keys"]);

    // Both clusters use the key id `k1`, so the origin's secret is added under another id.
    let config = without_key.replacen(
        "'}]",
        &format!("'}}, {{id: east, secret: '{EAST_SECRET}'}}]"),
        1,
    );
    proxy.reload(&config);
    assert_eq!(first_from(&proxy, &copy, 0).sha256, sha256(&values[0]));
    for (offset, invalid) in (1..).zip(&copied[1..]) {
        let received = first_from(&proxy, &copy, offset);
        assert_eq!(received.sha256, sha256(&invalid.ticket.to_json()));
        assert_eq!(received.headers["x-claim-error"], "unverified");
        assert_eq!(
            send(proxy.bootstrap(), &copy, vec![invalid.record()]).0,
            INVALID_RECORD
        );
    }
    proxy.log_line(&[
        "claim_check.trusted_origins",
        "topic payroll of cluster east",
    ]);
    assert!(!proxy.log().contains("the object store is empty"));

    // Objects that have not been replicated from the origin yet must not be treated as lost.
    let pending = issue_in_east(&store, "scans", &values[2]);
    assert_eq!(send(proxy.bootstrap(), &copy, vec![pending.record()]).0, 0);
    let folder = folder_of(&store).join("east");
    let away = folder_of(&store).join("away");
    fs::rename(&folder, &away).unwrap();
    proxy.replace(&config);
    assert_held(&proxy, &copy, &["NoTraceInStore", "east/scans/=topic"]);
    fs::rename(&away, &folder).unwrap();
    assert_eq!(first_from(&proxy, &copy, 4).sha256, sha256(&values[2]));
}
