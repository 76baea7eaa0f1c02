//! Counts the last hour's refusals per minute, grouped by topic, gate and client. This is the first
//! thing that an on-call engineer needs.
//!
//! Invariant: there are at most [`MAX_GROUPS`] groups, with names of bounded length; the least
//! recently active group is evicted first. Counting a refusal costs one short lock and one lookup,
//! like storing it.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use serde::Serialize;
use sizegate_protocol::count::Count;
use sizegate_protocol::text::{as_rfc3339, first_chars};
use sizegate_protocol::vocabulary::{Action, Field, Gate, MAX_TOPIC_NAME_BYTES};

use crate::refusal_entry::RefusalEntry;

/// The maximum number of groups.
const MAX_GROUPS: usize = 500;
/// The length of the history.
const HISTORY_MINUTES: usize = 60;
/// The length of the window reported as `last_ten_minutes`.
const RECENT_MINUTES: u64 = 10;
/// The maximum length of a name: Kafka's limit for topics, applied to client ids too.
const MAX_NAME_CHARS: usize = MAX_TOPIC_NAME_BYTES;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    topic: String,
    gate: Option<Gate>,
    client_id: String,
    refused_by: &'static str,
    action: Action,
}

#[derive(Debug)]
struct Group {
    first_at: SystemTime,
    last_at: SystemTime,
    /// The latest refusal. It stays here when the refusals of other groups evict it from the
    /// history.
    last: RefusalEntry,
    software: String,
    collateral_records: u64,
    diverted_records: u64,
    producer_stops: bool,
    /// Counts indexed by minute since 1970, modulo [`HISTORY_MINUTES`].
    minutes: [u32; HISTORY_MINUTES],
    /// The newest minute in `minutes`.
    minute: u64,
}

/// One group, as the API shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RecentGroup {
    /// The topic.
    pub topic: String,
    /// The gate; `None` if the broker's error does not identify one.
    pub gate: Option<Gate>,
    /// The client id.
    pub client_id: String,
    /// The client library of the most recent refusal.
    pub software: String,
    /// `sizegate` or `broker`.
    pub refused_by: &'static str,
    /// Whether the batches were only observed, and forwarded anyway.
    pub is_observed: bool,
    /// Whether the oversized records went to a side topic, and the others were forwarded.
    pub is_diverted: bool,
    /// The records since `first_at` that failed, or would have, with a refused batch, other than
    /// its first oversized one.
    pub collateral_records: u64,
    /// The records since `first_at` that went to the side topic.
    pub diverted_records: u64,
    /// Whether the producer fails later sends or its transaction after a refusal, which makes the
    /// counts a lower bound.
    pub producer_stops: bool,
    /// The count in the last ten minutes.
    pub last_ten_minutes: u64,
    /// The count in the last hour.
    pub last_hour: u64,
    /// The count for each minute of the last hour, oldest first. The last entry is the current
    /// minute.
    pub by_minute: Vec<u32>,
    /// The time of the first refusal since the group was last quiet for an hour.
    #[serde(serialize_with = "as_rfc3339")]
    pub first_at: SystemTime,
    /// The time of the most recent refusal.
    #[serde(serialize_with = "as_rfc3339")]
    pub last_at: SystemTime,
    /// The id of the most recent refusal, for lookup in `/api/v1/refusals`.
    pub last_id: String,
    /// Whether the topic's family exempts it from this limit. Only the admin server knows that.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_exempt: bool,
}

/// The refusal counts of the last hour.
#[derive(Debug, Default)]
pub(crate) struct Recent(Mutex<HashMap<Key, Group>>);

fn minute_of(at: SystemTime) -> u64 {
    at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / 60
}

fn slot_of(minute: u64) -> usize {
    usize::try_from(minute.checked_rem(HISTORY_MINUTES as u64).unwrap_or(0)).unwrap_or(0)
}

impl Group {
    fn new(first: &RefusalEntry, at: SystemTime) -> Self {
        Self {
            first_at: at,
            last_at: at,
            last: first.clone(),
            software: String::new(),
            collateral_records: 0,
            diverted_records: 0,
            producer_stops: false,
            minutes: [0; HISTORY_MINUTES],
            minute: minute_of(at),
        }
    }

    /// Returns whether the group has had a refusal in the hour before `minute`.
    fn is_active(&self, minute: u64) -> bool {
        minute.saturating_sub(minute_of(self.last_at)) < HISTORY_MINUTES as u64
    }

    /// Advances the window to `minute` and clears counts older than an hour.
    fn advance_to(&mut self, minute: u64) {
        let passed = minute
            .saturating_sub(self.minute)
            .min(HISTORY_MINUTES as u64);
        for back in 0..passed {
            if let Some(count) = self.minutes.get_mut(slot_of(minute.saturating_sub(back))) {
                *count = 0;
            }
        }
        self.minute = self.minute.max(minute);
    }

    /// Returns the counts, oldest first.
    fn by_minute(&self) -> Vec<u32> {
        let ages = (0..HISTORY_MINUTES as u64).rev();
        let of = |age: u64| {
            self.minutes
                .get(slot_of(self.minute.saturating_sub(age)))
                .copied()
        };
        ages.map(|age| of(age).unwrap_or(0)).collect()
    }
}

impl Recent {
    pub(crate) fn add(&self, refused: &RefusalEntry) {
        let (key, at, software) = Key::of(refused);
        let [collateral_records, diverted_records, stops] = [
            Field::CollateralRecords,
            Field::DivertedRecords,
            Field::ProducerStops,
        ]
        .map(|field| match refused {
            RefusalEntry::Sizegate(refusal) => refusal.suffix.number(field).unwrap_or(0),
            RefusalEntry::Broker(_) => 0,
        });
        let minute = minute_of(at);
        let mut groups = self.0.lock();
        if !groups.contains_key(&key) && groups.len() >= MAX_GROUPS {
            let quietest = groups.iter().min_by_key(|(_, group)| group.last_at);
            if let Some(key) = quietest.map(|(key, _)| key.clone()) {
                groups.remove(&key);
            }
        }
        let group = groups.entry(key).or_insert_with(|| Group::new(refused, at));
        if !group.is_active(minute) {
            *group = Group::new(refused, at);
        }
        group.advance_to(minute);
        if let Some(count) = group.minutes.get_mut(slot_of(minute)) {
            count.increment();
        }
        group.collateral_records.increase_by(collateral_records);
        group.diverted_records.increase_by(diverted_records);
        group.producer_stops |= stops > 0;
        group.last_at = group.last_at.max(at);
        group.last = refused.clone();
        first_chars(software, MAX_NAME_CHARS).clone_into(&mut group.software);
    }

    /// Returns the latest refusal of each group that was active in the hour before `now`, newest
    /// first.
    pub(crate) fn latest(&self, now: SystemTime) -> Vec<RefusalEntry> {
        let groups = self.0.lock();
        let mut active = Vec::from_iter(groups.values().filter(|it| it.is_active(minute_of(now))));
        active.sort_by_key(|group| Reverse(group.last_at));
        Vec::from_iter(active.into_iter().map(|group| group.last.clone()))
    }

    /// Returns the groups active in the hour before `now`, busiest in the last ten minutes first.
    pub(crate) fn groups(&self, now: SystemTime) -> Vec<RecentGroup> {
        let minute = minute_of(now);
        let mut groups = self.0.lock();
        groups.retain(|_, group| group.is_active(minute));
        let mut views: Vec<RecentGroup> = groups
            .iter_mut()
            .map(|(key, group)| {
                group.advance_to(minute);
                group.view(key)
            })
            .collect();
        drop(groups);
        views.sort_by(|a, b| {
            let by = |group: &RecentGroup| (group.last_ten_minutes, group.last_hour);
            by(b).cmp(&by(a)).then_with(|| a.topic.cmp(&b.topic))
        });
        views
    }
}

impl Group {
    fn view(&self, key: &Key) -> RecentGroup {
        let by_minute = self.by_minute();
        let sum = |minutes: u64| {
            let skipped = by_minute
                .len()
                .saturating_sub(usize::try_from(minutes).unwrap_or(0));
            let counts = by_minute.iter().skip(skipped);
            counts.fold(0u64, |sum, count| sum.saturating_add(u64::from(*count)))
        };
        RecentGroup {
            topic: key.topic.clone(),
            gate: key.gate,
            client_id: key.client_id.clone(),
            software: self.software.clone(),
            refused_by: key.refused_by,
            is_observed: key.action == Action::Observe,
            is_diverted: key.action == Action::Divert,
            collateral_records: self.collateral_records,
            diverted_records: self.diverted_records,
            producer_stops: self.producer_stops,
            last_ten_minutes: sum(RECENT_MINUTES),
            last_hour: sum(HISTORY_MINUTES as u64),
            first_at: self.first_at,
            last_at: self.last_at,
            last_id: self.last.id().to_owned(),
            is_exempt: false,
            by_minute,
        }
    }
}

impl Key {
    fn of(refused: &RefusalEntry) -> (Self, SystemTime, &str) {
        let short = |text: &str| first_chars(text, MAX_NAME_CHARS).to_owned();
        match refused {
            RefusalEntry::Sizegate(refusal) => (
                Self {
                    topic: short(&refusal.topic),
                    gate: Some(refusal.gate),
                    client_id: short(&refusal.client_id),
                    refused_by: "sizegate",
                    action: refusal.action,
                },
                refusal.at,
                &refusal.software,
            ),
            RefusalEntry::Broker(refusal) => (
                Self {
                    topic: short(&refusal.topic),
                    gate: refusal.gate,
                    client_id: short(&refusal.client_id),
                    refused_by: "broker",
                    action: Action::Reject,
                },
                refusal.at,
                &refusal.software,
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;
    use crate::refusal_entry::{RefusalRecord, example};

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_800_000_000 / 60 * 60 + seconds)
    }

    fn add(recent: &Recent, client_id: &str, seconds: u64) {
        let refusal = RefusalEntry::Sizegate(Arc::new(RefusalRecord {
            at: at(seconds),
            id: seconds.to_string(),
            client_id: client_id.into(),
            ..example()
        }));
        recent.add(&refusal);
    }

    #[test]
    fn a_refusal_group_counts_per_minute_and_expires_after_an_hour() {
        let recent = Recent::default();
        for minute in 0..90 {
            for _ in 0..=minute % 3 {
                add(&recent, "checkout", minute * 60 + 5);
            }
        }
        let group = &recent.groups(at(89 * 60 + 30))[0];
        let expected: Vec<u32> = (30..90).map(|minute| minute % 3 + 1).collect();
        assert_eq!(group.by_minute, expected);
        assert_eq!(group.last_hour, 120);
        assert_eq!(
            group.last_ten_minutes,
            u64::from(expected[50..].iter().sum::<u32>())
        );
        assert_eq!((group.first_at, group.last_at), (at(5), at(89 * 60 + 5)));
        assert_eq!(group.last_id, (89 * 60 + 5).to_string());
        // Half an hour later, half of the refusals have expired, and none falls within the last ten
        // minutes.
        let group = &recent.groups(at(119 * 60))[0];
        assert_eq!((group.last_ten_minutes, group.last_hour), (0, 60));
        assert!(recent.groups(at(149 * 60)).is_empty());
        // A refusal after a quiet hour starts a new group.
        add(&recent, "checkout", 400 * 60);
        assert_eq!(recent.groups(at(400 * 60))[0].first_at, at(400 * 60));
    }

    #[test]
    fn refusal_groups_are_per_client_sorted_busiest_first_and_bounded_in_number() {
        let recent = Recent::default();
        for _ in 0..3 {
            add(&recent, "busy", 60);
        }
        add(&recent, "quiet", 61);
        let groups = recent.groups(at(62));
        let clients: Vec<_> = groups
            .iter()
            .map(|group| (&*group.client_id, group.last_ten_minutes))
            .collect();
        assert_eq!(clients, [("busy", 3), ("quiet", 1)]);
        for n in 0..5_000 {
            add(
                &recent,
                &format!("{n}-{}", "x".repeat(9_000)),
                100 + n / 100,
            );
        }
        let groups = recent.groups(at(200));
        assert_eq!(groups.len(), MAX_GROUPS);
        assert!(
            groups
                .iter()
                .all(|group| group.client_id.chars().count() <= MAX_NAME_CHARS)
        );
    }

    #[test]
    fn diverted_records_and_stopped_producers_are_read_only_from_the_suffix() {
        let recent = Recent::default();
        for (diverted, stops, expected) in [
            (None, None, (0, false)),
            (Some(2), Some(1), (2, true)),
            (Some(3), None, (5, true)),
        ] {
            let mut refusal = crate::refusal_entry::example();
            refusal.text = "A diverted_records=9 producer_stops=1 remedy.".to_owned();
            refusal
                .suffix
                .add_number(Field::DivertedRecords, diverted)
                .add_number(Field::ProducerStops, stops);
            recent.add(&RefusalEntry::Sizegate(refusal.into()));
            let group = &recent.groups(UNIX_EPOCH)[0];
            assert_eq!((group.diverted_records, group.producer_stops), expected);
        }
    }
}
