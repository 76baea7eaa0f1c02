//! Computes how much memory the clients' requests needed. The result is based on their actual
//! sizes, not on the proxy's own accounting.
//!
//! A frame needs its own size plus the size of its decompressed batches. It needs that memory from
//! the moment the proxy reads its first byte. The need ends when a broker has read the frame, the
//! client has a response or the connection is closed. The bytes in the proxy's sockets count too.

use std::ops::{Range, RangeInclusive};

use crate::simulation::history::{History, Sample};
use crate::simulation::time::{NEVER, Time};

struct Frame {
    client: usize,
    held: Range<Time>,
    bytes: usize,
}

pub(super) struct Pressure<'a> {
    history: &'a History,
    frames: Vec<Frame>,
}

impl<'a> Pressure<'a> {
    pub(super) fn new(history: &'a History) -> Self {
        let frames = history.attempts.iter().map(|attempt| {
            let session = &history.sessions[attempt.session];
            // The broker receives fewer bytes than the frame has if records were refused or
            // diverted, or if it throttles a split request until the connection closes.
            let muted_until = attempt.forwarded_at.saturating_add(attempt.throttle_ms);
            let is_forwarded = attempt.forwarded_bytes >= attempt.frame.len()
                || (!attempt.expects_response && muted_until <= session.closed_at);
            let forwarded_at = if is_forwarded {
                attempt.forwarded_at
            } else {
                NEVER
            };
            let released_at = forwarded_at.min(attempt.answered_at).min(session.closed_at);
            Frame {
                client: attempt.client,
                held: session.connection.proxy_read_at(attempt.frame.start + 1)..released_at,
                bytes: attempt.frame.len() + attempt.decompressed_bytes,
            }
        });
        Self {
            history,
            frames: frames.collect(),
        }
    }

    /// Returns the memory that the clients needed at each sample in a period, excluding the client
    /// `except`.
    pub(super) fn during(
        &self,
        period: RangeInclusive<Time>,
        except: Option<usize>,
    ) -> impl Iterator<Item = usize> {
        let is_counted = move |client: Option<usize>| except.is_none() || client != except;
        let frames = self.frames.iter().filter(|frame| {
            is_counted(Some(frame.client))
                && frame.held.start <= *period.end()
                && frame.held.end >= *period.start()
        });
        let frames: Vec<&Frame> = frames.collect();
        let samples = self
            .history
            .samples
            .iter()
            .filter(move |sample| period.contains(&sample.at));
        samples.map(
            move |Sample {
                      at, socket_bytes, ..
                  }| {
                let held = frames
                    .iter()
                    .filter(|frame| frame.held.contains(at))
                    .map(|frame| frame.bytes);
                let sockets = socket_bytes
                    .iter()
                    .filter(|(client, _)| is_counted(*client))
                    .map(|(_, bytes)| *bytes);
                held.chain(sockets).sum()
            },
        )
    }

    /// Returns whether `bytes` is at least half of the budget, which counts as a memory shortage.
    pub(super) const fn is_short(&self, bytes: usize) -> bool {
        bytes >= self.history.budget_bytes / 2
    }

    /// Returns the peak memory that all clients together needed during a period.
    pub(super) fn peak(&self, period: RangeInclusive<Time>) -> usize {
        self.during(period, None).max().unwrap_or(0)
    }

    /// Returns the peak memory of the frames that began during a period, together with the frames
    /// that were held then. Unlike [`Self::peak`], it includes a burst between two samples, and it
    /// omits the sockets.
    pub(super) fn peak_of_frames(&self, period: RangeInclusive<Time>) -> usize {
        let held_bytes = |at: Time| {
            let held = self.frames.iter().filter(|frame| frame.held.contains(&at));
            held.map(|frame| frame.bytes).sum()
        };
        let starts = self.frames.iter().map(|frame| frame.held.start);
        let starts = starts.filter(|start| period.contains(start));
        starts.map(held_bytes).max().unwrap_or(0)
    }
}
