//! Tests that a listener without authentication causes no additional request to the broker.

use sizegate_test_support::stores::Store;
use sizegate_test_support::{Connection, Sizegate};

use super::{claim_check, large, offloading};

#[test]
fn a_listener_without_logins_gets_no_additional_request() {
    use sizegate_test_support::scripted::Broker;
    let broker = Broker::healthy(&[("scans", 1, 1_000_000)]);
    let topic = broker.topic("scans");
    let store = Store::folder();
    let yaml = format!("{}rules:\n{}", claim_check(&store), offloading(&topic));
    let sizegate = Sizegate::builder(&broker.bootstrap()).yaml(&yaml).start();
    let mut connection = Connection::open(sizegate.node(1));
    for seed in 0..3 {
        assert_eq!(connection.produce(9, 1, &[large(&topic, seed)])[0].code, 0);
    }
    let positions: Vec<usize> = broker
        .received()
        .iter()
        .map(|request| request.nth)
        .collect();
    assert_eq!(positions, [0, 1, 2]);
}
