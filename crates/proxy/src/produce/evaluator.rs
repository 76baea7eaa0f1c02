//! The per-connection state that the stages of the Produce pipeline share.

use std::ops::Range;
use std::sync::Arc;

use sizegate_config::Decode;
use sizegate_policy::{LingerDetector, LoopDetector, Policy};
use sizegate_protocol::inspect::BatchMaxima;
use sizegate_protocol::wire::produce::ProduceLayout;

use super::sampling::ChosenBatch;
use super::state::{Acks, Attempts, BrokerErrors, Duplicates, Evaluated, FailedBatches};
use crate::pipeline::Context;
use crate::shared::Shared;
use crate::topics::TopicHandle;

/// The number of partitions for which a connection keeps its buffers between requests.
const MAX_RETAINED_PARTITIONS: usize = 256;

/// A topic whose tickets are verified, with its partition entries.
pub(super) type TicketTopic = (Arc<TopicHandle>, Range<usize>);

/// Evaluates and commits the Produce requests of one connection.
pub(crate) struct Evaluator {
    pub(super) shared: Arc<Shared>,
    /// The broker whose limits apply; `None` if the connection is not to a specific broker.
    pub(super) node_id: Option<i32>,
    /// The decode mode of the rules that the current request is evaluated with.
    pub(super) decode: Decode,
    pub(super) chosen: ChosenBatch,
    pub(super) loops: LoopDetector,
    /// Tracks the age of the connection's batches on arrival.
    pub(super) linger: LingerDetector<Arc<TopicHandle>>,
    /// The layout of the current request. Its buffers are reused.
    pub(super) layout: ProduceLayout,
    pub(super) evaluated: Vec<Evaluated>,
    pub(super) duplicates: Duplicates,
    /// The topics of the current request whose tickets are verified.
    pub(super) ticket_topics: Vec<TicketTopic>,
    /// The batches that got a retriable error from sizegate and have not been sent again.
    pub(super) failed: FailedBatches,
    /// The broker's retriable errors that later requests may still overtake.
    pub(super) broker_errors: BrokerErrors,
    pub(super) attempts: Attempts,
    /// The sizes of the request's only batch, if the caller has measured it. Only a dry run sets
    /// this.
    pub(super) measures: Option<BatchMaxima>,
    /// The acknowledgement of the split request whose parts are being read.
    split: Option<Acks>,
}

impl Evaluator {
    /// Creates the evaluator for a connection to this broker.
    pub(crate) fn new(shared: Arc<Shared>, node_id: Option<i32>) -> Self {
        Self {
            decode: shared.policy.load().decode(),
            shared,
            node_id,
            chosen: ChosenBatch::default(),
            loops: LoopDetector::default(),
            linger: LingerDetector::default(),
            layout: ProduceLayout::default(),
            evaluated: Vec::new(),
            duplicates: Duplicates::default(),
            ticket_topics: Vec::new(),
            failed: FailedBatches::default(),
            broker_errors: BrokerErrors::default(),
            attempts: Attempts::default(),
            measures: None,
            split: None,
        }
    }

    /// Returns the acknowledgement of the request last evaluated.
    #[inline]
    pub(super) const fn acks(&self) -> Acks {
        Acks::of(&self.layout, self.split)
    }

    /// Sets whether the next requests are the parts of a split one.
    pub(super) const fn set_split(&mut self, split: Option<Acks>) {
        self.split = split;
    }

    /// Returns the `client_id` of the request last evaluated.
    pub(crate) fn client_id<'a>(&self, frame: &'a [u8]) -> Option<&'a [u8]> {
        frame.get(self.layout.client_id.clone()?)
    }

    /// Frees the buffers after an unusually large request.
    pub(crate) fn release(&mut self) {
        let room = self
            .layout
            .partitions
            .capacity()
            .max(self.layout.topics.capacity());
        if room.max(self.evaluated.capacity()) > MAX_RETAINED_PARTITIONS {
            self.layout = ProduceLayout::default();
            self.evaluated = Vec::new();
            self.duplicates = Duplicates::default();
            self.ticket_topics = Vec::new();
        }
    }

    /// Switches to the client id in `frame` and to these rules.
    #[inline]
    pub(super) fn begin(&mut self, frame: &[u8], policy: &Arc<Policy>, ctx: &mut Context) {
        ctx.client.learn_client_id(self.client_id(frame));
        ctx.topics.follow(policy, &ctx.client);
        self.decode = policy.decode();
    }
}

/// Returns the position of a partition's records in the frame, or `None` if they are null.
pub(super) fn records_of(layout: &ProduceLayout, partition_entry: usize) -> Option<Range<usize>> {
    layout.partitions.get(partition_entry)?.records.clone()
}
