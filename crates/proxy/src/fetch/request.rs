//! Handles Fetch and ShareFetch requests that have arrived whole. With a claim check, each one is tracked so that its
//! response can be inspected for tickets.

use bytes::{Bytes, BytesMut};
use sizegate_protocol::error_code::{FETCH_SESSION_ID_NOT_FOUND, SHARE_SESSION_NOT_FOUND};
use sizegate_protocol::wire::api::FrameHead;
use sizegate_protocol::wire::fetch_request::Layout;
use sizegate_protocol::wire::share_fetch::ShareRequest;
use sizegate_protocol::wire::{Malformed, api, fetch, fetch_response, share_fetch};

use crate::connection::in_flight::Response;
use crate::connection::requests::{Close, Pending, Session};
use crate::produce::streaming::Foreseen;

impl Session {
    /// Returns whether a claim check is configured. Any topic may then hold tickets, whatever the rules say.
    pub(crate) fn redeems(&self) -> bool {
        self.shared.claims.is_some()
    }

    /// Handles the whole Fetch request at the front of `rest`. Returns `false` if it cannot be parsed and may pass
    /// unchanged, because no claim check is configured.
    pub(crate) fn on_fetch(&mut self, head: &FrameHead) -> bool {
        let frame = self.requests.rest.get(..head.frame_bytes());
        let read = Layout::read(frame.unwrap_or_default(), head.api_version);
        if read.is_err() && !self.redeems() {
            return false;
        }
        let half = self.requests.half.take();
        self.requests.foreseen = Foreseen::Nothing;
        let mut frame = self.requests.rest.split_to(head.frame_bytes()).freeze();
        match read.and_then(|layout| self.track_fetch(&layout, &mut frame, head)) {
            Ok(response @ Response::Made(_)) => self.expect(head, response),
            Ok(response) => {
                self.expect(head, response);
                self.to_upstream.push(frame);
                if let Some(half) = half {
                    self.to_upstream.hold(half.lease);
                }
            }
            Err(malformed) => self.end(Close::MalformedRequest(malformed)),
        }
        true
    }

    /// Records a request, and lowers the limits in `frame` if its response is expected to be inspected.
    fn track_fetch(
        &mut self,
        layout: &Layout,
        frame: &mut Bytes,
        head: &FrameHead,
    ) -> Result<Response, Malformed> {
        let version = head.api_version;
        let client_id = api::frame_client_id(frame);
        self.who.learn_client_id(client_id);
        if fetch::VERSIONS.contains(&version) {
            self.consumer.hear(frame, layout);
        }
        // Followers and sizegate's own commands need what is stored.
        let is_own = || client_id == Some(api::STORED_RECORDS_CLIENT_ID.as_bytes());
        if !self.redeems() || layout.replica_id >= 0 || is_own() {
            return Ok(Response::Forwarded);
        }
        let (shared, topics) = (&self.shared, &mut self.judge.topics);
        topics.follow(&shared.policy.load(), &self.who);
        let fetches = self.consumer.claims();
        let Some(mut asked) = fetches.track(layout, frame, version, shared, topics)? else {
            let id = head.correlation_id;
            let error = fetch_response::error_response(version, id, FETCH_SESSION_ID_NOT_FOUND);
            return Ok(Response::Made(error.into()));
        };
        if asked.is_inspected(shared, topics, self.clock.read_at)? {
            let mut lowered = BytesMut::from(&frame[..]);
            asked.lower(layout, &mut lowered, shared.budget.is_short_for_responses());
            *frame = lowered.freeze();
        }
        Ok(Response::Fetch(asked))
    }

    /// Forwards a whole ShareFetch request without the topics that hold tickets.
    pub(crate) fn on_share_fetch(&mut self, pending: Pending) {
        let Pending {
            head, frame, lease, ..
        } = pending;
        self.who.learn_client_id(api::frame_client_id(&frame));
        let (shared, topics) = (&self.shared, &mut self.judge.topics);
        topics.follow(&shared.policy.load(), &self.who);
        let tracked = ShareRequest::read(&frame, head.api_version).and_then(|request| {
            let asked = self.consumer.share().track(&request, shared, topics)?;
            Ok(asked.map(|asked| (request, asked)))
        });
        match tracked {
            Err(malformed) => self.end(Close::MalformedRequest(malformed)),
            Ok(None) => {
                let id = head.correlation_id;
                let error = share_fetch::error_response(id, SHARE_SESSION_NOT_FOUND);
                self.expect(&head, Response::Made(error.into()));
            }
            Ok(Some((request, asked))) => {
                let reduced = request.without(&frame, |id| asked.is_refused(id));
                self.expect(&head, Response::ShareFetch(Box::new(asked)));
                self.to_upstream.push(reduced.map_or(frame, Bytes::from));
                self.to_upstream.hold(lease);
            }
        }
    }
}
