//! Passes responses to Produce on: as they came where all went well, else with refusals merged in and the broker's own explained.

use std::time::{Duration, Instant};

use bytes::Bytes;
use sizegate_protocol::count::Count as _;
use sizegate_protocol::wire::produce_response::ProduceResponse;
use sizegate_protocol::wire::{Malformed, api, produce_response};

use crate::connection::in_flight::Produced;
use crate::connection::responses::Session;
use crate::produce::verdict::{Stored, by_topic};

impl Session {
    /// Whole responses at the front of `rest` that need no second look leave in one piece, and are counted together. `false`:
    /// there is none.
    pub(crate) fn pass_plain_produced(&mut self) -> bool {
        let Some(since) = self.in_flight.next_unrefused().map(|next| next.since) else {
            return false;
        };
        let (mut count, mut bytes, mut stored) = (0u32, 0usize, Stored::default());
        // Of requests that came in one read: they took the same time.
        while let Some(next) = self.in_flight.next_unrefused()
            && next.since == since
            && let Some(here) = self.responses.rest.get(bytes..)
            && let Some(frame) = api::whole_response(here, next.correlation_id)
            && let Ok(Some(throttle_ms)) =
                produce_response::plain_throttle_ms(frame, next.api_version)
        {
            count.increment();
            bytes.increase_by(frame.len());
            self.in_flight.end_produce(&mut stored);
            self.produce_answered(since, throttle_ms);
        }
        if count > 0 {
            let took = self.clock.read_at.saturating_duration_since(since);
            let seconds = self.shared.metrics.request_seconds(api::PRODUCE);
            seconds.observe_times(took, count);
            self.to_client.push(self.responses.rest.split_to(bytes));
            self.place_made();
        }
        count > 0
    }

    /// A record of that request which lingered in its producer is certain by now.
    pub(crate) fn produce_answered(&mut self, asked: Instant, throttle_ms: i32) {
        let throttled = Duration::from_millis(throttle_ms.max(0).unsigned_abs().into());
        let linger = &mut self.judge.linger;
        if let Some(suspect) = linger.answered(asked, self.clock.read_at, throttled) {
            self.shared.report_linger(suspect, &self.who);
        }
    }

    /// What the client gets for a whole response.
    pub(crate) fn produce_response(
        &mut self,
        frame: Bytes,
        version: i16,
        produced: Produced,
    ) -> Result<Bytes, Malformed> {
        if produced.refused.is_empty()
            && let Some(throttle_ms) = produce_response::plain_throttle_ms(&frame, version)?
        {
            self.responses.throttle_ms = throttle_ms;
            return Ok(frame);
        }
        let mut response = ProduceResponse::read(&frame, version)?;
        self.responses.throttle_ms = response.throttle_time_ms;
        self.permissions
            .note_errors(&response, version, produced.sent.all())?;
        self.explainer()
            .explain_broker_refusals(&mut response, version, produced.sent.all())?;
        response.rewrite_addresses(&self.shared.advertised)?;
        response.merge(by_topic(produced.refused));
        Ok(response.encode(version).into())
    }
}
