//! Tests that commands connect to the cluster with the settings of `cluster.admin`: its login, its
//! listener and its TLS settings.

use sizegate_test_support::oauth::{self, Client};
use sizegate_test_support::process::new_dir;
use sizegate_test_support::{Sizegate, command};

use super::wait_until_logged_in;

/// Runs the commands and asserts that they work. `admin` returns the value of `cluster.admin`, and
/// `bootstrap` is the broker listener for clients.
fn assert_commands_work(bootstrap: &str, admin: impl Fn(&Client) -> String) {
    let topic = oauth::kafka().topic("commands", 1, &[("max.message.bytes", "20000")]);
    let topic = topic.name.as_str();
    let sizegate = Sizegate::builder(bootstrap);
    let own_admin = format!("admin: {}", admin(&Client::unique("gate")));
    let sizegate = sizegate.cluster(&own_admin).start();
    wait_until_logged_in(&sizegate);
    let through = sizegate.bootstrap();
    let client = Client::unique("operator");
    let yaml = format!(
        "cluster: {{bootstrap_servers: [{bootstrap}], admin: {}}}\n\
         claim_check: {{store: 'file://{}', keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]}}\n\
         rules: [{{name: large, topics: [{topic}], limits: {{record_bytes: 10KiB}}, action: offload}}]",
        admin(&client),
        new_dir("store").display(),
    );
    let commands = [
        &["check", "--cluster"][..],
        &["align"],
        &["explain", topic],
        &["scan", topic],
        &["claim", "verify", topic],
        &["probe", "--through", &through],
    ];
    for (arguments, requests) in commands.into_iter().zip(1..) {
        let ran = command::sizegate(arguments, &yaml);
        // Exit code 1 means that the command reported findings.
        assert!(
            ran.code <= 1 && !ran.out.is_empty(),
            "{arguments:?}: {ran:?}"
        );
        assert!(!ran.out.contains("unreachable"), "{arguments:?}: {ran:?}");
        assert_eq!(client.requests(), requests, "{arguments:?}");
    }
}

#[test]
fn commands_log_in_on_the_listener_of_clients() {
    assert_commands_work(&oauth::kafka().sasl_bootstrap(), |client| {
        format!("{{sasl: {}}}", client.sasl_yaml())
    });
}

#[test]
fn commands_log_in_on_a_tls_listener_of_their_own_while_clients_need_no_login() {
    let kafka = oauth::kafka();
    assert_commands_work(&kafka.bootstrap(), |client| {
        format!(
            "{{bootstrap_servers: [{}], tls: {{ca_file: {}, sni_name: route.test, verify_name: kafka.test}}, sasl: {}}}",
            kafka.sasl_tls_bootstrap(),
            kafka.certs().ca().display(),
            client.sasl_yaml()
        )
    });
}

#[test]
fn a_command_with_a_wrong_secret_fails_with_one_message() {
    let client = Client {
        secret: "wrong-s3cret".to_owned(),
        ..Client::unique("operator")
    };
    let address = oauth::kafka().sasl_bootstrap();
    let alias = address.replace("127.0.0.1", "localhost");
    let yaml = format!(
        "cluster: {{bootstrap_servers: [{address}, {alias}], admin: {{sasl: {}}}}}",
        client.sasl_yaml()
    );
    let ran = command::sizegate(&["check", "--cluster"], &yaml);
    assert_eq!(ran.code, 2, "{ran:?}");
    assert_eq!(ran.err.matches("HTTP 401").count(), 1, "{ran:?}");
    assert!(!format!("{ran:?}").contains("s3cret"), "{ran:?}");
}
