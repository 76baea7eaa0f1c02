//! What a session's client consumes: what it asks for, and what it is served.
//!
//! Invariant: a session whose client consumes nothing keeps no memory for it.

use std::time::Instant;

use bytes::Bytes;
use sizegate_protocol::count::{Count as _, total};
use sizegate_protocol::wire::addresses::TailKind;
use sizegate_protocol::wire::api::FrameHead;
use sizegate_protocol::wire::consumer::ConsumerRequest;
use sizegate_protocol::wire::fetch_request::Layout;
use sizegate_protocol::wire::walk::Walker;
use sizegate_protocol::wire::{Malformed, api, fetch, walk};

use crate::connection::responses::HEAD_BYTES;
use crate::fetch::claim_fetches::ClaimFetches;
use crate::fetch::observe::{Fetches, Next};
use crate::fetch::share::ShareSession;
use crate::topics::TopicCache;
use crate::{ClientInfo, Shared};

/// The client as a consumer.
#[derive(Default)]
pub(crate) struct Consumer {
    /// `None` while it consumes nothing.
    fetches: Option<Box<Fetches>>,
    /// `None` without a claim check.
    claims: Option<Box<ClaimFetches>>,
    /// `None` without a claim check or a share session.
    share: Option<Box<ShareSession>>,
}

impl Consumer {
    /// A request begins that streams past: it is read on its way if it tells what is asked for, or how the consumer came to
    /// an offset.
    pub(crate) fn begin_request(&mut self, head: &FrameHead) {
        let (key, version) = (head.api_key, head.api_version);
        if key == api::FETCH && fetch::VERSIONS.contains(&version) {
            let fetches = self.fetches.get_or_insert_default();
            fetches.begin_request(version, head.frame_bytes());
        } else if let Some(position) = ConsumerRequest::new(key, version, head.frame_bytes()) {
            self.fetches
                .get_or_insert_default()
                .begin_position(position);
        }
    }

    /// The next bytes of a request that streams past, and whether they are its last.
    pub(crate) fn read_request(
        &mut self,
        chunk: &[u8],
        is_over: bool,
        shared: &Shared,
        who: &mut ClientInfo,
    ) {
        if let Some(fetches) = &mut self.fetches {
            fetches.read_request(chunk, shared, who);
            if is_over {
                fetches.end_request();
            }
        }
    }

    /// The request in hand is read on its way.
    pub(crate) fn reads_request(&self) -> bool {
        let fetches = self.fetches.as_ref();
        fetches.is_some_and(|fetches| fetches.reads_request())
    }

    /// A whole Fetch request, laid out.
    pub(crate) fn hear(&mut self, frame: &[u8], layout: &Layout) {
        self.fetches.get_or_insert_default().hear(frame, layout);
    }

    /// Returns the tracker of its share session.
    pub(crate) fn share(&mut self) -> &mut ShareSession {
        self.share.get_or_insert_default()
    }

    /// Returns the tracker of its Fetch requests for the claim check.
    pub(crate) fn claims(&mut self) -> &mut ClaimFetches {
        self.claims.get_or_insert_default()
    }

    /// A response of so many bytes begins; it is read with this walker, from behind its head. `may_pass`: what nobody looks
    /// at need not come here.
    pub(crate) fn begin_response(
        &mut self,
        kind: TailKind,
        version: i16,
        frame_bytes: usize,
        may_pass: bool,
    ) -> Walker {
        self.fetches
            .get_or_insert_default()
            .begin_response(may_pass);
        let message = match kind {
            TailKind::Fetch => &walk::FETCH_RESPONSE,
            TailKind::ShareFetch => &walk::SHARE_FETCH_RESPONSE,
        };
        let body_bytes = frame_bytes.saturating_sub(HEAD_BYTES);
        Walker::new(message, version, body_bytes as u64)
    }

    /// The next bytes of the response in hand. How many of them are before its tail.
    pub(crate) fn read_response(
        &mut self,
        walker: &mut Walker,
        next: Next<'_>,
        topics: &mut TopicCache,
        context: (&Shared, &ClientInfo, Instant),
    ) -> Result<usize, Malformed> {
        let fetches = self.fetches.get_or_insert_default();
        fetches.read_response(walker, next, topics, context)
    }

    /// A whole response to Fetch, in pieces.
    pub(crate) fn read_whole_response(
        &mut self,
        pieces: &[Bytes],
        version: i16,
        topics: &mut TopicCache,
        context: (&Shared, &ClientInfo, Instant),
    ) {
        let frame_bytes = pieces.iter().map(Bytes::len).sum();
        let mut walker = self.begin_response(TailKind::Fetch, version, frame_bytes, false);
        let mut head_left = HEAD_BYTES;
        for piece in pieces {
            let skipped = head_left.min(piece.len());
            head_left.decrease_by(skipped);
            let body = piece.get(skipped..).unwrap_or_default();
            let read = self.read_response(&mut walker, Next::Here(body), topics, context);
            if read.is_err() || walker.is_at_tail() {
                break;
            }
        }
    }

    /// So many of the next bytes of the response in hand are records that nobody looks at.
    pub(crate) fn opaque_bytes(&self, walker: &Walker) -> u64 {
        let fetches = self.fetches.as_ref();
        fetches.map_or(0, |fetches| fetches.opaque_bytes(walker))
    }

    /// The response to a request of this kind is over. `false`: it served nothing that is looked at.
    pub(crate) fn end_response(&mut self, api_key: i16, version: i16) -> bool {
        match api_key {
            api::FETCH if fetch::VERSIONS.contains(&version) => {
                self.fetches.get_or_insert_default().end_response();
            }
            api::SHARE_FETCH => self.fetches.get_or_insert_default().served(),
            _ => return false,
        }
        true
    }

    /// The client has ended: what it was served is kept for its next connection.
    pub(crate) fn leave(&mut self, shared: &Shared) {
        if let Some(fetches) = &mut self.fetches {
            fetches.leave(shared, Instant::now());
        }
    }

    /// About the memory for what was asked.
    pub(crate) fn remembered_bytes(&self) -> usize {
        let (fetches, claims) = (self.fetches.as_ref(), self.claims.as_ref());
        total([
            fetches.map_or(0, |fetches| fetches.remembered_bytes()),
            claims.map_or(0, |claims| claims.remembered_bytes()),
            (self.share.as_ref()).map_or(0, |share| share.remembered_bytes()),
        ])
    }
}
