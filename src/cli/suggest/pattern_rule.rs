//! Writes the rules that limit the topics of one pattern.
//!
//! Invariant: a minority of topics with large records raises no other topic's limit.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::Value;
use sizegate_config::{TopicPattern, size_text};
use sizegate_protocol::text::counted;

use super::exposition::{Largest, MeasuredTopic};
use super::floors::{CurrentLimits, Floors};
use super::limits::{Needs, above_record_limit};
use super::render::{batch_warning, one_line};

/// The lowest number of measured topics whose majority says something about future topics.
const MIN_TOPICS_FOR_MAJORITY: usize = 3;

/// A topic that a pattern's rules limit.
pub(super) struct LimitedTopic<'a> {
    pub name: &'a str,
    pub measured: &'a MeasuredTopic,
    pub needs: Needs,
    pub current: CurrentLimits,
}

/// A limit, and the comment that gives its reason.
#[derive(Clone)]
struct Entry {
    bytes: u64,
    reason: String,
}

impl Entry {
    fn for_topic(bytes: u64, topic: &LimitedTopic<'_>) -> Self {
        let reason = format!("for the sizes measured in {}", one_line(topic.name));
        Self { bytes, reason }
    }

    /// Returns this limit, or a higher one if the topic needs that.
    fn covering(&self, bytes: u64, topic: &LimitedTopic<'_>) -> Self {
        if bytes > self.bytes {
            Self::for_topic(bytes, topic)
        } else {
            self.clone()
        }
    }
}

/// One suggested rule.
pub(super) struct Rule<'a> {
    /// `None` if the rule lists its topics by name.
    pattern: Option<&'a TopicPattern>,
    pub topics: Vec<&'a LimitedTopic<'a>>,
    record: Entry,
    /// `None` if a named topic has no measured batch.
    uncompressed: Option<Entry>,
}

/// Returns the rules for a pattern: one for each higher limit that some topics need, and then the
/// pattern's own. Returns none if no record was measured.
pub(super) fn rules_for<'a>(
    pattern: &'a TopicPattern,
    topics: &'a [LimitedTopic<'a>],
) -> Vec<Rule<'a>> {
    let measured = Vec::from_iter(topics.iter().filter(|topic| topic.needs.record > 0));
    let Some(&first) = measured.first() else {
        return Vec::new();
    };
    // An exact name matches no future topic, so it needs no floor.
    if pattern.is_exact() {
        let uncompressed = Entry::for_topic(first.needs.uncompressed, first);
        let mut rule = Rule::new(
            Some(pattern),
            Entry::for_topic(first.needs.record, first),
            Some(uncompressed).filter(|entry| entry.bytes > 0),
        );
        rule.topics.push(first);
        return vec![rule];
    }
    let floors = Floors::of(&Vec::from_iter(topics.iter().map(|topic| topic.current)));
    let record = typical(&measured, floors, Floors::record_bytes);
    let mut uncompressed = typical(&measured, floors, Floors::uncompressed_bytes);
    uncompressed.bytes = above_record_limit(uncompressed.bytes, record.bytes);
    let mut own = Rule::new(Some(pattern), record.clone(), Some(uncompressed.clone()));
    let mut exceptions = BTreeMap::new();
    for topic in topics {
        let needed = Rule::new(
            None,
            record.covering(floors.record_bytes(&topic.needs), topic),
            Some(uncompressed.covering(floors.uncompressed_bytes(&topic.needs), topic)),
        );
        let rule = if needed.limits() == own.limits() {
            &mut own
        } else {
            exceptions.entry(needed.limits()).or_insert(needed)
        };
        rule.topics.push(topic);
    }
    exceptions.into_values().chain([own]).collect()
}

/// Returns a pattern's limit at one gate. That is the floor, unless most topics need more.
fn typical(
    measured: &[&LimitedTopic<'_>],
    floors: Floors,
    limit: fn(Floors, &Needs) -> u64,
) -> Entry {
    let floor_bytes = limit(floors, &Needs::default());
    let mut needed = Vec::from_iter(measured.iter().map(|topic| limit(floors, &topic.needs)));
    needed.sort_unstable();
    let half = needed.len() / 2;
    let above_floor = needed.iter().filter(|bytes| **bytes > floor_bytes).count();
    let (bytes, reason) = if needed.len() >= MIN_TOPICS_FOR_MAJORITY
        && above_floor > half
        && let Some(median_bytes) = needed.get(half)
    {
        (*median_bytes, "for the sizes measured in most topics")
    } else if floor_bytes < limit(Floors::of(&[]), &Needs::default()) {
        (floor_bytes, "stays within the limits that are enforced now")
    } else {
        (
            floor_bytes,
            "leaves room for topics and traffic that were not measured",
        )
    };
    let reason = reason.to_owned();
    Entry { bytes, reason }
}

/// Returns the largest size that a topic's records may have, and a sentence that states it.
fn describe_largest(measured: &MeasuredTopic) -> Option<(u64, String)> {
    let unmeasured_bytes = measured.unmeasured.record as u64;
    let bytes = measured.record.largest_bytes().unwrap_or(0);
    if unmeasured_bytes > bytes {
        let sentence =
            format!("Unmeasured batches may hold a record of up to {unmeasured_bytes} bytes");
        return Some((unmeasured_bytes, sentence));
    }
    let at_most = match measured.record.largest {
        Largest::Exact(_) => "",
        Largest::Unknown => "at most ",
    };
    let sentence = format!("The largest measured record has {at_most}{bytes} bytes");
    (bytes > 0).then_some((bytes, sentence))
}

impl<'a> Rule<'a> {
    fn new(
        pattern: Option<&'a TopicPattern>,
        record: Entry,
        mut uncompressed: Option<Entry>,
    ) -> Self {
        if let Some(uncompressed) = &mut uncompressed {
            uncompressed.bytes = above_record_limit(uncompressed.bytes, record.bytes);
        }
        Self {
            pattern,
            topics: Vec::new(),
            record,
            uncompressed,
        }
    }

    /// Returns `record_bytes` and `uncompressed_bytes`, or 0 for a limit that the rule omits.
    pub(super) fn limits(&self) -> (u64, u64) {
        let uncompressed_bytes = self.uncompressed.as_ref().map_or(0, |entry| entry.bytes);
        (self.record.bytes, uncompressed_bytes)
    }

    /// Returns the text from which the rule's name is made.
    pub(super) fn title(&self) -> String {
        self.pattern.map_or_else(
            || format!("up to {}", size_text(self.record.bytes)),
            TopicPattern::text,
        )
    }

    /// Returns the rule as an entry of `rules`.
    pub(super) fn yaml(&self, name: &Value) -> String {
        let mut out = format!("  - name: {name}\n    topics: {}\n", self.topics_yaml());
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
        // A fixed `batch_bytes` would apply to all of the rule's topics, although each already has
        // its own limit at the broker.
        out + "      batch_bytes: inherit\n"
    }

    fn topics_yaml(&self) -> String {
        let Some(pattern) = self.pattern else {
            return Value::from_iter(self.topics.iter().map(|topic| topic.name)).to_string();
        };
        let measured = self.topics.iter().filter(|topic| topic.needs.record > 0);
        format!(
            "[{}]   # {}, {} measured",
            Value::from(pattern.text()),
            counted(self.topics.len() as u64, "topic"),
            measured.count(),
        )
    }

    /// Describes the largest record that the topics may have received, and how to get a limit close
    /// to it.
    fn largest_record(&self) -> Option<String> {
        let advice = match self.pattern {
            Some(pattern) if pattern.is_exact() => return None,
            Some(_) => {
                "A topic gets a tight limit if you also name it in the command, next to the pattern."
            }
            None => {
                "To refuse such records, remove the topic. Removing the rule can lower the limit of dead-letter topics too."
            }
        };
        let sizes = self.topics.iter().rev().filter_map(|topic| {
            let (bytes, sentence) = describe_largest(topic.measured)?;
            Some((bytes, sentence, topic.name))
        });
        let (_, sentence, topic) = sizes.max_by_key(|(bytes, ..)| *bytes)?;
        Some(format!("{sentence}, in {}. {advice}", one_line(topic)))
    }

    /// Names the topics whose enforced limits this rule would raise.
    fn tighter(&self) -> Option<String> {
        let (record_bytes, uncompressed_bytes) = self.limits();
        let mut tighter = self.topics.iter().filter(|topic| {
            let current = &topic.current;
            current.is_tighter_than(record_bytes, uncompressed_bytes)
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
