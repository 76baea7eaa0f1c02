//! Tests that an ACL that denies a host holds through sizegate. Each test has addresses of its own.

use std::sync::atomic::Ordering;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{MetadataRequest, MetadataResponse};
use sizegate_test_support::client::text;
use sizegate_test_support::{
    Connection, Kafka, LATEST_KAFKA, Sizegate, Topic, acl, eventually, tcp,
};

use super::{ConfigFile, HANG_TIMEOUT, PROXY_LOGIN, grant, guarded, late, logged_in, write};

/// Creates a topic to which ann and ben may write.
fn shared_topic() -> Topic {
    let topic = guarded().topic("hosts", 1, &[]);
    for user in ["ann", "ben"] {
        grant(user, &format!("Write on `{}`", topic.name));
    }
    topic
}

/// Denies ann every operation on the topic from this host or network.
fn deny_ann(topic: &Topic, host: &str) -> AclCreation {
    let denial = AclCreation::default()
        .with_resource_type(2)
        .with_resource_name(text(&topic.name))
        .with_resource_pattern_type(3)
        .with_principal(text("User:ann"))
        .with_host(text(host))
        .with_operation(2)
        .with_permission_type(2);
    acl::create(&guarded().bootstrap(), &denial);
    denial
}

fn connect(source: &str, server: &str, user: &str) -> Connection {
    logged_in(
        Connection::from_stream(tcp::connect_from(source, server)),
        user,
    )
}

fn config(more: &str) -> String {
    format!("cluster: {{admin: {{refresh_interval: 1s, {PROXY_LOGIN}}}}}\n{more}\n")
}

#[test]
fn a_denied_user_is_shut_out_at_that_address_or_network_only_and_in_any_mode() {
    let (kafka, topic) = (guarded(), shared_topic());
    deny_ann(&topic, "127.0.1.2");
    deny_ann(&topic, "127.0.2.0/24");
    for mode in ["enforce", "observe"] {
        let file = ConfigFile::new(&config(&format!("mode: {mode}")));
        let proxy = file.builder(&kafka.sasl_bootstrap()).start();
        for (source, user, is_denied) in [
            ("127.0.1.2", "ann", true),
            ("127.0.2.77", "ann", true),
            ("127.0.1.2", "ben", false),
            ("127.0.1.3", "ann", false),
            ("127.0.0.1", "ann", false),
        ] {
            let direct = write(&mut connect(source, &kafka.sasl_bootstrap(), user), &topic);
            assert_eq!(
                direct,
                Some(if is_denied { 29 } else { 0 }),
                "{user} at {source}"
            );
            let proxied = write(&mut connect(source, &proxy.node(1), user), &topic);
            assert_eq!(proxied, (!is_denied).then_some(0), "{user} at {source}");
        }
        // A request that sizegate does not inspect.
        let mut connection = connect("127.0.1.2", &proxy.bootstrap(), "ann");
        connection.send(&MetadataRequest::default(), 12);
        assert!(connection.try_receive::<MetadataResponse>(12).is_err());
        proxy.log_line(&[
            "reason=denied_host",
            "User:ann from 127.0.1.2/32",
            &topic.name,
            "`acl_by_host` to `ignore`",
        ]);
    }
}

#[test]
fn open_connections_follow_new_and_deleted_acls_and_reloads() {
    const SOURCE: &str = "127.0.3.2";
    let (kafka, topic) = (guarded(), shared_topic());
    let file = ConfigFile::new(&config(""));
    let mut proxy = file.builder(&kafka.sasl_bootstrap()).start();
    let address = proxy.node(1);
    let [mut ann, mut ben] = ["ann", "ben"].map(|user| connect(SOURCE, &address, user));
    assert_eq!(
        [write(&mut ann, &topic), write(&mut ben, &topic)],
        [Some(0); 2]
    );

    let denial = deny_ann(&topic, SOURCE);
    assert!(ann.is_closed_within(HANG_TIMEOUT));
    assert_eq!(write(&mut ben, &topic), Some(0));

    file.reload(
        &mut proxy,
        &config("ignore: [{finding: acl_by_host, topic: '*', reason: r}]"),
    );
    assert_eq!(write(&mut connect(SOURCE, &address, "ann"), &topic), None);
    file.reload(
        &mut proxy,
        &config("ignore: [{finding: acl_by_host, reason: r}]"),
    );
    let mut ann = connect(SOURCE, &address, "ann");
    assert_eq!(write(&mut ann, &topic), Some(0));
    file.reload(&mut proxy, &config(""));
    assert!(ann.is_closed_within(HANG_TIMEOUT));

    acl::delete(&kafka.bootstrap(), &denial);
    eventually(HANG_TIMEOUT, "ann is served again", || {
        write(&mut connect(SOURCE, &address, "ann"), &topic)
    });
}

#[test]
fn the_address_is_that_of_the_proxy_header() {
    let (kafka, topic) = (guarded(), shared_topic());
    deny_ann(&topic, "192.0.2.4");
    let file = ConfigFile::new(&config(
        "listener: {proxy_protocol: {trusted_networks: [127.0.0.1/32]}}",
    ));
    let proxy = file.builder(&kafka.sasl_bootstrap()).start();
    for (source, expected) in [("192.0.2.4", None), ("192.0.2.5", Some(0))] {
        let mut connection = Connection::open(proxy.node(1));
        connection.send_bytes(format!("PROXY TCP4 {source} 192.0.2.1 40000 9092\r\n").as_bytes());
        assert_eq!(write(&mut logged_in(connection, "ann"), &topic), expected);
    }
}

#[test]
fn no_request_passes_when_the_brokers_start_after_the_client_has_connected() {
    let (kafka, topic) = (guarded(), shared_topic());
    deny_ann(&topic, "127.0.5.2");
    let (bootstrap, is_up) = late(kafka.sasl_bootstrap());
    let file = ConfigFile::new(&config(""));
    let proxy = file.builder(&bootstrap.to_string()).start_unready();
    proxy.log_line(&["sizegate is listening"]);
    let connection = Connection::from_stream(tcp::connect_from("127.0.5.2", proxy.bootstrap()));
    is_up.store(true, Ordering::Relaxed);
    assert_eq!(write(&mut logged_in(connection, "ann"), &topic), None);
    proxy.log_line(&["reason=denied_host"]);
    assert_eq!(kafka.latest_offset(&topic.name, 0), 0);
}

#[test]
fn only_a_missing_permission_on_the_cluster_is_logged_and_everyone_is_then_served() {
    const WARNING: &str = "lacks Describe on the cluster";
    let (kafka, topic) = (guarded(), shared_topic());
    deny_ann(&topic, "127.0.6.2");
    let file = ConfigFile::new(&config("").replace("username: proxy", "username: limited"));
    let mut proxy = file.builder(&kafka.sasl_bootstrap()).start();
    for _ in 0..3 {
        assert_eq!(
            write(&mut connect("127.0.6.2", &proxy.node(1), "ann"), &topic),
            Some(0)
        );
    }
    proxy.log_line(&[WARNING, "acl_by_host"]);
    assert_eq!(proxy.log().matches(WARNING).count(), 1);

    grant("limited", "Describe on the cluster");
    proxy.stop_with_signal("TERM");
    proxy.restart();
    assert_eq!(
        write(&mut connect("127.0.6.2", &proxy.node(1), "ann"), &topic),
        None
    );

    let without_authorizer = Kafka::shared(LATEST_KAFKA);
    let proxy = Sizegate::start(without_authorizer, "");
    let mut connection = Connection::from_stream(tcp::connect_from("127.0.6.2", proxy.node(1)));
    assert_eq!(
        write(&mut connection, &without_authorizer.topic("open", 1, &[])),
        Some(0)
    );
    assert!(!proxy.log().contains("ACL"), "{}", proxy.log());
}
