//! Generates claim check traffic that covers redeemed values, missing objects and a missing
//! fallback topic.

use std::fs;
use std::path::{Path, PathBuf};

use super::process::new_dir;
use super::{Connection, Kafka, Part, Record, Sizegate, Topic, admin, batch};

/// The Produce version to use. It identifies topics by name and supports error messages.
const PRODUCE: i16 = 9;

/// The topic whose values are all redeemed.
pub const REDEEMED_TOPIC: &str = "loans";
/// The topic whose objects are deleted, so that its tickets go to the fallback topic.
pub const MISSING_OBJECTS_TOPIC: &str = "returns";
/// The topic that has no fallback topic. Its objects are deleted too, so its tickets cannot be
/// redeemed.
pub const NO_FALLBACK_TOPIC: &str = "deposits";

/// Three topics whose values are offloaded to a local directory.
pub struct Claims {
    store: PathBuf,
    topics: [Topic; 3],
}

impl Drop for Claims {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.store);
    }
}

impl Claims {
    /// Creates the topics.
    pub fn new(kafka: &Kafka) -> Self {
        kafka.create_topic(&format!("{MISSING_OBJECTS_TOPIC}.claim.missing"), 1, 1, &[]);
        Self {
            store: new_dir("claims"),
            topics: [REDEEMED_TOPIC, MISSING_OBJECTS_TOPIC, NO_FALLBACK_TOPIC]
                .map(|name| kafka.create_topic(name, 1, 1, &[])),
        }
    }

    /// Returns the `claim_check` section of the configuration.
    pub fn section(&self) -> String {
        format!(
            "claim_check:\n  store: file://{}\n  keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]\n  grace: 0s\n",
            self.store.display()
        )
    }

    /// Returns the entry of `rules` that offloads the three topics.
    pub fn rule(&self) -> String {
        format!(
            "  - name: loans\n    topics: [{REDEEMED_TOPIC}, {MISSING_OBJECTS_TOPIC}, {NO_FALLBACK_TOPIC}]\n    limits: {{record_bytes: 64KiB}}\n    action: offload\n"
        )
    }

    /// Produces and fetches one round of traffic. `round` seeds the values.
    pub fn run_round(&self, sizegate: &Sizegate, round: u64) {
        let mut connection = Connection::open(sizegate.node(1).as_str());
        for topic in &self.topics {
            let large = Record::random(100_000, round);
            let part = Part::new(topic, batch([large]).base_timestamp(-1).build());
            let responses = connection.produce(PRODUCE, 1, &[part]);
            assert_eq!(responses[0].code, 0, "{:?}", responses[0].text);
        }
        let forged = Record::value("{}").header("x-claim-check", "k1 AAAA");
        let records = batch([forged, Record::random(100_000, round)]);
        let part = Part::new(&self.topics[0], records.base_timestamp(-1).build());
        let responses = connection.produce(PRODUCE, 1, &[part]);
        assert_eq!(responses[0].code, 87, "{:?}", responses[0].text);
        // The second batch skips sequence numbers, so the broker refuses it with
        // `OUT_OF_ORDER_SEQUENCE_NUMBER (45)` after its object has been written.
        let (id, epoch) = admin::init_producer_id(&sizegate.bootstrap());
        for (sequence, code) in [(0, 0), (3, 45)] {
            let large = Record::random(100_000, 1_000_000 + 10 * round + sequence as u64);
            let records = batch([large]).producer(id, epoch, sequence);
            let part = Part::new(&self.topics[0], records.base_timestamp(-1).build());
            let responses = connection.produce(PRODUCE, -1, &[part]);
            assert_eq!(responses[0].code, code, "{:?}", responses[0].text);
        }
        for lost in [MISSING_OBJECTS_TOPIC, NO_FALLBACK_TOPIC] {
            delete_objects(&self.store, lost);
        }
        let read = |topic: &str| {
            admin::fetch_stored(&sizegate.bootstrap(), topic, 0, 1 << 20);
        };
        read(REDEEMED_TOPIC);
        read(MISSING_OBJECTS_TOPIC);
        if round % 3 == 1 {
            // Fetch this topic only in every third round, because the fetch is slow and returns no
            // records.
            read(NO_FALLBACK_TOPIC);
        }
    }
}

/// Deletes the objects of a topic.
fn delete_objects(folder: &Path, topic: &str) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            delete_objects(&path, topic);
        } else if path.iter().any(|part| part == topic) && !super::stores::is_marker(&path) {
            fs::remove_file(path).unwrap();
        }
    }
}
