//! Tests that an ACL that denies a host holds through sizegate. Each test has addresses of its own.

use std::sync::atomic::Ordering;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{
    DeleteTopicsRequest, DeleteTopicsResponse, MetadataRequest, MetadataResponse,
    SaslHandshakeRequest, TopicName,
};
use sizegate_test_support::client::text;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Sizegate, Topic, acl, admin, eventually, tcp,
};

use super::{ConfigFile, PROXY_LOGIN, denial, grant, guarded, late, logged_in, write};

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
    let denial = denial("User:ann", &topic.name, host);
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
    let kafka = guarded();
    let topic = shared_topic();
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
    let kafka = guarded();
    let topic = shared_topic();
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
    let kafka = guarded();
    let topic = shared_topic();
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
    let kafka = guarded();
    let topic = shared_topic();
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
    let kafka = guarded();
    let topic = shared_topic();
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

/// Logs in with raw tokens of a mechanism that sizegate does not read, and deletes the topic.
/// Returns the error code, or `None` if the connection is closed.
fn delete_after_raw_tokens(source: &str, server: &str, topic: &Topic) -> Option<i16> {
    let mut connection = Connection::from_stream(tcp::connect_from(source, server));
    let handshake = SaslHandshakeRequest::default().with_mechanism(text("TICKET"));
    assert_eq!(connection.ask(&handshake, 0).error_code, 0);
    for token in ["ann", ""] {
        tcp::write_frame(connection.stream(), token.as_bytes()).ok()?;
        connection.read_frame().ok()?;
    }
    tcp::write_frame(connection.stream(), b"the last token of the login").ok()?;
    let request = DeleteTopicsRequest::default()
        .with_topic_names(vec![TopicName(text(&topic.name))])
        .with_timeout_ms(30_000);
    connection.send(&request, 3);
    let (_, response) = connection.try_receive::<DeleteTopicsResponse>(3).ok()?;
    Some(response.responses[0].error_code)
}

#[test]
fn a_login_with_raw_tokens_is_screened_before_any_request_can_pass_as_a_token() {
    let kafka = guarded();
    let topic = shared_topic();
    grant("ann", &format!("Delete on `{}`", topic.name));
    deny_ann(&topic, "127.0.7.2");
    let proxy = ConfigFile::new(&config(""))
        .builder(&kafka.sasl_bootstrap())
        .start();
    let topic_error = || {
        admin::wait_for_changes(&kafka.bootstrap());
        admin::metadata(&mut Connection::open(kafka.bootstrap()), &[&topic.name]).topics[0]
            .error_code
    };
    assert_eq!(
        delete_after_raw_tokens("127.0.7.2", &kafka.sasl_bootstrap(), &topic),
        Some(29)
    );
    assert_eq!(
        delete_after_raw_tokens("127.0.7.2", &proxy.node(1), &topic),
        None
    );
    assert_eq!(topic_error(), 0);
    proxy.log_line(&["reason=denied_host"]);

    assert_eq!(
        delete_after_raw_tokens("127.0.7.3", &proxy.node(1), &topic),
        Some(0)
    );
    assert_eq!(topic_error(), 3);
}

#[test]
fn an_acl_for_the_network_of_all_hosts_is_left_to_the_broker() {
    let kafka = guarded();
    let open = shared_topic();
    let closed = shared_topic();
    // Use a separate user, so that a failure does not lock out other tests' clients.
    for topic in [&open, &closed] {
        grant("everywhere", &format!("Write on `{}`", topic.name));
    }
    acl::create(
        &kafka.bootstrap(),
        &denial("User:everywhere", &closed.name, "0.0.0.0/0"),
    );
    let proxy = ConfigFile::new(&config(""))
        .builder(&kafka.sasl_bootstrap())
        .start();
    for server in [kafka.sasl_bootstrap(), proxy.node(1)] {
        let mut connection = connect("127.0.8.2", &server, "everywhere");
        assert_eq!(
            [&open, &closed].map(|topic| write(&mut connection, topic)),
            [Some(0), Some(29)]
        );
    }
}

#[test]
fn a_network_that_cannot_be_parsed_is_logged_once_and_the_advised_form_is_applied() {
    const NETWORK: &str = "127.000.009.002/31";
    let kafka = guarded();
    let topic = shared_topic();
    deny_ann(&topic, NETWORK);
    let proxy = ConfigFile::new(&config(""))
        .builder(&kafka.sasl_bootstrap())
        .start();
    let mut ann = connect("127.0.9.2", &proxy.node(1), "ann");
    assert_eq!(write(&mut ann, &topic), Some(0));
    proxy.log_line(&["warn", NETWORK, "not applied", "without leading zeros"]);

    deny_ann(&topic, "127.0.9.2/31");
    assert!(ann.is_closed_within(HANG_TIMEOUT));
    assert_eq!(proxy.log().matches(NETWORK).count(), 1);
}
