//! Replaces the control plane's password and certificates while it runs.

use std::sync::Arc;

use sizegate_config::Config;
use sizegate_net::TlsConfigError;

use crate::Cluster;

impl Cluster {
    /// Uses the SASL credentials of `config` for every login from now on. Open connections stay logged in.
    pub fn reload_sasl(&self, config: &Config) {
        let sasl = config.cluster.admin_sasl.clone();
        self.0.shared.sasl.store(sasl.map(Arc::new));
    }

    /// Reads the control plane's PEM files again. On an error, those read before stay in force.
    pub fn reload_certificates(&self, config: &Config) -> Result<(), TlsConfigError> {
        self.0.shared.connector.reload_control_plane(config)
    }
}
