//! Decides when a blocked connection is closed. [`verdict`] has every rule, and
//! `docs/reference/errors.md` lists them for users.

use std::io::ErrorKind;
use std::time::Duration;

use crate::connection::link::ClientState;
use crate::connection::timers::WaitingOn;
use crate::pipeline::{Close, Flow};

/// The default `request.timeout.ms` of Kafka's clients.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for a frame's first twelve bytes. They fit into one segment, and no client has a reason
/// to split them.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest silence within a request: about a second, in which TCP retransmits a lost segment
/// twice.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(800);
/// The time for 64 KiB of a request. At a slower rate, a few hundred KiB would outlast
/// [`REQUEST_TIMEOUT`].
const TRICKLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for a whole request, after which its client has timed out.
const UPLOAD_TIMEOUT: Duration = Duration::from_mins(1);
/// The time for which a client may read nothing, unless it is known to read in bursts.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(10);
/// A close looks like a half-close, whose client still expects responses, so a broker that makes
/// progress is not cut off.
const ABANDONED_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for which a drain keeps a connection whose client can repeat all that it still waits
/// for.
pub(in crate::connection) const REPEATABLE_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for which a peer at a broker's former address may stay silent. Nothing may be listening
/// there any more.
const OLD_ADDRESS_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of a connection at one check. A duration is zero unless that wait is in progress.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::connection) struct Blocked {
    /// The party that must act next.
    pub waiting_on: WaitingOn,
    /// The time since any activity.
    pub inactive: Duration,
    /// The time for which a frame's head has been incomplete.
    pub head: Duration,
    pub upload: Upload,
    /// The time for which the client has read nothing.
    pub unread: Duration,
    /// Whether the client has ever resumed reading after a pause.
    pub reads_in_bursts: bool,
    pub client: ClientState,
    /// The time for which the broker has accepted nothing, and the part of that after its announced
    /// throttle time.
    pub unaccepted: Duration,
    pub unaccepted_unthrottled: Duration,
    /// The time for which a drain has waited only for requests that the client can repeat.
    pub repeatable: Duration,
    /// Whether a request waits for the memory of its frame.
    pub awaits_memory: bool,
    /// Whether others wait for the memory of the frame that is arriving, of a queued request, or of
    /// anything.
    pub is_upload_contended: bool,
    pub is_queue_contended: bool,
    pub is_contended: bool,
    /// Whether the sockets of all connections exceed the memory limit, and the budget has selected
    /// this one.
    pub is_evicted: bool,
    /// Whether the connection's broker has changed its address.
    pub is_at_old_address: bool,
}

/// The times for which a client has been sending a request whose memory is reserved.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::connection) struct Upload {
    pub since_last_byte: Duration,
    pub since_last_64_kib: Duration,
    pub total: Duration,
}

impl Blocked {
    /// Returns how much longer the connection may stay inactive.
    pub(in crate::connection) fn idle_time_left(&self, idle_timeout: Duration) -> Duration {
        let timeout = match self.waiting_on {
            // Each of the proxy's own waits has its own timeout.
            WaitingOn::Proxy => Duration::MAX,
            WaitingOn::Broker => idle_timeout.max(REQUEST_TIMEOUT),
            WaitingOn::Client | WaitingOn::Nothing => idle_timeout,
        };
        timeout.saturating_sub(self.inactive)
    }
}

/// Returns whether the connection continues, is closed at once, or is closed after its outstanding
/// responses.
pub(in crate::connection) fn verdict(blocked: &Blocked, idle_timeout: Duration) -> Flow {
    let has_closed = blocked.client == ClientState::Closed;
    let unread_timeout = if blocked.reads_in_bursts {
        REQUEST_TIMEOUT
    } else {
        UNREAD_TIMEOUT
    };
    let is_upload_stalled = blocked.upload.since_last_byte >= SILENCE_TIMEOUT
        || blocked.upload.since_last_64_kib >= TRICKLE_TIMEOUT
        || blocked.upload.total >= UPLOAD_TIMEOUT;
    if blocked.is_evicted {
        Flow::Abort(Close::Backlogged)
    } else if blocked.client == ClientState::Reset {
        Flow::Abort(Close::Downstream(ErrorKind::ConnectionReset.into()))
    } else if has_closed && (blocked.is_queue_contended || blocked.unaccepted >= ABANDONED_TIMEOUT)
    {
        Flow::Abort(Close::ByClient)
    } else if blocked.is_contended && blocked.unread >= unread_timeout {
        Flow::Abort(Close::Stalled)
    } else if blocked.is_contended && blocked.unaccepted_unthrottled >= REQUEST_TIMEOUT {
        Flow::Abort(Close::BrokerStalled)
    } else if blocked.is_at_old_address
        && blocked.waiting_on == WaitingOn::Broker
        && blocked.inactive >= OLD_ADDRESS_TIMEOUT
    {
        Flow::Abort(Close::WrongBroker)
    } else if blocked.repeatable >= REPEATABLE_TIMEOUT {
        Flow::Abort(Close::Shutdown)
    } else if blocked.idle_time_left(idle_timeout).is_zero() {
        Flow::Abort(Close::Idle)
    } else if blocked.head >= HEAD_TIMEOUT {
        Flow::Abort(Close::HeadLate)
    } else if has_closed && blocked.awaits_memory {
        Flow::Stop(Close::ByClient)
    } else if blocked.is_upload_contended && is_upload_stalled {
        Flow::Stop(Close::Stalled)
    } else {
        Flow::Continue
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Duration = Duration::from_secs(20);

    type Change = fn(&mut Blocked);
    type Wait = fn(&mut Blocked) -> &mut Duration;

    fn outcome(blocked: &Blocked) -> String {
        match verdict(blocked, IDLE) {
            Flow::Abort(close) => close.label().to_owned(),
            Flow::Stop(close) => format!("{} after its responses", close.label()),
            _ => "open".to_owned(),
        }
    }

    #[test]
    fn each_wait_ends_at_its_documented_timeout_and_only_under_its_condition() {
        let always: Change = |_| {};
        let contended: Change = |b| b.is_contended = true;
        let uploading: Change = |b| b.is_upload_contended = true;
        let bursting: Change = |b| {
            b.is_contended = true;
            b.reads_in_bursts = true;
        };
        let stalled = "stalled after its responses";
        #[rustfmt::skip]
        let table: [(Change, Wait, u64, &str, bool); 12] = [
            // Columns: condition, wait, timeout in ms, outcome, and whether the connection stays
            // open without the condition.
            (uploading, |b| &mut b.upload.since_last_byte, 800, stalled, true),
            (uploading, |b| &mut b.upload.since_last_64_kib, 10_000, stalled, true),
            (uploading, |b| &mut b.upload.total, 60_000, stalled, true),
            (contended, |b| &mut b.unread, 10_000, "stalled", true),
            (bursting, |b| &mut b.unread, 30_000, "stalled", true),
            (contended, |b| &mut b.unaccepted_unthrottled, 30_000, "broker_stalled", true),
            (|b| b.client = ClientState::Closed, |b| &mut b.unaccepted, 1000, "client_closed", true),
            (always, |b| &mut b.repeatable, 2000, "shutdown", false),
            (always, |b| &mut b.head, 5000, "head_late", false),
            (always, |b| &mut b.inactive, 20_000, "idle", false),
            (|b| b.waiting_on = WaitingOn::Client, |b| &mut b.inactive, 20_000, "idle", false),
            (|b| b.waiting_on = WaitingOn::Broker, |b| &mut b.inactive, 30_000, "idle", false),
        ];
        for (row, (condition, wait, timeout_ms, expected, is_harmless)) in
            table.into_iter().enumerate()
        {
            let after = |condition: Change, ms| {
                let mut blocked = Blocked::default();
                condition(&mut blocked);
                *wait(&mut blocked) = Duration::from_millis(ms);
                outcome(&blocked)
            };
            let outcomes =
                [timeout_ms - 1, timeout_ms, timeout_ms + 1].map(|ms| after(condition, ms));
            assert_eq!(outcomes, ["open", expected, expected], "row {row}");
            assert_eq!(after(always, 3_600_000) == "open", is_harmless, "row {row}");
        }
    }

    #[test]
    fn the_states_without_a_timeout_have_their_documented_outcomes() {
        const HOUR: Duration = Duration::from_hours(1);
        #[rustfmt::skip]
        let table: [(Change, &str); 8] = [
            (|b| b.is_evicted = true, "backlogged"),
            (|b| b.client = ClientState::Reset, "client_error"),
            (|b| (b.client, b.is_queue_contended) = (ClientState::Closed, true), "client_closed"),
            (|b| (b.client, b.awaits_memory) = (ClientState::Closed, true), "client_closed after its responses"),
            (|b| (b.client, b.is_contended) = (ClientState::Closed, true), "open"),
            (|b| (b.is_queue_contended, b.awaits_memory) = (true, true), "open"),
            (|b| (b.is_contended, b.unaccepted) = (true, HOUR), "open"),
            (|b| (b.waiting_on, b.inactive) = (WaitingOn::Proxy, HOUR), "open"),
        ];
        for (row, (change, expected)) in table.into_iter().enumerate() {
            let mut blocked = Blocked::default();
            change(&mut blocked);
            assert_eq!(outcome(&blocked), expected, "row {row}");
        }
    }
}
