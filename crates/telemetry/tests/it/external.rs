//! Tests that need a JVM, a browser or another toolchain. `make test-fast` skips this module.

mod admin_metrics;
