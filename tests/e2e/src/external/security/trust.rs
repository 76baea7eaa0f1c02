//! Tests that sizegate grants no access that the broker would not grant.

mod bounds;
pub(crate) mod config_changes;
mod logins;
mod refusals;
mod uploads;

use std::sync::OnceLock;

use kafka_protocol::messages::create_acls_request::AclCreation;
use sizegate_test_support::admin::TopicAcl;
use sizegate_test_support::client::text;
use sizegate_test_support::stores::Store;
use sizegate_test_support::{
    Connection, Kafka, KafkaOptions, LATEST_KAFKA, Part, Record, Sizegate, Topic, batch, command,
};

use crate::trust::claim_check;

/// Every user's password.
const PASSWORD: &str = "pw";
/// sizegate's own user, a super user.
const PROXY: &str = "proxy";
/// A super user.
const AUTHORIZED: &str = "root";
/// A user that has only the ACLs that a test grants on its own topics.
const UNAUTHORIZED: &str = "guest";

/// Returns the broker that requires SASL and ACLs. Its plain listener is for the tests' own
/// administration.
fn secured() -> &'static Kafka {
    static SECURED: OnceLock<Kafka> = OnceLock::new();
    SECURED.get_or_init(|| {
        let security = "org.apache.kafka.common.security";
        let users = [PROXY, AUTHORIZED, UNAUTHORIZED].map(|user| format!("user_{user}=\"{PASSWORD}\""));
        let options = KafkaOptions { sasl: true, ..KafkaOptions::default() }
            .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
            .property("super.users", &format!("User:ANONYMOUS;User:{PROXY};User:{AUTHORIZED}"))
            .property("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,OAUTHBEARER")
            .property(
                "listener.name.sasl.plain.sasl.jaas.config",
                &format!("{security}.plain.PlainLoginModule required {};", users.join(" ")),
            )
            .property(
                "listener.name.sasl.oauthbearer.sasl.jaas.config",
                &format!("{security}.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=\"broker\";"),
            );
        Kafka::start(LATEST_KAFKA, options)
    })
}

/// Starts a proxy with its own credentials, a claim check in `store`, and the additional
/// configuration in `yaml`.
fn secured_proxy(store: &Store, yaml: &str) -> Sizegate {
    Sizegate::builder(&secured().sasl_bootstrap())
        .cluster(&format!(
            "admin: {{sasl: {{mechanism: PLAIN, username: {PROXY}, password: {PASSWORD}}}}}"
        ))
        .listener("frame_bytes: 1MiB")
        .yaml(&format!("{}{yaml}", claim_check(store)))
        .start()
}

fn logged_in(address: &str, user: &str) -> Connection {
    let mut connection = Connection::open(address);
    connection.sasl_plain(user, PASSWORD);
    connection
}

/// Grants or revokes the guest's permission to write, and waits until the broker applies the
/// change.
fn set_write_access(topic: &Topic, is_granted: bool) {
    const WRITE: i8 = 4;
    let kafka = secured();
    let principal = format!("User:{UNAUTHORIZED}");
    let acl = TopicAcl {
        principal: &principal,
        topic: &topic.name,
        operation: WRITE,
        allows: true,
    };
    if is_granted {
        acl.create(&kafka.bootstrap());
    } else {
        acl.delete(&kafka.bootstrap());
    }
    let mut direct = logged_in(&kafka.sasl_bootstrap(), UNAUTHORIZED);
    let small = [Part::new(topic, batch([Record::value("x")]).build())];
    assert_eq!(direct.produce(9, 1, &small)[0].code == 0, is_granted);
}

#[test]
fn check_warns_about_an_acl_for_one_host() {
    let kafka = secured();
    let topic = kafka.topic("by-host", 1, &[]);
    let yaml = format!(
        "cluster: {{bootstrap_servers: ['{}']}}\n",
        kafka.bootstrap()
    );
    let finding = || {
        let found = command::sizegate(&["check", "--cluster", "--output", "json"], &yaml).json();
        let mut findings = found["findings"].as_array().unwrap().iter();
        findings
            .find(|finding| finding["rule"] == "acl_by_host")
            .cloned()
    };
    set_write_access(&topic, true);
    assert_eq!(finding(), None, "an ACL for all hosts is not reported");

    let deny = AclCreation::default()
        .with_resource_type(2)
        .with_resource_name(text(&topic.name))
        .with_resource_pattern_type(3)
        .with_principal(text("User:guest"))
        .with_host(text("127.0.0.2"))
        .with_operation(4)
        .with_permission_type(2);
    sizegate_test_support::acl::create(&kafka.bootstrap(), &deny);
    let finding = finding().unwrap();
    assert_eq!(finding["severity"], "warning");
    let listed = serde_json::json!([
        {"of": "User:guest", "key": "host", "value": "127.0.0.2", "source": format!("deny on {}", topic.name)}
    ]);
    assert_eq!(finding["values"], listed);
}
