//! Tests conflicting keys, incomplete sections and configuration advice.

use sizegate_config::Advertise;

use super::{load, refused, with};

#[test]
fn contradictions_are_refused_at_the_key_that_has_to_change() {
    for (text, expected) in [
        (
            "listener: {frame_bytes: 513MiB}\nmemory: {budget: 512MiB}",
            "F:2: listener.frame_bytes: `513MiB` exceeds the memory budget (memory.budget: 512MiB)",
        ),
        (
            "memory: {budget: 99MiB}",
            "F:2: listener.frame_bytes: `100MiB` exceeds the memory budget (memory.budget: 99MiB)",
        ),
        (
            "rules: [{name: a, topics: [t], limits: {batch_bytes: 101MiB}}]",
            "F:2: rules[0].limits.batch_bytes: `101MiB` is never reached: a whole request is at most 100MiB \
             (listener.frame_bytes)",
        ),
        (
            "rules: [{name: a, topics: [t], topic_config: {max_message_bytes: {min: 2MiB, max: 1MiB}}}]",
            "F:2: rules[0].topic_config.max_message_bytes.min: `2MiB` is more than `max: 1MiB`: no value could be set",
        ),
        (
            "rules: [{name: a, topics: [t], topic_config: {max_message_bytes: {min: 2MiB}, segment_bytes: {max: 1MiB}}}]",
            "F:2: rules[0].topic_config.max_message_bytes.min: `2MiB` exceeds the largest allowed segment \
             (segment_bytes.max: 1MiB): a batch must fit in a segment",
        ),
        (
            "rules: [{name: a, topics: [t], limits: {batch_bytes: 2MiB}, topic_config: {max_message_bytes: {max: 1MiB}}}]",
            "F:2: rules[0].limits.batch_bytes: `2MiB` is never reached: this rule limits its topics to at most 1MiB \
             (topic_config.max_message_bytes.max)",
        ),
        (
            "rules: [{name: a, topics: [t], topic_config: {max_message_bytes: {}}}]",
            "F:2: rules[0].topic_config.max_message_bytes: has no bound: write `min` or `max` (or both)",
        ),
        (
            "rules: [{name: a, topics: [t], topic_config: {brokers: true}}]",
            "F:2: rules[0].topic_config: restricts nothing: write `max_message_bytes`, `segment_bytes` or \
             `compression_type` (or remove it)",
        ),
        (
            "rules: [{name: a, topics: [t], topic_config: {compression_type: []}}]",
            "F:2: rules[0].topic_config.compression_type: is an empty list: no compression.type would be allowed",
        ),
        (
            "rules: [{name: a, topics: [t], codecs: {allow: []}}]",
            "F:2: rules[0].codecs.allow: is an empty list: every large batch would be refused",
        ),
        (
            "rules: [{name: a, topics: [t], codecs: {allow: [none, gzip, snappy, lz4, zstd]}}]",
            "F:2: rules[0].codecs.allow: names every codec: it would refuse nothing (remove `codecs`)",
        ),
        (
            "rules: [{name: a, topics: [t], limits: {uncompressed_bytes: 64KiB}, codecs: {allow: [zstd]}}]",
            "F:2: rules[0].codecs.above: `64KiB` is never reached: batches above 64KiB uncompressed bytes are refused \
             anyway (uncompressed_bytes)",
        ),
        (
            "rules: [{name: a, topics: [t], codecs: {allow: [zstd]}}]\ninspection: {decode: never}",
            "F:2: rules[0].codecs: needs compressed batches to be decoded, but `inspection.decode` is `never`: write \
             `when_needed`, or remove `codecs`",
        ),
        (
            "admin: {bind: '127.0.0.1:19092'}",
            "F:2: admin.bind: `127.0.0.1:19092` is already used by `listener.bind: 127.0.0.1:19092`",
        ),
        (
            "admin: {bind: '0.0.0.0:19092'}",
            "F:2: admin.bind: `0.0.0.0:19092` is already used by `listener.bind: 127.0.0.1:19092`",
        ),
        (
            "admin: {bind: '127.0.0.1:19095'}",
            "F:2: admin.bind: `127.0.0.1:19095` overlaps the broker ports, 19093 to 19102 (listener.node_ports)",
        ),
        (
            "listener: {node_ports: {first: 19090}}",
            "F:2: listener.bind: `127.0.0.1:19092` overlaps the broker ports, 19090 to 19099 (listener.node_ports)",
        ),
        (
            "listener: {node_ports: {first: 65530}}",
            "F:2: listener.node_ports.first: `65530` is too high: 10 brokers (node_ids) would reach port 65539, but \
             the highest port is 65535",
        ),
        (
            "listener: {sni: {bootstrap: k, node: 'b{node_id}'}}",
            "F:2: listener.sni: needs `listener.tls`: the broker is selected by the server name in the client's TLS hello",
        ),
        (
            "listener: {tls: {cert_file: DIR/cert.pem, key_file: DIR/key.pem}, node_ports: {first: 1}, sni: {bootstrap: k, \
             node: 'b{node_id}'}}",
            "F:2: listener.sni: cannot be combined with `node_ports`: write one of the two (sni: one port for all \
             brokers, selected by host name; node_ports: one port per broker)",
        ),
        (
            "listener: {tls: {cert_file: DIR/cert.pem, key_file: DIR/key.pem}, advertised_host: h, sni: {bootstrap: k, \
             node: 'b{node_id}'}}",
            "F:2: listener.advertised_host: has no effect with `sni`, which advertises `sni.bootstrap` and `sni.node` \
             to clients: remove it",
        ),
        (
            "rules:\n- {name: a, topics: [t]}\n- {name: a, topics: [u]}",
            "F:4: rules[1].name: `a` is the name of an earlier rule (F:3): rule names must be unique",
        ),
        (
            "rules:\n- {name: all, topics: ['*']}\n- {name: a, topics: [t, 'u*']}",
            "F:4: rules[1].topics: can never match: the first matching rule wins, and `all` (F:3) comes first",
        ),
        (
            "rules:\n- {name: a, topics: ['t*', /u+/]}\n- {name: b, topics: [two, uu]}",
            "F:4: rules[1].topics: can never match: the first matching rule wins, and `a` (F:3) comes first",
        ),
        (
            "rules:\n- {name: some, topics: ['*'], clients: {client_ids: [c]}}\n- {name: same, topics: [t], clients: \
             {client_ids: [c]}}",
            "F:4: rules[1].topics: can never match: the first matching rule wins, and `some` (F:3) comes first",
        ),
        (
            "families: {members: [{main: a, retry: [a]}]}",
            "F:2: families.members[0].retry[0]: `a` is the main topic itself",
        ),
        (
            "families:\n  members:\n  - {main: a, retry: [b]}\n  - {main: a, dead_letter: [c]}",
            "F:5: families.members[1].main: `a` already has a family (F:4)",
        ),
    ] {
        refused(text, &[expected]);
    }
    // These configurations resemble the ones above but are valid.
    for text in [
        "listener: {frame_bytes: 512MiB}",
        "rules: [{name: a, topics: [t], limits: {batch_bytes: 100MiB}}]",
        "listener: {bind: '10.0.0.1:19092'}\nadmin: {bind: '10.0.0.2:19092'}",
        "listener: {bind: '10.0.0.1:19092'}\nadmin: {bind: '10.0.0.2:19093'}",
        "listener: {node_ports: {first: 65526}}",
        "rules:\n- {name: a, topics: ['t*']}\n- {name: b, topics: [two, u]}",
        "rules:\n- {name: some, topics: ['*'], clients: {client_ids: [c]}}\n- {name: others, topics: ['*']}",
        "families: {members: [{main: a, dead_letter: [a-dlt], alignment: warn}]}\nrules: [{name: r, topics: ['*-dlt'], \
         limits: {record_bytes: 64KiB}}]",
        "families: {members: [{main: a, dead_letter: [a-dlt]}]}\nrules: [{name: r, topics: ['*-dlt'], limits: \
         {record_bytes: 65537}}]",
    ] {
        with(text);
    }
}

#[test]
fn limits_that_need_decoding_conflict_with_decode_never() {
    let why = "needs compressed batches to be decoded, but `inspection.decode` is `never`: write `when_needed`, or remove \
               this limit";
    for limit in [
        "uncompressed_bytes",
        "record_bytes",
        "estimate_bytes",
        "key_bytes",
        "value_bytes",
        "headers_bytes",
        "ratio",
    ] {
        refused(
            &format!(
                "limits: {{{limit}: 100}}\nrules: [{{name: a, topics: [t], limits: {{{limit}: 100}}}}]\n\
                      inspection: {{decode: never}}\n"
            ),
            &[
                &format!("F:2: limits.{limit}: {why}"),
                &format!("F:3: rules[0].limits.{limit}: {why}"),
            ],
        );
    }
    with("limits: {batch_bytes: 1MiB}\ninspection: {decode: never}\n");
}

/// In a cycle, each topic would need a lower limit than the next, so `align` would raise the limits
/// forever.
#[test]
fn cyclic_families_are_rejected() {
    let of = |along: &str| {
        format!(
            "forms a cycle: {along}. Each topic has the next as a retry or dead-letter topic, so it would need a \
             lower limit than the next; choose one main topic"
        )
    };
    for (members, at, along) in [
        (
            "{main: a, retry: [b]}, {main: b, dead_letter: [a]}",
            0,
            "a, b, a",
        ),
        (
            "{main: x, retry: [y]}, {main: a, retry: [b]}, {main: b, retry: [c]}, {main: c, retry: ['a']}",
            1,
            "a, b, c, a",
        ),
        // A cycle is also found if a member is given as a glob, if its name uses `{main}`, or if
        // both families have `alignment: warn`.
        (
            "{main: orders, retry: ['orders-*']}, {main: orders-retry, retry: [orders]}",
            0,
            "orders, orders-retry, orders",
        ),
        (
            "{main: orders, dead_letter: ['{main}-dlt']}, {main: orders-dlt, retry: [orders]}",
            0,
            "orders, orders-dlt, orders",
        ),
        (
            "{main: a, retry: [b], alignment: warn}, {main: b, retry: [a], alignment: warn}",
            0,
            "a, b, a",
        ),
    ] {
        refused(
            &format!("families: {{members: [{members}]}}"),
            &[&format!("F:2: families.members[{at}].main: {}", of(along))],
        );
    }
    with(
        "families: {members: [{main: a, retry: [b]}, {main: b, retry: [c]}, {main: c, dead_letter: [d]}]}",
    );
}

#[test]
fn writer_max_request_size_must_exceed_the_headroom_and_conflicts_with_decode_never() {
    let family = |more: &str| {
        format!("families: {{headroom: 2MiB, members: [{{main: a, dead_letter: [b]{more}}}]}}")
    };
    let nothing = |writer: &str| {
        format!(
            "`{writer}` leaves nothing for `a` after families.headroom (2MiB) is subtracted: use the max.request.size \
             of the producer that writes its retries and dead letters, or `none` if that is known to be large enough"
        )
    };
    refused(
        &family(""),
        &[&format!(
            "F:2: families.members[0].writer_max_request_size: {}",
            nothing("1MiB")
        )],
    );
    refused(
        &family(", writer_max_request_size: 2MiB"),
        &[&format!(
            "F:2: families.members[0].writer_max_request_size: {}",
            nothing("2MiB")
        )],
    );
    for more in [
        ", writer_max_request_size: 2097153",
        ", writer_max_request_size: none",
        ", alignment: warn",
    ] {
        with(&family(more));
    }
    let never =
        "families: {members: [{main: a, dead_letter: [b]WRITER}]}\ninspection: {decode: never}\n";
    refused(
        &never.replace("WRITER", ""),
        &[
            "F:3: families.members[0].writer_max_request_size: needs compressed batches to be decoded, but \
           `inspection.decode` is `never`: write `when_needed` there, or `none` here if the max.request.size of the \
           producer of retries and dead letters is known to be large enough",
        ],
    );
    with(&never.replace("WRITER", ", writer_max_request_size: none"));
}

#[test]
fn an_ignore_entry_requires_a_known_finding_and_a_reason() {
    refused(
        "ignore:\n- {finding: override_above_broker}\n- {reason: because}\n",
        &[
            "F:3: ignore[0].reason: is missing: explain why the finding is acceptable",
            "F:4: ignore[1].finding: is missing: name the `check --cluster` finding to ignore, such as \
             `override_above_broker`",
        ],
    );
    let wrong =
        load("cluster: {bootstrap_servers: [b:1]}\nignore: [{finding: overide, reason: x}]\n");
    let wrong = wrong.expect_err("an unknown finding should be rejected");
    assert!(
        wrong.len() == 1
            && wrong[0].starts_with(
                "F:2: ignore[0].finding: `overide` is not `family_member_too_small`, "
            )
            && wrong[0].contains("`override_above_broker`"),
        "{wrong:?}"
    );
}

#[test]
fn incomplete_or_invalid_tls_and_sasl_settings_are_rejected() {
    let sasl =
        |text: &str| format!("cluster: {{bootstrap_servers: [b:1], admin: {{sasl: {{{text}}}}}}}");
    let tls = |text: &str| format!("cluster: {{bootstrap_servers: [b:1], tls: {{{text}}}}}");
    let listener = |text: &str| {
        format!("cluster: {{bootstrap_servers: [b:1]}}\nlistener: {{tls: {{{text}}}}}")
    };
    for (text, expected) in [
        (
            sasl(""),
            vec![
                "F:1: cluster.admin.sasl.mechanism: is missing: `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512` or `OAUTHBEARER`",
                "F:1: cluster.admin.sasl.username: is missing: set the user name for the control plane",
                "F:1: cluster.admin.sasl.password: is missing: write `password_file: FILE`, or `password: ${VARIABLE}` to \
                 take it from the environment",
            ],
        ),
        (
            sasl("mechanism: GSSAPI, username: u, password: p"),
            vec![
                "F:1: cluster.admin.sasl.mechanism: `GSSAPI` is not `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512` or `OAUTHBEARER`",
            ],
        ),
        (
            sasl("mechanism: PLAIN, username: u, password: p, password_file: DIR/password"),
            vec![
                "F:1: cluster.admin.sasl.password_file: cannot be combined with `password`: write one of the two",
            ],
        ),
        (
            sasl("mechanism: PLAIN, username: u, password_file: DIR/none"),
            vec![
                "F:1: cluster.admin.sasl.password_file: cannot read `DIR/none`: No such file or directory (os error 2)",
            ],
        ),
        (
            sasl("mechanism: PLAIN, username: u, password_file: DIR/empty"),
            vec!["F:1: cluster.admin.sasl.password_file: `DIR/empty` is empty"],
        ),
        (
            sasl("mechanism: PLAIN, username: u, password: ''"),
            vec!["F:1: cluster.admin.sasl.password: `` is not a password: it is empty"],
        ),
        (
            tls("cert_file: DIR/cert.pem"),
            vec![
                "F:1: cluster.tls.key_file: is missing: set the path of the certificate's private key (PEM)",
            ],
        ),
        (
            tls("key_file: DIR/key.pem"),
            vec![
                "F:1: cluster.tls.cert_file: is missing: set the path of the certificate chain (PEM)",
            ],
        ),
        (
            tls("ca_file: DIR/none"),
            vec![
                "F:1: cluster.tls.ca_file: cannot read `DIR/none`: No such file or directory (os error 2)",
            ],
        ),
        (
            tls("ca_file: DIR/key.pem, cert_file: DIR/password, key_file: DIR/cert.pem"),
            vec![
                "F:1: cluster.tls.ca_file: `DIR/key.pem` holds no certificate in PEM form",
                "F:1: cluster.tls.cert_file: `DIR/password` holds no certificate in PEM form",
                "F:1: cluster.tls.key_file: `DIR/cert.pem` holds no private key in PEM form",
            ],
        ),
        (
            listener("client_ca_file: DIR/cert.pem"),
            vec![
                "F:2: listener.tls.cert_file: is missing: set the path of the certificate chain (PEM)",
                "F:2: listener.tls.key_file: is missing: set the path of the certificate's private key (PEM)",
            ],
        ),
    ] {
        assert_eq!(load(&text).expect_err(&text), expected, "{text}");
    }
    let config = load(&tls("")).expect("an empty `tls` section should be valid");
    assert!(config.cluster.tls.is_some());
}

#[test]
fn incomplete_or_invalid_sni_settings_are_rejected() {
    let tls = "listener:\n  tls: {cert_file: DIR/cert.pem, key_file: DIR/key.pem}\n";
    refused(
        &format!("{tls}  sni: {{advertised_port: 0}}\n"),
        &[
            "F:4: listener.sni.advertised_port: `0` is not a whole number from 1 to 65,535",
            "F:4: listener.sni.bootstrap: is missing: set the host name that clients use in `bootstrap.servers`, such \
             as `kafka.example.com`",
            "F:4: listener.sni.node: is missing: set the host names that clients use for brokers, such as `b{node_id}.kafka.example.com`",
        ],
    );
    for node in [
        "b.kafka",
        "{node_id}{node_id}",
        "b{node_id}:9092",
        "b{node_id}.kafka example",
    ] {
        refused(
            &format!("{tls}  sni: {{bootstrap: k, node: '{node}'}}\n"),
            &[&format!(
                "F:4: listener.sni.node: `{node}` is not a host name that contains {{node_id}} once, such as \
                 `b{{node_id}}.kafka.example.com`"
            )],
        );
    }
    let config = with(&format!(
        "{tls}  sni: {{bootstrap: k, node: 'b{{node_id}}'}}\n  bind: 0.0.0.0:9093\n"
    ));
    match config.listener.advertise {
        Advertise::Sni {
            advertised_port, ..
        } => assert_eq!(advertised_port, 9093, "the default should be the bind port"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn valid_but_probably_unintended_settings_cause_advice() {
    for (text, expected) in [
        ("", vec![]),
        (
            "listener: {bind: '0.0.0.0:19092'}",
            vec![
                "listener.advertised_host is `localhost`, but listener.bind is `0.0.0.0:19092`: clients on other \
                  machines would connect to themselves",
            ],
        ),
        (
            "listener: {bind: '0.0.0.0:19092', advertised_host: kafka}",
            vec![],
        ),
        (
            "rules: [{name: a, topics: [t], limits: {batch_bytes: 64KiB}}]",
            vec![
                "rule `a` has batch_bytes 64KiB: librdkafka, franz-go, kafka-go and sarama build batches of up to \
                  about 1 MiB and lose the whole batch when it is refused; use record_bytes",
            ],
        ),
        (
            "rules: [{name: a, topics: [t], limits: {batch_bytes: 64KiB}}, {name: b, topics: [u], action: divert}]",
            vec![
                "rule `a` has batch_bytes 64KiB: librdkafka, franz-go, kafka-go and sarama build batches of up to \
                  about 1 MiB and lose the whole batch when it is refused; use record_bytes, with action: divert \
                  so that a large record does not fail its batch",
            ],
        ),
        ("limits: {batch_bytes: 1MiB}", vec![]),
    ] {
        assert_eq!(with(text).advice(), expected, "{text}");
    }
}
