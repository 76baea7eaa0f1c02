//! The parts that `claim redrive` and `divert redrive` share with each other and with the commands that list their records.
//!
//! Invariants:
//! * The origin itself is the only record of what was redriven, so a run can be interrupted at any time.
//! * A record that may be a duplicate is sent only on request, and is never withheld silently.

mod origin;
mod report;
mod scope;
mod transactions;
mod withheld;

use sizegate_cluster::{Cluster, Producer};
use tokio_util::sync::CancellationToken;

pub(super) use self::origin::{Identity, Origin, is_earlier_topic, timestamp_ms};
pub(super) use self::report::{Redrivable, RedriveOutcome, abridged, report};
pub(super) use self::scope::Scope;
pub(super) use self::withheld::{Omitted, Withheld};

/// Runs `write` together with the control plane, which drives its producer. `write` must await each record before the next.
pub(super) async fn with_producer<T>(
    cluster: &Cluster,
    write: impl AsyncFnOnce(&Producer) -> Result<T, String>,
) -> Result<T, String> {
    let producer = cluster.producer(u32::MAX);
    tokio::select! {
        result = write(&producer) => result,
        () = cluster.run(CancellationToken::new()) => Err("the control plane stopped unexpectedly".to_owned()),
    }
}
