//! Reports `SIZEGATE_` environment variables that have no effect. The usual cause is one underscore
//! instead of two.

use crate::mistakes::suggestions::nearest;
use crate::raw::known_keys;
use crate::sources::layers::{ENV_PREFIX, Env};

/// The prefix of all of sizegate's variables.
const PREFIX: &str = "SIZEGATE_";

/// Variables that are valid but set no key: the file, the log level, and those of the build and the
/// tests.
const NON_KEY_VARIABLES: [&str; 6] = [
    "SIZEGATE_CONFIG",
    "SIZEGATE_BIN",
    "SIZEGATE_LOG",
    "SIZEGATE_COMMIT",
    "SIZEGATE_SCREENSHOTS",
    "SIZEGATE_VERSION",
];

/// Returns a warning for each unknown variable that starts with `SIZEGATE_`.
pub fn unknown_variables(env: &Env) -> Vec<String> {
    let keys: Vec<String> = known_keys()
        .into_iter()
        .filter(|key| !key.contains('['))
        .collect();
    let prefixed = env.range(PREFIX.to_owned()..);
    prefixed.take_while(|(name, _)| name.starts_with(PREFIX))
        .filter(|(name, value)| {
            !name.starts_with(ENV_PREFIX)
                && !NON_KEY_VARIABLES.contains(&name.as_str())
                && !is_set_by_kubernetes(name, value)
        })
        .map(|(name, _)| {
            let suggestion = suggestion(name, &keys)
                .map(|suggestion| format!("; did you mean {suggestion}?"))
                .unwrap_or_default();
            format!(
                "the environment variable {name} has no effect: to set a key, use {ENV_PREFIX} and the key's path, \
                 joined by two underscores{suggestion}"
            )
        })
        .collect()
}

/// Returns the variable for the key that is most similar to `name`.
fn suggestion(name: &str, keys: &[String]) -> Option<String> {
    let word = normalised(name.strip_prefix(PREFIX)?);
    let bare_keys: Vec<String> = keys.iter().map(|key| normalised(key)).collect();
    let found = nearest(&word, bare_keys.iter().map(String::as_str))?;
    let key = keys.iter().find(|key| normalised(key) == found)?;
    let path = key.replace('.', "__").to_ascii_uppercase();
    Some(format!("{ENV_PREFIX}{path}"))
}

/// Keeps only letters and digits, in lower case, because misplaced underscores are the most common
/// mistake.
fn normalised(name: &str) -> String {
    name.chars()
        .filter(char::is_ascii_alphanumeric)
        .map(|c| c.to_ascii_lowercase())
        .collect()
}

/// Returns whether Kubernetes (or a Docker link) sets this variable for a service whose name starts
/// with `sizegate`.
fn is_set_by_kubernetes(name: &str, value: &str) -> bool {
    let is_link = ["tcp://", "udp://", "sctp://"]
        .iter()
        .any(|scheme| value.starts_with(scheme));
    let port = name.rsplit_once("_PORT_").map(|(_, rest)| rest);
    let is_port = port.is_some_and(|rest| {
        let mut parts = rest.split('_');
        let number = parts.next().unwrap_or_default();
        !number.is_empty()
            && number.bytes().all(|digit| digit.is_ascii_digit())
            && matches!(parts.next(), Some("TCP" | "UDP" | "SCTP"))
            && matches!(parts.next(), None | Some("ADDR" | "PORT" | "PROTO"))
    });
    is_port
        || (name.ends_with("_PORT") && is_link)
        || name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning(name: &str, value: &str) -> Option<String> {
        let env = Env::from([(name.to_owned(), value.to_owned())]);
        unknown_variables(&env).pop()
    }

    #[test]
    fn an_unknown_variable_causes_a_warning_that_suggests_the_nearest_name() {
        for (name, suggestion) in [
            ("SIZEGATE_MODE", "SIZEGATE__MODE"),
            ("SIZEGATE_LISTENER_BIND", "SIZEGATE__LISTENER__BIND"),
            ("SIZEGATE_LISTENER__BIND", "SIZEGATE__LISTENER__BIND"),
            (
                "SIZEGATE_CLUSTER_BOOTSTRAP_SERVERS",
                "SIZEGATE__CLUSTER__BOOTSTRAP_SERVERS",
            ),
            ("SIZEGATE_ADMIN_BIN", "SIZEGATE__ADMIN__BIND"),
            ("SIZEGATE_NEAR_LIMT", "SIZEGATE__NEAR_LIMIT"),
        ] {
            let warning = warning(name, "x").unwrap_or_else(|| panic!("{name}"));
            assert!(warning.contains(&format!(" {name} ")), "{warning}");
            assert!(
                warning.ends_with(&format!("did you mean {suggestion}?")),
                "{warning}"
            );
        }
        let warning = warning("SIZEGATE_QWERTYUIOP", "x").unwrap();
        assert!(!warning.contains("did you mean"), "{warning}");
    }

    #[test]
    fn valid_unrelated_and_kubernetes_service_variables_cause_no_warning() {
        for (name, value) in [
            ("SIZEGATE__MODE", "observe"),
            ("SIZEGATE_CONFIG", "/etc/sizegate.yaml"),
            ("SIZEGATE_PORT", "tcp://10.0.0.1:9092"),
            ("SIZEGATE_PORT_9092_TCP", "tcp://10.0.0.1:9092"),
            ("SIZEGATE_PORT_9092_TCP_ADDR", "10.0.0.1"),
            ("SIZEGATE_PORT_9092_TCP_PROTO", "tcp"),
            ("SIZEGATE_SERVICE_HOST", "10.0.0.1"),
            ("SIZEGATE_SERVICE_PORT", "9092"),
            ("SIZEGATE_SERVICE_PORT_KAFKA", "9092"),
            ("SIZEGATE_ADMIN_SERVICE_HOST", "10.0.0.1"),
            ("SIZEGATE_ADMIN_PORT_9644_TCP_PORT", "9644"),
            ("KAFKA_MODE", "x"),
        ] {
            assert_eq!(warning(name, value), None, "{name}");
        }
    }
}
