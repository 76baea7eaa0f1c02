//! End-to-end tests that run the `sizegate` binary, with scripted or real brokers and real clients.
//!
//! This package does not depend on the binary or on the proxy, policy and cluster crates, so
//! changing them does not recompile the tests. The first test that needs the binary builds it. That
//! build is skipped if a script has already built the binary, or if `SIZEGATE_BIN` names one.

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
#![cfg_attr(
    not(feature = "external-tests"),
    allow(unused, reason = "the external tests share these helpers")
)]

mod admin_access;
mod advice;
mod alerts;
mod align;
mod availability;
mod check;
mod check_cluster;
mod ci_scripts;
mod claim_commands;
mod claim_hostile;
mod claim_tools;
mod cli;
mod dashboards;
mod dead_letters;
mod deploy;
#[cfg(feature = "external-tests")]
mod external;
mod governed;
mod http_proxy;
mod inputs;
mod memory;
mod own_addresses;
mod pieces;
mod probe;
mod review;
mod rules_hold;
mod sampling;
mod secrets;
mod soak;
mod suggest;
mod support_works;
mod test_environment;
mod trust;

#[cfg(not(feature = "external-tests"))]
sizegate_test_support::external_tests_are_omitted!();
