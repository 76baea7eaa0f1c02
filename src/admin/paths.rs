//! Names the paths that have their own rules for access and load.

pub(super) const METRICS: &str = "/metrics";
pub(super) const LIVEZ: &str = "/livez";
pub(super) const READYZ: &str = "/readyz";

/// Returns whether a path is a health check, which is answered however busy the server is.
pub(super) fn is_health_check(path: &str) -> bool {
    path == LIVEZ || path == READYZ
}
