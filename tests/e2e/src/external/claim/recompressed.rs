//! Tests that a value stays readable when another encoder replaces its compressed object, as a
//! replica with another version of zstd would.

#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use serde_json::{Value, json};
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::admin::fetch_stored;
use sizegate_test_support::inspect::make::text;
use sizegate_test_support::stores::{Server, Store};
use sizegate_test_support::{Connection, Kafka, LATEST_KAFKA, Part, Record, batch};

use super::delivery::{Digests, decode, read, rule};
use super::deployment::Deployment;
use super::redeem::sha256;

#[test]
fn the_tickets_of_two_encoders_share_an_object_for_consumers_and_commands() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let mut deployment = Deployment::new(kafka, "encoders", Store::bucket(Server::Moto));
    let topic = deployment.create_topic("", 1, &[]);
    deployment.create_topic(".claim.missing", 1, &[]);
    deployment.rules = rule(&topic.name, "offload");
    let name = topic.name.as_str();
    let store = &deployment.store;
    let value = text(1, 300_000);
    let send = |address: &str, record| {
        let parts = [Part::new(&topic, batch([record]).codec(Codec::Lz4).build())];
        assert_eq!(Connection::open(address).produce(9, -1, &parts)[0].code, 0);
    };
    let proxy = deployment.start();
    send(&proxy.bootstrap(), Record::value(value.clone()));

    // The signature does not cover `encSize`, so the second replica's ticket has the same header.
    let key = &store.keys()[0];
    let object = zstd::encode_all(&value[..], 19).unwrap();
    let mut ticket = deployment.json(&["inspect", name, "0", "0"], 0)["ticket"].take();
    assert_ne!(ticket["encSize"], object.len());
    ticket["encSize"] = object.len().into();
    let (stored, _) = decode(fetch_stored(&kafka.bootstrap(), name, 0, 1 << 20), 0);
    let header = stored[0].headers["x-claim-check"].as_str();
    let second = Record::value(ticket.to_string()).header("x-claim-check", header);
    send(&kafka.bootstrap(), second);
    store.put_bytes(key, &object);

    let counts = |flags: &[&str], code| -> Value {
        let counts = &deployment.json(&[&["verify", name], flags].concat(), code)["counts"];
        json!([counts["sound"], counts["corrupt"], counts["sound_bytes"]])
    };
    let trash = key.replace("/dt=", "/trash/dt=");
    for (place, next) in [(key, &trash), (&trash, key)] {
        // A new proxy has no cached value.
        let both = Digests::from([0, 1].map(|offset| (offset, sha256(&value))));
        assert_eq!(read(&deployment.start(), &topic, 2), both, "{place}");
        assert_eq!(counts(&[], 0), json!([2, 0, 2 * value.len()]));
        assert_eq!(counts(&["--sizes-only"], 0), json!([2, 0, value.len()]));
        let inspected = deployment.json(&["inspect", name, "0", "0"], 0);
        assert_eq!(inspected["object"]["bytes"], object.len());
        assert!(deployment.claim(&["redeem", name, "0", "0"]).out.as_bytes() == value);
        store.rename(place, next);
    }

    store.put_bytes(key, &object[..object.len() - 1]);
    assert_eq!(counts(&["--sizes-only"], 1), json!([0, 2, 0]));
    let inspected = deployment.claim(&["inspect", name, "0", "0"]);
    assert!(
        inspected.code == 1 && inspected.out.contains("corrupt"),
        "{inspected:?}"
    );
    assert_eq!(read(&proxy, &topic, 2), Digests::new());
}
