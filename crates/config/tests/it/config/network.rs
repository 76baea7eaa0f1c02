//! Tests the settings for the control plane's own listener, the broker ports and the PROXY
//! protocol.

use super::{MINIMAL, assert_one_mistake, load, with};

fn cluster(keys: &str) -> String {
    format!("cluster: {{bootstrap_servers: [b:9092], {keys}}}")
}

#[test]
fn the_control_plane_inherits_the_tls_settings_that_it_does_not_set() {
    let tls = "tls: {ca_file: DIR/cert.pem, verify_name: clients}";
    let config = load(&cluster(&format!(
        "{tls}, admin: {{bootstrap_servers: [a:9096], tls: {{sni_name: admin}}}}"
    )))
    .unwrap();
    let own = config.control_plane();
    assert_eq!(own.bootstrap_servers[0].to_string(), "a:9096");
    let own = own.tls.unwrap();
    let clients = config.cluster.tls.unwrap();
    assert_eq!(own.ca_file, clients.ca_file);
    assert_eq!(own.verify_name.as_deref(), Some("clients"));
    assert_eq!(
        (own.sni_name.as_deref(), clients.sni_name),
        (Some("admin"), None)
    );

    let renamed = load(&cluster(&format!(
        "{tls}, admin: {{tls: {{server_name: admin}}}}"
    )))
    .unwrap();
    assert_eq!(renamed.control_plane().tls.unwrap().verify_name, None);
}

#[test]
fn only_one_of_two_listeners_may_use_tls() {
    for (keys, uses_tls) in [
        (
            "tls: {}, admin: {bootstrap_servers: ['PLAINTEXT://a:1'], tls: {enabled: false}}",
            false,
        ),
        ("admin: {bootstrap_servers: ['SSL://a:1'], tls: {}}", true),
    ] {
        let config = load(&cluster(keys)).unwrap();
        assert_eq!(config.control_plane().tls.is_some(), uses_tls, "{keys}");
        assert_eq!(config.cluster.tls.is_none(), uses_tls, "{keys}");
    }
    for (keys, expected) in [
        (
            "tls: {}, admin: {tls: {enabled: false}}",
            "name a plaintext listener",
        ),
        ("admin: {tls: {}}", "needs `cluster.tls`"),
        (
            "admin: {bootstrap_servers: ['SSL://a:1']}",
            "write `tls: {}` under `cluster.admin`",
        ),
        (
            "tls: {}, admin: {bootstrap_servers: ['PLAINTEXT://a:1']}",
            "write `tls: {enabled: false}`",
        ),
        ("admin: {bootstrap_servers: []}", "is an empty list"),
        (
            "admin: {bootstrap_servers: [localhost:19092]}",
            "is sizegate's own address",
        ),
    ] {
        assert_one_mistake(&cluster(keys), expected);
    }
}

#[test]
fn bound_and_advertised_ports_end_at_65535() {
    for key in ["first", "advertised_first"] {
        with(&format!(
            "listener: {{node_ports: {{{key}: 65436, count: 100}}}}"
        ));
        let too_high = format!("{MINIMAL}listener: {{node_ports: {{{key}: 65437, count: 100}}}}");
        assert_one_mistake(&too_high, "100 brokers (count) would reach port 65536");
    }
    let both = format!("{MINIMAL}listener: {{node_ports: {{count: 5, node_ids: 1-3}}}}");
    assert_one_mistake(&both, "cannot be combined with `node_ids`");
}

#[test]
fn only_peers_in_the_listed_networks_are_trusted() {
    let config = with("listener: {proxy_protocol: {trusted_networks: [10.1.2.3/24, 'fd00::1']}}");
    let proxy_protocol = config.listener.proxy_protocol.unwrap();
    for (peer, is_trusted) in [
        ("10.1.2.255", true),
        ("::ffff:10.1.2.1", true),
        ("10.1.3.0", false),
        ("fd00::1", true),
        ("fd00::2", false),
    ] {
        assert_eq!(
            proxy_protocol.trusts(peer.parse().unwrap()),
            is_trusted,
            "{peer}"
        );
    }
    for (section, expected) in [
        ("{}", "list the networks of the load balancers"),
        ("{trusted_networks: []}", "is an empty list"),
        (
            "{trusted_networks: [10.0.0.0/33]}",
            "is not a network or an IP address",
        ),
    ] {
        assert_one_mistake(
            &format!("{MINIMAL}listener: {{proxy_protocol: {section}}}"),
            expected,
        );
    }
}
