//! The state that is kept for a forwarded Produce request until the broker responds.

use std::sync::Arc;

use super::reply::Reply;
use super::sent::SentBatches;

/// The partitions of a forwarded request.
#[derive(Debug, Default)]
pub(crate) struct ForwardedProduce {
    /// The forwarded batches, kept to explain a refusal by the broker.
    pub sent: SentBatches,
    /// Present unless the request was forwarded as the client sent it.
    pub reply: Option<Box<Reply>>,
}

impl ForwardedProduce {
    /// Returns the state for a request that was forwarded completely.
    pub(crate) const fn whole(sent: SentBatches) -> Self {
        Self { sent, reply: None }
    }

    /// Returns whether the broker's response is the client's, unless it has errors.
    pub(crate) const fn is_whole(&self) -> bool {
        self.reply.is_none()
    }

    /// Estimates the memory that this state uses.
    pub(crate) fn memory_bytes(&self) -> usize {
        match &self.reply {
            None => self.sent.memory_bytes(),
            Some(reply) => self
                .sent
                .memory_bytes()
                .saturating_add(reply.memory_bytes()),
        }
    }

    /// Returns whether others wait for the memory of the parts that have yet to be sent.
    pub(crate) fn holds_contended_memory(&self) -> bool {
        let lease = self.reply.as_ref().and_then(|reply| reply.lease.as_ref());
        lease.is_some_and(|lease| lease.is_contended())
    }

    /// Lists the topic and the number of new objects for each batch that has any.
    pub(crate) fn new_objects(&self) -> impl Iterator<Item = (Arc<str>, u64)> {
        let with_objects = self.sent.all().iter().filter(|sent| sent.objects > 0);
        with_objects.map(|sent| (Arc::clone(&sent.topic.name), sent.objects))
    }
}
