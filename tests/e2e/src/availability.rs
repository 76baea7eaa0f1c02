//! Tests that sizegate keeps serving during faults, and that `/readyz` reports whether it can
//! serve.

mod blocked_io;
pub mod brokers;
mod connections;
mod moves;
mod slow_tls;
