//! A control plane for tests, without the rest of the proxy.

use std::time::Duration;

/// A guard against hanging.
pub const PATIENCE: Duration = Duration::from_secs(60);
