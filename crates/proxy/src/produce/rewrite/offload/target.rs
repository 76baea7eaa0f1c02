//! Applies a topic's placement to one batch.

use std::sync::Arc;

use sizegate_policy::lifetime::Placement;
use sizegate_protocol::inspect::{
    ContentLimits, InspectOptions, InspectVerdict, inspect, size_alone,
};
use sizegate_protocol::vocabulary::{Action, Codec, CompressionType};
use sizegate_ticket::{OpenBatch, StoreKind};

use super::failure::no_memory;
use crate::cpu::Role;
use crate::memory::budget::NoMemory;
use crate::produce::rewrite::plan::{Job, Obstacle, converted_limit_bytes};
use crate::produce::rewrite::{Rewriter, Turn};
use crate::produce::state::ToRewrite;

/// The destination of one batch's values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    Store(StoreKind),
    /// The store whose objects expire by age, but only if the broker would refuse the client's
    /// original batch.
    LastResort,
}

impl Target {
    pub(super) const fn store(self) -> StoreKind {
        match self {
            Self::Store(store) => store,
            Self::LastResort => StoreKind::Age,
        }
    }
}

/// Returns the destination of a batch's values, which depends on how long its topic and the
/// family's members keep records.
pub(super) async fn target(
    rewriter: &Rewriter,
    turn: &Turn,
    batch: &Arc<ToRewrite>,
) -> Result<Target, Obstacle> {
    match turn
        .settings
        .placement(batch)
        .ok_or(Obstacle::NothingToOffload)?
    {
        Placement::Store(store) => {
            let is_enforced =
                rewriter.permissions.is_some() && batch.topic.policy.action != Action::Observe;
            if store == StoreKind::Reference
                && is_enforced
                && let Some(denied) = turn.settings.denied(batch)
            {
                rewriter.shared.offload_log.log_denied_settings(&denied);
            }
            Ok(Target::Store(store))
        }
        Placement::Limited(outliving) => match outliving.room_bytes {
            Some(bytes)
                if has_room(rewriter, turn, batch, bytes)
                    .await
                    .map_err(no_memory)? =>
            {
                Ok(Target::Store(StoreKind::Age))
            }
            _ => Err(Obstacle::Outlives(outliving)),
        },
        Placement::LastResort(_) => Ok(Target::LastResort),
        Placement::Postponed(unread) => Err(Obstacle::Unread(unread)),
    }
}

/// Returns whether no record of a batch is larger than `room_bytes`.
async fn has_room(
    rewriter: &Rewriter,
    turn: &Turn,
    batch: &Arc<ToRewrite>,
    room_bytes: u64,
) -> Result<bool, NoMemory> {
    let job = rewriter.job(batch);
    let wire_bytes = batch.measured.facts.wire_bytes;
    let limits = ContentLimits {
        record_bytes: Some(room_bytes),
        ..ContentLimits::NONE
    };
    let inspecting = turn.cpu.run(Role::Producer, wire_bytes, move |scratch| {
        let header = &job.batch.measured.header;
        let effort = InspectOptions::VERDICT;
        inspect(header, &job.records, &limits, effort, scratch).finding
    });
    Ok(!matches!(inspecting.await?, InspectVerdict::Over(_)))
}

/// Returns whether the broker accepts the client's original batch: as received, after
/// decompression, and in the topic's codec.
pub(super) fn is_stored_unchanged(job: &Job, open: &OpenBatch, largest_record_bytes: u64) -> bool {
    let batch = &job.batch;
    let facts = &job.batch.measured.facts;
    let cluster = &job.shared.cluster;
    let topic = cluster.topic(&batch.topic.name);
    let node = batch.node_id.and_then(|id| cluster.node(id));
    let Some((topic, (limit_bytes, _))) = topic
        .as_ref()
        .and_then(|it| Some((it, it.batch_limit_at(node.as_deref())?)))
    else {
        return false;
    };
    let decompressed = if facts.codec == Some(Codec::None) {
        None
    } else {
        topic.learned().and_then(|it| it.decompressed_limit_bytes())
    };
    let fits_converted = || match topic.compression_type_at(node.as_deref()) {
        Some(CompressionType::Stored(codec)) if Some(codec) != facts.codec => {
            let max_bytes = match codec {
                Codec::None => limit_bytes,
                _ => converted_limit_bytes(limit_bytes),
            };
            size_alone(open.records(), codec, max_bytes).bytes() <= max_bytes
        }
        _ => true,
    };
    facts.wire_bytes <= limit_bytes.min(batch.max_sendable_bytes)
        && decompressed.is_none_or(|bytes| largest_record_bytes <= bytes)
        && fits_converted()
}
