//! Tests that need a JVM, a browser or another toolchain, grouped by subject. `make test-fast`
//! skips this module.

mod advice;
mod claim;
mod clients;
mod families;
mod gates;
mod limit_changes;
mod monitoring;
mod operations;
mod page;
mod rehearsals;
mod security;
