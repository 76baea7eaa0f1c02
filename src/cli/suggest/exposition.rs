//! Parses size histograms in Prometheus' text format, from a running proxy's `/metrics` or from a
//! saved copy.
//!
//! Invariant: unknown metrics are ignored; series that differ only in other labels (replicas:
//! `instance`, `pod`) are combined, in the buckets that all of them have.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use sizegate_protocol::count::Count as _;
use sizegate_protocol::text::first_chars;

const BATCH: &str = "sizegate_batch_wire_bytes_bucket";
const RECORD: &str = "sizegate_record_bytes_bucket";
const UNCOMPRESSED: &str = "sizegate_batch_uncompressed_bytes_bucket";

/// The measured sizes of one topic.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct MeasuredTopic {
    /// `batch_wire_bytes`
    pub batch: Histogram,
    /// `record_bytes`
    pub record: Histogram,
    /// `batch_uncompressed_bytes`
    pub uncompressed: Histogram,
    /// Bounds on the traffic that the histograms miss.
    pub unmeasured: Unmeasured,
    /// The traffic that was not forwarded.
    pub excluded: Excluded,
}

/// The traffic that is in no histogram because it exceeded a limit, and the limits that the
/// configuration sets (or zero).
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Excluded {
    pub refused_batches: f64,
    pub diverted_records: f64,
    /// The largest limit of the `record`, `estimate` and `value` gates.
    pub record_limit_bytes: u64,
    pub uncompressed_limit_bytes: u64,
    pub batch_limit_bytes: u64,
}

impl Excluded {
    pub(super) fn is_empty(&self) -> bool {
        self.refused_batches + self.diverted_records <= 0.0
    }
}

/// Upper bounds in bytes on sizes that passed but are in no histogram: zero if there are none,
/// infinite if unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Unmeasured {
    /// The bound on the wire sizes of batches.
    pub batch: f64,
    /// The bound on record sizes.
    pub record: f64,
    /// The bound on the uncompressed sizes of batches.
    pub uncompressed: f64,
    /// Whether the histograms hold the sizes of tickets instead of the values that producers sent.
    pub is_offloaded: bool,
}

/// The counters of one topic that reveal unmeasured records where the text has no
/// `unmeasured_max_bytes`.
#[derive(Default)]
struct Traffic {
    records: f64,
    is_compressed: bool,
}

/// A cumulative histogram of sizes.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Histogram {
    /// The cumulative counts by inclusive upper bound.
    pub at_most: BTreeMap<u64, f64>,
    /// The total count (`le="+Inf"`).
    pub count: f64,
    pub largest: Largest,
}

/// The largest size in a histogram.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Largest {
    /// Only its bucket is known.
    #[default]
    Unknown,
    Exact(u64),
}

impl Histogram {
    /// Returns the lowest bound that covers `count` sizes.
    pub(super) fn bound_for(&self, count: f64) -> Option<u64> {
        let mut bounds = self.at_most.iter();
        let (bytes, _) = bounds.find(|(_, at_most)| **at_most >= count)?;
        Some(*bytes)
    }

    /// Returns the largest size, or else its bucket's bound, if there is one.
    pub(super) fn largest_bytes(&self) -> Option<u64> {
        match self.largest {
            Largest::Exact(bytes) => Some(bytes),
            Largest::Unknown if self.count > 0.0 => self.bound_for(self.count),
            Largest::Unknown => None,
        }
    }

    /// Returns whether a size is known to be above `bytes`.
    pub(super) fn exceeds(&self, bytes: u64) -> bool {
        match self.largest {
            Largest::Exact(largest_bytes) => largest_bytes > bytes,
            Largest::Unknown => {
                let bucket = self.at_most.range(bytes..).next();
                bucket.is_some_and(|(_, at_most)| *at_most < self.count)
            }
        }
    }
}

/// A family member and one of its main topics.
pub(super) struct FamilyLink {
    pub member: String,
    pub main: String,
    pub is_declared: bool,
}

/// The error for a line that cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: `{text}` is not a valid sample in the Prometheus text format")]
pub(super) struct MalformedSample {
    line: usize,
    text: String,
}

/// Parses the histograms and groups them by topic.
///
/// # Errors
/// Fails on a malformed line that starts with the name of one of our histograms.
pub(super) fn read(text: &str) -> Result<BTreeMap<String, MeasuredTopic>, MalformedSample> {
    let mut topics: BTreeMap<String, MeasuredTopic> = BTreeMap::new();
    let mut unmeasured: HashMap<String, Unmeasured> = HashMap::new();
    let mut traffic: HashMap<String, Traffic> = HashMap::new();
    let mut samples: HashMap<(String, &str), BTreeMap<Option<u64>, usize>> = HashMap::new();
    for (number, line) in (1..).zip(text.lines()) {
        let malformed = || MalformedSample {
            line: number,
            text: first_chars(line, 200).to_owned(),
        };
        let name = match line.split('{').next() {
            Some(name @ (BATCH | RECORD | UNCOMPRESSED)) => name,
            Some("sizegate_unmeasured_max_bytes") => {
                let sample = sample(line, "gate").ok_or_else(malformed)?;
                let bounds = unmeasured.entry(sample.topic).or_default();
                let bound = match sample.label.as_str() {
                    "batch" => &mut bounds.batch,
                    "record" => &mut bounds.record,
                    "uncompressed" => &mut bounds.uncompressed,
                    _ => continue,
                };
                *bound = bound.max(sample.value);
                continue;
            }
            // Aggregation may have removed the second label of these two counters, so they are
            // optional.
            Some("sizegate_produce_batches_total") => {
                let offloaded = sample(line, "verdict")
                    .filter(|sample| sample.label == "offloaded" && sample.value > 0.0);
                if let Some(sample) = offloaded {
                    unmeasured.entry(sample.topic).or_default().is_offloaded = true;
                }
                continue;
            }
            Some("sizegate_records_total") => {
                if let Some(sample) = sample(line, "codec") {
                    let traffic = traffic.entry(sample.topic).or_default();
                    traffic.records += sample.value;
                    traffic.is_compressed |= sample.label != "none";
                }
                continue;
            }
            _ => continue,
        };
        let bucket = bucket(line).ok_or_else(malformed)?;
        let seen = samples.entry((bucket.topic.clone(), name)).or_default();
        seen.entry(bucket.bound).or_default().increment();
        let histogram = topics.entry(bucket.topic).or_default().histogram(name);
        match bucket.bound {
            Some(bytes) => *histogram.at_most.entry(bytes).or_default() += bucket.count,
            None => histogram.count += bucket.count,
        }
    }
    // A bucket that only some series have counts only their sizes, while the total counts those of
    // all.
    for ((topic, name), seen) in samples {
        let series = seen.values().max();
        let buckets = &mut topics.entry(topic).or_default().histogram(name).at_most;
        buckets.retain(|bound, _| seen.get(&Some(*bound)) == series);
    }
    for (name, measured) in &mut topics {
        measured.unmeasured = unmeasured.remove(name).unwrap_or_default();
        if let Some(traffic) = traffic.get(name) {
            measured.infer_unmeasured(traffic);
        }
    }
    for line in text.lines() {
        read_excluded(line, &mut topics);
    }
    for measured in topics.values_mut() {
        for histogram in [
            &mut measured.batch,
            &mut measured.record,
            &mut measured.uncompressed,
        ] {
            // A histogram with only the `+Inf` bucket says nothing about sizes.
            if histogram.at_most.is_empty() {
                histogram.count = 0.0;
            }
        }
    }
    Ok(topics)
}

/// Adds a line to its topic's [`Excluded`]. Returns `None` if the line is about something else.
fn read_excluded(line: &str, topics: &mut BTreeMap<String, MeasuredTopic>) -> Option<()> {
    match line.split('{').next()? {
        "sizegate_produce_batches_total" => {
            let refused = sample(line, "verdict")
                .filter(|sample| sample.label == "refused" && sample.value > 0.0)?;
            topics
                .entry(refused.topic)
                .or_default()
                .excluded
                .refused_batches += refused.value;
        }
        "sizegate_diverted_records_total" => {
            let diverted = sample(line, "topic").filter(|sample| sample.value > 0.0)?;
            topics
                .entry(diverted.topic)
                .or_default()
                .excluded
                .diverted_records += diverted.value;
        }
        "sizegate_limit_bytes" if sample(line, "source")?.label == "rule" => {
            let limit = sample(line, "gate").filter(|sample| sample.value.is_finite())?;
            let excluded = &mut topics.get_mut(&limit.topic)?.excluded;
            let bytes = match limit.label.as_str() {
                "record" | "estimate" | "value" => &mut excluded.record_limit_bytes,
                "uncompressed" => &mut excluded.uncompressed_limit_bytes,
                "batch" => &mut excluded.batch_limit_bytes,
                _ => return None,
            };
            *bytes = (limit.value as u64).max(*bytes);
        }
        _ => return None,
    }
    Some(())
}

/// Returns whether any replica has forwarded a batch without measuring it, for lack of memory.
pub(super) fn has_skipped_measurements(text: &str) -> bool {
    let count = |line: &str| {
        let rest = line.strip_prefix("sizegate_skipped_measurements_total")?;
        // The counter has no label of its own, but Prometheus adds some.
        let rest = rest.rsplit('}').next()?;
        rest.split_whitespace().next()?.parse::<f64>().ok()
    };
    text.lines().filter_map(count).any(|count| count > 0.0)
}

/// Lists each family member with its main topic.
pub(super) fn family_links(text: &str) -> Vec<FamilyLink> {
    let samples = |start: &'static str| {
        let lines = text.lines().filter(move |line| line.starts_with(start));
        lines.filter_map(|line| sample_by(line, "member", "main"))
    };
    let detected = BTreeSet::from_iter(samples("sizegate_family_detected{").map(|it| it.topic));
    let links = samples("sizegate_family_aligned{").map(|sample| FamilyLink {
        is_declared: !detected.contains(&sample.topic),
        member: sample.topic,
        main: sample.label,
    });
    links.collect()
}

impl MeasuredTopic {
    /// Marks a topic that has sizes about which nothing is known.
    pub(crate) const fn remove_bounds(&mut self) {
        self.unmeasured.record = f64::INFINITY;
        self.unmeasured.uncompressed = f64::INFINITY;
    }

    fn histogram(&mut self, name: &str) -> &mut Histogram {
        match name {
            BATCH => &mut self.batch,
            RECORD => &mut self.record,
            _ => &mut self.uncompressed,
        }
    }

    /// Bounds the unmeasured records by the largest batch, for metrics that state no bound
    /// themselves.
    fn infer_unmeasured(&mut self, traffic: &Traffic) {
        if self.unmeasured.record > 0.0 || traffic.records <= self.record.count {
            return;
        }
        let mut bounds = self.batch.at_most.iter();
        let largest_batch = bounds.find(|(_, count)| **count >= self.batch.count);
        let bound = match largest_batch {
            Some((bytes, _)) if !traffic.is_compressed => *bytes as f64,
            _ => f64::INFINITY,
        };
        self.unmeasured.record = bound;
        self.unmeasured.uncompressed = bound;
    }
}

struct Bucket {
    topic: String,
    /// `None` is `+Inf`.
    bound: Option<u64>,
    count: f64,
}

fn bucket(line: &str) -> Option<Bucket> {
    let sample = sample(line, "le").filter(|sample| sample.value.is_finite())?;
    let bound = match sample.label.as_str() {
        "+Inf" => None,
        bytes => Some(bytes.parse::<f64>().ok().filter(|bytes| *bytes >= 0.0)? as u64),
    };
    Some(Bucket {
        topic: sample.topic,
        bound,
        count: sample.value,
    })
}

/// A sample with its topic and one other label.
struct Sample {
    topic: String,
    label: String,
    value: f64,
}

/// Parses a line that has the labels `topic` and `label_name` and a value of zero or more.
fn sample(line: &str, label_name: &str) -> Option<Sample> {
    sample_by(line, "topic", label_name)
}

/// Parses a line like [`sample`], with the topic in the label `topic_name`.
fn sample_by(line: &str, topic_name: &str, label_name: &str) -> Option<Sample> {
    let (_, rest) = line.split_once('{')?;
    let mut topic = None;
    let mut label = None;
    let mut rest = rest.trim_start();
    while !rest.starts_with('}') {
        let (name, after) = rest.split_once("=\"")?;
        let (value, after) = parse_label_value(after)?;
        if name.trim() == topic_name {
            topic = Some(value.clone());
        }
        if name.trim() == label_name {
            label = Some(value);
        }
        rest = after.trim_start();
        rest = rest.trim_prefix(',').trim_start();
    }
    // A timestamp may follow the value.
    let value: f64 = rest
        .strip_prefix('}')?
        .split_whitespace()
        .next()?
        .parse()
        .ok()?;
    (value >= 0.0).then_some(Sample {
        topic: topic?,
        label: label?,
        value,
    })
}

/// Parses a label value up to its closing quote. Returns the value and the remaining text.
fn parse_label_value(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '"' => return Some((value, chars.as_str())),
            '\\' => match chars.next()? {
                'n' => value.push('\n'),
                escaped => value.push(escaped),
            },
            c => value.push(c),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_read_by_topic_and_replicas_are_added_up() {
        let text = r#"# HELP sizegate_record_bytes Encoded bytes.
# TYPE sizegate_record_bytes histogram
sizegate_record_bytes_bucket{topic="orders",le="256"} 3
sizegate_record_bytes_bucket{topic="orders",le="+Inf"} 4
sizegate_record_bytes_bucket{instance="b:9644", topic="orders", le="256.0",} 5 1700000000000
sizegate_record_bytes_bucket{instance="b:9644",topic="orders",le="+Inf"} 5
sizegate_batch_wire_bytes_bucket{topic="a\"}\\ \n",le="1.048576e+06"} 1
sizegate_record_bytes_sum{topic="orders"} 99
go_goroutines 12
"#;
        let topics = read(text).unwrap();
        assert_eq!(topics.len(), 2);
        assert_eq!(
            topics["orders"].record,
            Histogram {
                at_most: [(256, 8.0)].into(),
                count: 9.0,
                ..Histogram::default()
            }
        );
        assert_eq!(topics["a\"}\\ \n"].batch.at_most, [(1_048_576, 1.0)].into());
    }

    #[test]
    fn scrapes_with_different_buckets_are_combined_in_their_common_ones() {
        let text = r#"sizegate_record_bytes_bucket{pod="a",topic="t",le="512"} 10
sizegate_record_bytes_bucket{pod="a",topic="t",le="1024"} 10
sizegate_record_bytes_bucket{pod="a",topic="t",le="2048"} 10
sizegate_record_bytes_bucket{pod="a",topic="t",le="+Inf"} 10
sizegate_record_bytes_bucket{pod="b",topic="t",le="1024"} 10
sizegate_record_bytes_bucket{pod="b",topic="t",le="+Inf"} 10"#;
        let expected = Histogram {
            at_most: [(1024, 20.0)].into(),
            count: 20.0,
            ..Histogram::default()
        };
        assert_eq!(read(text).unwrap()["t"].record, expected);
    }

    #[test]
    fn unmeasured_sizes_are_the_largest_of_all_replicas_or_inferred_from_the_record_count() {
        let histograms = r#"sizegate_record_bytes_bucket{topic="t",le="512"} 100
sizegate_record_bytes_bucket{topic="t",le="+Inf"} 100
sizegate_batch_wire_bytes_bucket{topic="t",le="512"} 100
sizegate_batch_wire_bytes_bucket{topic="t",le="1048576"} 106
sizegate_batch_wire_bytes_bucket{topic="t",le="+Inf"} 106"#;
        let stated = r#"sizegate_unmeasured_max_bytes{pod="a",topic="t",gate="record"} 700000
sizegate_unmeasured_max_bytes{pod="b",topic="t",gate="record"} 400000
sizegate_records_total{topic="t",codec="lz4"} 106"#;
        for (more, bound) in [
            (stated, 700_000.0),
            (
                r#"sizegate_unmeasured_max_bytes{topic="t",gate="record"} +Inf"#,
                f64::INFINITY,
            ),
            (r#"sizegate_records_total{topic="t",codec="lz4"} 100"#, 0.0),
            (
                r#"sizegate_records_total{topic="t",codec="lz4"} 106"#,
                f64::INFINITY,
            ),
            (
                r#"sizegate_records_total{topic="t",codec="none"} 106"#,
                1_048_576.0,
            ),
        ] {
            let topics = read(&format!("{histograms}\n{more}\n")).unwrap();
            assert_eq!(topics["t"].unmeasured.record, bound, "{more}");
        }
    }

    #[test]
    fn a_malformed_sample_is_reported_with_its_line_number() {
        for line in [
            r#"sizegate_record_bytes_bucket{topic="orders",le="256"}"#,
            r#"sizegate_record_bytes_bucket{topic="orders",le="256" 3"#,
            r#"sizegate_record_bytes_bucket{topic="orders"} 3"#,
            r#"sizegate_record_bytes_bucket{le="256"} 3"#,
            r#"sizegate_record_bytes_bucket{topic="orders",le="256"} NaN"#,
            r#"sizegate_record_bytes_bucket{topic="orders",le="x"} 3"#,
            r#"sizegate_record_bytes_bucket{topic="ord"#,
            "sizegate_record_bytes_bucket",
        ] {
            let error = read(&format!("x 1\n{line}\n")).unwrap_err().to_string();
            assert!(
                error.starts_with("line 2: ") && error.contains(line),
                "{error}"
            );
        }
    }
}
