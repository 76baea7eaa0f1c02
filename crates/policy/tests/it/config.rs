//! Tests of the policy that a configuration compiles to.

mod claim;
mod compiled;

use sizegate_config::{Config, Env, Overrides};

/// Loads a minimal configuration with `text` appended.
fn with(text: &str) -> Config {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("sizegate.yaml");
    std::fs::write(
        &path,
        format!("cluster: {{bootstrap_servers: [b:9092]}}\n{text}"),
    )
    .unwrap();
    sizegate_config::load(
        Some(&path),
        &Overrides::default(),
        &Env::new(),
        sizegate_store::option_name,
    )
    .unwrap_or_else(|mistakes| panic!("{text}\n{mistakes}"))
}
