//! Writes the rule that limits the topics of one pattern.

use std::fmt::Write as _;

use serde_json::Value;
use sizegate_config::{TopicPattern, size_text};
use sizegate_protocol::text::counted;

use super::exposition::{Largest, MeasuredTopic};
use super::floors::{CurrentLimits, Floors};
use super::limits::{Needs, above_record_limit};
use super::render::{batch_warning, one_line};

/// A topic that a pattern's rule limits.
pub(super) struct LimitedTopic<'a> {
    pub name: &'a str,
    pub measured: &'a MeasuredTopic,
    pub needs: Needs,
    pub current: CurrentLimits,
}

/// A limit, and the comment that gives its reason.
struct Entry {
    bytes: u64,
    reason: String,
}

/// The limits for the topics of one pattern.
pub(super) struct PatternRule<'a> {
    pattern: &'a TopicPattern,
    topics: &'a [LimitedTopic<'a>],
    record: Entry,
    /// `None` if a named topic has no measured batch.
    uncompressed: Option<Entry>,
}

impl<'a> PatternRule<'a> {
    /// Returns the rule, or `None` if no record was measured.
    pub(super) fn new(pattern: &'a TopicPattern, topics: &'a [LimitedTopic<'a>]) -> Option<Self> {
        let mut record = largest(topics, |needs| needs.record)?;
        let mut uncompressed = largest(topics, |needs| needs.uncompressed);
        // An exact name matches no future topic, so it needs no floor.
        if !pattern.is_exact() {
            let floors = Floors::of(&Vec::from_iter(topics.iter().map(|topic| topic.current)));
            record = floored(topics, floors, Floors::record_bytes);
            uncompressed = Some(floored(topics, floors, Floors::uncompressed_bytes));
        }
        if let Some(uncompressed) = &mut uncompressed {
            uncompressed.bytes = above_record_limit(uncompressed.bytes, record.bytes);
        }
        Some(Self {
            pattern,
            topics,
            record,
            uncompressed,
        })
    }

    pub(super) const fn record_bytes(&self) -> u64 {
        self.record.bytes
    }

    /// Returns the rule as an entry of `rules`.
    pub(super) fn yaml(&self, name: &Value) -> String {
        let measured = self.topics.iter().filter(|topic| topic.needs.record > 0);
        let mut out = format!(
            "  - name: {name}\n    topics: [{}]   # {}, {} measured\n",
            Value::from(self.pattern.text()),
            counted(self.topics.len() as u64, "topic"),
            measured.count(),
        );
        let comments = [self.largest_record(), self.tighter(), self.large_batches()];
        for comment in comments.into_iter().flatten() {
            let _ = writeln!(out, "    # {comment}");
        }
        out += "    limits:\n";
        let entries = [
            ("record_bytes", Some(&self.record)),
            ("uncompressed_bytes", self.uncompressed.as_ref()),
        ];
        for (key, entry) in entries {
            if let Some(Entry { bytes, reason }) = entry {
                let _ = writeln!(out, "      {key}: {}   # {reason}", size_text(*bytes));
            }
        }
        // A fixed `batch_bytes` would apply to all of the pattern's topics, although each already
        // has its own limit at the broker.
        out + "      batch_bytes: inherit\n"
    }

    /// Describes the largest measured record, and how to get a limit close to it.
    fn largest_record(&self) -> Option<String> {
        if self.pattern.is_exact() {
            return None;
        }
        let sizes = self.topics.iter().rev().filter_map(|topic| {
            let record = &topic.measured.record;
            Some((topic.name, record.largest, record.largest_bytes()?))
        });
        let (topic, largest, bytes) = sizes.max_by_key(|(.., bytes)| *bytes)?;
        let at_most = match largest {
            Largest::Exact(_) => "",
            Largest::Unknown => "at most ",
        };
        Some(format!(
            "The largest measured record has {at_most}{bytes} bytes, in {}. A topic gets a tight \
             limit if you also name it in the command, next to the pattern.",
            one_line(topic)
        ))
    }

    /// Names the topics whose enforced limits this rule would raise.
    fn tighter(&self) -> Option<String> {
        let uncompressed_bytes = self.uncompressed.as_ref().map_or(0, |entry| entry.bytes);
        let mut tighter = self.topics.iter().filter(|topic| {
            let current = &topic.current;
            current.is_tighter_than(self.record.bytes, uncompressed_bytes)
        });
        let first = one_line(tighter.next()?.name);
        let others = match tighter.count() {
            0 => String::new(),
            count => format!(" and {}", counted(count as u64, "other topic")),
        };
        Some(format!(
            "A tighter limit is enforced for {first}{others}. Only a topic's first rule applies, so \
             to keep that limit, put its rule before this one, under a different name."
        ))
    }

    fn large_batches(&self) -> Option<String> {
        let mut topics = self.topics.iter();
        let topic = topics.find(|topic| topic.measured.batch.exceeds(self.record.bytes))?;
        Some(format!("Warning: {}", batch_warning(topic.name)))
    }
}

/// Returns the largest limit that a topic needs, unless none is known.
fn largest(topics: &[LimitedTopic<'_>], need: impl Fn(&Needs) -> u64) -> Option<Entry> {
    // If several topics have the same need, the reason names the first.
    let topic = topics.iter().rev().max_by_key(|topic| need(&topic.needs))?;
    let bytes = need(&topic.needs);
    (bytes > 0).then(|| Entry {
        bytes,
        reason: format!("for the sizes measured in {}", one_line(topic.name)),
    })
}

/// Like [`largest`], for a limit that has a floor. The floor is the limit for a topic without
/// traffic.
fn floored(topics: &[LimitedTopic<'_>], floors: Floors, limit: fn(Floors, &Needs) -> u64) -> Entry {
    let floor_bytes = limit(floors, &Needs::default());
    let reason = if floor_bytes < limit(Floors::of(&[]), &Needs::default()) {
        "stays within the limits that are enforced now"
    } else {
        "leaves room for topics and traffic that were not measured"
    };
    let needed = largest(topics, |needs| limit(floors, needs));
    let above = needed.filter(|entry| entry.bytes > floor_bytes);
    above.unwrap_or_else(|| Entry {
        bytes: floor_bytes,
        reason: reason.to_owned(),
    })
}
