//! Builds ready-to-paste shell commands that fix findings, mostly with Kafka's own tools.

use sizegate_config::Sasl;
use sizegate_config::{Config, HostPort};

/// A builder of commands for one cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Commands {
    /// The connection arguments of Kafka's tools: `--bootstrap-server …`, plus `--command-config …`
    /// if credentials are needed.
    kafka_args: String,
    principal: String,
    /// The arguments that point sizegate at this cluster, such as `--config …`.
    sizegate_args: String,
}

/// The resource that an ACL applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AclResource<'a> {
    /// One topic, or `*` for all topics.
    Topic(&'a str),
    /// The cluster, which covers the brokers' configs.
    Cluster,
}

impl Commands {
    /// Creates a builder for the configured cluster.
    pub fn new(config: &Config) -> Self {
        let cluster = config.control_plane();
        let credentials = if cluster.admin_sasl.is_some() || cluster.tls.is_some() {
            " --command-config admin.properties"
        } else {
            ""
        };
        Self {
            kafka_args: format!(
                "--bootstrap-server {}{credentials}",
                server_list(&cluster.bootstrap_servers)
            ),
            principal: match cluster.admin_sasl.as_ref().map(Sasl::username) {
                Some(Some(name)) => format!("User:{name}"),
                None if cluster.tls.is_none() => "User:ANONYMOUS".to_owned(),
                // The broker derives the principal from the token or the certificate, by rules of
                // its own.
                _ => "<the proxy's principal>".to_owned(),
            },
            sizegate_args: sizegate_args(config),
        }
    }

    /// Creates a builder for a cluster whose address is unknown, with a placeholder for it.
    pub fn for_server(placeholder: &str) -> Self {
        Self {
            kafka_args: format!("--bootstrap-server {placeholder}"),
            ..Self::default()
        }
    }

    /// Returns the arguments that point a sizegate command at this cluster, each preceded by a
    /// space.
    pub fn sizegate_arguments(&self) -> &str {
        &self.sizegate_args
    }

    /// Returns the command that aligns families.
    pub fn align(&self, detected: bool) -> String {
        let detected = if detected { " --detected" } else { "" };
        format!("sizegate align{}{detected} --apply", self.sizegate_args)
    }

    /// Returns the command that sets configs of a topic.
    pub fn set_topic(&self, topic: &str, configs: &[(&str, u64)]) -> String {
        let configs: Vec<String> = configs
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        self.alter_topic(topic, &format!("--add-config {}", configs.join(",")))
    }

    /// Returns the command that removes a topic's override.
    pub fn unset_topic(&self, topic: &str, key: &str) -> String {
        self.alter_topic(topic, &format!("--delete-config {key}"))
    }

    /// Returns the command that sets a topic's `compression.type`.
    pub fn set_compression(&self, topic: &str, value: &str) -> String {
        self.alter_topic(topic, &format!("--add-config compression.type={value}"))
    }

    /// Returns the command that creates a topic.
    pub fn create_topic(&self, topic: &str, configs: &[(&str, &str)]) -> String {
        let configs: Vec<String> = configs
            .iter()
            .map(|(key, value)| format!(" --config {key}={value}"))
            .collect();
        format!(
            "kafka-topics.sh {} --create --topic {}{}",
            self.kafka_args,
            quoted(topic),
            configs.concat()
        )
    }

    /// Returns the command that sets a topic's `cleanup.policy`.
    pub fn set_cleanup(&self, topic: &str, value: &str) -> String {
        self.alter_topic(topic, &format!("--add-config cleanup.policy={value}"))
    }

    /// Returns the command that sets a dynamic default for all brokers.
    pub fn set_brokers(&self, key: &str, value: u64) -> String {
        format!(
            "kafka-configs.sh {} --alter --entity-type brokers --entity-default --add-config {key}={value}",
            self.kafka_args
        )
    }

    /// Returns the command that grants operations to the control plane's principal.
    pub fn allow(&self, operations: &[&str], resource: AclResource<'_>) -> String {
        let operations: Vec<String> = operations
            .iter()
            .map(|operation| format!("--operation {operation}"))
            .collect();
        let resource = match resource {
            AclResource::Topic(topic) => format!("--topic {}", single_quoted(topic)),
            AclResource::Cluster => "--cluster".to_owned(),
        };
        format!(
            "kafka-acls.sh {} --add --allow-principal {} {} {resource}",
            self.kafka_args,
            single_quoted(&self.principal),
            operations.join(" ")
        )
    }

    /// Returns the command that applies `change`, such as `--add-config KEY=VALUE`, to a topic.
    pub fn alter_topic(&self, topic: &str, change: &str) -> String {
        format!(
            "kafka-configs.sh {} --alter --entity-type topics --entity-name {} {change}",
            self.kafka_args,
            quoted(topic)
        )
    }
}

/// Builds sizegate's own arguments. Bootstrap servers that came from the command line or the
/// environment are repeated.
fn sizegate_args(config: &Config) -> String {
    let mut arguments = String::new();
    if let Some(file) = &config.origin.file {
        arguments.push_str(" --config ");
        arguments.push_str(&quoted(&file.display().to_string()));
    }
    if config.origin.has_servers || config.origin.file.is_none() {
        arguments.push_str(" --bootstrap-servers ");
        arguments.push_str(&server_list(&config.cluster.bootstrap_servers));
    }
    arguments
}

fn server_list(servers: &[HostPort]) -> String {
    let servers: Vec<String> = servers.iter().map(ToString::to_string).collect();
    quoted(&servers.join(","))
}

/// Quotes a word for a shell, if necessary.
pub fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-:,@%+=".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        single_quoted(word)
    }
}

/// Wraps a word in single quotes, so that a shell passes it on unchanged.
fn single_quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', "'\\''"))
}

#[cfg(test)]
mod tests {
    use sizegate_config::{Bearer, Sasl, TokenSource};

    use super::{AclResource, Commands, quoted};

    #[test]
    fn kafka_tools_use_the_listener_of_the_control_plane_and_a_token_has_no_user_name() {
        let mut config = crate::testing::config("");
        config.origin.file = None;
        config.admin_listener.servers = vec!["b:9098".parse().unwrap()];
        config.cluster.admin_sasl = Some(Sasl::OAuthBearer(Bearer {
            source: TokenSource::File("/run/token".into()),
            extensions: Vec::new(),
        }));
        let commands = Commands::new(&config);
        assert_eq!(
            commands.allow(&["Describe"], AclResource::Cluster),
            "kafka-acls.sh --bootstrap-server b:9098 --command-config admin.properties --add --allow-principal \
             '<the proxy'\\''s principal>' --operation Describe --cluster"
        );
        assert_eq!(
            commands.align(false),
            "sizegate align --bootstrap-servers b:9092 --apply"
        );
    }

    #[test]
    fn shell_arguments_are_quoted_only_when_necessary() {
        for (word, expected) in [
            ("sizegate.yaml", "sizegate.yaml"),
            ("/etc/size gate/a.yaml", "'/etc/size gate/a.yaml'"),
            ("it's", "'it'\\''s'"),
            ("$(reboot)", "'$(reboot)'"),
            ("~/a", "'~/a'"),
            ("", "''"),
        ] {
            assert_eq!(quoted(word), expected);
        }
    }
}
