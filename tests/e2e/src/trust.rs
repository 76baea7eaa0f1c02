//! Tests that sizegate grants no access that the broker would not grant.

mod bounds;
mod logins;
pub mod uploads;

use sizegate_test_support::stores::Store;
use sizegate_test_support::{Part, Record, Topic, batch};

pub const TOPIC_AUTHORIZATION_FAILED: i16 = 29;

pub fn claim_check(store: &Store) -> String {
    format!(
        "claim_check:\n{}  keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]\n",
        store.yaml()
    )
}

pub fn offloading(topic: &Topic) -> String {
    format!(
        "  - {{name: scans, topics: [{}], action: offload, offload: {{above: 64KiB}}}}\n",
        topic.name
    )
}

/// Builds a batch that is large enough to be offloaded. Each seed gives a different value.
pub fn large(topic: &Topic, seed: u64) -> Part {
    Part::new(topic, batch([Record::random(100_000, seed)]).build())
}

/// Lists the objects that hold values of this topic.
pub fn objects(store: &Store, topic: &Topic) -> Vec<String> {
    let mut keys = store.keys();
    keys.retain(|key| key.contains(&topic.name));
    keys
}
