//! Tests how sizegate behaves when Kafka's ACLs do not allow it to read the topics' limits.

use sizegate_test_support::fixtures::secured::{
    DESCRIBE, DESCRIBE_CONFIGS, WRITE, allow, secured_kafka,
};
use sizegate_test_support::kafka::{PLAIN_USER, SCRAM_512_USER};
use sizegate_test_support::{Connection, HANG_TIMEOUT, Part, Record, Sizegate, batch, eventually};

/// Checks that the missing permission is reported everywhere that the README and the operations
/// guide promise. The control plane logs in as `carol`.
#[test]
fn without_describe_configs_rules_still_apply_and_the_missing_permission_is_reported() {
    let kafka = secured_kafka();
    let topic = kafka.topic("denied", 1, &[("max.message.bytes", "5000")]);
    let (user, password) = SCRAM_512_USER;
    let sizegate = Sizegate::builder(&kafka.sasl_bootstrap())
        .cluster(&format!(
            "admin: {{sasl: {{mechanism: SCRAM-SHA-512, username: {user}, password: {password}}}, refresh_interval: 300ms}}"
        ))
        .yaml("rules: [{name: small, topics: ['denied-*'], limits: {value_bytes: 2000}}]")
        .start();
    let up = |wanted: f64| {
        eventually(HANG_TIMEOUT, &format!("control_plane_up {wanted}"), || {
            (sizegate.metrics().sum("control_plane_up", &[]) == wanted).then_some(())
        });
    };
    up(1.0);
    allow(kafka, "User:carol", &topic.name, DESCRIBE);
    up(0.0);
    let acl = "--allow-principal 'User:carol' --operation DescribeConfigs --topic '*'";
    let (status, body) = sizegate.get("/readyz");
    assert_eq!(status, 200, "clients are served: {body}");
    let said =
        "the limits of 1 of 1 topics cannot be read; rules still apply. Grant: kafka-acls.sh ";
    for words in ["ready\n", said, acl] {
        assert!(body.contains(words), "{words}: {body}");
    }
    sizegate.log_line(&[said, acl]);
    let told = sizegate.json("/api/v1/status")["control_plane"]["missing_rights"].clone();
    assert!(
        told.as_str().is_some_and(|told| told.contains(acl)),
        "{told}"
    );

    // sizegate still enforces the rule's limit. The broker enforces the topic's limit, and sizegate
    // adds its error message.
    allow(kafka, "User:alice", &topic.name, WRITE);
    let send = |values: &[usize]| {
        let records = batch(values.iter().map(|bytes| Record::filled(*bytes))).build();
        // Use a new connection for each request, because the broker closes one whose SASL session
        // has expired.
        let mut connection = Connection::open(sizegate.bootstrap());
        connection.sasl_plain(PLAIN_USER.0, PLAIN_USER.1);
        connection
            .produce(9, -1, &[Part::new(&topic, records)])
            .remove(0)
    };
    assert_eq!(send(&[1_500]).code, 0);
    let refused = send(&[1_500, 2_001]);
    let text = refused.text.unwrap_or_default();
    assert!(
        refused.code == 10
            && text.contains("[gate=value size_bytes=2001 limit_bytes=2000 source=rule"),
        "{text}"
    );
    let refused = send(&[1_900; 3]);
    let text = refused.text.unwrap_or_default();
    assert!(
        refused.code == 10
            && text.starts_with("sizegate forwarded a batch ")
            && text.contains("refused_by=broker"),
        "{text}"
    );

    allow(kafka, "User:carol", &topic.name, DESCRIBE_CONFIGS);
    up(1.0);
    assert_eq!(sizegate.get("/readyz"), (200, "ready\n".to_owned()));
    sizegate.log_line(&["the limits of all topics can be read now"]);
    assert_eq!(
        sizegate.log().matches(said).count(),
        1,
        "the warning is logged once"
    );
    // Retry, because sizegate leaves the check to the broker if it cannot confirm the limit within
    // 5 s.
    let text = eventually(HANG_TIMEOUT, "the limit is confirmed", || {
        let text = send(&[1_900; 3]).text.unwrap_or_default();
        (!text.starts_with("sizegate forwarded a batch ")).then_some(text)
    });
    assert!(text.contains("limit_bytes=5000 source=topic"), "{text}");
}
