//! A real OAuth server (`tests/oauth/server`) and real brokers that validate its signed JWTs.
//!
//! One server serves all tests of a binary. It accepts any client id, which becomes the subject of
//! the client's tokens.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::OnceLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use serde_json::{Value, json};

use crate::client::text;
use crate::kafka::oauth_server_address;
use crate::process::{Supervised, new_dir};
use crate::programs::{repo, script};
use crate::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Program, eventually, http, unique,
};

/// Returns the shared broker that uses [`options`]. The listeners at `sasl_bootstrap()` and
/// `sasl_tls_bootstrap()` accept only OAUTHBEARER. The one at `bootstrap()` needs no
/// authentication, so the helper methods of [`Kafka`] still work.
pub fn kafka() -> &'static Kafka {
    static KAFKA: OnceLock<Kafka> = OnceLock::new();
    KAFKA.get_or_init(|| Kafka::start(LATEST_KAFKA, options()))
}

/// Returns the options of a cluster whose SASL listeners accept only the OAuth server's tokens. A
/// session ends when its token expires. The nodes must run in the shared JVM.
pub fn options() -> KafkaOptions {
    const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer";
    let issuer = format!("http://{}", server());
    let settings = [
        (
            "oauthbearer.sasl.server.callback.handler.class",
            format!("{PACKAGE}.OAuthBearerValidatorCallbackHandler"),
        ),
        (
            "oauthbearer.sasl.jaas.config",
            format!("{PACKAGE}.OAuthBearerLoginModule required;"),
        ),
        (
            "sasl.oauthbearer.jwks.endpoint.url",
            format!("{issuer}/jwks"),
        ),
        ("sasl.oauthbearer.expected.issuer", issuer),
        ("sasl.oauthbearer.expected.audience", "kafka".to_owned()),
        ("sasl.oauthbearer.clock.skew.seconds", "0".to_owned()),
    ];
    let mut options = KafkaOptions {
        sasl: true,
        tls: true,
        ..KafkaOptions::default()
    }
    .property("sasl.enabled.mechanisms", "OAUTHBEARER")
    .property("connections.max.reauth.ms", "3600000");
    for listener in ["sasl", "sasltls"] {
        for (key, value) in &settings {
            options = options.property(&format!("listener.name.{listener}.{key}"), value);
        }
    }
    options
}

/// Returns the URL of the server's token endpoint.
pub fn token_endpoint() -> String {
    format!("http://{}/token", server())
}

/// Sends the SASL exchange for `token`. A broker that accepts it answers with no error code and
/// empty `auth_bytes`.
pub fn authenticate(connection: &mut Connection, token: &str) -> SaslAuthenticateResponse {
    let handshake = SaslHandshakeRequest::default().with_mechanism(text("OAUTHBEARER"));
    assert_eq!(connection.ask(&handshake, 1).error_code, 0, "SaslHandshake");
    let message = Bytes::from(format!("n,,\x01auth=Bearer {token}\x01\x01"));
    connection.ask(
        &SaslAuthenticateRequest::default().with_auth_bytes(message),
        2,
    )
}

/// A client of the OAuth server.
#[derive(Debug, Clone)]
pub struct Client {
    /// The client id, which is also the subject of its tokens.
    pub id: String,
    /// The secret that the server expects.
    pub secret: String,
}

impl Client {
    /// Returns the client whose tokens have this subject.
    pub fn named(subject: &str) -> Self {
        Self {
            id: subject.to_owned(),
            secret: format!("{subject}-secret"),
        }
    }

    /// Returns a client that no other test uses, so its settings may be changed.
    pub fn unique(stem: &str) -> Self {
        Self::named(&unique(stem))
    }

    /// Requests a signed JWT.
    pub fn token(&self) -> String {
        let credentials = STANDARD.encode(format!("{}:{}", self.id, self.secret));
        let form = "grant_type=client_credentials";
        let mut stream = TcpStream::connect(server()).unwrap();
        stream.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
        write!(
            stream,
            "POST /token HTTP/1.0\r\nAuthorization: Basic {credentials}\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{form}",
            form.len()
        )
        .unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (_, body) = response.split_once("\r\n\r\n").expect(&response);
        let body: Value = serde_json::from_str(body).expect(&response);
        body["access_token"].as_str().expect(&response).to_owned()
    }

    /// Opens a raw connection and logs in with a new token.
    pub fn connect(&self, address: &str) -> Connection {
        let mut connection = Connection::open(address);
        let response = authenticate(&mut connection, &self.token());
        assert!(
            response.error_code == 0 && response.auth_bytes.is_empty(),
            "{response:?}"
        );
        connection
    }

    /// Returns a Python program that connects as this client with librdkafka (`client=confluent`).
    /// The program requests its own tokens and does not use TLS.
    pub fn confluent(&self, file: &str) -> Program {
        Program::python(file)
            .arg("client", "confluent")
            .arg("c.security.protocol", "SASL_PLAINTEXT")
            .arg("c.sasl.mechanism", "OAUTHBEARER")
            .arg("c.sasl.oauthbearer.method", "oidc")
            .arg("c.sasl.oauthbearer.client.id", &self.id)
            .arg("c.sasl.oauthbearer.client.secret", &self.secret)
            .arg("c.sasl.oauthbearer.token.endpoint.url", token_endpoint())
            .env("no_proxy", "127.0.0.1")
    }

    /// Returns the value of `cluster.admin.sasl` that logs in as this client, as one line of YAML.
    pub fn sasl_yaml(&self) -> String {
        format!(
            "{{mechanism: OAUTHBEARER, oauth: {{token_endpoint: \"{}\", client_id: {}, client_secret: {}}}}}",
            token_endpoint(),
            self.id,
            self.secret
        )
    }

    /// Sets the lifetime of future tokens. A negative lifetime gives expired tokens.
    pub fn set_lifetime_seconds(&self, seconds: i64) {
        self.administer("PUT", &json!({"lifetime": seconds}).to_string());
    }

    /// Makes the server answer token requests with this HTTP status. 200 restores normal service.
    pub fn set_status(&self, status: u16) {
        self.administer("PUT", &json!({"status": status}).to_string());
    }

    /// Replaces the secret. The server refuses the previous one.
    pub fn rotate_secret(&mut self, secret: &str) {
        self.administer("PUT", &json!({"secret": secret}).to_string());
        secret.clone_into(&mut self.secret);
    }

    /// Returns the number of token requests so far, including refused ones.
    pub fn requests(&self) -> u64 {
        self.administer("GET", "")["requests"].as_u64().unwrap()
    }

    /// Returns the tokens issued so far.
    pub fn issued_tokens(&self) -> Vec<String> {
        serde_json::from_value(self.administer("GET", "")["tokens"].take()).unwrap()
    }

    fn administer(&self, method: &str, body: &str) -> Value {
        let path = format!("/clients/{}", self.id);
        let (_, response) = http::request(server(), method, &path, body).unwrap();
        serde_json::from_str(&response).expect(&response)
    }
}

/// Starts the server on first use and returns its address.
fn server() -> SocketAddr {
    static SERVER: OnceLock<Supervised> = OnceLock::new();
    let address = oauth_server_address();
    SERVER.get_or_init(|| {
        let mut command = Command::new("node");
        command
            .env("NODE_PATH", script("install/oauth-tools.sh", &["server"]))
            .arg(repo().join("tests/oauth/server/server.js"))
            .arg(address.port().to_string());
        let process = Supervised::spawn(&command, &new_dir("oauth"));
        eventually(HANG_TIMEOUT, "the OAuth server listens", || {
            assert!(process.is_running(), "{}", process.output_tail());
            http::get(address, "/jwks").ok()
        });
        process
    });
    address
}
