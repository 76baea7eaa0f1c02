//! Tests that run the proxy in-process against a scripted broker.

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

mod availability;
mod blocked_peers;
mod claim_elsewhere;
mod claim_hostile;
mod claim_queue;
mod deep_gates;
mod diverting;
mod faults;
mod flow_control;
mod hostile;
mod inside;
mod memory;
mod passing;
mod pieces;
mod predictions;
mod same_shape;
mod share_groups;
mod slow_consumers;
#[cfg(target_os = "linux")]
mod sockets;
mod splitting;
mod topic_ids;
