//! The responses that a client is waiting for, in the order of its requests.
//!
//! A broker answers one connection's requests in order, so a response that sizegate generates waits
//! behind earlier ones.
//!
//! Invariant: there is exactly one entry per request that gets a response. A Produce request with
//! `acks=0` has none. A split request has one for each part, between two markers, whatever its
//! `acks`.

use std::collections::VecDeque;
use std::time::Instant;

use bytes::Bytes;
use sizegate_protocol::count::{Count as _, total};
use sizegate_protocol::wire::api::{self, FrameHead};
use sizegate_protocol::wire::{Malformed, MalformedReason};

use crate::configs::ForwardedConfigs;
use crate::fetch::ForwardedFetch;
use crate::handshake::sasl::{SaslIdentity, TOKEN_HEAD};
use crate::pipeline::{Orphans, Probe};
use crate::produce::{Acks, ForwardedProduce, StoredTally};

/// The number of requests in flight at which the client is no longer read. A broker handles one
/// request at a time, so more than a few do not help. The limit keeps a flood of tiny requests from
/// growing the queue.
const MAX_IN_FLIGHT: usize = 4096;

/// The amount of handler state at which the client is no longer read.
const MAX_STATE_BYTES: usize = 4 * 1024 * 1024;

/// The capacity that an empty queue keeps.
const IDLE_CAPACITY: usize = 16;

const UNEXPECTED: Malformed = Malformed::new("correlation_id", MalformedReason::UnexpectedResponse);

/// A request that awaits its response.
#[derive(Debug)]
pub(super) struct Expected {
    pub correlation_id: i32,
    pub api_key: i16,
    pub api_version: i16,
    /// The request's size without its length prefix.
    pub request_bytes: u32,
    /// The time at which the request was read.
    pub since: Instant,
    pub awaited: Awaited,
    /// Whether the client loses nothing if it gets no response, because it repeats the request on
    /// its next connection.
    pub is_repeatable: bool,
}

impl Expected {
    /// Returns whether the response is a raw SASL token.
    const fn is_token(&self) -> bool {
        match self.awaited {
            Awaited::Token => true,
            Awaited::Sasl(SaslIdentity::Password(..) | SaslIdentity::Bearer(_)) => {
                self.api_key == TOKEN_HEAD.api_key
            }
            _ => false,
        }
    }

    pub(super) const fn new(head: &FrameHead, since: Instant, awaited: Awaited) -> Self {
        Self {
            correlation_id: head.correlation_id,
            api_key: head.api_key,
            api_version: head.api_version,
            request_bytes: head.request_bytes,
            since,
            is_repeatable: matches!(head.api_key, api::FETCH | api::JOIN_GROUP | api::SYNC_GROUP)
                || matches!(awaited, Awaited::Probe(_)),
            awaited,
        }
    }
}

/// The kind of response that is awaited, with the state that its handler needs.
#[derive(Debug)]
pub(super) enum Awaited {
    /// A response whose treatment depends only on its API key and version.
    Stateless,
    /// A raw SASL token, which has no Kafka header.
    Token,
    Produce(ForwardedProduce),
    Fetch(ForwardedFetch),
    Configs(ForwardedConfigs),
    Sasl(SaslIdentity),
    /// A response that sizegate has generated. The broker sends none.
    Reply(Bytes),
    /// The start of the responses to the parts of a split Produce request. The broker sends nothing
    /// for it.
    PartsStart {
        acks: Acks,
    },
    /// Their end, at which the client gets one response if it wants one.
    PartsEnd,
    /// The response to sizegate's own request. The client does not see it.
    Probe(Box<Probe>),
}

impl Awaited {
    /// Estimates the memory of the handler's state.
    #[inline]
    fn state_bytes(&self) -> usize {
        match self {
            Self::Produce(state) => state.memory_bytes(),
            Self::Fetch(state) => state.memory_bytes(),
            Self::Configs(state) => state.memory_bytes(),
            Self::Stateless
            | Self::Token
            | Self::Sasl(_)
            | Self::Reply(_)
            | Self::PartsStart { .. }
            | Self::PartsEnd
            | Self::Probe(_) => 0,
        }
    }
}

impl From<ForwardedProduce> for Awaited {
    #[inline]
    fn from(state: ForwardedProduce) -> Self {
        Self::Produce(state)
    }
}

impl From<ForwardedFetch> for Awaited {
    fn from(state: ForwardedFetch) -> Self {
        Self::Fetch(state)
    }
}

impl From<ForwardedConfigs> for Awaited {
    fn from(state: ForwardedConfigs) -> Self {
        Self::Configs(state)
    }
}

impl From<SaslIdentity> for Awaited {
    fn from(identity: SaslIdentity) -> Self {
        Self::Sasl(identity)
    }
}

/// Serves handlers that keep no state for a response.
impl From<!> for Awaited {
    fn from(never: !) -> Self {
        never
    }
}

/// The queue of requests in flight.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    expected: VecDeque<Expected>,
    reply_bytes: usize,
    state_bytes: usize,
}

impl InFlight {
    pub(super) fn is_empty(&self) -> bool {
        self.expected.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.expected.len()
    }

    /// Returns whether the client must wait for responses before more requests are read.
    pub(super) fn is_full(&self) -> bool {
        self.expected.len() >= MAX_IN_FLIGHT || self.state_bytes >= MAX_STATE_BYTES
    }

    /// Returns whether the next response is a raw token, which has no minimum length.
    pub(super) fn is_token_next(&self) -> bool {
        let next = self.expected.front();
        next.is_some_and(Expected::is_token)
    }

    /// Estimates the memory of the queue and its contents.
    pub(super) fn memory_bytes(&self) -> usize {
        let entries = self.expected.len().saturating_mul(size_of::<Expected>());
        total([entries, self.state_bytes, self.reply_bytes])
    }

    /// Returns the size of the generated responses that wait for their turn.
    pub(super) const fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    /// Returns the size of the request that the broker is working on, if it is a Produce request.
    pub(super) fn unanswered_produce_bytes(&self) -> Option<u32> {
        let next = self.expected.front()?;
        matches!(next.awaited, Awaited::Produce(_)).then_some(next.request_bytes)
    }

    /// Returns whether others wait for the memory of the parts that a divided batch has yet to
    /// send.
    pub(super) fn holds_contended_memory(&self) -> bool {
        self.expected
            .iter()
            .any(|expected| match &expected.awaited {
                Awaited::Produce(forwarded) => forwarded.holds_contended_memory(),
                _ => false,
            })
    }

    /// Returns whether one of sizegate's own requests is unanswered.
    pub(super) fn has_probe(&self) -> bool {
        self.expected
            .iter()
            .any(|expected| matches!(expected.awaited, Awaited::Probe(_)))
    }

    /// Returns whether the client can repeat every request.
    pub(super) fn is_repeatable(&self) -> bool {
        self.expected.iter().all(|expected| expected.is_repeatable)
    }

    /// Records that the client can repeat the last request.
    pub(super) fn set_last_repeatable(&mut self) {
        if let Some(last) = self.expected.back_mut() {
            last.is_repeatable = true;
        }
    }

    /// Lists the new objects of the requests that the broker has not answered.
    pub(super) fn unanswered_objects(&self) -> Orphans {
        let mut objects = Orphans::new();
        for expected in &self.expected {
            if let Awaited::Produce(forwarded) = &expected.awaited {
                objects.extend(forwarded.new_objects());
            } else if let Awaited::Probe(probe) = &expected.awaited
                && let Probe::Stored(unconfirmed) = &**probe
            {
                objects.extend_from_slice(unconfirmed);
            }
        }
        objects
    }

    #[inline]
    pub(super) fn push(&mut self, expected: Expected) {
        match &expected.awaited {
            Awaited::Reply(bytes) => self.reply_bytes.increase_by(bytes.len()),
            awaited => self.state_bytes.increase_by(awaited.state_bytes()),
        }
        self.expected.push_back(expected);
    }

    /// Removes the last request, a streamed one that was truncated and will not be answered.
    pub(super) fn abandon_last(&mut self) {
        let last = self.expected.pop_back();
        debug_assert!(
            last.is_none_or(|last| matches!(last.awaited, Awaited::Stateless | Awaited::Token)),
            "no request follows a truncated one"
        );
    }

    /// Returns the next request if it is a Produce request that was forwarded completely.
    pub(super) fn next_unrefused(&self) -> Option<&Expected> {
        self.expected.front().filter(
            |next| matches!(&next.awaited, Awaited::Produce(forwarded) if forwarded.is_whole()),
        )
    }

    /// Removes that request after a response without errors, and adds its batches to `stored`.
    pub(super) fn pop_stored(&mut self, stored: &mut StoredTally) {
        if let Some(Expected {
            awaited: Awaited::Produce(forwarded),
            ..
        }) = &mut self.expected.pop_front()
        {
            self.state_bytes.decrease_by(forwarded.memory_bytes());
            stored.take(&mut forwarded.sent);
        }
        self.shrink();
    }

    /// Removes and returns the next entry if the broker sends no response for it.
    #[inline]
    pub(super) fn pop_reply(&mut self) -> Option<Expected> {
        match &self.expected.front()?.awaited {
            Awaited::Reply(bytes) => self.reply_bytes.decrease_by(bytes.len()),
            Awaited::PartsStart { .. } | Awaited::PartsEnd => {}
            _ => return None,
        }
        let expected = self.expected.pop_front();
        self.shrink();
        expected
    }

    /// Removes the next request, which the broker's response with this correlation id must belong
    /// to.
    pub(super) fn pop_answered(&mut self, correlation_id: i32) -> Result<Expected, Malformed> {
        let next = self.expected.front().ok_or(UNEXPECTED)?;
        match next.awaited {
            _ if next.is_token() => {}
            Awaited::Reply(_) | Awaited::PartsStart { .. } | Awaited::PartsEnd => {
                return Err(UNEXPECTED);
            }
            _ if next.correlation_id != correlation_id => {
                return Err(Malformed::new(
                    "correlation_id",
                    MalformedReason::UnexpectedCorrelationId,
                ));
            }
            _ => {}
        }
        self.state_bytes.decrease_by(next.awaited.state_bytes());
        let answered = self.expected.pop_front();
        self.shrink();
        answered.ok_or(UNEXPECTED)
    }

    /// Frees the memory of a burst once the connection is idle.
    fn shrink(&mut self) {
        debug_assert!(
            !self.expected.is_empty() || (self.reply_bytes, self.state_bytes) == (0, 0),
            "an empty queue counts no bytes"
        );
        if self.expected.is_empty() && self.expected.capacity() > IDLE_CAPACITY {
            self.expected = VecDeque::new();
        }
    }
}
