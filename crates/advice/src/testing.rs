//! Loads configurations for unit tests.

use sizegate_config::{Config, Env, Overrides};

/// Loads a configuration from YAML, adding the mandatory `cluster` section.
pub(crate) fn config(yaml: &str) -> Config {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("sizegate.yaml");
    let text = format!("cluster: {{bootstrap_servers: [b:9092]}}\n{yaml}");
    std::fs::write(&path, text).expect("a file");
    sizegate_config::load(
        Some(&path),
        &Overrides::default(),
        &Env::default(),
        |_, key| Some(key.to_owned()),
    )
    .unwrap_or_else(|errors| panic!("{errors}"))
}
