//! Splits a configuration change into the keys that a running process can apply and those that need a restart.
//!
//! Invariant: [`Reload::config`] differs from the old configuration in live keys only.

use serde_json::Value;
use sizegate_ticket::StoreUri;

use crate::mistakes::child_path;
use crate::{ClaimCheck, Config, Telemetry};

/// The result of comparing the running configuration with a new one.
#[derive(Debug, Clone, PartialEq)]
pub struct Reload {
    /// The configuration to apply: new values for live keys and old values for the rest.
    pub config: Config,
    /// Dotted keys that changed and take effect immediately, such as `rules`.
    pub live: Vec<String>,
    /// Dotted keys that changed and need a restart, such as `listener.bind`.
    pub needs_restart: Vec<String>,
}

const PASSWORD_FILE: &str = "cluster.admin.sasl.password_file";

/// The keys, including everything nested in them, that a reload applies to a running process. `inspection` is live
/// because limits are: a new limit may need decoding that the old value forbids.
const LIVE_KEYS: &[&str] = &[
    PASSWORD_FILE,
    "mode",
    "limits",
    "rules",
    "families",
    "ignore",
    "claim_check.keys",
    "claim_check.store_options",
    "claim_check.layout",
    "claim_check.retention",
    "claim_check.grace",
    "claim_check.fallback",
    "near_limit",
    "inspection",
    "admin.peers",
    "admin.token_file",
    "admin.metrics_require_token",
    "telemetry.histograms",
    "telemetry.log_level",
];

/// Compares the running configuration with a newly loaded one.
pub fn reload(old: &Config, new: &Config) -> Reload {
    let mut changed = Vec::new();
    compare(String::new(), &old.to_json(), &new.to_json(), &mut changed);
    let password_key = if has_live_password(old, new) {
        PASSWORD_FILE
    } else {
        "cluster.admin.sasl.password"
    };
    let password = |config: &Config| {
        config
            .cluster
            .admin_sasl
            .as_ref()
            .map(|sasl| sasl.password.clone())
    };
    if let (Some(old), Some(new)) = (password(old), password(new))
        && old != new
    {
        changed.push(password_key.to_owned());
    }
    let token = (old.admin_token != new.admin_token).then(|| "admin.token_file".to_owned());
    for key in changed_secrets(old, new).into_iter().chain(token) {
        if !changed.contains(&key) {
            changed.push(key);
        }
    }
    let is_same_store = store_of(old).is_some() && store_of(old) == store_of(new);
    let (live, needs_restart) = changed.into_iter().partition(|key| {
        is_live(key) && (is_same_store || !key.starts_with("claim_check.store_options"))
    });
    Reload {
        config: merged(old, new),
        live,
        needs_restart,
    }
}

/// Returns the keys of the claim check's secrets that changed. The JSON comparison misses them because they are
/// redacted.
fn changed_secrets(old: &Config, new: &Config) -> Vec<String> {
    let (Some(old), Some(new)) = (&old.claim_check, &new.claim_check) else {
        return Vec::new();
    };
    let mut changed = Vec::new();
    if old.keys != new.keys {
        changed.push("claim_check.keys".to_owned());
    }
    for option in &new.store_options {
        let before = old.store_options.iter().find(|old| old.key == option.key);
        if before.is_some_and(|before| before != option) {
            changed.push(format!("claim_check.store_options.{}", option.key));
        }
    }
    changed
}

fn store_of(config: &Config) -> Option<&StoreUri> {
    config.claim_check.as_ref().map(|claim| &claim.store)
}

/// Keeps the store that was opened at start. The options of another store do not apply to it.
fn merged_claim_check(old: &Config, new: &Config) -> Option<ClaimCheck> {
    let (Some(old), Some(new)) = (&old.claim_check, &new.claim_check) else {
        return old.claim_check.clone();
    };
    let store_source = if old.store == new.store { new } else { old };
    Some(ClaimCheck {
        store: store_source.store.clone(),
        store_options: store_source.store_options.clone(),
        ..new.clone()
    })
}

/// Returns whether the new SASL password can be applied: it comes from a file and belongs to the current user.
fn has_live_password(old: &Config, new: &Config) -> bool {
    let (Some(before), Some(after)) = (&old.cluster.admin_sasl, &new.cluster.admin_sasl) else {
        return false;
    };
    let mut files = new.origin.secret_files.iter();
    (before.mechanism, &before.username) == (after.mechanism, &after.username)
        && files.any(|file| file.key == PASSWORD_FILE)
}

fn merged(old: &Config, new: &Config) -> Config {
    let mut cluster = old.cluster.clone();
    if has_live_password(old, new) {
        cluster.admin_sasl.clone_from(&new.cluster.admin_sasl);
    }
    Config {
        cluster,
        control_plane_tls: old.control_plane_tls.clone(),
        listener: old.listener.clone(),
        mode: new.mode,
        limits: new.limits.clone(),
        rules: new.rules.clone(),
        families: new.families.clone(),
        ignore: new.ignore.clone(),
        claim_check: merged_claim_check(old, new),
        near_limit: new.near_limit,
        memory_budget_bytes: old.memory_budget_bytes,
        decode: new.decode,
        admin_bind: old.admin_bind,
        admin_peers: new.admin_peers.clone(),
        admin_token: new.admin_token.clone(),
        admin_metrics_require_token: new.admin_metrics_require_token,
        origin: new.origin.clone(),
        refusals: old.refusals.clone(),
        telemetry: Telemetry {
            histograms: new.telemetry.histograms,
            log_level: new.telemetry.log_level,
            ..old.telemetry.clone()
        },
    }
}

fn is_live(key: &str) -> bool {
    LIVE_KEYS.iter().any(|live| {
        key.strip_prefix(live)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    })
}

/// Collects the keys whose values differ. Lists are compared as a whole, because their entries have no stable identity.
fn compare(path: String, old: &Value, new: &Value, changed: &mut Vec<String>) {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            let added = new.keys().filter(|key| !old.contains_key(*key));
            for key in old.keys().chain(added) {
                let (old, new) = (
                    old.get(key).unwrap_or(&Value::Null),
                    new.get(key).unwrap_or(&Value::Null),
                );
                compare(child_path(&path, key), old, new, changed);
            }
        }
        (old, new) if old != new => changed.push(path),
        _ => {}
    }
}
