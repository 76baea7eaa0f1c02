//! Tests failover from a hanging bootstrap server, and the handling of a changed cluster id.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use sizegate_test_support::client::text;
use sizegate_test_support::eventually;
use sizegate_test_support::fixtures::bootstrap::{TOPICS, bootstrap, hanging, with_metadata};
use sizegate_test_support::scripted::Broker;

use crate::inside::Inside;

#[test]
fn a_bootstrap_server_that_begins_to_hang_is_abandoned_and_not_tried_first_again() {
    let (first, hangs) = hanging();
    let second = Broker::healthy(&TOPICS);
    let servers = format!("\"{}\", \"{}\"", first.bootstrap(), second.bootstrap());
    // `Inside` runs no health checks, so the failover is triggered by a client and not by a health
    // check.
    let proxy = Inside::start_with(&servers, &first, &[], "");
    hangs.store(true, SeqCst);
    for _ in 0..3 {
        assert_eq!(bootstrap(proxy.address()), "scripted");
    }
    assert_eq!(first.received().len(), 1);
    assert_eq!(second.received_with_key(ApiKey::ApiVersions).len(), 3);
}

#[test]
fn a_new_cluster_id_is_adopted_once_a_client_sees_it_or_it_is_confirmed() {
    let id = Arc::new(Mutex::new("first"));
    let shown = Arc::clone(&id);
    let broker =
        with_metadata(move |response| response.cluster_id = Some(text(&shown.lock().unwrap())));
    let proxy = Inside::start(&broker, &[], "");
    let cluster = &proxy.shared.cluster;
    let topic = cluster.topic("orders").unwrap();
    let node = cluster.node(1).unwrap();
    assert_eq!(
        (cluster.cluster_id().as_deref(), cluster.id_change()),
        (Some("first"), None)
    );

    *id.lock().unwrap() = "second";
    assert_eq!(bootstrap(proxy.address()), "second");
    assert_eq!(cluster.cluster_id().as_deref(), Some("second"));
    assert!(topic.is_retired() && node.is_retired());

    // A response to the refresh that follows the move would otherwise bring the second id back.
    eventually(Duration::from_mins(1), "the refresh has finished", || {
        cluster.topic("orders")?.batch_limit()
    });
    *id.lock().unwrap() = "third";
    let confirmed =
        proxy.workers()[0].block_on(cluster.confirm_cluster_id(Some(1), Duration::ZERO));
    assert_eq!(confirmed.as_deref(), Some("third"));
}
