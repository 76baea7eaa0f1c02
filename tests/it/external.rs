//! Tests that need a JVM, a browser or another toolchain. `make test-fast` skips this module.

mod claim_gc;
mod cluster;
mod cluster_failover;
mod cluster_security;
mod control_plane;
mod first_commands;
mod own_records;
mod page;
mod readme;
mod stored_batches;
mod surface;
