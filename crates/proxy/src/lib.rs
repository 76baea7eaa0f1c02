//! The Kafka proxy: accepts clients, and passes their requests through handlers to the brokers.
//!
//! ```text
//! server       starts and stops the listeners, workers and background tasks
//! connection   sockets, framing, timeouts; `connection/dispatch.rs` maps each API key to its handler
//! produce, fetch, configs, handshake     the handlers
//! pipeline     the interface between a connection and its handlers
//! topics, report                         the per-connection topic cache; refusal reporting
//! shared, client, claims, budget, ...    process-wide state and its parts
//! ```
//!
//! A module imports only from the rows below its own. Each connection is one task, and there is no channel in the data path.
//! The protocol crate does all parsing of a peer's bytes.

#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        clippy::expect_used,
        clippy::panic,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects,
        clippy::string_slice,
        clippy::unreachable,
        clippy::todo,
        reason = "tests"
    )
)]

mod advertised;
mod blocking;
mod budget;
mod claims;
mod client;
mod clock;
mod compat;
mod configs;
mod connection;
mod cpu;
mod family_lock;
mod fetch;
mod handshake;
mod large_buffers;
mod pipeline;
mod pool;
mod produce;
mod refusal_topic;
mod report;
mod resources;
mod server;
mod shared;
mod side_topics;
mod side_writer;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod testing;
mod topics;

pub use advertised::Advertised;
pub use budget::Budget;
pub use claims::Claims;
pub use client::ClientInfo;
pub use family_lock::FamilyLock;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub use produce::fuzzing;
pub use produce::{ConfirmationCache, DryRun, DryRunResult, PredictedVerdict};
pub use refusal_topic::RefusalTopic;
pub use server::{
    BoundSockets, FamilyView, FixView, GapView, Listeners, MemberView, Readiness, RunningServer,
    Server, StartError, StartOptions, build, instance_name, track_cluster,
};
pub use shared::Shared;

/// Returns the number of cores that this process may use.
fn cores() -> usize {
    #[cfg(test)]
    if simulation::seam::is_active() {
        return simulation::seam::CORES;
    }
    std::thread::available_parallelism().map_or(1, usize::from)
}
