//! Merges the configuration layers. The environment (`SIZEGATE__LISTENER__BIND=…`) overrides the
//! file, and the command line overrides both.
//!
//! Invariant: every value in the merged tree records where it was written.

use std::collections::BTreeMap;
use std::path::Path;

use ::config::{ConfigError, Map, Source, Value, ValueKind};

use crate::files::{self, DecodedText};
use crate::mistakes::suggestions::unknown_key_message;
use crate::mistakes::{Report, child_path};
use crate::raw::known_keys;
use crate::sources::content::FileContent;
use crate::sources::yaml;

/// Environment variables by name.
pub type Env = BTreeMap<String, String>;

/// Settings from the command line.
#[derive(Debug, Clone, Default)]
pub struct Overrides {
    /// `--bootstrap-servers`: comma-separated `host:port`.
    pub bootstrap_servers: Option<String>,
}

/// The prefix of every variable that sets a key. It ends in two underscores because Kubernetes sets
/// `SIZEGATE_PORT` and similar variables for a service named `sizegate`.
pub const ENV_PREFIX: &str = "SIZEGATE__";

/// Returns this process's environment. Bytes that are not UTF-8 become `U+FFFD`.
pub fn process_env() -> Env {
    std::env::vars_os()
        .map(|(name, value)| {
            (
                name.to_string_lossy().into_owned(),
                value.to_string_lossy().into_owned(),
            )
        })
        .collect()
}

/// Merges all layers into one tree. Returns `None` if the file cannot be read.
pub(crate) fn merge(
    path: Option<&Path>,
    content: Option<&FileContent>,
    overrides: &Overrides,
    env: &Env,
    report: &mut Report,
) -> Option<Value> {
    let mut root = match path {
        Some(path) => read_file(path, content, report)?,
        None => Value::new(None, ValueKind::Table(Map::new())),
    };
    // Keys with this prefix only hold anchors, which are already expanded.
    if let ValueKind::Table(section) = &mut root.kind {
        section.retain(|key, _| !key.starts_with("x-"));
    }
    // Record the locations first: the `config` crate drops the origin of sections that it merges.
    report.record_locations(&root);
    reject_path_keys(&mut root, report);
    let environment = EnvLayer {
        values: env_values(env, &root, report),
    };
    let file = FileLayer { root };
    let built = ::config::Config::builder()
        .add_source(file)
        .add_source(environment)
        .add_source(FlagLayer {
            overrides: overrides.clone(),
        })
        .build();
    match built {
        Ok(merged) => Some(merged.cache),
        Err(error) => {
            report.add("", error.to_string());
            None
        }
    }
}

fn read_file(path: &Path, content: Option<&FileContent>, report: &mut Report) -> Option<Value> {
    let name = path.display().to_string();
    let read = content.map_or_else(|| files::read_bounded(path), |it| files::bounded(&*it.0));
    let bytes = match read {
        Ok(bytes) => bytes,
        Err(error) => {
            report.add_at(name, "", format!("cannot be read: {error}"));
            return None;
        }
    };
    let DecodedText {
        text,
        has_invalid_bytes,
    } = files::decode_text(&bytes);
    // UTF-16 without a byte order mark is valid UTF-8, with a zero in every other byte.
    if has_invalid_bytes || text.chars().take(2).any(|c| c == '\0') {
        let line = files::first_invalid_line(&bytes).map(|line| format!(":{line}"));
        report.add_at(
            name + &line.unwrap_or_default(),
            "",
            "cannot be read: the file is not UTF-8 text: check the path and the encoding. Save it as UTF-8; UTF-16 is read \
             only with a byte order mark",
        );
        return None;
    }
    yaml::read(&name, &text, report)
}

/// Reports and removes top-level keys such as `listener.bind` or `rules[7]`, which the `config`
/// crate would treat as paths. A valid key is a single word.
fn reject_path_keys(root: &mut Value, report: &mut Report) {
    let ValueKind::Table(section) = &mut root.kind else {
        return;
    };
    let known = known_keys();
    let top: Vec<&str> = known
        .iter()
        .map(String::as_str)
        .filter(|key| !key.contains(['.', '[']))
        .collect();
    section.retain(|key, value| {
        let word = key.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        if !word {
            let location = value.origin().unwrap_or_default();
            report.add_at(location, key, unknown_key_message(key, "", &top, &known));
        }
        word
    });
}

/// The YAML file.
#[derive(Debug, Clone)]
struct FileLayer {
    root: Value,
}

impl Source for FileLayer {
    fn clone_into_box(&self) -> Box<dyn Source + Send + Sync> {
        Box::new(self.clone())
    }

    fn collect(&self) -> Result<Map<String, Value>, ConfigError> {
        match &self.root.kind {
            ValueKind::Table(section) => Ok(section.clone()),
            // The file is empty or contains only comments.
            _ => Ok(Map::new()),
        }
    }
}

/// The environment: paths in the syntax of the `config` crate (`rules[0].action`) and their values.
#[derive(Debug, Clone)]
struct EnvLayer {
    values: Map<String, Value>,
}

impl Source for EnvLayer {
    fn clone_into_box(&self) -> Box<dyn Source + Send + Sync> {
        Box::new(self.clone())
    }

    fn collect(&self) -> Result<Map<String, Value>, ConfigError> {
        Ok(self.values.clone())
    }
}

/// The command line.
#[derive(Debug, Clone)]
struct FlagLayer {
    overrides: Overrides,
}

impl Source for FlagLayer {
    fn clone_into_box(&self) -> Box<dyn Source + Send + Sync> {
        Box::new(self.clone())
    }

    fn collect(&self) -> Result<Map<String, Value>, ConfigError> {
        let flag = "--bootstrap-servers".to_owned();
        Ok(self
            .overrides
            .bootstrap_servers
            .iter()
            .map(|servers| {
                (
                    "cluster.bootstrap_servers".to_owned(),
                    Value::new(Some(&flag), servers.as_str()),
                )
            })
            .collect())
    }
}

/// Collects the variables that set a key. Empty ones are ignored, because that is how Compose and
/// Helm leave a value unset. Two variables may not set the same key, or a key and a part of it,
/// because they have no order.
fn env_values(env: &Env, file: &Value, report: &mut Report) -> Map<String, Value> {
    let mut variables = Vec::new();
    for (name, value) in env.range(ENV_PREFIX.to_owned()..) {
        let Some(keys) = name.strip_prefix(ENV_PREFIX) else {
            break;
        };
        if value.is_empty() {
            continue;
        }
        match env_path(keys, file) {
            Ok(path) => variables.push((path, name, value)),
            Err(text) => report.add_at(name, "", text),
        }
    }
    let mut values = Map::new();
    for (path, name, value) in &variables {
        let inner = variables.iter().find(|(other_path, other, _)| {
            let rest = other_path.strip_prefix(path);
            other != name
                && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
        });
        if let Some((_, other, _)) = inner {
            let text = format!(
                "conflicts with {other}, which sets this key or a part of it: remove one of the two"
            );
            report.add_at(*name, path, text);
        } else {
            values.insert(path.clone(), Value::new(Some(name), value.as_str()));
        }
    }
    values
}

/// Converts `LISTENER__NODE_PORTS__FIRST` or `RULES__0__ACTION` to a key path.
fn env_path(keys: &str, file: &Value) -> Result<String, String> {
    let mut path = String::new();
    let mut current = Some(file);
    for key in keys.split("__") {
        let key = key.to_ascii_lowercase();
        if key.is_empty() || !key.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
            return Err(
                "is not a valid key name: separate sections and keys with two underscores"
                    .to_owned(),
            );
        }
        if let Ok(index) = key.parse::<usize>() {
            let list = match current.map(|value| &value.kind) {
                Some(ValueKind::Array(list)) => list.as_slice(),
                _ => &[],
            };
            current = list.get(index);
            if current.is_none() {
                let n = list.len();
                let key = if path.is_empty() { "the file" } else { &path };
                return Err(match n {
                    0 => format!(
                        "names entry {index}, but {key} has no entries; the environment can change one, not add one"
                    ),
                    _ => format!("names entry {index}, but {key} has {n} (the first is entry 0)"),
                });
            }
            path.push_str(&format!("[{index}]"));
            continue;
        }
        current = match current.map(|value| &value.kind) {
            Some(ValueKind::Table(section)) => section.get(&key),
            _ => None,
        };
        path = child_path(&path, &key);
    }
    Ok(path)
}
