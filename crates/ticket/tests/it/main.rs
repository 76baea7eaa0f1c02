//! Tests of offloading and redeeming the records of a batch.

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

mod claim_batches;
#[cfg(feature = "external-tests")]
mod external;
mod specification;

#[cfg(not(feature = "external-tests"))]
sizegate_test_support::external_tests_are_omitted!();
