//! Tests that sizegate keeps serving under faults, and that `/readyz` reports whether it can.

mod brokers;
mod connections;
mod moves;
