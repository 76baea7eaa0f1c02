//! Tests that a client without permission learns nothing from a refusal, and that none of its
//! records are diverted.

use sizegate_test_support::admin::TopicAcl;
use sizegate_test_support::fixtures::secured::{DESCRIBE_CONFIGS, WRITE, allow};
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, Sizegate, Topic,
    batch, command, eventually,
};

use super::{
    AUTHORIZED, PASSWORD, UNAUTHORIZED, logged_in, secured, secured_proxy, set_write_access,
};
use crate::trust::TOPIC_AUTHORIZATION_FAILED;

fn rule(topic: &Topic, action: &str) -> String {
    format!(
        "rules: [{{name: secret, topics: ['{}*'], limits: {{record_bytes: 1KiB}}, action: {action}}}]\n",
        topic.name
    )
}

fn send(sizegate: &Sizegate, user: &str, topic: &Topic) -> (i16, String) {
    let parts = [Part::new(topic, batch([Record::filled(2_000)]).build())];
    let response = logged_in(&sizegate.node(1), user)
        .produce(9, -1, &parts)
        .remove(0);
    (response.code, response.text.unwrap_or_default())
}

#[test]
fn a_user_without_write_permission_gets_the_brokers_error() {
    for (action, code) in [("reject", 10), ("divert", 0)] {
        let topic = secured().topic("hidden", 1, &[]);
        let store = Store::folder();
        let side = secured().create_topic(&format!("{}.oversized", topic.name), 1, 1, &[]);
        let sizegate = secured_proxy(&store, &rule(&topic, action));
        let absent = Topic {
            name: format!("{}-absent", topic.name),
            ..topic.clone()
        };
        for topic in [&topic, &absent] {
            let expected = (
                TOPIC_AUTHORIZATION_FAILED,
                "Authorization failed.".to_owned(),
            );
            assert_eq!(send(&sizegate, UNAUTHORIZED, topic), expected);
        }
        assert_eq!(secured().latest_offset(&side.name, 0), 0);
        set_write_access(&topic, true);
        assert_eq!(send(&sizegate, UNAUTHORIZED, &topic).0, code);
    }
}

#[test]
fn diverting_needs_a_login_that_may_write_to_the_side_topic() {
    let topic = secured().topic("no-login", 1, &[]);
    let side = secured().create_topic(&format!("{}.oversized", topic.name), 1, 1, &[]);
    let before = || Sizegate::builder(&secured().sasl_bootstrap()).yaml(&rule(&topic, "divert"));
    let anonymous = before().start();
    // A replica without a login learns the broker's address from the first client's Metadata
    // response.
    sizegate_test_support::admin::metadata(&mut logged_in(&anonymous.bootstrap(), AUTHORIZED), &[]);
    let (code, text) = send(&anonymous, AUTHORIZED, &topic);
    assert!(
        code == 10 && text.contains("sizegate has no login that may write to"),
        "{text}"
    );

    assert!(anonymous.get("/readyz").1.contains("diverting ("));

    for name in [&topic.name, &side.name] {
        allow(
            secured(),
            &format!("User:{UNAUTHORIZED}"),
            name,
            DESCRIBE_CONFIGS,
        );
        allow(
            secured(),
            &format!("User:{UNAUTHORIZED}"),
            name,
            sizegate_test_support::fixtures::secured::DESCRIBE,
        );
    }
    let login = format!(
        "admin: {{sasl: {{mechanism: PLAIN, username: {UNAUTHORIZED}, password: {PASSWORD}}}}}"
    );
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}'], {login}}}\n{}",
        secured().sasl_bootstrap(),
        rule(&topic, "divert")
    );
    eventually(HANG_TIMEOUT, "check reports the missing permission", || {
        let found = command::sizegate(&["check", "--cluster", "--output=json"], &yaml).out;
        found
            .contains(&format!(
                "--operation Write --operation DescribeConfigs --topic '{}'",
                side.name
            ))
            .then_some(())
    });
    let sizegate = before().cluster(&login).start();
    let (code, text) = send(&sizegate, AUTHORIZED, &topic);
    assert!(
        code == 10 && text.contains("AUTHORIZATION_FAILED"),
        "{text}"
    );
    let observing = Sizegate::builder(&secured().sasl_bootstrap())
        .cluster(&login)
        .yaml(&format!("mode: observe\n{}", rule(&topic, "divert")))
        .start();
    eventually(HANG_TIMEOUT, "observe mode predicts the failure", || {
        assert_eq!(send(&observing, AUTHORIZED, &topic).0, 0);
        observing
            .get("/api/v1/refusals")
            .1
            .contains("Nothing would be diverted, because sizegate has no login")
            .then_some(())
    });
    set_write_access(&side, true);
    assert_eq!(send(&sizegate, AUTHORIZED, &topic).0, 0);
    let copies =
        sizegate_test_support::admin::fetch_stored(&secured().bootstrap(), &side.name, 0, 1 << 20);
    // `\x08` is the length of the header's value, as a zigzag varint.
    assert!(
        String::from_utf8_lossy(&copies).contains(&format!("sizegate.principal\x08{AUTHORIZED}"))
    );
}

#[test]
fn nothing_is_diverted_for_an_anonymous_client_without_write_permission() {
    let options = KafkaOptions::default()
        .property(
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        )
        .property("allow.everyone.if.no.acl.found", "true");
    let kafka = Kafka::start(LATEST_KAFKA, options);
    let topic = kafka.topic("anonymous", 1, &[]);
    let side = kafka.create_topic(&format!("{}.oversized", topic.name), 1, 1, &[]);
    // Once a topic has any ACL, the broker denies every operation that is not explicitly granted.
    let acl = TopicAcl {
        principal: "User:other",
        topic: &topic.name,
        operation: WRITE,
        allows: true,
    };
    acl.create(&kafka.bootstrap());
    let parts = [Part::new(&topic, batch([Record::filled(2_000)]).build())];
    let is_denied = |connection: &mut Connection| {
        connection.produce(9, -1, &parts)[0].code == TOPIC_AUTHORIZATION_FAILED
    };
    assert!(is_denied(&mut Connection::open(kafka.bootstrap())));
    let sizegate = Sizegate::start(&kafka, &rule(&topic, "divert"));
    let mut connection = Connection::open(sizegate.node(1));
    assert!((0..100).all(|_| is_denied(&mut connection)));
    assert_eq!(kafka.latest_offset(&side.name, 0), 0);
}

#[test]
fn diverting_stops_soon_after_the_permission_is_revoked() {
    let topic = secured().topic("revoked", 1, &[]);
    let store = Store::folder();
    let side = secured().create_topic(&format!("{}.oversized", topic.name), 1, 1, &[]);
    let sizegate = secured_proxy(&store, &rule(&topic, "divert"));
    let parts = [Part::new(&topic, batch([Record::filled(2_000)]).build())];
    set_write_access(&topic, true);
    let mut connection = logged_in(&sizegate.node(1), UNAUTHORIZED);
    assert_eq!(connection.produce(9, -1, &parts)[0].code, 0);
    set_write_access(&topic, false);
    let codes: Vec<i16> = (0..50)
        .map(|_| connection.produce(9, -1, &parts)[0].code)
        .collect();
    assert_eq!(codes[16..], [TOPIC_AUTHORIZATION_FAILED; 34]);
    assert!(secured().latest_offset(&side.name, 0) <= 17);
}
