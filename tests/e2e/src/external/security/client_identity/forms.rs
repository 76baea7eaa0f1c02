//! Tests that sizegate derives the same principal as Kafka from every form of login that Kafka
//! accepts.
//!
//! Only one user may write to each topic, so a successful write shows which user the broker has
//! authenticated.

use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use sha2::{Digest as _, Sha256};
use sizegate_test_support::client::text;
use sizegate_test_support::fixtures::secured::{WRITE, allow};
use sizegate_test_support::kafka::{PLAIN_USER, SCRAM_256_USER};
use sizegate_test_support::{
    Connection, Kafka, KafkaOptions, LATEST_KAFKA, Part, Sizegate, batch_of_bytes,
};

use super::refusal;

/// A login in progress. `version` is the SaslAuthenticate version. `None` means SaslHandshake v0,
/// after which the client sends raw tokens instead of SaslAuthenticate requests.
struct Login {
    connection: Connection,
    version: Option<i16>,
}

impl Login {
    fn start(address: &str, mechanism: &str, version: Option<i16>) -> Self {
        let mut connection = Connection::open(address);
        let handshake = SaslHandshakeRequest::default().with_mechanism(text(mechanism));
        assert_eq!(
            connection
                .ask(&handshake, i16::from(version.is_some()))
                .error_code,
            0
        );
        Self {
            connection,
            version,
        }
    }

    fn send(&mut self, message: &str) -> String {
        let response = if let Some(version) = self.version {
            let response = self.connection.ask(
                &SaslAuthenticateRequest::default().with_auth_bytes(message.to_owned().into()),
                version,
            );
            assert_eq!(response.error_code, 0, "{:?}", response.error_message);
            response.auth_bytes.to_vec()
        } else {
            self.connection
                .send_bytes(&[&(message.len() as u32).to_be_bytes(), message.as_bytes()].concat());
            self.connection.read_frame().unwrap()
        };
        String::from_utf8(response).unwrap()
    }

    /// Runs a SCRAM-SHA-256 exchange (RFC 5802). As in Kafka, the signature does not cover the
    /// first message's reserved field (`m=`).
    fn scram(&mut self, first: &str, password: &str) {
        let challenge = self.send(first);
        let field = |name| {
            challenge
                .split(',')
                .find_map(|part| part.strip_prefix(name))
                .unwrap()
        };
        let mut salted = [0; 32];
        let salt = STANDARD.decode(field("s=")).unwrap();
        pbkdf2::pbkdf2_hmac::<Sha256>(
            password.as_bytes(),
            &salt,
            field("i=").parse().unwrap(),
            &mut salted,
        );
        let last = format!("c=biws,r={}", field("r="));
        let bare = &first[first.find(",n=").unwrap() + 1..];
        let key = hmac(&salted, b"Client Key");
        let signature = hmac(
            &Sha256::digest(&key),
            format!("{bare},{challenge},{last}").as_bytes(),
        );
        let proof: Vec<u8> = key.iter().zip(signature).map(|(a, b)| a ^ b).collect();
        assert!(
            self.send(&format!("{last},p={}", STANDARD.encode(proof)))
                .starts_with("v=")
        );
    }
}

fn hmac(key: &[u8], message: &[u8]) -> Vec<u8> {
    let padded = |pad: u8| {
        (0..64)
            .map(|at| key.get(at).unwrap_or(&0) ^ pad)
            .collect::<Vec<u8>>()
    };
    let inner = Sha256::digest([&padded(0x36), message].concat());
    Sha256::digest([&padded(0x5c), &inner[..]].concat()).to_vec()
}

/// Returns an unsecured token with these claims.
fn token(claims: &str) -> String {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs();
    let claims = format!(r#"{{"iat":{},"exp":{},{claims}}}"#, now - 60, now + 3600);
    format!(
        "{}.{}.",
        URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#),
        URL_SAFE_NO_PAD.encode(claims)
    )
}

fn forms() -> Vec<(&'static str, &'static str, String)> {
    let ((alice, password), bob) = (PLAIN_USER, SCRAM_256_USER.0);
    let erin = token(r#""sub":"erin""#);
    let other = token(r#""sub":"other""#);
    let padding = "x".repeat(100_000);
    let plain = [
        format!("\0{alice}\0{password}"),
        format!("{alice}\0{alice}\0{password}"),
    ];
    let scram = [
        format!("n,,n={bob},r=abc"),
        format!("n,a={bob},n={bob},r=abc"),
        format!("n,,m=x,n={bob},r=abc"),
        format!("n,,n={bob},r=abc,tokenauth=false"),
        format!("n,,n={bob},r=abc,pad={padding}"),
    ];
    let bearer = [
        format!("n,,|auth=Bearer {erin}||"),
        format!("n,a=erin,|auth=bEARER   {erin}|x=y||"),
        format!("n,,|auth=Bearer {other}|auth=Bearer {erin}|AUTH=Bearer {other}||"),
        format!(
            "n,,|auth=Bearer {}||",
            token(r#""sub":"other","sub":"er\u0069n""#)
        ),
        format!("n,,|auth=Bearer {erin}|pad={padding}||"),
    ];
    let plain = plain.map(|message| ("PLAIN", alice, message));
    let scram = scram.map(|message| ("SCRAM-SHA-256", bob, message));
    let bearer = bearer.map(|message| ("OAUTHBEARER", "erin", message.replace('|', "\x01")));
    plain.into_iter().chain(scram).chain(bearer).collect()
}

#[test]
fn every_accepted_login_has_the_brokers_principal_or_is_counted() {
    let module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
    let options = KafkaOptions {
        sasl: true,
        ..KafkaOptions::default().apart([1])
    }
    .property(
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    )
    .property("super.users", "User:ANONYMOUS")
    .property("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,OAUTHBEARER")
    .property(
        "listener.name.sasl.oauthbearer.sasl.jaas.config",
        &format!("{module} required unsecuredLoginStringClaim_sub=\"broker\";"),
    );
    let kafka = Kafka::start(LATEST_KAFKA, options);
    let yaml = format!(
        "{}\nrules: [{{name: named, topics: ['*'], clients: {{principals: ['*']}}}}]",
        super::LIMIT
    );
    let sizegate = Sizegate::builder(&kafka.sasl_bootstrap())
        .yaml(&yaml)
        .start();
    let topic_of = |user: &str| {
        let topic = kafka.topic("owned", 1, &[]);
        allow(&kafka, &format!("User:{user}"), &topic.name, WRITE);
        topic
    };
    let write = |connection: &mut Connection, topic: &sizegate_test_support::Topic| {
        let parts = [Part::new(topic, batch_of_bytes(200).build())];
        assert_eq!(connection.produce(9, -1, &parts)[0].code, 0);
    };
    for (mechanism, user, message) in forms() {
        let topic = topic_of(user);
        for version in [None, Some(0), Some(1), Some(2)] {
            let mut login = Login::start(&sizegate.node(1), mechanism, version);
            match mechanism {
                "SCRAM-SHA-256" => login.scram(&message, SCRAM_256_USER.1),
                _ => assert_eq!(login.send(&message), "", "{message:.200}"),
            }
            write(&mut login.connection, &topic);
            assert_eq!(
                refusal(&sizegate, &mut login.connection, &topic)["principal"],
                user,
                "{version:?} {message:.200}"
            );
        }
    }
    let unnamed = || sizegate.metrics().sum("unnamed_logins_total", &[]);
    assert_eq!(unnamed(), 0.0);

    let long = "x".repeat(300);
    let mut login = Login::start(&sizegate.node(1), "OAUTHBEARER", Some(2));
    login.send(&format!(
        "n,,\x01auth=Bearer {}\x01\x01",
        token(&format!(r#""sub":"{long}""#))
    ));
    write(&mut login.connection, &topic_of(&long));
    assert_eq!(unnamed(), 1.0);
    sizegate.log_line(&["unnamed_login"]);
}
