//! Tests that an authenticated client cannot fill the object store with values for a topic that it
//! may not write to.

use kafka_protocol::messages::{ApiKey, ProduceRequest};
use sizegate_test_support::scripted::{Broker, Step};
use sizegate_test_support::stores::Store;
use sizegate_test_support::{Connection, Sizegate, Topic, scripted};

use super::{TOPIC_AUTHORIZATION_FAILED, claim_check, large, objects, offloading};

pub fn orphans(sizegate: &Sizegate) -> usize {
    sizegate.metrics().sum("claim_orphans_total", &[]) as usize
}

pub fn produce_large(connection: &mut Connection, topic: &Topic, seed: u64) -> i16 {
    connection.produce(9, 1, &[large(topic, seed)])[0].code
}

#[test]
fn uploads_stop_after_a_denied_batch_if_the_broker_reports_no_permissions() {
    let broker = Broker::start(&[("scans", 1, 1_000_000)], |request, _| {
        (request.api_key == ApiKey::Produce as i16).then(|| {
            let mut response =
                scripted::produce_response(&request.decode::<ProduceRequest>(), request.version);
            response.responses[0].partition_responses[0].error_code = TOPIC_AUTHORIZATION_FAILED;
            vec![Step::Send(request.response(&response))]
        })
    });
    let topic = broker.topic("scans");
    let store = Store::folder();
    let yaml = format!("{}rules:\n{}", claim_check(&store), offloading(&topic));
    let sizegate = Sizegate::builder(&broker.bootstrap()).yaml(&yaml).start();
    let mut connection = Connection::open(sizegate.node(1));
    for seed in 0..3 {
        assert_eq!(
            produce_large(&mut connection, &topic, seed),
            TOPIC_AUTHORIZATION_FAILED
        );
    }
    assert_eq!((objects(&store, &topic).len(), orphans(&sizegate)), (1, 1));
}
