//! Checks the invariants of the soak test against the clients' logs and the brokers' data.
//!
//! * Every acknowledged record is stored at the offset that the client received. The diverting
//!   topic is an exception, because its offsets are not exact. Its records only have to be in the
//!   right partition of that topic or of the side topic.
//! * A producer that guarantees at-most-once storage has no duplicates. A record refused for its
//!   size is not stored.
//! * No record above the larger limit is stored, and no record within the smaller limit is refused
//!   for its size. A record between the two limits must get the verdict of the current limit,
//!   unless the limit changed while it was in flight.
//! * The diverting topic refuses nothing, and its side topic holds only records above the limit.
//! * On the topic with placeholders, an acknowledged record's offset holds either the record or a
//!   placeholder. If it holds a placeholder, the record is in the side topic. No placeholder is
//!   stored twice.
//! * With `acks=0`, a record within the limit may be lost only because of a fault, and never
//!   because another record is refused. This includes the last few records before a fault, which
//!   the broker may not have replicated yet.
//! * Every consumer received every stored record at its offset.

mod tests;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::path::PathBuf;

use super::clients::{Client, READERS, WRITERS, Writer};
use super::{DIVERTING, LEARNED, LIMITS, PLACEHOLDER, REPLACING, SIDE};

/// The maximum percentage of `acks=0` records that may be lost because they were sent just before a
/// kill or pause.
const MAX_INTERRUPTED_PERCENT: u64 = 5;

/// The files and limit changes of a run.
pub struct Evidence {
    /// The directory with one file per client, and the brokers' records in `stored`.
    pub dir: PathBuf,
    /// The periods in which each limit applied: first for the limit that the rules set, and second
    /// for the learned limit.
    pub windows: [Vec<Window>; 2],
    /// The periods without a fault. Each starts when the cluster has recovered from one fault, and
    /// ends when the next fault starts. A limit change does not count as a fault.
    pub healthy: Vec<Range<u64>>,
    /// The times at which a proxy began to drain. Each is the end of a healthy period.
    pub drains: Vec<u64>,
}

impl Evidence {
    /// Returns the index of the healthy period in which a record was sent.
    fn healthy_period(&self, fate: &Fate<'_>) -> Option<usize> {
        self.healthy
            .iter()
            .position(|period| period.contains(&fate.sent) && period.contains(&fate.done))
    }

    fn ends_with_drain(&self, period: usize) -> bool {
        self.drains.contains(&self.healthy[period].end)
    }

    fn lines(&self, name: &str) -> impl Iterator<Item = String> {
        let file = std::fs::File::open(self.dir.join(name)).unwrap();
        BufReader::new(file).lines().map(Result::unwrap)
    }

    /// Returns the limit that decides a record's verdict, or `None` if the limit changed and either
    /// verdict is correct.
    fn limit_for(&self, topic: &str, fate: &Fate) -> Option<usize> {
        let mut windows = self.windows[usize::from(topic == LEARNED)].iter();
        match windows.find(|window| window.from <= fate.sent && fate.done <= window.until) {
            Some(window) => Some(window.limit),
            None if fate.bytes <= LIMITS[0] => Some(LIMITS[0]),
            None if fate.bytes > LIMITS[1] => Some(LIMITS[1]),
            None => None,
        }
    }
}

/// A period in which all proxies and brokers applied the same limit.
#[derive(Debug, Clone, Copy)]
pub struct Window {
    pub from: u64,
    pub until: u64,
    pub limit: usize,
}

impl Window {
    /// Creates a window that has not ended yet.
    pub fn from(from: u64, limit: usize) -> Self {
        Self {
            from,
            until: u64::MAX,
            limit,
        }
    }
}

/// A record's producer, number and value size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stored {
    writer: u8,
    number: u32,
    bytes: u32,
}

/// The stored records, by topic and partition and then by offset.
type Log = HashMap<(String, i32), Vec<Option<Stored>>>;

/// The outcome of sending one record, parsed from a line of a producer's log.
struct Fate<'a> {
    number: u32,
    bytes: usize,
    partition: i32,
    sent: u64,
    done: u64,
    offset: i64,
    result: &'a str,
}

impl<'a> Fate<'a> {
    fn parse(line: &'a str) -> Self {
        let words: Vec<&str> = line.split(' ').collect();
        let [number, bytes, partition, sent, done, offset, result] = words[..] else {
            panic!("invalid producer line: {line}");
        };
        Self {
            number: number.parse().unwrap(),
            bytes: bytes.parse().unwrap(),
            partition: partition.parse().unwrap(),
            sent: sent.parse().unwrap(),
            done: done.parse().unwrap(),
            offset: offset.parse().unwrap(),
            result,
        }
    }
}

/// Parses a consumer's line into the partition, the offset and the record.
fn parse_read(line: &str) -> ((String, i32), usize, Stored) {
    let words: Vec<&str> = line.split(' ').collect();
    let [topic, partition, offset, name, number, bytes] = words[..] else {
        panic!("invalid consumer line: {line}");
    };
    // Placeholders use the index after that of the last producer.
    let mut names = WRITERS
        .iter()
        .map(|writer| writer.name)
        .chain(PLACEHOLDER.split(' ').next());
    let writer = names.position(|known| known == name);
    let stored = Stored {
        writer: writer.unwrap_or_else(|| panic!("unknown producer: {line}")) as u8,
        number: number.parse().unwrap(),
        bytes: bytes.parse().unwrap(),
    };
    let at = (topic.to_owned(), partition.parse().unwrap());
    (at, offset.parse().unwrap(), stored)
}

fn log(evidence: &Evidence) -> Log {
    let mut log = Log::new();
    for line in evidence.lines("stored") {
        let (at, offset, stored) = parse_read(&line);
        let records = log.entry(at).or_default();
        records.resize(records.len().max(offset + 1), None);
        records[offset] = Some(stored);
    }
    log
}

/// One occurrence of a record on the brokers.
struct Place<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    bytes: usize,
}

/// The occurrences of one producer's records, by record number.
type Places<'a> = HashMap<u32, Vec<Place<'a>>>;

/// Returns every violation of the invariants, and prints each client's totals.
pub fn verdicts(evidence: &Evidence) -> Vec<String> {
    let log = log(evidence);
    let mut wrong = Vec::new();
    let mut places = [(); WRITERS.len() + 1].map(|()| Places::new());
    for ((topic, partition), records) in &log {
        for (offset, stored) in (0..).zip(records) {
            let Some(stored) = stored else {
                wrong.push(format!("{topic}-{partition}@{offset}: a gap"));
                continue;
            };
            let bytes = stored.bytes as usize;
            if bytes > LIMITS[1] && topic != SIDE {
                wrong.push(format!(
                    "{topic}-{partition}@{offset}: {stored:?} is stored"
                ));
            }
            let place = Place {
                topic,
                partition: *partition,
                offset,
                bytes,
            };
            places[stored.writer as usize]
                .entry(stored.number)
                .or_default()
                .push(place);
        }
    }
    let placeholders = places[WRITERS.len()]
        .values()
        .flatten()
        .map(|place| (place.topic, place.partition, place.offset))
        .collect();
    for (writer, places) in WRITERS.iter().zip(&places) {
        wrong.extend(check_writer(evidence, writer, places, &placeholders));
    }
    for (name, client) in READERS {
        wrong.extend(unread(evidence, &log, name, client));
    }
    wrong
}

/// Compares the results that a producer received with the stored records.
fn check_writer(
    evidence: &Evidence,
    writer: &Writer,
    places: &Places,
    placeholders: &HashSet<(&str, i32, i64)>,
) -> Vec<String> {
    let name = writer.name;
    let replaces = writer.topic == REPLACING;
    let diverts = replaces || writer.topic == DIVERTING;
    let mut unclaimed = if replaces { placeholders.len() } else { 0 };
    let mut wrong = Vec::new();
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    let last_stored = last_stored(evidence, name, places);
    for line in evidence.lines(name) {
        let fate = Fate::parse(&line);
        let places = places.get(&fate.number).map_or(&[][..], Vec::as_slice);
        let is_in = |topic: &str| places.iter().any(|place| place.topic == topic);
        let mut count = |what: &str| *counts.entry(what.to_owned()).or_default() += 1;
        let mut complain = |what: &str| {
            wrong.push(format!(
                "{name}: {what}, stored {} times: {line}",
                places.len()
            ));
        };
        let is_acknowledged = fate.result == "ok" && !writer.is_unawaited();
        let is_refused = fate.result == "size";
        count(match fate.result {
            "ok" if writer.is_unawaited() => "written",
            "ok" => "acknowledged",
            "size" => "refused",
            error => error,
        });
        if is_acknowledged && is_in(SIDE) {
            count("diverted");
            // The acknowledgement has an offset only if the batch also had records that were
            // forwarded to the original topic.
            if fate.offset >= 0 {
                count("diverted from a mixed batch");
            }
        }
        if replaces && is_in(SIDE) && !is_in(writer.topic) {
            unclaimed = unclaimed.saturating_sub(1);
        }
        // Each retry of a batch with placeholders writes another copy to the side topic, so those
        // copies are not duplicates.
        if places
            .iter()
            .filter(|place| !replaces || place.topic != SIDE)
            .count()
            > 1
        {
            count("doubled");
            if writer.is_once {
                complain("doubled");
            }
        }
        // The offset may be negative, because the broker returns no offset when it recognises a
        // retry as the duplicate of an older batch.
        let is_expected = |place: &Place| {
            (place.topic == writer.topic || (diverts && place.topic == SIDE))
                && (place.partition, place.bytes) == (fate.partition, fate.bytes)
                && (writer.topic == DIVERTING
                    || fate.offset < 0
                    || match place.topic {
                        SIDE => placeholders.contains(&(writer.topic, fate.partition, fate.offset)),
                        _ => place.offset == fate.offset,
                    })
        };
        if is_acknowledged && !places.iter().any(is_expected) {
            complain("acknowledged and not there");
        }
        if is_refused && diverts {
            complain("refused instead of diverted");
        }
        let Some(limit) = evidence.limit_for(writer.topic, &fate) else {
            count("sent during a limit change");
            continue;
        };
        if writer.is_unawaited() {
            let period = evidence.healthy_period(&fate);
            let is_overtaken =
                |period| last_stored.get(&(period, fate.partition)) > Some(&fate.sent);
            match (period, fate.bytes <= limit, places.is_empty()) {
                (Some(period), true, true) if is_overtaken(period) => {
                    complain("lost without a fault")
                }
                (Some(period), true, true) if evidence.ends_with_drain(period) => {
                    complain("written before a drain and lost")
                }
                (Some(_), true, true) => count("interrupted by a fault"),
                (Some(_), true, false) => count("stored without a fault"),
                (Some(_), false, _) => count("oversized without a fault"),
                (None, true, true) => count("lost during a fault"),
                _ => {}
            }
        }
        if fate.bytes <= limit && is_refused {
            complain(&format!("refused within {limit}"));
        }
        if fate.bytes <= limit && is_in(SIDE) {
            complain(&format!("diverted within {limit}"));
        }
        if fate.bytes > limit && is_in(writer.topic) {
            complain(&format!("let through above {limit}"));
        }
        if is_refused && !places.is_empty() {
            complain("refused and stored");
        }
    }
    println!("{name}: {counts:?}");
    if unclaimed > 0 {
        wrong.push(format!(
            "{name}: {unclaimed} placeholders have no record of their own"
        ));
    }
    let [interrupted, stored] = ["interrupted by a fault", "stored without a fault"]
        .map(|what| counts.get(what).copied().unwrap_or(0));
    if interrupted * 100 > stored * MAX_INTERRUPTED_PERCENT {
        wrong.push(format!(
            "{name}: {interrupted} records were lost just before a fault"
        ));
    }
    let exceeds = writer.specials.iter().any(|bytes| *bytes > LIMITS[1]);
    for (what, is_required) in [
        ("acknowledged", !writer.is_unawaited()),
        ("stored without a fault", writer.is_unawaited()),
        ("oversized without a fault", writer.is_unawaited()),
        ("refused", exceeds && !diverts && !writer.is_unawaited()),
        ("diverted from a mixed batch", diverts),
    ] {
        if is_required && !counts.contains_key(what) {
            wrong.push(format!("{name}: nothing was {what}"));
        }
    }
    wrong
}

/// Returns the time at which a producer sent its last stored record, for each healthy period and
/// partition.
fn last_stored(evidence: &Evidence, name: &str, places: &Places) -> HashMap<(usize, i32), u64> {
    let mut times = HashMap::new();
    for line in evidence.lines(name) {
        let fate = Fate::parse(&line);
        if let Some(period) = evidence
            .healthy_period(&fate)
            .filter(|_| places.contains_key(&fate.number))
        {
            let time = times.entry((period, fate.partition)).or_default();
            *time = fate.sent.max(*time);
        }
    }
    times
}

/// Reports the records that a consumer missed, or that differ from the stored ones.
fn unread(evidence: &Evidence, log: &Log, name: &str, client: Client) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut left = log.clone();
    left.retain(|(topic, _), _| client.topics().contains(&topic.as_str()));
    let mut again = 0_u64;
    for line in evidence.lines(name) {
        let (at, offset, read) = parse_read(&line);
        let stored = log.get(&at).and_then(|records| *records.get(offset)?);
        if stored != Some(read) {
            wrong.push(format!("{name}: got {line}, stored is {stored:?}"));
        }
        if let Some(record) = left.get_mut(&at).and_then(|all| all.get_mut(offset)) {
            again += u64::from(record.take().is_none());
        }
    }
    let missed: usize = left.values().flatten().flatten().count();
    println!("{name}: {again} records again, {missed} missed");
    if missed > 0 {
        wrong.push(format!("{name}: {missed} records were never read"));
    }
    wrong
}
