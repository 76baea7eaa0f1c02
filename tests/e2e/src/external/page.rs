//! Tests that use the admin page together with other features. The suites run them after the other
//! tests, like those of the page itself in `tests/it`.

mod degraded;
mod fallback;
mod healthy;
mod replicas;
mod token;
mod undeclared;
