//! Tests the deployment files that the claim check depends on.

pub mod memory;
