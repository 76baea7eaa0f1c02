//! Tests that a failed login is reported once and without secrets, while clients are still served.

use std::fs;

use sizegate_test_support::oauth::{self, Client};
use sizegate_test_support::process::new_dir;
use sizegate_test_support::{HANG_TIMEOUT, Part, Sizegate, batch_of_bytes, eventually, ports};

use super::{lines_with, proxy, wait_until_logged_in, with_secret_file};

const RULES: &str = "rules: [{name: small, topics: ['served-*'], limits: {batch_bytes: 2000}}]";

fn start(sasl: &str) -> Sizegate {
    let builder = proxy(&oauth::kafka().sasl_bootstrap(), sasl);
    builder.yaml(RULES).start()
}

/// Asserts that `cause` is logged once and shown in the status, that no output contains `secret`,
/// and that rules still apply.
fn assert_reported_once(sizegate: &Sizegate, cause: &str, secret: &str) {
    sizegate.log_line(&[cause]);
    let topic = oauth::kafka().topic("served", 1, &[]);
    let mut connection = Client::named("app").connect(&sizegate.bootstrap());
    for (bytes, code) in [(2000, 0), (2001, 10)] {
        let part = Part::new(&topic, batch_of_bytes(bytes).build());
        assert_eq!(connection.produce(9, 1, &[part])[0].code, code);
    }
    assert_eq!(sizegate.get("/readyz").0, 200);
    let status = eventually(HANG_TIMEOUT, "the cause in the status", || {
        Some(sizegate.get("/api/v1/status").1).filter(|status| status.contains(cause))
    });
    let log = sizegate.log();
    println!("{log}");
    assert_eq!(lines_with(sizegate, cause), 1, "{log}");
    assert!(!(log + &status).contains(secret));
}

#[test]
fn a_wrong_secret_is_reported_once_and_correcting_it_restores_the_login() {
    let client = Client::unique("gate");
    let file = new_dir("secret").join("secret");
    fs::write(&file, "wrong-s3cret").unwrap();
    let sizegate = start(&with_secret_file(&client, &file));
    assert_reported_once(&sizegate, "HTTP 401 (invalid_client: <hidden> is", "s3cret");
    fs::write(&file, &client.secret).unwrap();
    wait_until_logged_in(&sizegate);
}

#[test]
fn an_unreachable_token_endpoint_is_reported_once() {
    let client = Client::unique("gate");
    let closed = format!("http://127.0.0.1:{}/token", ports::free_ports(1));
    let sizegate = start(
        &client
            .sasl_yaml()
            .replace(&oauth::token_endpoint(), &closed),
    );
    let cause = format!("cannot reach the token endpoint {closed}");
    assert_reported_once(&sizegate, &cause, &client.secret);
}

#[test]
fn an_expired_token_file_is_reported_once_and_a_new_token_restores_the_login() {
    let client = Client::unique("gate");
    client.set_lifetime_seconds(-60);
    let expired = client.token();
    let file = new_dir("token").join("token");
    fs::write(&file, &expired).unwrap();
    let sasl = format!("{{mechanism: OAUTHBEARER, token_file: {}}}", file.display());
    let sizegate = start(&sasl);
    assert_reported_once(&sizegate, "write a new token to the file", &expired);
    client.set_lifetime_seconds(3600);
    fs::write(&file, client.token() + "\n").unwrap();
    wait_until_logged_in(&sizegate);
}

#[test]
fn a_token_that_the_broker_refuses_is_reported_once() {
    let token = Client::unique("gate").token();
    let (unsigned, _) = token.rsplit_once('.').unwrap();
    let file = new_dir("token").join("token");
    fs::write(&file, format!("{unsigned}.c2lnbmF0dXJl")).unwrap();
    let sasl = format!("{{mechanism: OAUTHBEARER, token_file: {}}}", file.display());
    let cause = "the broker refused the token of cluster.admin.sasl.token_file (invalid_token)";
    assert_reported_once(&start(&sasl), cause, unsigned);
}

#[test]
fn a_client_stays_connected_through_an_outage_that_outlasts_the_token() {
    let topic = oauth::kafka().topic("served", 1, &[]);
    let client = Client::unique("gate");
    client.set_lifetime_seconds(5);
    let sizegate = start(&client.sasl_yaml());
    wait_until_logged_in(&sizegate);
    let mut connection = Client::named("app").connect(&sizegate.node(1));
    let mut produce_until = |is_up: bool| {
        eventually(
            HANG_TIMEOUT,
            "a change of the control plane's state",
            || {
                let part = Part::new(&topic, batch_of_bytes(100).build());
                assert_eq!(connection.produce(9, 1, &[part])[0].code, 0);
                let up = sizegate.metrics().sum("control_plane_up", &[]);
                (up == f64::from(is_up)).then_some(())
            },
        );
    };
    client.set_status(503);
    produce_until(false);
    sizegate.log_line(&["answered HTTP 503"]);
    client.set_lifetime_seconds(3600);
    client.set_status(200);
    produce_until(true);
    let log = sizegate.log();
    println!("{log}");
    let mut tokens = client.issued_tokens().into_iter();
    assert!(!tokens.any(|token| log.contains(&token)));
}

#[test]
fn a_batch_to_divert_is_retried_until_a_late_identity_provider_is_up() {
    let kafka = oauth::kafka();
    let topic = kafka.topic("late", 1, &[]);
    let side_topic = kafka.create_topic(&format!("{}.oversized", topic.name), 1, 1, &[]);
    let client = Client::unique("gate");
    client.set_status(503);
    let rules = "rules: [{name: late, topics: ['late-????????'], limits: {record_bytes: 10KiB}, action: divert}]";
    let builder = proxy(&kafka.sasl_bootstrap(), &client.sasl_yaml());
    let sizegate = builder.yaml(rules).start();
    let small = ["100"; 20].join(",");
    let program = Client::named("app").confluent("produce.py");
    let program = program.arg("bootstrap", sizegate.bootstrap());
    let program = program.arg("values", format!("{small},20000,{small}"));
    let producer = program.arg("topic", &topic.name).arg("together", true);
    let producer = producer.spawn();
    sizegate.log_line(&["sizegate's own login has failed", "retry the request"]);
    assert!(sizegate.get("/readyz").1.contains("is retried"));
    client.set_status(200);
    let output = producer.finish();
    assert_eq!(output.lines_where("ok", true).len(), 41, "{output:?}");
    let stored = [&topic, &side_topic].map(|topic| kafka.latest_offset(&topic.name, 0));
    assert_eq!(stored, [40, 1]);
}
