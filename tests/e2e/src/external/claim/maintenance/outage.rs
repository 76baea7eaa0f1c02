//! Tests `claim verify` while the store is unavailable.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use sizegate_test_support::stores::{Server, Store};
use sizegate_test_support::{Connection, Part, admin};

use super::{deploy, gateway};
use crate::external::claim::deployment::assert_mentions;

const TICKETS: usize = 1_500;

#[test]
fn verify_stops_asking_a_failing_store_and_still_counts_every_ticket_by_key() {
    let deployment = deploy(Store::bucket(Server::Moto));
    let (topic, broker) = (deployment.main_topic(), deployment.kafka.bootstrap());
    deployment.offload(1);
    let ticket = admin::fetch_stored(&broker, &topic.name, 0, 1 << 20);
    let (mut connection, parts) = (Connection::open(&*broker), [Part::new(topic, ticket)]);
    for _ in 1..TICKETS {
        assert_eq!(connection.produce(9, -1, &parts)[0].code, 0);
    }
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&requests);
    let failing = deployment.with_store(&gateway::before(&deployment.store.yaml(), move |_| {
        counted.fetch_add(1, Ordering::Relaxed);
        Some((503, "ServiceUnavailable"))
    }));

    let report = failing.json(&["verify", &topic.name], 2);
    let counts = &report["counts"];
    assert_eq!(
        [&counts["unknown"], &counts["tickets_by_key"]["k1"]],
        [TICKETS; 2]
    );
    // Each check has five attempts, and seven more may be running when the twentieth fails.
    let requests = requests.load(Ordering::Relaxed);
    assert!((20 * 5..=27 * 5).contains(&requests), "{requests}");
    let stopped = "claim_check.store failed 20 times in a row, so the command stopped asking it";
    assert_mentions(&report["findings"], stopped);
    assert_mentions(
        &failing.claim(&["verify", &topic.name, "--sizes-only"]).out,
        stopped,
    );
}
