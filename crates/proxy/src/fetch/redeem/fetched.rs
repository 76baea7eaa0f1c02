//! Redeems a buffered Fetch response, and records what the connection's next request needs to know
//! about it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sizegate_protocol::wire::Malformed;
use sizegate_protocol::wire::fetch_response::FetchResponseLayout;

use super::encode::Codecs;
use super::job::{Job, Rewrite};
use super::request::TrackedFetch;
use super::{build, candidates, resolve, run, waiting};
use crate::clock;
use crate::pipeline::Context;

/// Starts redeeming the response to `request`.
///
/// # Errors
/// Fails if the response is malformed.
pub(crate) fn redeem_fetched(
    request: Box<TrackedFetch>,
    frame: Bytes,
    version: i16,
    ctx: &mut Context,
) -> Result<Rewrite, Malformed> {
    request.queue().response_bytes = frame.len();
    let layout = FetchResponseLayout::read(&frame, version)?;
    let (mut candidates, ordinary) = candidates::candidates(&frame, &layout, &request, ctx);
    if candidates.is_empty() {
        request.queue().record(std::iter::empty());
        let pieces = layout.splice(&frame, |_| None, &ctx.shared.advertised)?;
        return Ok(Rewrite::Ready(pieces));
    }
    request.queue().ahead.plan(&mut candidates, ctx.now);
    let entries = layout.partitions.iter().enumerate();
    let with_records = entries.filter(|(_, partition)| {
        partition
            .records
            .as_ref()
            .is_some_and(|all| !all.is_empty())
    });
    let with_records: Vec<usize> = with_records.map(|(entry, _)| entry).collect();
    // A lone partition's next request starts at the ticket and waits for it. kafka-go asks in this
    // way, and its maximum wait is also its timeout.
    let absence = match with_records.len() {
        1 => Duration::ZERO,
        _ => request.absence,
    };
    let mut job = Job {
        shared: Arc::clone(&ctx.shared),
        cpu: ctx.cpu.clone(),
        node_id: ctx.node_id,
        max_bytes: request.max_bytes,
        codecs: Codecs::of(&ctx.client, version),
        candidates,
        with_records,
        ordinary,
        absence,
        max_delay: Duration::MAX,
        rules: ctx.topics.rules(),
    };
    let may_skip = waiting::may_skip(&ctx.client, &layout);
    let library = ctx.client.library();
    Ok(Rewrite::Pending(Box::pin(async move {
        let shared = Arc::clone(&job.shared);
        let chosen = run::resolve_tickets(&mut job, |chosen| {
            if let Some(claims) = &shared.claims {
                request.queue().ahead.start(claims, chosen, clock::now());
            }
        })
        .await;
        request.queue().ahead.record(&chosen);
        request.queue().unfinished.record(&chosen);
        let with_tickets = chosen
            .iter()
            .map(|partition| (partition.opened.key.clone(), build::served(partition)));
        request.queue().record(with_tickets);
        request.queue().pinned = chosen.iter().find_map(resolve::pin_next_value);
        if !chosen.is_empty() {
            run::trim_cache(&job);
        }
        build::run(job.cpu.clone(), chosen, move |chosen| {
            build::splice(&job, &frame, &layout, chosen, may_skip, library)
        })
        .await
    })))
}
