//! Lists the responses that a client waits for, in the order of its requests.
//!
//! A broker answers one connection's requests in order, so a response made here queues behind those in flight.
//! Invariant: exactly one entry per request that gets a response; a Produce with acks 0 gets none.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use sizegate_protocol::count::{Count as _, total};
use sizegate_protocol::wire::api::FrameHead;
use sizegate_protocol::wire::config_response::RefusedResource;
use sizegate_protocol::wire::sasl::Mechanism;
use sizegate_protocol::wire::{Malformed, Reason};
use tokio::sync::oneshot;

use crate::configs::governed::ForwardedTurn;
use crate::fetch::claim_fetches::FetchAsked;
use crate::fetch::share::ShareAsked;
use crate::produce::verdict::{RefusedPartition, Sent, SentBatches, Stored};

/// Requests in flight on one connection before its client is no longer read. A broker handles one at a time,
/// so more than a few help nobody; the bound keeps a flood of tiny requests from growing the list of requests in flight.
const MOST_IN_FLIGHT: usize = 4096;

/// What may be remembered of requests in flight before their client is no longer read.
const MOST_REMEMBERED_BYTES: usize = 4 * 1024 * 1024;

/// A response to come.
#[derive(Debug)]
pub(crate) struct Expected {
    /// Of the request.
    pub correlation_id: i32,
    /// Of the request.
    pub api_key: i16,
    /// Of the request.
    pub api_version: i16,
    /// Of the request, its length prefix left out.
    pub request_bytes: u32,
    /// When the request's head arrived.
    pub since: Instant,
    /// How it is answered.
    pub response: Response,
}

impl Expected {
    /// The response to a request that was read at `since`.
    pub(crate) const fn new(head: &FrameHead, since: Instant, response: Response) -> Self {
        Self {
            correlation_id: head.correlation_id,
            api_key: head.api_key,
            api_version: head.api_version,
            request_bytes: head.request_bytes,
            since,
            response,
        }
    }
}

/// How a request is answered.
#[derive(Debug)]
pub(crate) enum Response {
    /// By the broker.
    Forwarded,
    /// By the broker, in a frame of which nothing is known: a SASL token without a Kafka header.
    Token,
    /// By the broker; refusals are merged into its response.
    Produce(Produced),
    /// By the broker; any tickets in its response are redeemed.
    Fetch(Box<FetchAsked>),
    /// By the broker; errors are added for topics that hold tickets.
    ShareFetch(Box<ShareAsked>),
    /// By the broker; refusals are put into its response.
    Configs {
        refused: Vec<RefusedResource>,
        /// Ends with the response.
        _turn: Option<ForwardedTurn>,
    },
    /// By the broker; if it says yes, the client is who it claims to be.
    Authenticate(SaslIdentity),
    /// Here, with these bytes.
    Made(Bytes),
    /// By the broker, to a request of sizegate's own; the client does not see it.
    Probe(Box<Probe>),
}

/// Why sizegate sent a request of its own on a client's broker connection.
#[derive(Debug)]
pub(crate) enum Probe {
    /// To learn whether the broker has accepted the client's login.
    Login,
    /// To learn which topics the client may write to.
    WriteAccess(oneshot::Sender<Denials>),
    /// To learn whether the `acks=0` request before it, which has tickets for these objects, was stored.
    Stored(Orphans),
}

/// The topics that a client may not write to, each with the broker's error code.
pub(crate) type Denials = HashMap<Arc<str>, i16>;

/// Counts of new objects by topic, which are orphans unless their tickets are stored.
pub(crate) type Orphans = Vec<(Arc<str>, u64)>;

/// Returns a batch's topic and the number of objects created for it, if there are any.
pub(crate) fn new_objects(sent: &Sent) -> Option<(Arc<str>, u64)> {
    (sent.objects > 0).then(|| (Arc::clone(&sent.topic.name), sent.objects))
}

/// Who a client says it is, in a SASL exchange.
#[derive(Debug)]
pub(crate) struct SaslIdentity {
    /// How it proves that.
    pub mechanism: Mechanism,
    /// Its user name.
    pub name: Arc<str>,
}

/// What is remembered of a forwarded Produce.
#[derive(Debug, Default)]
pub(crate) struct Produced {
    /// What was forwarded, to explain a refusal by the broker.
    pub sent: SentBatches,
    /// What was not.
    pub refused: Vec<RefusedPartition>,
}

impl Produced {
    /// Of a request of which nothing was refused.
    pub(crate) const fn whole(sent: SentBatches) -> Self {
        Self {
            sent,
            refused: Vec::new(),
        }
    }

    /// About the memory it takes.
    fn remembered_bytes(&self) -> usize {
        let refused = self.refused.iter().map(RefusedPartition::remembered_bytes);
        total([self.sent.remembered_bytes(), refused.sum()])
    }
}

/// About the memory that refused topics and brokers take.
fn remembered_bytes(refused: &[RefusedResource]) -> usize {
    let bytes = |resource: &RefusedResource| {
        total([
            size_of::<RefusedResource>(),
            resource.name.len(),
            resource.message.len(),
        ])
    };
    refused.iter().map(bytes).sum()
}

/// The queue.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    expected: VecDeque<Expected>,
    made_bytes: usize,
    /// What is remembered of forwarded Produce requests.
    remembered_bytes: usize,
}

impl InFlight {
    /// No response is to come.
    pub(crate) fn is_empty(&self) -> bool {
        self.expected.is_empty()
    }

    /// Responses to come.
    pub(crate) fn len(&self) -> usize {
        self.expected.len()
    }

    /// The next response is a bare token, of which not even the length is bounded from below.
    pub(crate) fn is_token_next(&self) -> bool {
        matches!(
            self.expected.front(),
            Some(Expected {
                response: Response::Token,
                ..
            })
        )
    }

    /// The request read last was cut off on its way: nobody will answer it.
    pub(crate) fn abandon_last(&mut self) {
        self.expected.pop_back();
    }

    /// No more requests for now.
    pub(crate) fn is_full(&self) -> bool {
        self.expected.len() >= MOST_IN_FLIGHT || self.remembered_bytes >= MOST_REMEMBERED_BYTES
    }

    /// The size of the request whose response is due, if that is a forwarded Produce: the broker handles one at a time.
    pub(crate) fn unanswered_produce_bytes(&self) -> Option<u32> {
        let next = self.expected.front()?;
        matches!(next.response, Response::Produce(_)).then_some(next.request_bytes)
    }

    /// Lists the new objects of the requests that the broker has not answered.
    pub(crate) fn unanswered_objects(&self) -> Orphans {
        let mut objects = Orphans::new();
        for expected in &self.expected {
            if let Response::Produce(produced) = &expected.response {
                objects.extend(produced.sent.all().iter().filter_map(new_objects));
            } else if let Response::Probe(probe) = &expected.response
                && let Probe::Stored(unconfirmed) = &**probe
            {
                objects.extend_from_slice(unconfirmed);
            }
        }
        objects
    }

    /// About the memory for all of it.
    pub(crate) fn remembered_bytes(&self) -> usize {
        let entries = self.expected.len().saturating_mul(size_of::<Expected>());
        total([entries, self.remembered_bytes, self.made_bytes])
    }

    /// Bytes of responses made here that wait for their turn.
    pub(crate) const fn made_bytes(&self) -> usize {
        self.made_bytes
    }

    /// A request was read.
    #[inline]
    pub(crate) fn expect(&mut self, expected: Expected) {
        match &expected.response {
            Response::Made(bytes) => self.made_bytes.increase_by(bytes.len()),
            Response::Produce(produced) => self
                .remembered_bytes
                .increase_by(produced.remembered_bytes()),
            Response::Configs { refused, .. } => {
                self.remembered_bytes.increase_by(remembered_bytes(refused));
            }
            Response::ShareFetch(asked) => {
                self.remembered_bytes.increase_by(asked.remembered_bytes());
            }
            Response::Fetch(asked) => {
                self.remembered_bytes.increase_by(asked.remembered_bytes());
            }
            Response::Forwarded
            | Response::Token
            | Response::Authenticate(_)
            | Response::Probe(_) => {}
        }
        self.expected.push_back(expected);
    }

    /// The next response, if it is to a Produce of which nothing was refused.
    pub(crate) fn next_unrefused(&self) -> Option<&Expected> {
        self.expected.front().filter(|next| {
            matches!(&next.response, Response::Produce(produced) if produced.refused.is_empty())
        })
    }

    /// That response has come, and tells of no error.
    pub(crate) fn end_produce(&mut self, stored: &mut Stored) {
        if let Some(Expected {
            response: Response::Produce(produced),
            ..
        }) = &mut self.expected.pop_front()
        {
            self.remembered_bytes
                .decrease_by(produced.remembered_bytes());
            stored.take(&mut produced.sent);
        }
        self.shrink();
    }

    /// The next response, if it was made here.
    pub(crate) fn take_made(&mut self) -> Option<(Expected, Bytes)> {
        match self.expected.front()?.response {
            Response::Made(_) => {}
            _ => return None,
        }
        let mut next = self.expected.pop_front()?;
        self.shrink();
        match std::mem::replace(&mut next.response, Response::Forwarded) {
            Response::Made(bytes) => {
                self.made_bytes.decrease_by(bytes.len());
                Some((next, bytes))
            }
            _ => None,
        }
    }

    /// The entry that a broker's response with this correlation id belongs to: the next one, or none.
    pub(crate) fn answered(&mut self, correlation_id: i32) -> Result<Expected, Malformed> {
        let next = self
            .expected
            .front()
            .ok_or(Malformed::new("correlation_id", Reason::UnexpectedResponse))?;
        match next.response {
            Response::Token => {}
            Response::Made(_) => {
                return Err(Malformed::new("correlation_id", Reason::UnexpectedResponse));
            }
            _ if next.correlation_id != correlation_id => {
                return Err(Malformed::new(
                    "correlation_id",
                    Reason::UnexpectedCorrelationId,
                ));
            }
            _ => {}
        }
        let answered = self.expected.pop_front();
        match answered.as_ref().map(|next| &next.response) {
            Some(Response::Produce(produced)) => {
                self.remembered_bytes
                    .decrease_by(produced.remembered_bytes());
            }
            Some(Response::Configs { refused, .. }) => {
                self.remembered_bytes.decrease_by(remembered_bytes(refused))
            }
            Some(Response::ShareFetch(asked)) => {
                self.remembered_bytes.decrease_by(asked.remembered_bytes());
            }
            Some(Response::Fetch(asked)) => {
                self.remembered_bytes.decrease_by(asked.remembered_bytes());
            }
            _ => {}
        }
        self.shrink();
        answered.ok_or(Malformed::new("correlation_id", Reason::UnexpectedResponse))
    }

    /// An idle connection keeps no memory of a busy past.
    fn shrink(&mut self) {
        if self.expected.is_empty() && self.expected.capacity() > 16 {
            self.expected = VecDeque::new();
        }
    }
}
