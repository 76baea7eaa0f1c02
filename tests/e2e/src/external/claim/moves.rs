//! Tests that a ticket stays valid when its store moves, and when it is copied to a topic that
//! trusts its origin. Also tests erasing a ticket's value.

mod erasure;
mod origins;
mod stores;

use std::path::PathBuf;

use bytes::Bytes;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, Part, Record, Sizegate, Topic, admin, batch, eventually,
};
use sizegate_ticket::{TICKET_HEADER, Ticket};

use crate::external::claim::delivery::{Received, decode, fetch};

const BY_REFERENCE: &str = "  offload: {lifetime: reference}\n";

/// Converts a store's YAML so that it configures the reference store.
fn as_reference(store: &str) -> String {
    store.replace("  store", "  reference_store")
}

fn folder_of(store: &Store) -> &PathBuf {
    match store {
        Store::Folder(folder) => folder,
        Store::Bucket(_) => panic!("the store is a bucket"),
    }
}

/// A ticket as the broker stores it.
#[derive(Clone)]
struct StoredTicket {
    ticket: Ticket,
    signature: String,
}

impl StoredTicket {
    fn at(kafka: &Kafka, topic: &Topic, offset: usize) -> Self {
        let stored = admin::fetch_stored(&kafka.bootstrap(), &topic.name, 0, 1 << 20);
        let values = sizegate_test_support::fixtures::tickets::values(&stored);
        Self {
            ticket: Ticket::from_json(&values[offset]).unwrap(),
            signature: decode(stored, 0).0[offset].headers[TICKET_HEADER].clone(),
        }
    }

    fn record(&self) -> Record {
        Record::value(Bytes::from(self.ticket.to_json()))
            .key("k")
            .header(TICKET_HEADER, self.signature.clone())
    }
}

/// Produces one batch, and retries after retriable errors. Returns the error code and message of
/// the final response.
fn send(address: String, topic: &Topic, records: Vec<Record>) -> (i16, String) {
    let mut connection = Connection::open(address);
    let sent = batch(records).build();
    eventually(HANG_TIMEOUT, "a final response", || {
        let response = connection
            .produce(9, -1, &[Part::new(topic, sent.clone())])
            .remove(0);
        (![6, 19].contains(&response.code))
            .then(|| (response.code, response.text.unwrap_or_default()))
    })
}

/// Fetches until a response has a record at or after `offset`, and returns the first such record.
fn first_from(proxy: &Sizegate, topic: &Topic, offset: i64) -> Received {
    let mut connection = Connection::open(proxy.bootstrap());
    let mut next = offset;
    eventually(HANG_TIMEOUT, "a record", || {
        let (received, position) = fetch(&mut connection, topic, next);
        next = position;
        received.into_iter().next()
    })
}

/// Waits until a replica has listed its stores. Until then, the replica inspects every topic for
/// tickets.
fn wait_for_listings(proxy: &Sizegate) {
    let labels = [("operation", "list"), ("outcome", "ok")];
    eventually(HANG_TIMEOUT, "the listings", || {
        (proxy.metrics().sum("claim_store_requests_total", &labels) >= 4.0).then_some(())
    });
}
