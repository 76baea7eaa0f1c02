//! What comes before a verdict, in the background of one session: the cluster is asked, batches are decoded, values go
//! to the store.
//!
//! Invariant: whoever asks or works owns the request meanwhile, and gives it back with what was found. Nothing here waits
//! for the budget, or for another request.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use sizegate_cluster::{Lookup, TopicName};
use sizegate_policy::Learned;

use super::offload::upload;
use super::pending::Pending;
use crate::Shared;
use crate::budget::Lease;
use crate::produce::verdict::{
    CURRENT, ClusterQuestion, Confirmed, Gathered, Inspected, LongDecode, Step, ToConfirm, Work,
    inspect_long,
};

/// The timeout for a lookup. It allows for one request to the cluster and part of a second.
const ASK: Duration = Duration::from_secs(8);

/// A running step, which yields its request when it is done.
pub(crate) type Gathering = Pin<Box<dyn Future<Output = Pending> + Send>>;

/// Starts the next step of a request to the broker `node_id`.
pub(crate) fn gather(
    shared: &Arc<Shared>,
    node_id: Option<i32>,
    step: Step,
    mut pending: Pending,
) -> Gathering {
    let shared = Arc::clone(shared);
    Box::pin(async move {
        match step {
            Step::Ask(question) => ask(&shared, node_id, question, &mut pending.asked).await,
            Step::Do(work) => work_on(&shared, work, &mut pending).await,
            Step::Done => {}
        }
        pending
    })
}

async fn ask(
    shared: &Shared,
    node_id: Option<i32>,
    question: ClusterQuestion,
    asked: &mut Gathered,
) {
    match question {
        ClusterQuestion::Ids(ids) => {
            asked.ids = true;
            let lookups = ids
                .into_iter()
                .map(|id| shared.cluster.find_topic_at(TopicName::Id(id), node_id));
            let _ = tokio::time::timeout(ASK, join_all(lookups)).await;
        }
        ClusterQuestion::Names(names) => {
            asked.names = true;
            let lookups = names.iter().map(|name| first_look(shared, name, node_id));
            let _ = tokio::time::timeout(ASK, join_all(lookups)).await;
        }
        ClusterQuestion::Topics(to_confirm) => {
            asked.limits = true;
            let confirming = join_all(
                to_confirm
                    .iter()
                    .map(|topic_to_confirm| confirm(shared, topic_to_confirm, node_id)),
            );
            let confirmed = tokio::time::timeout(ASK, confirming)
                .await
                .unwrap_or_else(|_| vec![Confirmed::Unseen; to_confirm.len()]);
            for (topic_to_confirm, confirmed) in to_confirm.into_iter().zip(confirmed) {
                asked.confirm(topic_to_confirm.topic, confirmed);
            }
        }
        ClusterQuestion::FrameLimit => {
            asked.frame = true;
            asked.frame_limit = shared.cluster.read_frame_limit(node_id).await;
        }
    }
}

async fn work_on(shared: &Shared, work: Work, pending: &mut Pending) {
    match work {
        Work::Decode(decodes) => {
            let (frame, lease) = (pending.frame.clone(), std::mem::take(&mut pending.lease));
            let (inspected, lease) = decode(shared, frame, decodes, lease).await;
            pending.asked.inspect(inspected);
            pending.lease = lease;
        }
        Work::Verify(to_verify) => upload::verify(shared, pending, to_verify).await,
        Work::Plan(to_offload) => upload::plan(shared, pending, to_offload).await,
        Work::Upload(entries) => upload::upload(shared, pending, entries).await,
    }
}

/// Decodes on a blocking thread. That cannot be cancelled, so the task owns the frame's memory lease.
async fn decode(
    shared: &Shared,
    frame: Bytes,
    decodes: Vec<LongDecode>,
    lease: Lease,
) -> (Inspected, Lease) {
    let decoding = shared.run_blocking(move || (inspect_long(&frame, &decodes), lease));
    decoding.await.unwrap_or_default()
}

/// Finds a topic, and reads its limits if they or this broker's defaults have never been read.
async fn first_look(shared: &Shared, name: &str, node_id: Option<i32>) {
    let found = shared.cluster.find_topic_at(TopicName::Name(name), node_id);
    let Lookup::Found(topic) = found.await else {
        return;
    };
    let node = node_id.and_then(|id| shared.cluster.node(id));
    if topic.limits_age().is_none() || node.is_some_and(|node| !node.is_read()) {
        // If this fails, the limits from another broker apply.
        let _ = shared.cluster.read_limits(&topic, node_id, CURRENT).await;
    }
}

/// Confirms a topic, and reads the limits that `node_id` currently applies to it. An unknown partition is looked up at
/// that broker, because other brokers may be behind.
pub(crate) async fn confirm(
    shared: &Shared,
    topic_to_confirm: &ToConfirm,
    node_id: Option<i32>,
) -> Confirmed {
    let cluster = &shared.cluster;
    let name = TopicName::Name(&topic_to_confirm.topic);
    let found = if topic_to_confirm.is_place_in_doubt {
        let named = topic_to_confirm.id.map_or(name, TopicName::Id);
        cluster.look_again(named, node_id, CURRENT).await
    } else {
        cluster.find_topic_at(name, node_id).await
    };
    let topic = match found {
        Lookup::Found(topic) => topic,
        Lookup::Absent => return Confirmed::Absent,
        Lookup::Hidden | Lookup::Unreachable => return Confirmed::Unseen,
    };
    match cluster.read_limits(&topic, node_id, CURRENT).await {
        Ok(limits) => Confirmed::Here(limits.batch_limit().map(Learned::own)),
        Err(_) => Confirmed::Here(None),
    }
}
