//! Tests TLS, logins, principals and secrets.

pub(crate) mod admission;
pub(crate) mod client_identity;
pub(crate) mod client_rules;
pub(crate) mod failed_logins;
pub(crate) mod hidden_topics;
pub(crate) mod missing_permissions;
pub(crate) mod permissions;
pub(crate) mod secrets;
pub(crate) mod slow_handshake;
pub(crate) mod tls;
pub(crate) mod token_login;
pub(crate) mod trust;
pub(crate) mod without_login;
