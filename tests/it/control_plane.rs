//! Builds a control plane that does not poll, like the one that the CLI commands use.

use sizegate_cluster::Cluster;
use sizegate_config::{Config, ENV_PREFIX, Overrides};
use sizegate_net::Connector;
use tokio::runtime::{Builder, Runtime};

/// Returns a control plane that queries the cluster only on demand. `more` holds additional config
/// overrides.
pub fn unpolled(bootstrap: &str, more: &[(&str, &str)]) -> Cluster {
    let config = configured(bootstrap, more);
    let connector = Connector::new(&config.cluster).unwrap();
    Cluster::new(&config, connector)
}

pub fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

fn configured(bootstrap: &str, more: &[(&str, &str)]) -> Config {
    let usual = [
        ("CLUSTER__BOOTSTRAP_SERVERS", bootstrap),
        ("CLUSTER__ADMIN__REFRESH_INTERVAL", "300ms"),
    ];
    let env = usual
        .iter()
        .chain(more)
        .map(|(key, value)| (format!("{ENV_PREFIX}{key}"), (*value).to_owned()))
        .collect();
    sizegate_config::load(
        None,
        &Overrides::default(),
        &env,
        sizegate_store::option_name,
    )
    .unwrap()
}
