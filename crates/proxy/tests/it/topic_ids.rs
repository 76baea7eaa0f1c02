//! Tests the lookup of unknown topic ids.

use std::sync::{Arc, Mutex};

use kafka_protocol::messages::{ApiKey, MetadataRequest};
use sizegate_test_support::scripted::Broker;
use sizegate_test_support::{Part, Record, Topic, batch};
use uuid::Uuid;

use crate::inside::Inside;

const UNKNOWN_TOPIC_ID: i16 = 100;

#[test]
fn an_unknown_id_is_looked_up_unless_it_is_zero_and_its_batch_is_not_forwarded() {
    let asked = Arc::new(Mutex::new(Vec::new()));
    let ids = Arc::clone(&asked);
    let broker = Broker::start_with_control_script(
        &[("orders", 1, 1 << 20)],
        |_, _| None,
        move |request, _| {
            let metadata: MetadataRequest =
                (request.api_key == ApiKey::Metadata as i16).then(|| request.decode())?;
            let by_id = metadata.topics?.into_iter().filter(|it| it.name.is_none());
            ids.lock().unwrap().extend(by_id.map(|it| it.topic_id));
            None
        },
    );
    let proxy = Inside::start(&broker, &[], "limits: {record_bytes: 1000}");
    for id in [Uuid::nil(), Uuid::from_u128(77)] {
        let name = String::new();
        let part = Part::new(&Topic { name, id }, batch([Record::value("a")]).build());
        let responses = proxy.connect().produce(13, -1, &[part]);
        assert_eq!(responses[0].code, UNKNOWN_TOPIC_ID);
    }
    // The client's connection and the control plane have each asked once.
    assert_eq!(*asked.lock().unwrap(), [Uuid::from_u128(77); 2]);
    assert!(broker.received_with_key(ApiKey::Produce).is_empty());
}
