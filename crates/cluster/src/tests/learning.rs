//! Tests what a replica learns from its clients' responses through the public methods, without a broker.

use std::collections::BTreeSet;

use sizegate_config::HostPort;
use sizegate_net::Connector;

use super::setup::config_with;
use super::unreachable_address;
use crate::Cluster;

fn broker(node_id: i32) -> (i32, HostPort) {
    let host = format!("b{node_id}");
    (node_id, HostPort { host, port: 9092 })
}

/// Returns a replica that knows three brokers.
fn replica() -> Cluster {
    let config = config_with(&[unreachable_address()]);
    let cluster = Cluster::new(&config, Connector::new(&config.cluster).unwrap());
    cluster.learn_nodes([1, 2, 3].map(broker).into());
    cluster
}

#[test]
fn each_busy_replica_tries_the_known_brokers_in_an_order_of_its_own() {
    let first_choice = |_| {
        let cluster = replica();
        let mut session = cluster.open_session(false);
        session.on_connected(&broker(1).1);
        let candidates = cluster.bootstrap_candidates();
        assert_eq!(candidates, cluster.bootstrap_candidates());
        candidates[0].host.clone()
    };
    // A broker is missed with a probability of 3 × (2/3)^100, or less than 10^-17.
    let chosen = BTreeSet::from_iter((0..100).map(first_choice));
    assert_eq!(Vec::from_iter(chosen), ["b1", "b2", "b3"]);
}

#[test]
fn a_program_can_report_a_new_cluster_id_to_an_idle_or_a_busy_replica() {
    for is_busy in [false, true] {
        let cluster = replica();
        let mut session = cluster.open_session(!is_busy);
        session.on_connected(&broker(1).1);
        for id in ["a", "b", "a"] {
            cluster.learn_cluster_id(id);
            assert_eq!(cluster.cluster_id().as_deref(), Some(id));
        }
        cluster.learn_cluster_id("");
        assert_eq!(cluster.cluster_id().as_deref(), Some("a"));
        assert_eq!(cluster.node_address(3), Some(broker(3).1));
    }
}

#[test]
fn a_program_can_replace_the_broker_list_except_with_an_empty_one() {
    let cluster = replica();
    let changes = cluster.watch_nodes();
    cluster.learn_nodes(Vec::new());
    assert!(!changes.has_changed().unwrap());
    cluster.learn_nodes(vec![(1, broker(9).1), broker(4)]);
    assert!(changes.has_changed().unwrap());
    assert_eq!(cluster.node_ids(), [1, 4]);
    let addresses = [1, 2].map(|node_id| cluster.node_address(node_id));
    assert_eq!(addresses, [Some(broker(9).1), None]);
    assert!(cluster.has_node_left(1, &broker(1).1));
}
