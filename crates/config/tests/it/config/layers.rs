//! Tests defaults, loading from a file and rendering the effective configuration.

use std::path::Path;
use std::time::Duration;

use sizegate_config::{
    Advertise, BatchLimit, ConfiguredLimit, Decode, Env, LogFormat, LogLevel, Mode, Overrides,
    Sasl, Secret, TopicPattern,
};
use sizegate_protocol::vocabulary::{Action, ErrorCode, FindingRule};
use tempfile::TempDir;

use super::{MINIMAL, load, load_with, with};

#[test]
fn bootstrap_servers_alone_give_a_valid_config_with_the_defaults() {
    let overrides = Overrides {
        bootstrap_servers: Some("kafka-1:9092,[::1]:9093".to_owned()),
    };
    let sizegate_config =
        sizegate_config::load(None, &overrides, &Env::new(), sizegate_store::option_name)
            .expect("a valid configuration");
    let servers: Vec<String> = sizegate_config
        .cluster
        .bootstrap_servers
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(servers, ["kafka-1:9092", "[::1]:9093"]);
    assert_eq!(sizegate_config.cluster.tls, None);
    assert_eq!(sizegate_config.cluster.admin_sasl, None);
    assert_eq!(
        sizegate_config.cluster.refresh_interval,
        Duration::from_secs(30)
    );
    assert_eq!(
        sizegate_config.listener.bind,
        "127.0.0.1:19092".parse().expect("an address")
    );
    let node_ids = (0..=9).collect();
    assert_eq!(
        sizegate_config.listener.advertise,
        Advertise::NodePorts {
            host: "localhost".to_owned(),
            first: 19093,
            node_ids,
            is_derived: false,
            advertised_first: None,
        }
    );
    assert_eq!(sizegate_config.listener.tls, None);
    assert_eq!(sizegate_config.listener.frame_bytes, 104_857_600);
    assert_eq!(sizegate_config.listener.max_connections, 10_000);
    assert_eq!(
        sizegate_config.listener.idle_timeout,
        Duration::from_mins(10)
    );
    assert_eq!(sizegate_config.mode, Mode::Enforce);
    let limits = sizegate_config::Limits {
        batch_bytes: Some(BatchLimit::Inherit),
        ..sizegate_config::Limits::default()
    };
    assert_eq!(sizegate_config.limits, limits);
    assert!(sizegate_config.rules.is_empty());
    assert!(sizegate_config.families.detect);
    assert_eq!(sizegate_config.families.headroom_bytes, 65_536);
    assert!(sizegate_config.families.members.is_empty());
    assert_eq!(sizegate_config.near_limit, 0.8);
    assert_eq!(sizegate_config.memory_budget_bytes, 536_870_912);
    assert_eq!(sizegate_config.decode, Decode::WhenNeeded);
    assert_eq!(
        sizegate_config.admin_bind,
        "127.0.0.1:9644".parse().expect("an address")
    );
    assert_eq!(sizegate_config.telemetry.topics, 1_000);
    assert_eq!(sizegate_config.telemetry.log, LogFormat::Text);
    assert_eq!(sizegate_config.telemetry.log_level, LogLevel::Info);
}

#[test]
fn the_missing_bootstrap_servers_error_lists_the_three_ways_to_set_them() {
    let errors = sizegate_config::load(
        None,
        &Overrides::default(),
        &Env::new(),
        sizegate_store::option_name,
    )
    .expect_err("bootstrap servers should be required");
    assert_eq!(
        errors.to_string(),
        "cluster.bootstrap_servers: is missing: no configuration file was given: name one with --config FILE. Without a file, \
         name the Kafka brokers with --bootstrap-servers or SIZEGATE__CLUSTER__BOOTSTRAP_SERVERS"
    );
}

#[test]
fn a_file_that_cannot_be_read_is_named() {
    let path = Path::new("no/such/file.yaml");
    let errors = sizegate_config::load(
        Some(path),
        &Overrides::default(),
        &Env::new(),
        sizegate_store::option_name,
    )
    .expect_err("a missing file should be an error");
    assert_eq!(
        errors.to_string(),
        "no/such/file.yaml: cannot be read: No such file or directory (os error 2)"
    );
}

#[test]
fn every_key_is_read() {
    let sizegate_config = load(EVERY_KEY).expect("a config with every key");
    let Some(Sasl::ScramSha512(user)) = &sizegate_config.cluster.admin_sasl else {
        panic!("{:?}", sizegate_config.cluster.admin_sasl);
    };
    assert_eq!(
        (user.username.as_str(), user.password.expose()),
        ("gate", "hunter2"),
        "a password file's trailing newline should be removed"
    );
    let tls = sizegate_config
        .cluster
        .tls
        .as_ref()
        .expect("TLS to brokers");
    assert!(tls.ca_file.is_some() && tls.identity.is_some());
    assert_eq!(tls.server_name.as_deref(), Some("kafka.internal"));
    assert!(
        sizegate_config
            .listener
            .tls
            .as_ref()
            .expect("TLS to clients")
            .client_ca_file
            .is_some()
    );
    let sni = Advertise::Sni {
        bootstrap: "kafka.example.com".to_owned(),
        node: "b{node_id}.kafka.example.com".to_owned(),
        advertised_port: 9092,
    };
    assert_eq!(sizegate_config.listener.advertise, sni);
    let rule = &sizegate_config.rules[0];
    assert_eq!(
        (rule.name.as_str(), rule.action, rule.error_code),
        ("orders", Action::Observe, ErrorCode::PolicyViolation)
    );
    assert_eq!(
        rule.topics,
        [
            TopicPattern::Exact("orders".to_owned()),
            TopicPattern::Glob("orders.*".to_owned()),
            TopicPattern::Regex("eu-[0-9]{1,3}".to_owned())
        ]
    );
    let limits = sizegate_config::Limits {
        batch_bytes: Some(BatchLimit::Bytes(1_048_588)),
        uncompressed_bytes: Some(ConfiguredLimit::At(4 << 20)),
        record_bytes: Some(ConfiguredLimit::At(65_536)),
        estimate_bytes: Some(ConfiguredLimit::At(1_000_000)),
        key_bytes: Some(ConfiguredLimit::At(1)),
        value_bytes: Some(ConfiguredLimit::At(2)),
        headers_bytes: Some(ConfiguredLimit::At(3)),
        ratio: Some(ConfiguredLimit::At(99.5)),
    };
    assert_eq!(rule.limits, limits);
    let lifted = sizegate_config::Limits {
        batch_bytes: Some(BatchLimit::None),
        record_bytes: Some(ConfiguredLimit::None),
        ratio: Some(ConfiguredLimit::None),
        ..sizegate_config::Limits::default()
    };
    assert_eq!(sizegate_config.rules[1].limits, lifted);
    assert_eq!(
        rule.remedy.as_deref(),
        Some("Use the store: https://wiki.example/notes")
    );
    let family = &sizegate_config.families.members[0];
    assert_eq!(
        family.dead_letter,
        [TopicPattern::Exact("{main}-dlt".to_owned())]
    );
    assert!(!family.enforce && !sizegate_config.families.detect);
    assert_eq!(
        family.writer_max_request_size,
        ConfiguredLimit::At(2_000_000)
    );
    let ignored = |finding, topic: Option<&str>, reason: &str| sizegate_config::Ignore {
        finding,
        topic: topic.map(|glob| TopicPattern::Glob(glob.to_owned())),
        reason: reason.to_owned(),
    };
    assert_eq!(
        sizegate_config.ignore,
        [
            ignored(
                FindingRule::OverrideAboveBroker,
                Some("orders*"),
                "sized for it"
            ),
            ignored(
                FindingRule::ReplicaFetchBelowLimit,
                None,
                "soft since KIP-74"
            ),
        ]
    );
    assert_eq!(sizegate_config.decode, Decode::Always);
    assert_eq!(sizegate_config.telemetry.log_level, LogLevel::Debug);
}

const EVERY_KEY: &str = r#"
cluster:
  bootstrap_servers: [b:9092, "[::1]:9093"]
  tls: {ca_file: DIR/cert.pem, cert_file: DIR/cert.pem, key_file: DIR/key.pem, server_name: kafka.internal}
  admin:
    sasl: {mechanism: SCRAM-SHA-512, username: gate, password_file: DIR/password}
    refresh_interval: 500ms
listener:
  bind: 0.0.0.0:9092
  sni: {bootstrap: kafka.example.com, node: "b{node_id}.kafka.example.com", advertised_port: 9092}
  tls: {cert_file: DIR/cert.pem, key_file: DIR/key.pem, client_ca_file: DIR/cert.pem}
  frame_bytes: 10MB
  max_connections: 5
  idle_timeout: 1h
mode: observe
limits: {batch_bytes: none, ratio: 100}
rules:
  - name: orders
    topics: [orders, "orders.*", "/eu-[0-9]{1,3}/"]
    limits:
      batch_bytes: 1048588
      uncompressed_bytes: 4MiB
      record_bytes: 64KiB
      estimate_bytes: 1MB
      key_bytes: 1
      value_bytes: 2
      headers_bytes: 3
      ratio: 99.5
    action: observe
    error_code: POLICY_VIOLATION
    remedy: "Use the store: https://wiki.example/notes"
  - {name: free, topics: [free], limits: {batch_bytes: none, record_bytes: none, ratio: none}}
families:
  detect: false
  headroom: 0
  members:
    - {main: orders, retry: ["orders-retry-*"], dead_letter: ["{main}-dlt"], alignment: warn, writer_max_request_size: 2MB}
ignore:
  - {finding: override_above_broker, topic: "orders*", reason: sized for it}
  - {finding: replica_fetch_below_limit, reason: soft since KIP-74}
near_limit: 1
memory: {budget: 1GiB}
inspection: {decode: always}
admin: {bind: "[::1]:9644"}
telemetry: {topics: 0, log: json, log_level: debug}
"#;

#[test]
fn a_rendered_config_round_trips_except_for_the_password() {
    let node_ports = EVERY_KEY.replace(
        "  sni:",
        "  node_ports: {first: 100, node_ids: [3, 0-1]}\n  #sni:",
    );
    for text in [EVERY_KEY, &node_ports, MINIMAL] {
        let dir = TempDir::new().expect("a temporary folder");
        let stay = |text: &str| text.replace("DIR", &dir.path().display().to_string());
        for file in ["cert.pem", "key.pem", "password"] {
            let kind = if file == "key.pem" {
                "PRIVATE KEY"
            } else {
                "CERTIFICATE"
            };
            let pem = format!("-----BEGIN {kind}-----\nMAA=\n-----END {kind}-----\n");
            std::fs::write(dir.path().join(file), pem).expect("a file");
        }
        let path = dir.path().join("F");
        std::fs::write(&path, stay(text)).expect("a file");
        let mut sizegate_config = sizegate_config::load(
            Some(&path),
            &Overrides::default(),
            &Env::new(),
            sizegate_store::option_name,
        )
        .expect("a config");
        let rendered = serde_json::to_string_pretty(&sizegate_config.to_json()).expect("JSON");
        std::fs::write(&path, &rendered).expect("a file");
        let again = sizegate_config::load(
            Some(&path),
            &Overrides::default(),
            &Env::new(),
            sizegate_store::option_name,
        );
        if let Some(Sasl::ScramSha512(user)) = &mut sizegate_config.cluster.admin_sasl {
            assert!(!rendered.contains(user.password.expose()));
            user.password = Secret::new("(hidden)");
        }
        // The rendered configuration sets the effective budget explicitly.
        sizegate_config.memory_budget_bytes = sizegate_config.memory_plan().budget_bytes;
        sizegate_config.is_memory_budget_set = true;
        assert_eq!(again.as_ref(), Ok(&sizegate_config), "{rendered}");
    }
}

#[test]
fn a_password_is_never_shown() {
    let config = load(EVERY_KEY).expect("a config");
    for text in [format!("{config:?}"), format!("{:#}", config.to_json())] {
        assert!(text.contains("gate") && !text.contains("hunter2"), "{text}");
    }
    // An error must not show a password either. These cases misplace the password, misspell its key
    // or take it from a variable.
    for text in [
        "cluster: {bootstrap_servers: [b:1], admin: {sasl: hunter2}}",
        "cluster: {bootstrap_servers: [b:1], admin: {sasl: {mechanism: PLAIN, username: u, pasword: hunter2}}}",
        "cluster: {bootstrap_servers: [b:1], admin: {sasl: {mechanism: PLAIN, username: u, password: [hunter2]}}}",
        "cluster: {bootstrap_servers: [b:1], admin: {sasl: {mechanism: PLAIN, username: u, password: {hunter2: 1}}}}",
        "cluster: {bootstrap_servers: ['${PASSWORD}']}",
        "cluster: {bootstrap_servers: '${PASSWORD},b:1'}",
        "cluster: {bootstrap_servers: [b:1]}\nmode: ${PASSWORD}",
    ] {
        let mistakes =
            load_with(text, &Overrides::default(), &[("PASSWORD", "hunter2")]).expect_err(text);
        assert!(!mistakes.join("\n").contains("hunter2"), "{mistakes:?}");
    }
}

#[test]
fn strings_that_look_like_numbers_or_booleans_are_not_converted() {
    let text = "cluster:\n  bootstrap_servers: [b:9092]\n  admin: {sasl: {mechanism: PLAIN, username: no, password: 007}}\n\
                rules: [{name: 1.0, topics: [2024, on]}]\n";
    let config = load(text).expect("a config");
    let Some(Sasl::Plain(user)) = &config.cluster.admin_sasl else {
        panic!("{:?}", config.cluster.admin_sasl);
    };
    assert_eq!(
        (user.username.as_str(), user.password.expose()),
        ("no", "007")
    );
    assert_eq!(config.rules[0].name, "1.0");
    assert_eq!(
        config.rules[0].topics[0],
        TopicPattern::Exact("2024".to_owned())
    );
}

#[test]
fn the_first_node_port_follows_the_bind_port() {
    for (text, expected) in [
        ("listener: {bind: '0.0.0.0:9092'}", 9093),
        (
            "listener: {bind: '0.0.0.0:9092', node_ports: {node_ids: 1-3}}",
            9093,
        ),
        (
            "listener: {bind: '0.0.0.0:9092', node_ports: {first: 30000}}",
            30000,
        ),
        ("listener: {bind: '0.0.0.0:65525'}", 65526),
    ] {
        match with(text).listener.advertise {
            Advertise::NodePorts { first, .. } => assert_eq!(first, expected, "{text}"),
            Advertise::Sni { .. } => panic!("{text}"),
        }
    }
}

#[test]
fn a_variable_for_a_key_conflicts_with_one_for_a_part_of_it() {
    for (outer, inner) in [
        (
            ("SIZEGATE__CLUSTER__TLS", "{}"),
            ("SIZEGATE__CLUSTER__TLS__CA_FILE", "ca.pem"),
        ),
        (
            ("SIZEGATE__CLUSTER__BOOTSTRAP_SERVERS", "a:1"),
            ("SIZEGATE__CLUSTER__BOOTSTRAP_SERVERS__0", "c:1"),
        ),
        (("SIZEGATE__MODE", "observe"), ("SIZEGATE__mode", "enforce")),
    ] {
        let errors = load_with(MINIMAL, &Overrides::default(), &[outer, inner]).unwrap_err();
        let conflict = format!("conflicts with {},", inner.0);
        assert!(
            errors
                .iter()
                .any(|line| line.starts_with(outer.0) && line.contains(&conflict)),
            "{errors:?}"
        );
    }
    let siblings = [
        ("SIZEGATE__ADMIN__BIND", "127.0.0.1:1"),
        ("SIZEGATE__ADMIN__PEERS", "a:1"),
        ("SIZEGATE__ADMIN", ""),
    ];
    load_with(MINIMAL, &Overrides::default(), &siblings).unwrap();
}

#[test]
fn the_advice_for_tls_works_in_a_variable() {
    let load = |value| {
        load_with(
            MINIMAL,
            &Overrides::default(),
            &[("SIZEGATE__CLUSTER__TLS", value)],
        )
    };
    assert!(load("true").unwrap_err()[0].contains("set it to `{}`"));
    assert!(load("{}").unwrap().cluster.tls.is_some());
}

#[test]
fn two_spellings_of_a_store_option_conflict() {
    let file = format!(
        "{MINIMAL}claim_check: {{store: 's3://b', store_options: {{endpoint: 'https://a'}}, keys: [{{id: k, secret: {}}}]}}",
        "s".repeat(32)
    );
    let load = |name| load_with(&file, &Overrides::default(), &[(name, "https://b")]);
    let errors = load("SIZEGATE__CLAIM_CHECK__STORE_OPTIONS__AWS_ENDPOINT").unwrap_err();
    assert!(
        errors[0].contains("cannot be combined with `aws_endpoint`"),
        "{errors:?}"
    );
    load("SIZEGATE__CLAIM_CHECK__STORE_OPTIONS__ENDPOINT").unwrap();
    load("AWS_ENDPOINT").unwrap();
}
