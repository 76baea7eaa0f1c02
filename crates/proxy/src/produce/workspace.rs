//! Predicts from its first batch the most that a request may need in addition to its frame.
//!
//! The request announces this amount to the budget, whose one reserve covers it. Nothing is taken
//! until a batch needs it. A producer uses one codec and one kind of batch, so the first batch
//! stands for all. If a request needs more after all, it gets that only while it is free, and a
//! retriable error otherwise.

use std::sync::Arc;

use sizegate_policy::{Policy, TopicPolicy};
use sizegate_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader};
use sizegate_protocol::codec::declared_window_bytes;
use sizegate_protocol::wire::api::{FrameHead, frame_client_id};
use sizegate_protocol::wire::produce::{RequestStart, encoded_key};

use crate::memory::pool::to_usize;
use crate::pipeline::Context;
use crate::topics::{Resolved, TopicHandle};

/// Returns whether the policy refuses nothing that the broker accepts, in which case no Produce
/// request waits for memory.
pub(super) fn is_trial(policy: &Policy) -> bool {
    policy.observes() || !policy.is_governed()
}

/// Returns the work to announce for the request that starts with `input`. Work that exceeds the
/// room next to the frame is refused when it turns out to be needed.
pub(crate) fn workspace_bytes(
    input: &[u8],
    head: &FrameHead,
    start: &RequestStart,
    ctx: &mut Context,
) -> usize {
    if is_trial(&ctx.shared.policy.load()) {
        return 0;
    }
    let payload = input.get(start.records.start.saturating_add(BATCH_HEADER_BYTES)..);
    let window_bytes = payload.and_then(declared_window_bytes).unwrap_or(0);
    let window_bytes = ctx.shared.cpu.workspace_bytes(to_usize(window_bytes));
    let room_bytes = ctx
        .shared
        .budget
        .max_frame_bytes()
        .saturating_sub(head.frame_bytes());
    window_bytes
        .saturating_add(rewriting_bytes(input, head, start, ctx))
        .min(room_bytes)
}

/// Returns the memory for diverting, if the request may need any.
pub(crate) fn rewriting_bytes(
    input: &[u8],
    head: &FrameHead,
    start: &RequestStart,
    ctx: &mut Context,
) -> usize {
    let header = BatchHeader::read(input.get(start.records.start..).unwrap_or_default());
    let is_sequenced = header.is_ok_and(|header| header.producer_id >= 0);
    let policy = ctx.shared.policy.load();
    if !policy.diverts() || (is_sequenced && !policy.leaves_placeholders()) {
        return 0;
    }
    let may_divert = |policy: &TopicPolicy| {
        policy.side_topic.is_some() && (!is_sequenced || policy.placeholder.is_some())
    };
    if only_topic(input, head, start, ctx).is_some_and(|topic| !may_divert(&topic.policy)) {
        return 0;
    }
    ctx.shared.budget.max_rewriting_bytes()
}

/// Returns the request's topic, if it has only one and that is known.
pub(super) fn only_topic(
    input: &[u8],
    head: &FrameHead,
    start: &RequestStart,
    ctx: &mut Context,
) -> Option<Arc<TopicHandle>> {
    ctx.client.learn_client_id(frame_client_id(input));
    ctx.refresh_topics();
    if !start.has_one_topic {
        return None;
    }
    let key = input.get(start.key.clone())?;
    match ctx
        .topics
        .resolve(&ctx.shared, encoded_key(key, head.api_version).ok()?)
    {
        Resolved::Topic(topic) => Some(topic),
        Resolved::UnknownId(_) | Resolved::Impossible => None,
    }
}
