//! Tests that sizegate explains why a login failed when its SASL mechanism is bound to the host
//! name.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use sizegate_protocol::wire::api::{SASL_AUTHENTICATE, SASL_HANDSHAKE};
use sizegate_test_support::client::text;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::scripted::{Broker, Step};
use sizegate_test_support::{
    Connection, Kafka, KafkaOptions, LATEST_KAFKA, Sizegate, eventually, oauth,
};

/// Connects with this client id and sends a SaslHandshake request. Returns the connection and the
/// error code.
fn handshake(sizegate: &Sizegate, client_id: &str, mechanism: &str) -> (Connection, i16) {
    let mut connection = Connection::open(sizegate.bootstrap());
    connection.client_id = Some(client_id.to_owned());
    connection.api_versions("raw", "1");
    let request = SaslHandshakeRequest::default().with_mechanism(text(mechanism));
    let error_code = connection.ask(&request, 1).error_code;
    (connection, error_code)
}

fn authenticate(connection: &mut Connection, message: &'static str) -> i16 {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from(message));
    connection.ask(&request, 2).error_code
}

fn wait_for_closes(sizegate: &Sizegate, count: f64) {
    eventually(Duration::from_mins(1), "the connections are closed", || {
        (sizegate.metrics().sum("connections_closed_total", &[]) >= count).then_some(())
    });
}

#[test]
fn a_failed_kerberos_login_is_explained_once_for_each_client() {
    // Without a KDC and keys, the broker offers GSSAPI but no login gets past the handshake.
    let keytab = new_dir("kerberos").join("broker.keytab");
    std::fs::write(&keytab, [5, 2]).unwrap();
    let jaas = format!(
        "com.sun.security.auth.module.Krb5LoginModule required isInitiator=false useKeyTab=true storeKey=true \
         doNotPrompt=true keyTab=\"{}\" principal=\"kafka/broker.test@EXAMPLE.TEST\";",
        keytab.display()
    );
    let options = KafkaOptions {
        sasl: true,
        ..KafkaOptions::default()
    }
    .property("sasl.enabled.mechanisms", "GSSAPI")
    .property("sasl.kerberos.service.name", "kafka")
    .property("listener.name.sasl.gssapi.sasl.jaas.config", &jaas);
    let kafka = Kafka::start(LATEST_KAFKA, options);
    let sizegate = Sizegate::builder(&kafka.sasl_bootstrap()).start();

    for _ in 0..3 {
        assert_eq!(handshake(&sizegate, "no-ticket", "GSSAPI").1, 0);
    }
    let advice = "service principal of sizegate's advertised host name";
    sizegate.log_line(&[
        "no-ticket",
        "GSSAPI failed",
        "ended after the handshake",
        advice,
    ]);

    assert_eq!(handshake(&sizegate, "another", "GSSAPI").1, 0);
    sizegate.log_line(&["another", advice]);
    wait_for_closes(&sizegate, 4.0);
    assert_eq!(sizegate.log().matches(advice).count(), 2);
}

#[test]
fn a_refused_iam_handshake_suggests_oauthbearer() {
    let sizegate = Sizegate::builder(&oauth::kafka().sasl_bootstrap()).start();
    assert_eq!(handshake(&sizegate, "iam", "AWS_MSK_IAM").1, 33);
    sizegate.log_line(&[
        "AWS_MSK_IAM failed",
        "UNSUPPORTED_SASL_MECHANISM (33)",
        "sasl.mechanism=OAUTHBEARER",
    ]);
}

/// Uses a scripted broker, because Apache Kafka has no `AWS_MSK_IAM` and needs a KDC to complete
/// GSSAPI. The scripted broker echoes each message, and refuses the message `bad`.
#[test]
fn only_an_exchange_that_does_not_complete_is_logged() {
    let broker = Broker::start(&[], |request, _| {
        let response = match request.api_key {
            SASL_HANDSHAKE => request.response(&SaslHandshakeResponse::default()),
            SASL_AUTHENTICATE => {
                let message = request.decode::<SaslAuthenticateRequest>().auth_bytes;
                let error_code = if message == "bad" { 58 } else { 0 };
                let response = SaslAuthenticateResponse::default().with_error_code(error_code);
                request.response(&response.with_auth_bytes(message))
            }
            _ => return None,
        };
        Some(vec![Step::Send(response)])
    });
    let sizegate = Sizegate::builder(&broker.bootstrap()).start();
    for (client_id, mechanism, messages) in [
        ("complete", "GSSAPI", &["ticket", "layer", ""][..]),
        ("complete", "AWS_MSK_IAM", &["{}"]),
        ("unrelated", "PLAIN", &[]),
        ("halfway", "GSSAPI", &["ticket"]),
    ] {
        let (mut connection, _) = handshake(&sizegate, client_id, mechanism);
        for message in messages {
            assert_eq!(authenticate(&mut connection, message), 0);
        }
    }
    for mechanism in ["GSSAPI", "AWS_MSK_IAM"] {
        let (mut connection, _) = handshake(&sizegate, "refused", mechanism);
        assert_eq!(authenticate(&mut connection, "bad"), 58);
        drop(connection);
        sizegate.log_line(&[mechanism, "SASL_AUTHENTICATION_FAILED (58)"]);
    }
    wait_for_closes(&sizegate, 6.0);
    sizegate.log_line(&["halfway", "GSSAPI failed"]);
    assert_eq!(sizegate.log().matches("a login with").count(), 3);
}
