//! Helpers for this crate's unit tests.

mod captured_log;

use std::sync::Arc;

use sizegate_config::Config;

pub(crate) use self::captured_log::CapturedLog;
use crate::cpu::Cpu;
use crate::memory::budget::Budget;
use crate::shared::Shared;

/// Returns the budget and the CPU queue of a proxy with this memory limit.
pub(crate) fn pools(limit: &str) -> (Arc<Budget>, Arc<Cpu>) {
    let shared = shared(&format!("memory: {{limit: {limit}}}"));
    (Arc::clone(&shared.budget), Arc::clone(&shared.cpu))
}

/// Returns the shared state of a proxy with this configuration. The configured cluster does not
/// exist.
pub(crate) fn shared(yaml: &str) -> Arc<Shared> {
    let config = config(yaml).unwrap_or_else(|mistakes| panic!("{mistakes}"));
    crate::build(&config).unwrap()
}

/// Loads the configuration for [`shared`], or returns its mistakes.
pub(crate) fn config(yaml: &str) -> Result<Config, String> {
    config_for("127.0.0.1:1", yaml)
}

/// Like [`config`], for the cluster at this address.
pub(crate) fn config_for(bootstrap: &str, yaml: &str) -> Result<Config, String> {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("sizegate.yaml");
    let addresses = format!(
        "cluster: {{bootstrap_servers: [\"{bootstrap}\"]}}\nlistener: {{bind: \"127.0.0.1:9\", \
         advertised_host: h, node_ports: {{first: 9093, node_ids: 1-2}}}}\n"
    );
    std::fs::write(&file, format!("{addresses}{yaml}\n")).unwrap();
    sizegate_config::load(
        Some(&file),
        &Default::default(),
        &Default::default(),
        sizegate_store::option_name,
    )
    .map_err(|mistakes| mistakes.to_string())
}
