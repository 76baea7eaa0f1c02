//! Replaces the control plane's password, client secret and certificates while it runs.

use std::sync::Arc;

use sizegate_config::Config;
use sizegate_net::TlsConfigError;

use crate::client::sasl;
use crate::handle::Cluster;

impl Cluster {
    /// Uses the SASL credentials of `config` for every login from now on. Open connections stay
    /// logged in. Without credentials, a listener that has required a login is tried again.
    pub fn reload_sasl(&self, config: &Config) {
        let login = config.cluster.admin_sasl.clone();
        if let Some(login) = &login {
            sasl::reload(login);
        }
        self.0.control_plane.sasl.store(login.map(Arc::new));
        self.0.control_plane.rejections.retry_now();
    }

    /// Reloads the control plane's PEM files. On an error, the previous files stay in effect.
    pub fn reload_certificates(&self, config: &Config) -> Result<(), TlsConfigError> {
        self.0.control_plane.connector.reload_control_plane(config)
    }
}
