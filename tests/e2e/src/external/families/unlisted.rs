//! Tests dead letters at a replica that cannot list any topic.

use sizegate_test_support::kafka::PLAIN_USER;
use sizegate_test_support::{Part, Record, Sizegate, Topic, batch};

use crate::external::security::without_login;

const MESSAGE_TOO_LARGE: i16 = 10;

#[test]
fn a_replica_with_a_stale_password_keeps_room_for_dead_letters() {
    let (main, main_leader) = without_login::topic_and_leader("orders", &[]);
    let (declared, declared_leader) = without_login::topic_and_leader("parked", &[]);
    let (named, named_leader) =
        without_login::topic_and_leader("dead-letter", &[("max.message.bytes", "2000000")]);
    let (user, _) = PLAIN_USER;
    let proxy = Sizegate::builder(&without_login::sasl_address(1))
        .cluster(&format!(
            "admin: {{sasl: {{mechanism: PLAIN, username: {user}, password: stale}}}}"
        ))
        .yaml(&format!(
            "limits: {{record_bytes: 64KiB}}\nfamilies: {{members: [{{main: {}, dead_letter: [{}]}}]}}",
            main.name, declared.name
        ))
        .start();
    // The replica learns the brokers' addresses from a client's Metadata response.
    let metadata = kafka_protocol::messages::MetadataRequest::default();
    without_login::logged_in(&proxy.bootstrap()).ask(&metadata, 12);
    let send = |topic: &Topic, leader, record_bytes: usize| {
        // The record's encoding adds 11 bytes to its value, and 13 from 1 MiB.
        let encoding_bytes = if record_bytes < 1 << 20 { 11 } else { 13 };
        let parts = [Part::new(
            topic,
            batch([Record::filled(record_bytes - encoding_bytes)]).build(),
        )];
        without_login::logged_in(&proxy.node(leader)).produce(9, -1, &parts)[0].code
    };
    assert_eq!(send(&main, main_leader, 65_537), MESSAGE_TOO_LARGE);
    assert_eq!(send(&declared, declared_leader, 500_000), 0);
    let codes = [1_114_111, 1_114_112, 1_114_113].map(|bytes| send(&named, named_leader, bytes));
    assert_eq!(codes, [0, 0, MESSAGE_TOO_LARGE]);
}
