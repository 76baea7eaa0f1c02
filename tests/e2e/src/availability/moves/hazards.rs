//! Tests the rule for moves where the evidence is unusual: the same addresses, no login, two
//! listeners or unstable ids.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, FindCoordinatorRequest};
use sizegate_test_support::client::text;
use sizegate_test_support::fixtures::bootstrap::{bootstrap, with_metadata};
use sizegate_test_support::name::Name;
use sizegate_test_support::{Connection, HANG_TIMEOUT, Part, Record, Sizegate, batch, eventually};

use super::site::{Site, cluster_at, connect, mixed, produce, proxy, wait_for_cluster};
use super::{OFTEN, RARELY, disconnect, start, warns};

/// The time for a reaction that must not wait for sizegate's timers: the five-minute login pause,
/// and the minute between two moves to a rebuilt cluster.
const MAX_REACTION_TIME: Duration = Duration::from_mins(1);

/// Logs in and returns the connection with its cluster's id, or `None` if the connection is closed
/// after the login.
fn log_in(address: &str) -> Option<(Connection, String)> {
    let mut connection = Connection::open(address);
    connection.send(&ApiVersionsRequest::default(), 0);
    connection.read_frame().ok()?;
    connection.sasl_plain("app", "secret");
    let id = cluster_at(&mut connection)?;
    Some((connection, id))
}

/// Waits for this many failed logins in all. After five at one address, the replica sends no
/// further one there for five minutes.
fn wait_for_failed_logins(site: &Site, count: usize) {
    eventually(MAX_REACTION_TIME, &format!("{count} failed logins"), || {
        (site.failed_logins.load(SeqCst) >= count).then_some(())
    });
}

/// Starts two clusters that require a login, and a replica that has none. Also returns a client of
/// broker 1 in cluster `a`.
fn start_without_login() -> (Site, Site, Name, Sizegate, Connection) {
    let a = Site::start_with("a", true);
    let b = Site::start_with("b", true);
    let name = Name::of(&a.broker.bootstrap());
    let sizegate = proxy(&name.bootstrap(), OFTEN);
    wait_for_failed_logins(&a, 5);
    assert_eq!(log_in(&sizegate.bootstrap()).unwrap().1, "a");
    let (client, _) = log_in(&sizegate.node(1)).unwrap();
    (a, b, name, sizegate, client)
}

#[test]
fn a_busy_replica_follows_a_cluster_that_is_rebuilt_at_the_same_addresses_at_once() {
    let (a, _b, _name, sizegate) = start(RARELY);
    let mut old = connect(&sizegate);
    a.broker.update(|cluster| cluster.id = Some("new".into()));
    assert_eq!(bootstrap(sizegate.bootstrap()), "new");
    assert!(old.is_closed_within(MAX_REACTION_TIME));
}

#[test]
fn tickets_name_a_cluster_that_returns_to_its_id_right_after_a_start_with_an_empty_volume() {
    let (a, _b, _name, sizegate) = start(RARELY);
    drop(connect(&sizegate));
    for id in ["empty", "a"] {
        a.broker.update(|cluster| cluster.id = Some(id.into()));
        assert_eq!(bootstrap(sizegate.bootstrap()), id);
    }
    produce(&mut connect(&sizegate), &a);
    a.assert_has_rounds(1);
}

#[test]
fn a_rebuilt_cluster_is_followed_at_once_without_a_login() {
    let (a, _b, _name, sizegate, mut old) = start_without_login();
    a.broker.update(|cluster| cluster.id = Some("new".into()));
    assert_eq!(log_in(&sizegate.bootstrap()).unwrap().1, "new");
    assert!(old.is_closed_within(MAX_REACTION_TIME));
}

#[test]
fn without_a_login_a_busy_replica_stays_and_an_idle_one_follows_and_no_further_login_fails() {
    let (a, b, name, sizegate, mut client) = start_without_login();
    // The broker's own address has five attempts too, which the replica makes if the name is slow
    // or down. An outage of the name starts its count again.
    name.remove();
    wait_for_failed_logins(&a, 10);
    name.point_at(&a.broker.bootstrap());
    wait_for_failed_logins(&a, 15);
    let checks = || a.broker.control_requests(ApiKey::ApiVersions);
    let failed_before = a.failed_logins.load(SeqCst);
    let checks_before = checks();
    name.point_at(&b.broker.bootstrap());
    eventually(MAX_REACTION_TIME, "two health checks", || {
        assert_eq!(log_in(&sizegate.bootstrap()).unwrap().1, "a");
        (checks() >= checks_before + 2).then_some(())
    });
    assert_eq!(cluster_at(&mut client).as_deref(), Some("a"));
    assert!(!warns(&sizegate));

    disconnect(&sizegate, client);
    assert_eq!(log_in(&sizegate.bootstrap()).unwrap().1, "b");
    let failed = [&a, &b].map(|site| site.failed_logins.load(SeqCst));
    assert_eq!(failed, [failed_before, 0]);
}

#[test]
fn without_a_login_a_busy_replica_follows_the_name_once_its_cluster_is_silent() {
    let (a, b, name, sizegate, mut client) = start_without_login();
    a.hang();
    name.point_at(&b.broker.bootstrap());
    eventually(MAX_REACTION_TIME, "cluster b is served", || {
        let mut connection = Connection::open(sizegate.bootstrap());
        connection.send(&ApiVersionsRequest::default(), 0);
        connection.read_frame().ok()?;
        // The helper for a login panics if the move closes the connection.
        let login = std::panic::AssertUnwindSafe(|| connection.sasl_plain("app", "secret"));
        std::panic::catch_unwind(login).ok()?;
        (cluster_at(&mut connection)? == "b").then_some(())
    });
    assert!(client.is_closed_within(MAX_REACTION_TIME));
}

#[test]
fn the_clients_listener_decides_and_a_control_plane_in_another_cluster_is_down_and_writes_nothing()
{
    let a = Site::start("a");
    let b = Site::start("b");
    let admin_name = Name::of(&b.broker.bootstrap());
    let admin = format!(
        "admin: {{bootstrap_servers: ['{}'], refresh_interval: 1s}}",
        admin_name.bootstrap()
    );
    let sizegate = proxy(&a.broker.bootstrap(), &admin);
    assert_eq!(bootstrap(sizegate.bootstrap()), "a");
    let why =
        "belongs to cluster b, but this replica serves cluster a: cluster.admin.bootstrap_servers";
    sizegate.log_line(&["level=warn", why]);
    let mut client = connect(&sizegate);
    let diverted = client.produce(9, -1, &[mixed(&a, "logs")]).remove(0);
    assert_eq!(diverted.code, 19, "{:?}", diverted.text);
    b.wait_for_metadata_requests(3);
    let (status, body) = sizegate.get("/readyz");
    assert!(status == 200 && body.contains(why), "{status}: {body}");
    assert_eq!(sizegate.metrics().sum("control_plane_up", &[]), 0.0);

    admin_name.point_at(&a.broker.bootstrap());
    eventually(HANG_TIMEOUT, "the control plane is up", || {
        (sizegate.metrics().sum("control_plane_up", &[]) == 1.0).then_some(())
    });
    produce(&mut client, &a);
    a.assert_has_rounds(1);
    b.assert_has_rounds(0);
    assert_eq!(sizegate.log().matches("the cluster id changed").count(), 1);
}

#[test]
fn a_replica_with_a_separate_listener_reports_that_the_clients_name_has_moved() {
    let a = Site::start("a");
    let b = Site::start("b");
    let name = Name::of(&a.broker.bootstrap());
    let admin = format!(
        "admin: {{bootstrap_servers: ['{}'], refresh_interval: 1s}}",
        a.broker.bootstrap()
    );
    let sizegate = proxy(&name.bootstrap(), &admin);
    assert_eq!(bootstrap(sizegate.bootstrap()), "a");
    let mut client = connect(&sizegate);
    name.point_at(&b.broker.bootstrap());
    eventually(HANG_TIMEOUT, "the warning", || {
        warns(&sizegate).then_some(())
    });
    produce(&mut client, &a);
    a.assert_has_rounds(1);
}

#[test]
fn brokers_that_keep_reporting_different_ids_close_the_connections_only_once() {
    let count = Arc::new(AtomicUsize::new(0));
    let is_unstable = Arc::new(Mutex::new(false));
    let unstable = Arc::clone(&is_unstable);
    let broker = with_metadata(move |response| {
        if *unstable.lock().unwrap() {
            let id = ["x", "y", "z"][count.fetch_add(1, SeqCst) % 3];
            response.cluster_id = Some(text(id));
        }
    });
    let sizegate = Sizegate::builder(&broker.bootstrap()).start();
    let mut first = connect(&sizegate);
    *is_unstable.lock().unwrap() = true;
    assert!(first.is_closed_within(HANG_TIMEOUT));
    let mut second = connect(&sizegate);
    for _ in 0..50 {
        bootstrap(sizegate.bootstrap());
        assert!(cluster_at(&mut second).is_some());
        let part = Part::new(&broker.topic("orders"), batch([Record::filled(9)]).build());
        assert_eq!(second.produce(9, -1, &[part])[0].code, 0);
    }
    sizegate.log_line(&["the brokers keep reporting different cluster ids"]);
    assert_eq!(sizegate.get("/readyz").0, 200);
}

#[test]
fn a_request_that_names_no_cluster_waits_until_its_connection_has_shown_one() {
    let (_a, b, name, sizegate) = start(RARELY);
    name.point_at(&b.broker.bootstrap());
    let mut client = Connection::open(sizegate.bootstrap());
    client.send(&FindCoordinatorRequest::default(), 3);
    eventually(HANG_TIMEOUT, "the request arrives", || {
        b.broker.received_with_key(ApiKey::FindCoordinator).pop()
    });
    assert!(sizegate.log().contains("the cluster id changed"));
}

/// Starts the cluster `a` with two brokers.
fn start_pair() -> (Site, Site) {
    let (a, other) = (Site::start("a"), Site::start("a"));
    let first = a.broker.cluster.address;
    let second = other.broker.cluster.address;
    for site in [&a, &other] {
        let nodes = vec![(1, first), (2, second)];
        site.broker.update(|cluster| cluster.nodes = nodes);
    }
    (a, other)
}

/// Gives a broker to the cluster `b`, which lists only that broker.
fn make_standalone(site: &Site) {
    site.broker.update(|cluster| {
        cluster.id = Some("b".into());
        cluster.nodes.retain(|(_, at)| *at == cluster.address);
    });
}

#[test]
fn a_rebuilt_cluster_whose_brokers_start_one_at_a_time_is_followed() {
    let (a, other) = start_pair();
    let sizegate = proxy(&a.broker.bootstrap(), OFTEN);
    let mut old = connect(&sizegate);
    drop(other);
    make_standalone(&a);
    wait_for_cluster(&sizegate, "b");
    assert!(old.is_closed_within(HANG_TIMEOUT));
}

#[test]
fn a_silent_cluster_is_not_left_for_a_stranger_at_one_of_its_addresses() {
    let (a, other) = start_pair();
    let sizegate = proxy(&a.broker.bootstrap(), OFTEN);
    let stranger = Site::start("b");
    other.broker.update(|cluster| {
        cluster.id = Some("b".into());
        cluster.nodes[0].1 = stranger.broker.cluster.address;
    });
    drop(a);
    other.wait_for_metadata_requests(3);
    assert_eq!(cluster_at(&mut Connection::open(sizegate.node(2))), None);
    assert!(!sizegate.log().contains("the cluster id changed"));
}

#[test]
fn a_busy_replica_stays_if_another_cluster_takes_over_one_brokers_address() {
    let (a, other) = start_pair();
    let sizegate = proxy(&a.broker.bootstrap(), OFTEN);
    let mut client = connect(&sizegate);
    make_standalone(&other);
    assert_eq!(cluster_at(&mut Connection::open(sizegate.node(2))), None);
    let mut misled = Connection::open(sizegate.node(2));
    misled.send_produce(9, -1, &[mixed(&a, "scans")]);
    assert!(misled.is_closed_within(HANG_TIMEOUT));
    assert!(other.broker.received_with_key(ApiKey::Produce).is_empty());
    a.wait_for_metadata_requests(3);
    produce(&mut client, &a);
    a.assert_has_rounds(1);
}
