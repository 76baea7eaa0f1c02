//! End-to-end tests: they drive the `sizegate` binary, with scripted or real brokers and real clients.
//!
//! This package depends on neither the binary nor the proxy, policy or cluster crates, so a change in them does not
//! recompile it. Build the binary first, as `scripts/test.sh` does, or name one in `SIZEGATE_BIN`.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    clippy::string_slice,
    clippy::unreachable,
    clippy::todo,
    unreachable_pub,
    reason = "tests"
)]

mod admin_access;
mod advice;
mod align;
mod availability;
mod check;
mod check_cluster;
mod claim_commands;
mod claim_hostile;
mod claim_tools;
mod cli;
mod dashboards;
mod deploy;
mod external;
mod governed;
mod inputs;
mod memory;
mod own_addresses;
mod pieces;
mod probe;
mod rules_hold;
mod secrets;
mod soak;
mod suggest;
mod support_works;
mod trust;
