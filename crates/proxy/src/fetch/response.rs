//! Walks a Fetch or ShareFetch response: reports its batches to the observer, and rewrites the
//! broker addresses that may follow the records (KIP-951). That part of the response is called its
//! tail.
//!
//! A streamed response's length prefix is sent before its tail arrives, so the tail must keep its
//! length. A response that arrives in one piece is rewritten exactly.

use bytes::Bytes;
use sizegate_protocol::count::{Count as _, total};
use sizegate_protocol::wire::addresses::{self, TailKind};
use sizegate_protocol::wire::api::PREFIX_BYTES;
use sizegate_protocol::wire::walk::{self, Walker};
use sizegate_protocol::wire::{Malformed, MalformedReason, fetch};

use super::observe::{Consumer, ResponseChunk};
use crate::pipeline::{Context, MAX_ADDRESS_BYTES, RESPONSE_HEAD_BYTES};

/// The first version of Fetch whose response may contain broker addresses.
const FIRST_VERSION_WITH_ADDRESSES: i16 = 16;

const TRUNCATED: Malformed = Malformed::new("response_length", MalformedReason::Truncated);

/// A response that is forwarded as it arrives.
pub(crate) struct ResponseStream {
    /// `None` after a parse error in a response without a tail, which is forwarded anyway.
    walker: Option<Walker>,
    /// The bytes of the response head at the start of the next chunk. The first chunk contains all
    /// of them.
    head_bytes: usize,
    /// The part of the tail that has arrived, if this version has one.
    tail: Option<(TailKind, Vec<u8>)>,
}

impl ResponseStream {
    /// Returns whether responses of this version are walked at all.
    pub(crate) fn is_walked(kind: TailKind, version: i16) -> bool {
        Self::has_tail(kind, version) || fetch::VERSIONS.contains(&version)
    }

    /// Returns whether responses of this version may contain broker addresses.
    pub(crate) const fn has_tail(kind: TailKind, version: i16) -> bool {
        matches!(kind, TailKind::ShareFetch) || version >= FIRST_VERSION_WITH_ADDRESSES
    }

    pub(super) fn new(
        kind: TailKind,
        version: i16,
        frame_bytes: usize,
        can_splice: bool,
        consumer: &mut Consumer,
    ) -> Self {
        Self {
            walker: Some(begin(kind, version, frame_bytes, can_splice, consumer)),
            head_bytes: RESPONSE_HEAD_BYTES,
            tail: Self::has_tail(kind, version).then(|| (kind, Vec::new())),
        }
    }

    /// Returns the memory that the buffered tail uses.
    pub(crate) fn held_bytes(&self) -> usize {
        self.tail.as_ref().map_or(0, |(_, tail)| tail.capacity())
    }

    pub(super) fn read(
        &mut self,
        mut chunk: Bytes,
        is_last: bool,
        consumer: &mut Consumer,
        ctx: &mut Context,
        mut emit: impl FnMut(Bytes),
    ) -> Result<(), Malformed> {
        let head_bytes = std::mem::take(&mut self.head_bytes);
        let body = ResponseChunk::Read(chunk.get(head_bytes..).unwrap_or_default());
        let (Some(walker), Some((kind, tail))) = (&mut self.walker, &mut self.tail) else {
            self.walker
                .take_if(|walker| advance(walker, body, consumer, ctx).is_err());
            emit(chunk);
            return Ok(());
        };
        let walked = advance(walker, body, consumer, ctx)?;
        emit(chunk.split_to(total([head_bytes, walked])));
        tail.extend_from_slice(&chunk);
        if tail.len() > MAX_ADDRESS_BYTES {
            return Err(Malformed::new("node_endpoints", MalformedReason::TooLong));
        }
        if is_last {
            if !walker.is_at_tail() {
                return Err(TRUNCATED);
            }
            emit(addresses::rewrite_tail_in_place(tail, *kind, &ctx.shared.advertised)?.into());
        }
        Ok(())
    }

    pub(super) fn opaque_bytes(&self, consumer: &Consumer) -> usize {
        self.walker.as_ref().map_or(usize::MAX, |walker| {
            usize::try_from(consumer.observer.opaque_bytes(walker)).unwrap_or(usize::MAX)
        })
    }

    pub(super) fn skip(
        &mut self,
        bytes: usize,
        is_last: bool,
        consumer: &mut Consumer,
        ctx: &mut Context,
    ) -> Result<(), Malformed> {
        let mut skip =
            |walker: &mut Walker| advance(walker, ResponseChunk::Spliced(bytes), consumer, ctx);
        match (&mut self.walker, &self.tail) {
            (Some(walker), Some(_)) => {
                skip(walker)?;
                // A response with a tail cannot end in records.
                if is_last { Err(TRUNCATED) } else { Ok(()) }
            }
            (walker, _) => {
                walker.take_if(|walker| skip(walker).is_err());
                Ok(())
            }
        }
    }
}

/// Observes a complete response, and emits it with its addresses rewritten.
pub(super) fn rewrite_whole(
    frame: Bytes,
    kind: TailKind,
    version: i16,
    consumer: &mut Consumer,
    ctx: &mut Context,
    mut emit: impl FnMut(Bytes),
) -> Result<(), Malformed> {
    let mut walker = begin(kind, version, frame.len(), false, consumer);
    let body = ResponseChunk::Read(frame.get(RESPONSE_HEAD_BYTES..).unwrap_or_default());
    let walked = advance(&mut walker, body, consumer, ctx)?;
    if !walker.is_at_tail() {
        return Err(TRUNCATED);
    }
    let tail_at = RESPONSE_HEAD_BYTES.saturating_add(walked);
    let tail = frame.get(tail_at..).ok_or(TRUNCATED)?;
    if !addresses::has_addresses(tail, kind)? {
        emit(frame);
        return Ok(());
    }
    let tail = addresses::rewrite_tail(tail, kind, &ctx.shared.advertised)?;
    let length = total([tail_at, tail.len()]).saturating_sub(PREFIX_BYTES);
    let length = u32::try_from(length).unwrap_or(u32::MAX);
    emit(Bytes::copy_from_slice(&length.to_be_bytes()));
    emit(frame.slice(PREFIX_BYTES..tail_at));
    emit(tail.into());
    Ok(())
}

/// Observes a complete response that consists of several pieces.
pub(super) fn observe_pieces(
    pieces: &[Bytes],
    kind: TailKind,
    version: i16,
    consumer: &mut Consumer,
    ctx: &mut Context,
) {
    let frame_bytes = pieces.iter().map(Bytes::len).sum();
    let mut walker = begin(kind, version, frame_bytes, false, consumer);
    let mut head_bytes = RESPONSE_HEAD_BYTES;
    for piece in pieces {
        let skipped = head_bytes.min(piece.len());
        head_bytes.decrease_by(skipped);
        let body = ResponseChunk::Read(piece.get(skipped..).unwrap_or_default());
        if advance(&mut walker, body, consumer, ctx).is_err() || walker.is_at_tail() {
            break;
        }
    }
}

/// Starts observing a response, and returns a walker that is positioned after the response head.
fn begin(
    kind: TailKind,
    version: i16,
    frame_bytes: usize,
    can_splice: bool,
    consumer: &mut Consumer,
) -> Walker {
    consumer.observer.begin_response(can_splice);
    let schema = match kind {
        TailKind::Fetch => &walk::FETCH_RESPONSE,
        TailKind::ShareFetch => &walk::SHARE_FETCH_RESPONSE,
    };
    let body_bytes = frame_bytes.saturating_sub(RESPONSE_HEAD_BYTES);
    Walker::new(schema, version, body_bytes as u64)
}

/// Walks the next bytes, and returns how many of them precede the tail.
fn advance(
    walker: &mut Walker,
    chunk: ResponseChunk<'_>,
    consumer: &mut Consumer,
    ctx: &mut Context,
) -> Result<usize, Malformed> {
    consumer
        .observer
        .read_response(&mut consumer.session, walker, chunk, ctx)
}
