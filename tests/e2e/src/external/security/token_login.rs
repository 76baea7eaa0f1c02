//! Tests the control plane's OAUTHBEARER logins with a real OAuth server and a broker that
//! validates its tokens.

mod commands;
mod failures;
mod msk_iam;
mod tap;

use std::collections::HashSet;
use std::fs;

use sizegate_test_support::oauth::{self, Client};
use sizegate_test_support::process::new_dir;
use sizegate_test_support::sizegate::Builder;
use sizegate_test_support::{HANG_TIMEOUT, Sizegate, eventually};

use self::tap::Tap;

/// Returns a builder for a proxy in front of `bootstrap`. `sasl` is the YAML value of the control
/// plane's login.
fn proxy(bootstrap: &str, sasl: &str) -> Builder {
    Sizegate::builder(bootstrap).cluster(&format!("admin: {{sasl: {sasl}, refresh_interval: 1s}}"))
}

/// Returns the `sasl` YAML value for `client`, with the secret read from `file`.
fn with_secret_file(client: &Client, file: &std::path::Path) -> String {
    client.sasl_yaml().replace(
        &format!("client_secret: {}", client.secret),
        &format!("client_secret_file: {}", file.display()),
    )
}

fn wait_until_logged_in(sizegate: &Sizegate) {
    sizegate.log_line(&["control plane is up"]);
}

fn lines_with(sizegate: &Sizegate, text: &str) -> usize {
    let log = sizegate.log();
    log.lines().filter(|line| line.contains(text)).count()
}

#[test]
fn one_token_serves_the_control_plane_while_a_real_client_is_refused_and_offloaded() {
    let kafka = oauth::kafka();
    let limited = kafka.topic("limited", 1, &[("max.message.bytes", "20000")]);
    let offloaded = kafka.topic("offloaded", 1, &[("max.message.bytes", "20000")]);
    let client = Client::unique("gate");
    let yaml = format!(
        "claim_check: {{store: 'file://{}', keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]}}\n\
         rules: [{{name: large, topics: [{}], limits: {{record_bytes: 10KiB}}, action: offload}}]",
        new_dir("store").display(),
        offloaded.name
    );
    let sizegate = proxy(&kafka.sasl_bootstrap(), &client.sasl_yaml());
    let sizegate = sizegate.yaml(&yaml).start();
    wait_until_logged_in(&sizegate);
    let produce = |topic: &str| {
        let program = Client::named("app").confluent("produce.py");
        let program = program.arg("bootstrap", sizegate.bootstrap());
        let output = program.arg("topic", topic).arg("values", 30_000).run();
        output.only("record", 0)["ok"].clone()
    };
    assert_eq!(produce(&offloaded.name), true);
    // The broker would also refuse this record, so check that sizegate refused it. That proves that
    // the control plane has learned the limit.
    eventually(HANG_TIMEOUT, "a refusal by the learned limit", || {
        assert_eq!(produce(&limited.name), false);
        let refusal = format!("sizegate refused {}", limited.name);
        sizegate.log().contains(&refusal).then_some(())
    });
    assert_eq!(client.requests(), 1);
}

#[test]
fn a_connection_logs_in_again_with_each_renewed_token_and_its_extensions() {
    let kafka = oauth::kafka();
    let client = Client::unique("gate");
    client.set_lifetime_seconds(12);
    let tap = Tap::before(kafka.sasl_bootstrap());
    let extensions = "{extensions: {logicalCluster: lkc-1, identityPoolId: pool-2}, ";
    let sasl = client.sasl_yaml().replacen('{', extensions, 1);
    let sizegate = proxy(&tap.address, &sasl).start();
    let issued = eventually(HANG_TIMEOUT, "four tokens", || {
        Some(client.issued_tokens()).filter(|tokens| tokens.len() >= 4)
    });
    let sent: HashSet<String> = tap.longest_exchange().into_iter().collect();
    let is_sent = |token: &String| {
        sent.contains(&format!(
            "n,,\x01auth=Bearer {token}\x01identityPoolId=pool-2\x01logicalCluster=lkc-1\x01\x01"
        ))
    };
    let failures =
        lines_with(&sizegate, "control plane is down") + lines_with(&sizegate, "cannot log in");
    assert!(
        issued[..3].iter().all(is_sent) && failures == 0,
        "{sent:?}\n{}",
        sizegate.log()
    );
}

#[test]
fn a_rotated_secret_is_reloaded_and_the_current_token_is_kept_meanwhile() {
    let mut client = Client::unique("gate");
    let file = new_dir("secret").join("secret");
    fs::write(&file, &client.secret).unwrap();
    let sasl = with_secret_file(&client, &file);
    let sizegate = proxy(&oauth::kafka().sasl_bootstrap(), &sasl).start();
    wait_until_logged_in(&sizegate);

    fs::write(&file, "mistyped-s3cret\n").unwrap();
    sizegate.log_line(&["cannot renew the control plane's token", "HTTP 401"]);
    client.rotate_secret("rotated-s3cret");
    fs::write(&file, "rotated-s3cret\n").unwrap();
    sizegate.log_line(&["the control plane's token was renewed"]);

    assert_eq!(client.issued_tokens().len(), 2);
    for (text, count) in [("cannot renew", 1), ("cannot log in", 0), ("s3cret", 0)] {
        assert_eq!(lines_with(&sizegate, text), count, "{}", sizegate.log());
    }
}
