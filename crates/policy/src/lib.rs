//! Compares sizes with limits, and writes what follows. Pure: knows no sockets and no tokio.
//!
//! [`Policy`] is compiled from the configuration; [`TopicPolicy`] is what it says of one topic;
//! [`Violation`] is a size over a limit; [`Refusal`] is the violation told to a person.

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

mod clients;
mod codecs;
mod error_code;
pub mod explain;
pub mod families;
pub mod findings;
mod framework;
mod library;
pub mod lifetime;
mod linger;
mod loops;
mod refusal;
mod rules;
mod scratch;
mod stuck;
pub mod topic_config;
mod violation;

pub use clients::{Client, ClientRules};
pub use codecs::{CodecRule, RefusedCodec, setting_for};
pub use error_code::error_code;
pub use framework::Framework;
pub use library::Library;
pub use linger::{Arrival, LingerWatch, SentBatch, Suspect};
pub use loops::{LoopDetector, ResendKey};
pub use refusal::{Enforcement, Refusal, TopicPartition, batch_of};
pub use rules::{ClaimRules, Learned, MemberBound, Offloading, Policy, TicketRule, TopicPolicy};
pub use scratch::scratch_topic;
pub use sizegate_protocol::inspect::RecordAt;
use sizegate_protocol::vocabulary::LIMITS;
pub use sizegate_protocol::vocabulary::{Limit, MemberLimit, Size};
pub use stuck::{ConsumerId, LARGE_BYTES, LargeServed, Pass, StuckWatch, Visits};
pub use topic_config::{Change, ConfigValue, GovernedKey, Manner, Op};
pub use violation::{BatchFacts, Violation};
