//! Tests topics that sizegate's login may not describe, with a client whose Metadata requests pass
//! through another replica.

use sizegate_test_support::batch::random;
use sizegate_test_support::kafka::{PLAIN_USER, SCRAM_256_USER};
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Sizegate, Topic, admin, eventually,
};

use super::without_login::{MESSAGE_TOO_LARGE, consume, logged_in, record};
use crate::trust::{claim_check, offloading};

/// The first versions of Produce and Fetch that identify topics by their ids.
const BY_ID: i16 = 13;
const UNKNOWN_TOPIC_ID: i16 = 100;

/// Returns a topic as a client finds it through `replica`.
fn found_through(replica: &Sizegate, topic: &Topic) -> Topic {
    let metadata = admin::metadata(&mut logged_in(&replica.bootstrap()), &[&topic.name]);
    Topic {
        name: String::new(),
        id: metadata.topics[0].topic_id,
    }
}

#[test]
fn a_replica_that_has_not_seen_a_hidden_topics_metadata_serves_it_by_id() {
    let options = KafkaOptions {
        sasl: true,
        ..KafkaOptions::default()
    };
    let kafka = Kafka::start(LATEST_KAFKA, options.with_acls_except_for(&[PLAIN_USER.0]));
    let [observed, unacknowledged, limited, scans] =
        ["observed", "unacknowledged", "limited", "scans"]
            .map(|name| kafka.create_topic(name, 1, 1, &[]));
    let (store, (user, password)) = (Store::folder(), SCRAM_256_USER);
    let yaml = format!(
        "{}rules:\n{}  - {{name: limited, topics: [limited], limits: {{record_bytes: 100}}}}\n  \
         - {{name: others, topics: ['*'], limits: {{record_bytes: 100}}, action: observe}}\n",
        claim_check(&store),
        offloading(&scans)
    );
    let [first, second] = [(); 2].map(|()| {
        let login = format!("{{mechanism: SCRAM-SHA-256, username: {user}, password: {password}}}");
        let replica = Sizegate::builder(&kafka.sasl_bootstrap())
            .cluster(&format!("admin: {{sasl: {login}}}"))
            .yaml(&yaml)
            .start();
        assert!(replica.json("/api/v1/status")["degraded"].is_null());
        replica
    });
    let mut connection = logged_in(&second.node(1));
    let small = [b'x'; 200];

    let parts = record(&found_through(&first, &observed), &small);
    assert_eq!(connection.produce(BY_ID, -1, &parts)[0].code, 0);

    connection.send_produce(
        BY_ID,
        0,
        &record(&found_through(&first, &unacknowledged), &small),
    );
    eventually(HANG_TIMEOUT, "the record with acks=0 is stored", || {
        (kafka.latest_offset("unacknowledged", 0) == 1).then_some(())
    });

    let parts = record(&found_through(&first, &limited), &small);
    assert_eq!(
        connection.produce(BY_ID, -1, &parts)[0].code,
        MESSAGE_TOO_LARGE
    );

    let scans = found_through(&first, &scans);
    let value = random(200_000, 1);
    let stored = logged_in(&first.node(1)).produce(BY_ID, -1, &record(&scans, &value));
    assert_eq!(stored[0].code, 0);
    assert!(consume(&mut connection, &scans, BY_ID) == [value]);

    // A topic without a name has no rule, so its batch is never forwarded.
    for id in [0, 77].map(uuid::Uuid::from_u128) {
        let unknown = Topic {
            id,
            ..scans.clone()
        };
        let response = connection
            .produce(BY_ID, -1, &record(&unknown, &small))
            .remove(0);
        assert_eq!(response.code, UNKNOWN_TOPIC_ID);
        assert!(response.text.unwrap().starts_with("sizegate:"));
    }
}
