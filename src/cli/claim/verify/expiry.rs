//! Counts the intact values whose objects can expire before their records do.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use sizegate_policy::settings::{MaxRecordAge, SettingsLookup};
use sizegate_protocol::count::Count as _;
use sizegate_protocol::text::{counted, rfc3339};
use sizegate_ticket::{StoreKind, VerifiedTicket};

/// The reason why the number of tickets is unknown.
const UNREAD: &str = "The topic's retention could not be read, which needs DescribeConfigs, so its objects may \
     expire before their records.";

/// The tickets of one topic that outlive their objects.
pub(super) struct Expiry {
    /// The age up to which the topic keeps a record; `None` if it could not be read.
    max_age: Option<MaxRecordAge>,
    /// The retention of the objects.
    kept: Duration,
    /// The number of tickets that outlive their objects. If `max_age` is unknown, every ticket
    /// whose object expires counts.
    tickets: u64,
    /// The earliest time at which one of their objects can expire.
    first: Option<SystemTime>,
}

fn after(epoch_ms: u64, time: Duration) -> Option<SystemTime> {
    UNIX_EPOCH.checked_add(Duration::from_millis(epoch_ms).saturating_add(time))
}

impl Expiry {
    pub(super) fn new(settings: &SettingsLookup, kept: Duration) -> Self {
        let longest = settings.retention().and_then(|it| it.longest());
        Self {
            max_age: if settings.is_compacted() {
                Some(MaxRecordAge::Forever)
            } else {
                longest
            },
            kept,
            tickets: 0,
            first: None,
        }
    }

    /// Notes an intact value. `timestamp_ms` is the time from which the broker counts its record's
    /// age.
    pub(super) fn note(&mut self, verified: &VerifiedTicket, timestamp_ms: i64) {
        if verified.location.store != StoreKind::Age {
            return;
        }
        let recorded_ms = u64::try_from(timestamp_ms).ok();
        let written_ms = verified.ticket.at_ms.or(recorded_ms).unwrap_or(0);
        let Some(expires) = after(written_ms, self.kept) else {
            return;
        };
        let deleted = match self.max_age {
            Some(MaxRecordAge::AtMost(age)) => after(recorded_ms.unwrap_or(written_ms), age),
            Some(MaxRecordAge::Forever) | None => None,
        };
        if deleted.is_none_or(|deleted| expires < deleted) {
            self.tickets.increment();
            self.first = Some(self.first.map_or(expires, |first| first.min(expires)));
        }
    }

    /// Describes the tickets that outlive their objects, if there are any.
    pub(super) fn text(&self) -> Option<String> {
        let tickets = counted(self.tickets, "ticket");
        let first = rfc3339(self.first?);
        Some(match self.max_age {
            Some(_) => format!(
                "The objects of {tickets} can expire before their records, the first at {first}. Run \
                 `sizegate claim retention-check`.\n"
            ),
            None => format!("{UNREAD}\n"),
        })
    }

    /// Returns the number of such tickets and the first expiry, or the reason why both are unknown.
    pub(super) fn to_json(&self) -> Value {
        if self.max_age.is_none() && self.tickets > 0 {
            return json!({"tickets": null, "first_at": null, "unread": UNREAD});
        }
        json!({"tickets": self.tickets, "first_at": self.first.map(rfc3339)})
    }
}
