//! Gives the fuzz targets the evaluator and the planner for diverting, without a cluster. This is
//! not a stable interface.

use std::sync::Arc;

use bytes::Bytes;
use sizegate_protocol::inspect::Scratch;

use super::destination::Destination;
use super::split::split;
use super::trailer::Attribution;
use crate::produce::DryRun;

/// The plan for a batch. Each of its batches is a sequence of buffers.
pub struct Diversion {
    /// The batches for the original topic.
    pub parts: Vec<Vec<Bytes>>,
    /// The batches for the side topic.
    pub copies: Vec<Vec<Bytes>>,
    /// The indexes of the copied records.
    pub removed: Vec<u32>,
}

/// Plans for a batch of `topic`, whose side topic accepts any size. Returns `None` if the proxy
/// would not try to divert it.
///
/// # Errors
/// The obstacle, in its debug format.
pub fn plan_diversion(
    dry_run: &mut DryRun,
    topic: &str,
    batch: &[u8],
) -> Option<Result<Diversion, String>> {
    let (rewriter, batch) = dry_run.select_offline(topic, batch)?;
    let to = Ok(Destination {
        topic: batch.topic.policy.side_topic.clone()?,
        limit_bytes: u64::MAX,
        compression: None,
        placeholder: batch.topic.policy.placeholder.clone(),
    });
    let job = rewriter.job(&Arc::new(batch));
    let attribution = Attribution::new(&rewriter.shared, &rewriter.client);
    let planned =
        split(&job, &to, &attribution, &mut Scratch::new()).map(|(rewrite, copies)| Diversion {
            removed: rewrite.moved.copied().to_vec(),
            parts: rewrite
                .first
                .map(|part| vec![part.batch])
                .into_iter()
                .chain(rewrite.later)
                .collect(),
            copies,
        });
    Some(planned.map_err(|obstacle| format!("{obstacle:?}")))
}
