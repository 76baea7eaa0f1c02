//! Recognises the start of the next frame: a Kafka request, a raw SASL token, or something that
//! ends the connection.

use sizegate_protocol::wire::api::{self, FrameHead, MIN_REQUEST_BYTES, PREFIX_BYTES};

use crate::connection::dispatch::Handler;
use crate::handshake::sasl::{NextFrame, TOKEN_HEAD};
use crate::pipeline::Close;

/// The kinds of frames that the client is known to send.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Framing {
    /// No request has arrived, so the client may be speaking another protocol.
    #[default]
    Unknown,
    Kafka,
    /// The next frame is a raw token of a mechanism that sizegate reads.
    Token,
    /// Any frame may be a raw token of another mechanism.
    KafkaWithTokens,
}

/// The start of a frame.
pub(super) enum FrameStart {
    /// A request, or a raw token that is read like one.
    Request(FrameHead),
    /// An unread raw token of this size, including its length prefix. `head` holds its first bytes,
    /// if it has enough of them.
    Token { head: FrameHead, frame_bytes: usize },
}

impl Framing {
    /// Returns the frame that `input` starts with, `None` if too little has arrived, or the reason
    /// to close the connection.
    pub(super) fn next(
        self,
        input: &[u8],
        max_request_bytes: u32,
    ) -> Result<Option<FrameStart>, Close> {
        let Some(prefix) = input.first_chunk() else {
            return Ok(None);
        };
        let length = i32::from_be_bytes(*prefix);
        if self == Self::Token {
            let request_bytes = length.cast_unsigned();
            return Ok(Some(FrameStart::Request(FrameHead {
                request_bytes,
                ..TOKEN_HEAD
            })));
        }
        let has_tokens = self == Self::KafkaWithTokens;
        if has_tokens && (0..MIN_REQUEST_BYTES as i32).contains(&length) {
            return Ok(Some(FrameStart::Token {
                head: TOKEN_HEAD,
                frame_bytes: PREFIX_BYTES.saturating_add(length as usize),
            }));
        }
        // Reject an impossible or oversized frame before its head is complete, because the rest may
        // never arrive.
        if self == Self::Unknown
            && let Some(protocol) = api::foreign_protocol(*prefix)
        {
            return Err(Close::Foreign(protocol));
        }
        let request_bytes = api::request_bytes(length).map_err(Close::MalformedRequest)?;
        let is_oversized = request_bytes > max_request_bytes;
        if is_oversized
            && let Some(api_key) =
                api_key(input).filter(|key| Handler::of(*key) != Handler::Produce)
        {
            return Err(Close::FrameTooLarge {
                api_key,
                request_bytes,
            });
        }
        Ok(FrameHead::read(input).ok().map(|head| {
            if has_tokens && !is_oversized && !could_be_inspected(&head) {
                let frame_bytes = head.frame_bytes();
                FrameStart::Token { head, frame_bytes }
            } else {
                FrameStart::Request(head)
            }
        }))
    }

    /// Records that the client has sent a valid request head.
    pub(super) fn on_request(&mut self) {
        if *self == Self::Unknown {
            *self = Self::Kafka;
        }
    }

    /// Follows the progress of a SASL exchange.
    pub(super) const fn expect(&mut self, next: NextFrame) {
        *self = match next {
            NextFrame::Request => Self::Kafka,
            NextFrame::Token => Self::Token,
            NextFrame::Either => Self::KafkaWithTokens,
        };
    }
}

fn api_key(input: &[u8]) -> Option<i16> {
    let api_key = input.get(PREFIX_BYTES..)?.first_chunk();
    api_key.map(|key| i16::from_be_bytes(*key))
}

/// Returns whether a frame could be a request that sizegate parses, or whose response it rewrites.
/// Such a frame is never treated as a token, so that nothing bypasses the gates. Other API keys
/// cannot be told from tokens: a PLAIN token starts with a zero byte and the user name, which looks
/// like many requests.
fn could_be_inspected(head: &FrameHead) -> bool {
    api::highest_version(head.api_key).is_some() && (0..=99).contains(&head.api_version)
}
