//! Collects the facts about each configuration key, for the reference page and the schemas.
//!
//! Descriptions are the comments in `config/sizegate.yaml`. Defaults and reload behaviour are
//! observed by loading configurations.

use std::fs;
use std::sync::LazyLock;

use serde_json::Value;
use sizegate_config::{AcceptedValue, Config, Env, Overrides};

use super::{generated, yaml};

/// A configuration key or section.
pub struct Key {
    /// The dotted path, such as `rules[].name`.
    pub path: String,
    pub takes: AcceptedValue,
    pub is_list: bool,
    pub description: String,
    /// The path of the key that provides the description, if this key repeats a key of another
    /// section.
    pub same_as: Option<String>,
    pub default: Option<Value>,
    /// Whether a reload applies a change to this key without a restart. A section is live only if
    /// all of its keys are.
    pub is_live: bool,
    /// Whether the comment of the key, or of an enclosing section, contains `[live]`.
    has_live_mark: bool,
}

impl Key {
    /// Returns the keywords that this key accepts, such as `none`. They are the words in backticks
    /// in its list of values, excluding examples such as `64KiB`.
    pub fn keywords(&self) -> Vec<&str> {
        let (AcceptedValue::Text(allowed) | AcceptedValue::SectionOr(allowed)) = &self.takes else {
            return Vec::new();
        };
        let words = allowed.split('`').skip(1).step_by(2);
        words
            .filter(|word| word.starts_with(char::is_alphabetic))
            .collect()
    }
}

/// All keys, in declaration order.
pub static KEYS: LazyLock<Vec<Key>> = LazyLock::new(collect);

const LIVE_MARK: &str = "[live]";

/// The sections that repeat the keys of another section, as (copy, original). Only the original has
/// descriptions.
const REPEATED_SECTIONS: [(&str, &str); 3] = [
    ("rules[].limits.", "limits."),
    ("rules[].offload.redeem.except.", "rules[].clients."),
    ("rules[].offload.redeem.clients.", "rules[].clients."),
];

/// A configuration that sets only the required keys. It includes every section that has default
/// values, so that they can be observed.
const REQUIRED_ONLY: &str = "
cluster:
  bootstrap_servers: [a:9092]
  admin: {sasl: {mechanism: PLAIN, username: a, password_file: DIR/a}}
rules:
  - {name: a, topics: [a], codecs: {allow: [zstd]}, topic_config: {compression_type: [zstd]}}
  - {name: b, topics: [b], action: offload}
  - {name: c, topics: [d], action: divert}
families: {members: [{main: a, retry: [b], dead_letter: [c]}]}
claim_check: {store: 's3://a/a', keys: [{id: a, secret_file: DIR/a}]}
";

/// A base configuration with an OAuth client and a reference store. Some of their keys can be
/// reloaded only if the client or the store stays the same.
const WITH_TOKEN: &str = "
cluster:
  bootstrap_servers: [a:9092]
  admin:
    sasl: {mechanism: OAUTHBEARER, oauth: {token_endpoint: 'https://a', client_id: a, client_secret_file: DIR/a}}
claim_check: {store: 's3://a/a', reference_store: 's3://r/r', keys: [{id: a, secret_file: DIR/a}]}
";

/// Changes to [`WITH_TOKEN`], as the text to replace and its replacement.
const TOKEN_CHANGES: [(&str, &str); 3] = [
    ("client_secret_file: DIR/a", "client_secret_file: DIR/b"),
    (
        "'https://a', client_id: a, client_secret_file: DIR/a}",
        "'https://b', client_id: b, client_secret: b, scope: b, urlencode: true, ca_file: DIR/cert}, extensions: {b: b}",
    ),
    (
        "keys:",
        "reference_store_options: {region: b}, earlier_reference_stores: ['s3://q'], keys:",
    ),
];

/// Configurations that differ from [`REQUIRED_ONLY`]. Together with [`TOKEN_CHANGES`], they change
/// every key. The first one keeps the same SASL user and store, because a reload would otherwise
/// not apply the new password and store options.
const CHANGED: [&str; 4] = [
    "
cluster:
  bootstrap_servers: [b:9092]
  broker_addresses: [{advertised: 'b:1', connect: 'c:1'}]
  tls: {}
  admin:
    bootstrap_servers: [b:9093]
    sasl: {mechanism: PLAIN, username: a, password_file: DIR/b}
    tls: {cert_file: DIR/cert, key_file: DIR/key}
    refresh_interval: 1s
listener:
  bind: 127.0.0.1:1
  sni: {bootstrap: b, node: 'b{node_id}'}
  tls: {cert_file: DIR/cert, key_file: DIR/key}
  proxy_protocol: {trusted_networks: [10.0.0.0/8], required: true}
  frame_bytes: 9MiB
  max_connections: 1
  idle_timeout: 1s
mode: observe
limits:
  {batch_bytes: 8MiB, uncompressed_bytes: 8MiB, record_bytes: 1MiB, estimate_bytes: 1MiB, key_bytes: 1KiB,
   value_bytes: 1KiB, headers_bytes: 1KiB, ratio: 9}
families: {detect: false, headroom: 1}
ignore: [{finding: recompressed, reason: b}]
claim_check:
  store: s3://a/a
  store_options: {region: b}
  keys: [{id: b, secret_file: DIR/b}]
  earlier_stores: ['s3://z']
  trusted_origins: [{cluster_id: b, topics: [b]}]
  mirrors: [{cluster_id: b}]
  layout: event
  retention: 30d
  grace: 1s
  fallback: {topic: b, on_missing: hold, on_corrupt: hold}
near_limit: 0.1
memory: {limit: 2GiB, budget: 1GiB, socket_buffer: 200KiB}
inspection: {decode: always}
admin: {bind: '127.0.0.1:2', peers: ['b:1'], trusted_networks: [10.0.0.0/8], token_file: DIR/b, metrics_require_token: true}
refusals: {topic: refusals, record_key: hash}
telemetry: {topics: 1, histograms: all, log: json, log_level: debug}
",
    "
cluster:
  bootstrap_servers: [a:9092]
  admin: {sasl: {mechanism: SCRAM-SHA-256, username: b, password: b}}
claim_check: {store: 's3://b/b', reference_store: 's3://r/r', keys: [{id: a, secret_file: DIR/a}]}
",
    "cluster: {bootstrap_servers: [a:9092], admin: {sasl: {mechanism: OAUTHBEARER, token_file: DIR/a}}}",
    "cluster: {bootstrap_servers: [a:9092], admin: {sasl: {mechanism: OAUTHBEARER, aws_msk_iam: {region: a}}}}",
];

/// Loads a configuration in which `DIR` stands for a directory with two secrets, a certificate and
/// a key.
pub fn load(text: &str) -> Result<Config, String> {
    let dir = tempfile::tempdir().unwrap();
    let pem = |label| format!("-----BEGIN {label}-----\nMAA=\n-----END {label}-----\n");
    for (name, content) in [
        ("a", "a".repeat(32)),
        ("b", "b".repeat(32)),
        ("cert", pem("CERTIFICATE")),
        ("key", pem("PRIVATE KEY")),
        ("config", text.replace("DIR", dir.path().to_str().unwrap())),
    ] {
        fs::write(dir.path().join(name), content).unwrap();
    }
    let file = dir.path().join("config");
    let overrides = Overrides::default();
    let env = Env::new();
    sizegate_config::load(Some(&file), &overrides, &env, sizegate_store::option_name)
        .map_err(|errors| errors.to_string())
}

/// Returns `config/sizegate.yaml` with its optional keys uncommented. A commented-out key starts
/// with `#` and no following space.
pub fn annotated_file() -> String {
    let enable = |line: &str| match line.split_once('#') {
        Some((indent, key)) if indent.trim().is_empty() && !key.starts_with(' ') => {
            format!("{indent}{key}\n")
        }
        _ => format!("{line}\n"),
    };
    let text = generated::read("config/sizegate.yaml");
    text.lines().map(enable).collect()
}

/// Returns whether `path` is `section` or a key inside it.
pub fn is_within(path: &str, section: &str) -> bool {
    path.strip_prefix(section)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

fn collect() -> Vec<Key> {
    let comments = Comments::read();
    let defaults = Defaults::observe();
    let reloads = Reloads::observe();
    let paths = sizegate_config::known_keys();
    let keys = sizegate_config::key_table().into_iter().map(|key| {
        let path = key.path;
        let same_as = REPEATED_SECTIONS
            .iter()
            .find_map(|(copy, original)| Some(format!("{original}{}", path.strip_prefix(copy)?)));
        let comment = comments.above(same_as.as_ref().unwrap_or(&path));
        let mut enclosing = paths.iter().filter(|section| is_within(&path, section));
        let mut enclosed = paths.iter().filter(|inner| is_within(inner, &path));
        let is_leaf = |path: &str| paths.iter().filter(|key| is_within(key, path)).count() == 1;
        Key {
            description: comment.replace(LIVE_MARK, "").trim().to_owned(),
            has_live_mark: enclosing.any(|section| comments.above(section).contains(LIVE_MARK)),
            is_live: enclosed.all(|inner| !is_leaf(inner) || reloads.is_live(inner)),
            default: defaults.of(&path),
            takes: key.takes,
            is_list: key.is_list,
            same_as,
            path,
        }
    });
    keys.collect()
}

struct Comments {
    text: String,
    document: yaml::Document,
}

impl Comments {
    fn read() -> Self {
        let text = annotated_file();
        let document = yaml::parse(&text);
        Self { text, document }
    }

    /// Returns the comment lines directly above a key, joined.
    fn above(&self, path: &str) -> String {
        let line = self.document.lines.get(path);
        let line = line.unwrap_or_else(|| panic!("add `{path}` to config/sizegate.yaml"));
        let before: Vec<&str> = self.text.lines().take(line - 1).collect();
        let comments = before.iter().rev();
        let mut comments: Vec<&str> = comments
            .map_while(|line| line.trim().strip_prefix("# "))
            .collect();
        comments.reverse();
        comments.join(" ")
    }
}

struct Defaults {
    written: Value,
    effective: Value,
}

impl Defaults {
    fn observe() -> Self {
        Self {
            written: yaml::parse(REQUIRED_ONLY).value,
            effective: load(REQUIRED_ONLY).unwrap().to_json(),
        }
    }

    /// Returns a key's default: its effective value if the configuration does not set it.
    fn of(&self, path: &str) -> Option<Value> {
        // Look in all three rules, because a rule has the `offload` or `divert` section only if it
        // uses that action.
        (0..3).find_map(|entry| {
            let pointer = format!("/{}", path.replace("[]", &format!(".{entry}")));
            let pointer = pointer.replace('.', "/");
            let is_written = |pointer: &str| self.written.pointer(pointer).is_some();
            // Check `KEY_file` too, because the effective configuration shows a secret from
            // `KEY_file` under `KEY`.
            if is_written(&pointer) || is_written(&format!("{pointer}_file")) {
                return None;
            }
            let value = self.effective.pointer(&pointer)?;
            (!value.is_object() && !value.is_array()).then(|| value.clone())
        })
    }
}

#[derive(Default)]
struct Reloads {
    live: Vec<String>,
    needs_restart: Vec<String>,
}

impl Reloads {
    fn observe() -> Self {
        let running = load(REQUIRED_ONLY).unwrap();
        let mut reloads = Self::default();
        let with_token = load(WITH_TOKEN).unwrap();
        let token_changes =
            TOKEN_CHANGES.map(|(old, new)| (&with_token, WITH_TOKEN.replace(old, new)));
        let changes = CHANGED.map(|changed| (&running, changed.to_owned()));
        for (running, changed) in changes.into_iter().chain(token_changes) {
            let reload = sizegate_config::reload(running, &load(&changed).unwrap());
            reloads.live.extend(reload.live);
            reloads.needs_restart.extend(reload.needs_restart);
        }
        reloads
    }

    fn is_live(&self, path: &str) -> bool {
        let is_in = |changed: &[String]| changed.iter().any(|key| is_within(path, key));
        let is_changed = is_in(&self.live) || is_in(&self.needs_restart);
        assert!(is_changed, "give `{path}` another value in CHANGED");
        is_in(&self.live)
    }
}

#[test]
fn the_annotated_file_describes_every_key() {
    let undescribed = KEYS.iter().filter(|key| key.description.is_empty());
    let undescribed: Vec<&str> = undescribed.map(|key| key.path.as_str()).collect();
    assert!(
        undescribed.is_empty(),
        "add a comment above these keys in config/sizegate.yaml: {undescribed:?}"
    );
}

#[test]
fn the_annotated_file_marks_exactly_the_keys_that_a_reload_applies() {
    for key in KEYS
        .iter()
        .filter(|key| key.takes != AcceptedValue::Section)
    {
        assert_eq!(key.has_live_mark, key.is_live, "{}", key.path);
    }
}
