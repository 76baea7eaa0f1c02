//! Tests that a replica serves one cluster at a time while its bootstrap name moves, with two
//! scripted clusters.

mod addresses;
mod hazards;
mod site;

use std::time::{Duration, Instant};

use sizegate_test_support::fixtures::bootstrap::bootstrap;
use sizegate_test_support::name::Name;
use sizegate_test_support::{Connection, HANG_TIMEOUT, Sizegate, eventually};

use self::site::{Site, cluster_at, connect, produce, proxy, wait_for_cluster};

const OFTEN: &str = "admin: {refresh_interval: 1s}";
/// With this interval, only the clients' connections and the health check can notice a move.
const RARELY: &str = "admin: {refresh_interval: 1h}";

/// Starts clusters `a` and `b`, a name that leads to `a`, and a replica.
fn start(admin: &str) -> (Site, Site, Name, Sizegate) {
    let a = Site::start("a");
    let b = Site::start("b");
    let name = Name::of(&a.broker.bootstrap());
    let sizegate = proxy(&name.bootstrap(), admin);
    (a, b, name, sizegate)
}

/// Closes a client's connection, and waits until the replica is idle.
fn disconnect(sizegate: &Sizegate, client: Connection) {
    drop(client);
    eventually(HANG_TIMEOUT, "no client is connected", || {
        (sizegate.metrics().sum("connections", &[]) == 0.0).then_some(())
    });
}

fn warns(sizegate: &Sizegate) -> bool {
    let labels = [("node_id", "bootstrap"), ("reason", "other_cluster")];
    sizegate.metrics().sum("broker_unusable", &labels) == 1.0
}

#[test]
fn restarted_clients_and_their_copies_and_tickets_follow_the_name() {
    let (a, b, name, sizegate) = start(RARELY);
    let mut client = connect(&sizegate);
    produce(&mut client, &a);
    disconnect(&sizegate, client);
    name.point_at(&b.broker.bootstrap());

    assert_eq!(bootstrap(sizegate.bootstrap()), "b");
    produce(&mut connect(&sizegate), &b);
    a.assert_has_rounds(1);
    b.assert_has_rounds(1);
    eventually(HANG_TIMEOUT, "the old cluster has no connection", || {
        (a.broker.open_connections() == 0).then_some(())
    });
}

#[test]
fn an_idle_replica_follows_a_name_that_once_failed() {
    let (_a, b, name, sizegate) = start(RARELY);
    name.remove();
    for _ in 0..3 {
        assert_eq!(bootstrap(sizegate.bootstrap()), "a");
    }
    name.point_at(&b.broker.bootstrap());
    assert_eq!(bootstrap(sizegate.bootstrap()), "b");
}

#[test]
fn an_idle_replica_moves_without_a_client_and_closes_its_bootstrap_connections() {
    let (_a, b, name, sizegate) = start(OFTEN);
    let mut old = Connection::open(sizegate.bootstrap());
    assert_eq!(cluster_at(&mut old).as_deref(), Some("a"));
    name.point_at(&b.broker.bootstrap());
    assert!(old.is_closed_within(HANG_TIMEOUT));
    sizegate.log_line(&["the cluster id changed", "previous_cluster_id=a"]);
    eventually(HANG_TIMEOUT, "the close is counted", || {
        let closed = [("reason", "port_reassigned")];
        (sizegate.metrics().sum("connections_closed_total", &closed) == 1.0).then_some(())
    });
}

#[test]
fn clients_that_start_together_at_a_move_are_all_served() {
    let (_a, b, name, sizegate) = start(RARELY);
    name.point_at(&b.broker.bootstrap());
    let mut clients = [(); 3].map(|()| Connection::open(sizegate.bootstrap()));
    for client in &mut clients {
        client.api_versions("raw", "1");
    }
    for client in &mut clients {
        assert_eq!(cluster_at(client).as_deref(), Some("b"));
    }
}

#[test]
fn a_busy_replica_serves_old_and_new_clients_from_its_cluster_and_says_so_while_the_name_differs() {
    let (a, b, name, sizegate) = start(OFTEN);
    let mut old = connect(&sizegate);
    produce(&mut old, &a);
    name.point_at(&b.broker.bootstrap());
    let note = "a restarted or idle replica will follow the bootstrap servers";
    sizegate.log_line(&["level=warn", "belongs to cluster b", note]);
    let (status, body) = sizegate.get("/readyz");
    assert!(status == 200 && body.contains(note), "{status}: {body}");
    assert!(warns(&sizegate));
    for _ in 0..5 {
        assert_eq!(bootstrap(sizegate.bootstrap()), "a");
        produce(&mut connect(&sizegate), &a);
        produce(&mut old, &a);
    }

    name.point_at(&a.broker.bootstrap());
    sizegate.log_line(&["no bootstrap server names another cluster"]);
    assert!(!warns(&sizegate) && !sizegate.get("/readyz").1.contains(note));
    produce(&mut old, &a);
    a.assert_has_rounds(12);
    b.assert_has_rounds(0);
    let log = sizegate.log();
    assert!(!log.contains("cluster id changed"), "{log}");
    assert_eq!(log.matches(note).count(), 1, "{log}");
}

#[test]
fn a_replica_that_stayed_follows_the_name_once_it_is_idle() {
    let (_a, b, name, sizegate) = start(OFTEN);
    let client = connect(&sizegate);
    name.point_at(&b.broker.bootstrap());
    eventually(HANG_TIMEOUT, "the warning", || {
        warns(&sizegate).then_some(())
    });
    drop(client);
    sizegate.log_line(&["the cluster id changed"]);
    assert!(!warns(&sizegate));
    assert_eq!(bootstrap(sizegate.bootstrap()), "b");
}

#[test]
fn a_busy_replica_follows_the_name_if_its_cluster_drops_every_packet() {
    let (a, b, name, sizegate) = start(RARELY);
    let mut old = connect(&sizegate);
    produce(&mut old, &a);
    a.hang();
    name.point_at(&b.broker.bootstrap());
    let started = Instant::now();
    wait_for_cluster(&sizegate, "b");
    produce(&mut connect(&sizegate), &b);
    // The old cluster's links would otherwise be used until their requests time out.
    assert!(started.elapsed() < Duration::from_secs(30));
    assert!(old.is_closed_within(HANG_TIMEOUT));
    b.assert_has_rounds(1);
}

#[test]
fn a_missing_id_is_no_evidence_of_a_move() {
    let (a, b, name, sizegate) = start(OFTEN);
    let mut client = connect(&sizegate);
    b.broker.update(|cluster| cluster.id = None);
    name.point_at(&b.broker.bootstrap());
    b.wait_for_metadata_requests(3);
    produce(&mut client, &a);
    assert!(!warns(&sizegate) && !sizegate.log().contains("cluster id changed"));
}

#[test]
fn bootstrap_servers_that_no_longer_exist_are_reported_once() {
    let (a, _b, name, sizegate) = start(OFTEN);
    let mut client = connect(&sizegate);
    name.remove();
    let warning = "no bootstrap server answers, although the known brokers do";
    sizegate.log_line(&["level=warn", warning]);
    a.wait_for_metadata_requests(4);
    produce(&mut client, &a);
    assert_eq!(bootstrap(sizegate.bootstrap()), "a");
    assert!(!warns(&sizegate) && sizegate.get("/readyz").0 == 200);
    name.point_at(&a.broker.bootstrap());
    sizegate.log_line(&["a bootstrap server answers again"]);
    assert_eq!(sizegate.log().matches(warning).count(), 1);
}
