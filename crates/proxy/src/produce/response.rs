//! Stage 6: merges sizegate's refusals into the broker's response, explains the broker's own
//! refusals, and counts the batches that were stored.

mod explain;
mod forwarded;
mod merged;
mod reply;
mod sent;

pub(crate) use self::explain::Explainer;
pub(crate) use self::forwarded::ForwardedProduce;
pub(crate) use self::merged::{MergedResponse, RefusedPartition};
pub(crate) use self::reply::{Reply, RewrittenBatch};
pub(crate) use self::sent::{ForwardedTally, SentBatch, SentBatches, StoredTally, is_refusal};
