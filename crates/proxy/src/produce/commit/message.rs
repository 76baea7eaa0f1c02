//! Gathers the facts about a batch, its topic and its client from which [`RefusalBuilder`] writes a
//! message.

use std::sync::Arc;

use sizegate_policy::{
    BatchFacts, Enforcement, LearnedBatchLimit, RefusalBuilder, RefusalNote, TopicPartition,
    Violation,
};
use sizegate_protocol::vocabulary::{Codec, Gate};

use crate::client::ClientInfo;
use crate::produce::evaluator::Evaluator;
use crate::produce::state::{Attempt, Measured};
use crate::topics::{Learned, TopicHandle};

/// The batch that a message is about.
#[derive(Clone, Copy)]
pub(super) struct Subject<'a> {
    pub topic: &'a TopicHandle,
    pub partition: i32,
    pub facts: BatchFacts,
    /// The learned limits with which the batch was evaluated.
    pub learned: Learned,
    pub client: &'a ClientInfo,
}

impl Evaluator {
    /// Starts the message with this id.
    pub(super) fn message<'a>(
        &self,
        id: String,
        enforcement: Enforcement,
        violation: Violation,
        subject: Subject<'a>,
    ) -> RefusalBuilder<'a> {
        let Subject { topic, client, .. } = subject;
        let place = TopicPartition {
            topic: Arc::clone(&topic.name),
            partition: subject.partition,
        };
        let software = client.software.as_ref();
        let lacks_compression =
            violation.limit.gate == Gate::Batch && subject.facts.codec == Some(Codec::None);
        let main = lacks_compression.then(|| self.compression_of_main(&topic.name));
        RefusalBuilder::new(id, enforcement, place, violation)
            .facts(subject.facts)
            .client(client.library(), client.framework())
            .policy(&topic.policy, learned_limits(topic, subject.learned))
            .notes(software.map(|it| RefusalNote::Software(it.name.to_string())))
            .notes(main.flatten())
    }

    /// Returns the notes about a measured batch that do not depend on what its client does next.
    pub(super) fn batch_notes(&self, measured: &Measured) -> Vec<RefusalNote> {
        let gain = measured.gain;
        let gain = gain.map(|(codec, percent)| RefusalNote::CodecGain(codec, percent));
        let offload = match (measured.attempt.as_deref(), &self.shared.claims) {
            (Some(Attempt::Outlives(outliving)), _) => {
                Some(RefusalNote::Outlives(outliving.clone()))
            }
            (Some(Attempt::TooLargeWithTickets), _) => Some(RefusalNote::TooLargeWithTickets),
            (Some(Attempt::TooLargeToOffload), Some(claims)) => {
                Some(RefusalNote::TooLargeToOffload(claims.max_offloaded_bytes()))
            }
            _ => None,
        };
        gain.into_iter().chain(offload).collect()
    }

    /// Returns a note if the batches of this member's main topic are usually compressed.
    fn compression_of_main(&self, member: &str) -> Option<RefusalNote> {
        let policy = self.shared.policy.load();
        policy.families().of_member(member).find_map(|family| {
            let metrics = self.shared.metrics.known_topic(&family.main)?;
            let codec = metrics.usual_compression()?;
            Some(RefusalNote::MainTopicCompresses(
                Arc::clone(&family.main),
                codec,
            ))
        })
    }
}

/// Lists the limits from the cluster that advice must respect. These include the cached ones that
/// the evaluation did not need.
fn learned_limits(
    topic: &TopicHandle,
    applied: Learned,
) -> impl Iterator<Item = LearnedBatchLimit> {
    let cached = topic.learned();
    let own = applied.own.or(cached.own);
    let family = applied.family.or(cached.family);
    [own, own.and_then(|own| topic.limit_behind(own)), family]
        .into_iter()
        .flatten()
}
