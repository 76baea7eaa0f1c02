//! Starts the real clients of the rehearsals, with the applications' credentials.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use sizegate_test_support::kafka::PLAIN_USER;
use sizegate_test_support::{LATEST_KAFKA, Program};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Client {
    Java,
    Librdkafka,
    FranzGo,
    Sarama,
    KafkaGo,
}

pub const CLIENTS: [Client; 5] = [
    Client::Java,
    Client::Librdkafka,
    Client::FranzGo,
    Client::Sarama,
    Client::KafkaGo,
];

/// The Go clients, each with its name in the manual. In these clients, the record size limit also
/// sets the batch size.
pub const GO_CLIENTS: [(Client, &str); 3] = [
    (Client::FranzGo, "franz-go"),
    (Client::Sarama, "sarama"),
    (Client::KafkaGo, "kafka-go"),
];

#[derive(Debug, Clone)]
pub enum Security {
    None,
    Sasl,
    /// SASL over TLS, with the certificate of the CA.
    SaslTls(PathBuf),
}

/// The address that the applications connect to, and their authentication method.
#[derive(Debug, Clone)]
pub struct Endpoint {
    pub bootstrap: String,
    pub security: Security,
}

impl Endpoint {
    /// Returns the properties with which librdkafka logs in.
    pub fn librdkafka_login(&self) -> String {
        let (user, password) = PLAIN_USER;
        self.login(
            &format!("sasl.username={user}\nsasl.password={password}"),
            "ssl.ca.location",
        )
    }

    fn java_login(&self) -> String {
        let ((user, password), module) = (
            PLAIN_USER,
            "org.apache.kafka.common.security.plain.PlainLoginModule",
        );
        self.login(
            &format!(
                "sasl.jaas.config={module} required username=\"{user}\" password=\"{password}\";"
            ),
            "ssl.truststore.type=PEM\nssl.truststore.location",
        )
    }

    fn login(&self, credentials: &str, ca_key: &str) -> String {
        let protocol = match &self.security {
            Security::None => return String::new(),
            Security::Sasl => "SASL_PLAINTEXT".to_owned(),
            Security::SaslTls(ca) => format!("SASL_SSL\n{ca_key}={}", ca.display()),
        };
        format!("security.protocol={protocol}\nsasl.mechanism=PLAIN\n{credentials}\n")
    }

    /// Configures a Java or librdkafka program with this endpoint's address and with `properties`.
    /// Each line of `properties` is one `key=value` pair.
    pub fn configure(&self, program: Program, properties: &str) -> Program {
        let properties = properties.lines().map(|line| line.split_once('=').unwrap());
        properties.fold(
            program.arg("bootstrap", &self.bootstrap),
            |program, (key, value)| program.arg(&format!("p.{key}"), value),
        )
    }
}

impl Client {
    /// Returns whether the client is idempotent by default.
    pub fn is_idempotent(self) -> bool {
        matches!(self, Self::Java | Self::FranzGo)
    }

    /// Returns whether the client waits for acknowledgements by default.
    pub fn has_acks(self) -> bool {
        self != Self::KafkaGo
    }

    /// Sends the backlog in `file`, and returns the line numbers of the failed records. `settings`
    /// is the manual's configuration snippet for this client.
    pub fn send(self, to: &Endpoint, settings: &str, file: &Path) -> HashSet<usize> {
        let go = |name| {
            let program = Program::go("backlog").arg("client", name);
            let program = program
                .arg("bootstrap", &to.bootstrap)
                .arg("settings", settings);
            let login = |program: Program| {
                program
                    .arg("user", PLAIN_USER.0)
                    .arg("password", PLAIN_USER.1)
            };
            match &to.security {
                Security::None => program,
                Security::Sasl => login(program),
                Security::SaslTls(ca) => login(program).arg("ca", ca.display()),
            }
        };
        let program = match self {
            Self::Java => {
                let program = match to.security {
                    Security::SaslTls(_) => Program::optimized_java("Backlog", LATEST_KAFKA),
                    Security::None | Security::Sasl => Program::java("Backlog", LATEST_KAFKA),
                };
                to.configure(program, &(to.java_login() + settings))
            }
            Self::Librdkafka => to.configure(
                Program::python("backlog.py"),
                &(to.librdkafka_login() + settings),
            ),
            Self::FranzGo => go("franz"),
            Self::Sarama => go("sarama"),
            Self::KafkaGo => go("kafkago"),
        };
        let output = program.arg("file", file.display()).run();
        serde_json::from_value(output.lines[0]["failed"].clone()).unwrap()
    }
}
