//! Tests `claim verify` while the store is unavailable.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use sizegate_test_support::stores::{Server, Store};
use sizegate_test_support::{Connection, Part, admin};

use super::{deploy, gateway};
use crate::external::claim::deployment::{Deployment, assert_mentions, claim_text};

const TICKETS: usize = 1_500;

/// Offloads one value, and copies its ticket until the topic has `TICKETS` of them.
fn with_tickets() -> Deployment {
    let deployment = deploy(Store::bucket(Server::Moto));
    let topic = deployment.main_topic();
    let broker = deployment.kafka.bootstrap();
    deployment.offload(1);
    let ticket = admin::fetch_stored(&broker, &topic.name, 0, 1 << 20);
    let mut connection = Connection::open(&*broker);
    let parts = [Part::new(topic, ticket)];
    for _ in 1..TICKETS {
        assert_eq!(connection.produce(9, -1, &parts)[0].code, 0);
    }
    deployment
}

#[test]
fn verify_stops_asking_a_failing_store_and_still_counts_every_ticket_by_key() {
    let deployment = with_tickets();
    let topic = &deployment.main_topic().name;
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&requests);
    let failing = deployment.with_store(&gateway::before(&deployment.store.yaml(), move |_| {
        counted.fetch_add(1, Ordering::Relaxed);
        Some((503, "ServiceUnavailable"))
    }));

    let yaml = failing.yaml();
    let (report, text) = std::thread::scope(|scope| {
        let text = scope.spawn(|| claim_text(&yaml, &["verify", topic, "--sizes-only"], 2).out);
        (failing.json(&["verify", topic], 2), text.join().unwrap())
    });
    let counts = &report["counts"];
    assert_eq!(
        [&counts["unknown"], &counts["tickets_by_key"]["k1"]],
        [TICKETS; 2]
    );
    // Each check has five attempts. Both commands have failed at least 20 checks, and have skipped
    // most of the others.
    let requests = requests.load(Ordering::Relaxed);
    assert!((2 * 20 * 5..TICKETS * 5).contains(&requests), "{requests}");
    let stopped =
        "claim_check.store failed every check for 30 seconds, so the command stopped asking it";
    assert_mentions(&report["findings"], stopped);
    assert_mentions(&text, stopped);
}

#[test]
fn verify_continues_after_a_short_outage() {
    let deployment = with_tickets();
    let first_request = OnceLock::new();
    let recovering = deployment.with_store(&gateway::before(&deployment.store.yaml(), move |_| {
        let is_down = first_request.get_or_init(Instant::now).elapsed() < Duration::from_secs(8);
        is_down.then_some((503, "ServiceUnavailable"))
    }));

    let report = recovering.json(
        &["verify", &deployment.main_topic().name, "--sizes-only"],
        2,
    );
    let unknown = report["counts"]["unknown"].as_u64().unwrap() as usize;
    assert!((1..TICKETS / 2).contains(&unknown), "{}", report["counts"]);
    assert!(!report.to_string().contains("stopped asking"));
}
