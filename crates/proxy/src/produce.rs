//! Handles Produce: evaluates each batch against its limits, and forwards, rewrites or refuses it.
//!
//! `handler` takes a request through these stages:
//!
//! 1. `fast_path` accepts the request from its batch headers if it can. The request then skips to
//!    stage 5.
//! 2. `evaluate` compares each batch with its limits, and selects the request's `Phase`, which may
//!    need stage 3 or 4.
//! 3. `lookups` asks the cluster about topics and limits, and `permissions` asks the broker about
//!    the client.
//! 4. `rewrite` plans and then executes an action: its `divert` moves oversized records to a side
//!    topic, and its `offload` large values to the object store. This outcome is final, and the
//!    client's frame stays unchanged.
//! 5. `commit` decides what is forwarded and what is refused, and counts and reports it.
//! 6. `response` merges the refusals into the broker's response.
//!
//! While a phase's work runs (`steps`), the request waits in its connection's `queue`; afterwards
//! it returns to stage 2. The stages share `evaluator`, `state`, `inspect` and `sampling`. Long
//! decodes run in `crate::cpu`. The connection splits a request that is too large to buffer, and
//! `handler` merges the responses. A request above `frame_bytes` bypasses the stages (`oversized`),
//! and `dry_run` evaluates a stored batch without a connection.

mod commit;
mod deadline;
mod decode_key;
mod dry_run;
mod evaluate;
mod evaluator;
mod fast_path;
mod handler;
mod inspect;
mod lookups;
mod oversized;
mod permissions;
mod queue;
mod response;
mod rewrite;
mod sampling;
mod state;
mod steps;
#[cfg(test)]
mod tests;
mod workspace;

pub use self::dry_run::{ConfirmationCache, DryRun, DryRunResult, PredictedVerdict};
pub(crate) use self::fast_path::HeaderVerdict;
pub(crate) use self::handler::{ProduceFlow, ProduceHandler, StreamedProduce, UnbufferedProduce};
pub(crate) use self::oversized::OversizedFrame;
pub(crate) use self::response::{ForwardedProduce, StoredTally};
#[cfg(feature = "fuzzing")]
pub use self::rewrite::fuzzing;
pub(crate) use self::workspace::{rewriting_bytes, workspace_bytes};
pub(crate) use state::Acks;
