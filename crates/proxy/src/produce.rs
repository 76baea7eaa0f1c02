//! Handles Produce: evaluates each batch against its limits, and forwards, offloads or refuses it.

mod dry_run;
mod explain;
mod forwarded;
mod handler;
mod lookups;
mod offload;
mod oversized;
mod pending;
mod queue;
pub(crate) mod verdict;

pub use self::dry_run::{Fate, SharedConfirmed, Trial, Tried};
pub(crate) use self::forwarded::ForwardedProduce;
pub(crate) use self::handler::{ProduceHandler, StreamedProduce};
pub(crate) use self::oversized::OversizedFrame;
pub(crate) use self::verdict::{Foresight, Stored};
