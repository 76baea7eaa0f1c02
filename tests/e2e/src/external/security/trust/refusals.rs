//! A client without permission learns nothing from a refusal, and nothing is diverted for it.

use sizegate_test_support::fixtures::secured::{DESCRIBE_CONFIGS, allow};
use sizegate_test_support::stores::Store;
use sizegate_test_support::{Part, Record, Sizegate, Topic, batch, command, eventually};

use super::{
    AUTHORIZED, PASSWORD, PATIENCE, UNAUTHORIZED, logged_in, secured, secured_proxy,
    set_write_access,
};
use crate::trust::TOPIC_AUTHORIZATION_FAILED;

fn rule(topic: &Topic, action: &str) -> String {
    format!(
        "rules: [{{name: secret, topics: ['{}*'], limits: {{record_bytes: 1KiB}}, action: {action}}}]\n",
        topic.name
    )
}

fn send(sizegate: &Sizegate, user: &str, topic: &Topic) -> (i16, String) {
    let parts = [Part::new(topic, batch([Record::of_a(2_000)]).build())];
    let response = logged_in(&sizegate.node(1), user)
        .produce(9, -1, &parts)
        .remove(0);
    (response.code, response.text.unwrap_or_default())
}

#[test]
fn a_user_without_write_permission_gets_the_brokers_error() {
    for (action, code) in [("reject", 10), ("divert", 0)] {
        let (topic, store) = (secured().topic("hidden", 1, &[]), Store::folder());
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
    let before = || Sizegate::before(&secured().sasl_bootstrap()).yaml(&rule(&topic, "divert"));
    let anonymous = before().start();
    // The first connection teaches a replica without a login the broker's address.
    sizegate_test_support::admin::metadata(&mut logged_in(&anonymous.bootstrap(), AUTHORIZED), &[]);
    let (code, text) = send(&anonymous, AUTHORIZED, &topic);
    assert!(
        code == 10 && text.contains("sizegate has no login that may write to"),
        "{text}"
    );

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
    eventually(PATIENCE, "check reports the missing permission", || {
        let found = command::sizegate(&["check", "--cluster"], &yaml).out;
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
    set_write_access(&side, true);
    assert_eq!(send(&sizegate, AUTHORIZED, &topic).0, 0);
}
