//! sizegate keeps serving under faults, and `/readyz` reports whether it can.

mod brokers;
mod connections;
