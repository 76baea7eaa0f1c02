//! Names and writes, at each scrape, the metrics by topic, by API and by codec, and what is asked of the running proxy.
//!
//! Invariant: what is not counted yet has no series, and a metric's name, help and labels stand in one place.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use sizegate_protocol::vocabulary::{Codec, FEW_BYTES, FEW_SECONDS, Gate, Histograms, Limit};

use crate::counters::{Counter, Snapshot, TimeHistogram};
use crate::kafka_names::{API_COUNT, api_name};
use crate::labels::Topics;
use crate::prometheus_text::{MetricFamily, MetricSpec};
use crate::topic::{CodecMetrics, OTHER, TopicMetrics};
use crate::unmeasured::UNBOUNDED;

/// How the sizes of a batch were found; the labels of `inspection_total`. The last stands for any other word.
const PROOFS: [&str; 6] = ["header", "bound", "walk", "decode", "sampled", "other"];

const PRODUCE_BATCHES: MetricSpec = (
    "produce_batches_total",
    "Record batches that producers sent, by what became of them: forwarded, refused, observed (forwarded although \
     enforcing would have refused them), offloaded (values put into the object store).",
    &["topic", "verdict"],
);
const VIOLATIONS: MetricSpec = (
    "violations_total",
    "Sizes above a limit, by gate, by where the limit comes from, and by what was done about it. One batch may break \
     several limits.",
    &["topic", "gate", "source", "action"],
);
const NEAR_LIMIT: MetricSpec = (
    "near_limit_total",
    "Sizes within a limit but above the share of it that near_limit in the configuration sets (0.8 by default).",
    &["topic", "gate"],
);
const LIMIT_BYTES: MetricSpec = (
    "limit_bytes",
    "The limit in force for a gate, in bytes, and where it comes from.",
    &["topic", "gate", "source"],
);
const BATCH_WIRE_BYTES: MetricSpec = (
    "batch_wire_bytes",
    "Bytes of each record batch as it travels, its 61-byte header included: what Kafka compares with max.message.bytes.",
    &["topic"],
);
const BATCH_UNCOMPRESSED_BYTES: MetricSpec = (
    "batch_uncompressed_bytes",
    "Bytes of each record batch after decompression (61 + records), where that is known exactly.",
    &["topic"],
);
const RECORD_BYTES: MetricSpec = (
    "record_bytes",
    "Encoded bytes of each record, of the batches whose records were walked.",
    &["topic"],
);
const ESTIMATE_BYTES: MetricSpec = (
    "estimate_bytes",
    "What a Java producer would compare with its max.request.size for each record, of the batches whose records were \
     walked.",
    &["topic"],
);
const LARGEST_BYTES: MetricSpec = (
    "largest_bytes",
    "The largest size since the start that went on to the broker, by the gate that compares it: batch, uncompressed, record, \
     estimate.",
    &["topic", "gate"],
);
const UNMEASURED_MAX_BYTES: MetricSpec = (
    "unmeasured_max_bytes",
    "Upper bound on the sizes that were forwarded but are missing from the histograms, by gate. +Inf: a compressed batch was \
     forwarded without being decompressed. Absent while every batch was measured.",
    &["topic", "gate"],
);
const BATCHES_BY_CODEC: MetricSpec = (
    "batches_by_codec_total",
    "Record batches by the compression they arrived with.",
    &["topic", "codec"],
);
const RECORDS: MetricSpec = (
    "records_total",
    "Records in the batches that producers sent, as the batches declare them.",
    &["topic", "codec"],
);
const WIRE_BYTES: MetricSpec = (
    "wire_bytes_total",
    "Bytes of record batches as they travel.",
    &["topic", "codec"],
);
const UNCOMPRESSED_BYTES: MetricSpec = (
    "uncompressed_bytes_total",
    "Bytes of record batches after decompression, where that is known exactly.",
    &["topic", "codec"],
);
const BROKER_REFUSALS: MetricSpec = (
    "broker_refusals_total",
    "Batches that passed every gate here and were refused by the broker, by Kafka's name of the error.",
    &["topic", "code"],
);
const REFUSAL_LOOPS: MetricSpec = (
    "refusal_loops_total",
    "Refused batches that a client kept sending unchanged; answered with INVALID_RECORD to end its loop.",
    &["topic"],
);
const LINGER_SUSPECTS: MetricSpec = (
    "linger_suspects_total",
    "Records that most likely waited in their producer for its whole linger.ms although they were larger than its \
     batch.size, so that nothing could join them (KAFKA-21068).",
    &["topic"],
);
const LINGER_SECONDS: MetricSpec = (
    "linger_seconds",
    "How long those records were kept by their producer: about its linger.ms.",
    &["topic"],
);
const FETCH_BATCH_BYTES: MetricSpec = (
    "fetch_batch_bytes",
    "Bytes of each record batch served to consumers, as it travels; of large responses without TLS on a sample, whose batches stand for those that were not looked at.",
    &["topic"],
);
const FETCH_OVERSIZED: MetricSpec = (
    "fetch_oversized_total",
    "Batches served to a consumer that were larger than its own max.partition.fetch.bytes or fetch.max.bytes. They \
     pass: Kafka serves the first batch whole, and it lands in the consumer's memory.",
    &["topic"],
);
const FETCH_STUCK: MetricSpec = (
    "fetch_stuck_total",
    "Times a consumer came back to a large batch that it had been served at least twice before: out of memory, a record \
     it cannot deserialise, a failing handler.",
    &["topic"],
);
const INSPECTION: MetricSpec = (
    "inspection_total",
    "Inspected batches, by the cheapest proof that decided (header, bound, walk, decode, sampled for metrics only) and \
     by codec.",
    &["proof", "codec"],
);
const INSPECTION_SECONDS: MetricSpec = (
    "inspection_seconds",
    "Time taken to measure one batch.",
    &["codec"],
);
const REQUEST_SECONDS: MetricSpec = (
    "request_seconds",
    "Time from a request's first byte to the last byte of its response, broker included.",
    &["api"],
);
const PROXY_SECONDS: MetricSpec = (
    "proxy_seconds",
    "The proxy's own part of a request: from its last byte read until it was judged and handed on.",
    &["api"],
);
const CONTROL_PLANE_UP: MetricSpec = (
    "control_plane_up",
    "1 while topics and limits can be read from the cluster, 0 while they cannot.",
    &[],
);
const READY: MetricSpec = (
    "ready",
    "1 while clients can be served as the configuration says (/readyz says why not), else 0.",
    &[],
);
const CERTIFICATE_EXPIRES: MetricSpec = (
    "certificate_expires_timestamp_seconds",
    "When the first certificate of a file in force ends, in seconds since 1970, by the key that names the file.",
    &["key"],
);
const LIMITS_AGE: MetricSpec = (
    "limits_age_seconds",
    "Time since topic and broker limits were last read from the cluster; absent until the first time.",
    &[],
);

const FAMILY_ALIGNED: MetricSpec = (
    "family_aligned",
    "1 where a retry or dead-letter topic, and what writes it, takes all that its main topic's own limits take, with headroom; else 0.",
    &["main", "member"],
);
const FAMILY_GAP_BYTES: MetricSpec = (
    "family_gap_bytes",
    "What a family member's own limits, or what writes it, lack to take all that its main topic's take, with headroom; 0: nothing.",
    &["main", "member"],
);

const BROKER_UNUSABLE: MetricSpec = (
    "broker_unusable",
    "1 for each broker that clients cannot be sent to, by why: outside_node_ids (listener.node_ports.node_ids), \
     own_address (the broker advertises an address of sizegate itself). Absent while all can be used.",
    &["node_id", "reason"],
);

/// What is not counted but known elsewhere, asked at each scrape: so it is never stale.
pub trait LiveState: Send + Sync {
    /// The cluster has the topic, as far as is known. The series of one that it has not end with the next scrape.
    fn has_topic(&self, topic: &str) -> bool;

    /// The limits in force on a topic, each with its source.
    fn limits(&self, topic: &str) -> Vec<Limit>;

    /// How the members of families fit: at most so many members, the configured ones first.
    fn families(&self, most: usize) -> Vec<FamilyFit>;

    /// Topics and limits could be read from the cluster the last time it was tried.
    fn is_control_plane_up(&self) -> bool;

    /// Time since topics and limits were read; `None` before the first time.
    fn limits_age(&self) -> Option<Duration>;

    /// Clients can be served as the configuration says.
    fn is_ready(&self) -> bool {
        self.is_control_plane_up()
    }

    /// Keys that name files of certificates, and when the first in each ends, in seconds since 1970.
    fn certificates(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    /// The brokers that clients cannot be sent to, and why, in a word of a fixed set.
    fn unusable_brokers(&self) -> Vec<(i32, &'static str)> {
        Vec::new()
    }
}

/// How a member fits its family.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FamilyFit {
    /// The main topic.
    pub main: Arc<str>,
    /// The retry or dead-letter topic.
    pub member: Arc<str>,
    /// Its own limits take what the main topic's own take, with headroom.
    pub is_aligned: bool,
    /// What they lack, in bytes; `None` where nothing limits the main topic.
    pub gap_bytes: Option<u64>,
}

/// A histogram by topic while its samples are gathered.
struct Shown {
    family: MetricFamily,
    /// The bounds that are shown; `None`: all.
    bounds: Option<&'static [f64]>,
    is_left_out: bool,
}

impl Shown {
    /// Starts a family that shows the bounds in `few` under `histograms: few`.
    fn new(spec: MetricSpec, histograms: Histograms, few: &'static [f64]) -> Self {
        Self {
            family: MetricFamily::histograms(spec),
            bounds: (histograms == Histograms::Few).then_some(few),
            is_left_out: histograms == Histograms::None,
        }
    }

    fn add(&mut self, topic: &TopicMetrics, snapshot: impl Fn(&TopicMetrics) -> Snapshot) {
        if self.is_left_out {
            return;
        }
        let is_shown = |bound: f64| self.bounds.is_none_or(|bounds| bounds.contains(&bound));
        self.family
            .histogram_in(&[topic.label()], &snapshot(topic), is_shown);
    }
}

/// What is counted by API and by codec, not by topic.
#[derive(Debug)]
pub(super) struct ProcessCounters {
    pub apis: [ApiTimes; API_COUNT],
    /// Keys beyond the table.
    pub other_apis: ApiTimes,
    inspections: [[Counter; Codec::ALL.len()]; PROOFS.len()],
    pub inspection_seconds: [TimeHistogram; Codec::ALL.len()],
}

/// What is counted for one API key.
#[derive(Debug, Default)]
pub(super) struct ApiTimes {
    pub request: TimeHistogram,
    pub proxy: TimeHistogram,
}

impl ProcessCounters {
    pub(super) fn new() -> Self {
        Self {
            apis: std::array::from_fn(|_| ApiTimes::default()),
            other_apis: ApiTimes::default(),
            inspections: Default::default(),
            inspection_seconds: Default::default(),
        }
    }

    /// API keys beyond the table share one entry.
    pub(super) fn api(&self, api_key: i16) -> &ApiTimes {
        let index = usize::try_from(api_key).ok();
        let api = index.and_then(|index| self.apis.get(index));
        api.unwrap_or(&self.other_apis)
    }

    pub(super) fn inspection(&self, proof: &str, codec: Codec) -> &Counter {
        let [header, bound, walk, decode, sampled, other] = &self.inspections;
        codec.of_each(match proof {
            "header" => header,
            "bound" => bound,
            "walk" => walk,
            "decode" => decode,
            "sampled" => sampled,
            _ => other,
        })
    }
}

/// One scrape: what it reads.
pub(super) struct Scrape {
    pub topics: Arc<Topics>,
    pub process: Arc<ProcessCounters>,
    /// Weak: whoever knows most likely holds the metrics.
    pub known: Arc<OnceLock<Weak<dyn LiveState>>>,
}

impl Scrape {
    /// Appends every metric that has a sample.
    pub(super) fn write(&self, text: &mut String, histograms: Histograms) {
        let known = self.known.get().and_then(Weak::upgrade);
        let mut topics = self.topics.exported();
        if let Some(known) = &known {
            topics.retain(|topic| {
                let exists = topic.label() == OTHER || known.has_topic(topic.label());
                if !exists {
                    self.topics.forget(topic.label());
                }
                exists
            });
        }
        let mut metrics = topic_counts(&topics);
        // Records are counted after their sizes and read before them. `suggest` compares the two counts.
        metrics.extend(topic_codecs(&topics));
        metrics.extend(topic_sizes(&topics, histograms));
        metrics.extend(observed(&topics, histograms));
        metrics.extend(process(&self.process));
        if let Some(known) = known {
            metrics.extend(known_elsewhere(&*known, &topics));
            metrics.extend(fits(&*known, self.topics.bound()));
        }
        for metric in metrics {
            metric.write(text);
        }
    }
}

fn topic_counts(topics: &[Arc<TopicMetrics>]) -> Vec<MetricFamily> {
    let mut batches = MetricFamily::counters(PRODUCE_BATCHES);
    let mut violations = MetricFamily::counters(VIOLATIONS);
    let mut near_limit = MetricFamily::counters(NEAR_LIMIT);
    let mut broker_refusals = MetricFamily::counters(BROKER_REFUSALS);
    let mut loops = MetricFamily::counters(REFUSAL_LOOPS);
    for topic in topics {
        let name = topic.label();
        // From zero: the first refusal shall be an increase, not a new series.
        batches.counter(&[name, "forwarded"], topic.forwarded.get());
        batches.counter(&[name, "refused"], topic.refused.get());
        batches.counter_if_used(&[name, "observed"], topic.observed.get());
        batches.counter_if_used(&[name, "offloaded"], topic.offloaded.get());
        loops.counter_if_used(&[name], topic.loops.get());
        for &gate in Gate::ALL {
            near_limit.counter_if_used(&[name, gate.label()], topic.near_limit_count(gate));
        }
        let rare = topic.rare_now();
        for ((gate, source, action), count) in rare.violations {
            violations.counter(&[name, gate.label(), source.label(), action.label()], count);
        }
        for (code, count) in rare.broker_refusals {
            broker_refusals.counter(&[name, code], count);
        }
    }
    [batches, violations, near_limit, broker_refusals, loops].into()
}

fn topic_sizes(topics: &[Arc<TopicMetrics>], histograms: Histograms) -> Vec<MetricFamily> {
    let mut wire = Shown::new(BATCH_WIRE_BYTES, histograms, &FEW_BYTES);
    let mut uncompressed = Shown::new(BATCH_UNCOMPRESSED_BYTES, histograms, &FEW_BYTES);
    let mut record = Shown::new(RECORD_BYTES, histograms, &FEW_BYTES);
    let mut estimate = Shown::new(ESTIMATE_BYTES, histograms, &FEW_BYTES);
    let mut largest = MetricFamily::gauges(LARGEST_BYTES);
    for topic in topics {
        wire.add(topic, |topic| topic.wire_bytes.snapshot());
        uncompressed.add(topic, |topic| topic.uncompressed_bytes.snapshot());
        record.add(topic, |topic| topic.record_bytes.snapshot());
        estimate.add(topic, |topic| topic.estimate_bytes.snapshot());
        let sizes = topic.largest_sizes();
        for (gate, bytes) in [
            (Gate::Batch, sizes.batch_bytes),
            (Gate::Uncompressed, sizes.uncompressed_bytes),
            (Gate::Record, sizes.record_bytes),
            (Gate::Estimate, sizes.estimate_bytes),
        ] {
            if let Some(bytes) = bytes {
                largest.gauge(&[topic.label(), gate.label()], bytes as f64);
            }
        }
    }
    [
        wire.family,
        uncompressed.family,
        record.family,
        estimate.family,
        largest,
        unmeasured(topics),
    ]
    .into()
}

fn unmeasured(topics: &[Arc<TopicMetrics>]) -> MetricFamily {
    let mut family = MetricFamily::gauges(UNMEASURED_MAX_BYTES);
    for topic in topics {
        let bounds = topic.unmeasured_bounds();
        for (gate, bytes) in [
            (Gate::Batch, bounds.max_batch),
            (Gate::Uncompressed, bounds.max_uncompressed),
            (Gate::Record, bounds.max_record),
        ] {
            let labels = &[topic.label(), gate.label()];
            match bytes {
                0 => {}
                UNBOUNDED => family.gauge(labels, f64::INFINITY),
                _ => family.gauge(labels, bytes as f64),
            }
        }
    }
    family
}

fn topic_codecs(topics: &[Arc<TopicMetrics>]) -> [MetricFamily; 4] {
    let by_codec = |spec, count: fn(&CodecMetrics) -> &Counter| {
        let mut family = MetricFamily::counters(spec);
        for topic in topics {
            for &codec in Codec::ALL {
                let value = count(topic.codec(codec)).get();
                family.counter_if_used(&[topic.label(), codec.label()], value);
            }
        }
        family
    };
    [
        by_codec(BATCHES_BY_CODEC, |codec| &codec.batches),
        by_codec(RECORDS, |codec| &codec.records),
        by_codec(WIRE_BYTES, |codec| &codec.wire_bytes),
        by_codec(UNCOMPRESSED_BYTES, |codec| &codec.uncompressed_bytes),
    ]
}

/// What the gates that only observe have seen.
fn observed(topics: &[Arc<TopicMetrics>], histograms: Histograms) -> Vec<MetricFamily> {
    let mut linger_suspects = MetricFamily::counters(LINGER_SUSPECTS);
    let mut linger_seconds = Shown::new(LINGER_SECONDS, histograms, &FEW_SECONDS);
    let mut fetched = Shown::new(FETCH_BATCH_BYTES, histograms, &FEW_BYTES);
    let mut oversized = MetricFamily::counters(FETCH_OVERSIZED);
    let mut stuck = MetricFamily::counters(FETCH_STUCK);
    for topic in topics {
        let name = &[topic.label()];
        linger_suspects.counter_if_used(name, topic.linger_suspects.get());
        linger_seconds.add(topic, |topic| topic.linger_seconds.snapshot());
        fetched.add(topic, |topic| topic.fetch_batch_bytes.snapshot());
        oversized.counter_if_used(name, topic.fetch_oversized.get());
        stuck.counter_if_used(name, topic.fetch_stuck.get());
    }
    [
        linger_suspects,
        linger_seconds.family,
        fetched.family,
        oversized,
        stuck,
    ]
    .into()
}

fn process(counters: &ProcessCounters) -> Vec<MetricFamily> {
    let mut inspection = MetricFamily::counters(INSPECTION);
    let mut inspection_seconds = MetricFamily::histograms(INSPECTION_SECONDS);
    for &codec in Codec::ALL {
        for proof in PROOFS {
            let count = counters.inspection(proof, codec).get();
            inspection.counter_if_used(&[proof, codec.label()], count);
        }
        let seconds = codec.of_each(&counters.inspection_seconds);
        inspection_seconds.histogram(&[codec.label()], &seconds.snapshot());
    }
    let mut request = MetricFamily::histograms(REQUEST_SECONDS);
    let mut proxy = MetricFamily::histograms(PROXY_SECONDS);
    for (api_key, api) in (0i16..).zip(counters.apis.iter().chain([&counters.other_apis])) {
        let name = &[api_name(api_key)];
        request.histogram(name, &api.request.snapshot());
        proxy.histogram(name, &api.proxy.snapshot());
    }
    [inspection, inspection_seconds, request, proxy].into()
}

fn known_elsewhere(known: &dyn LiveState, topics: &[Arc<TopicMetrics>]) -> Vec<MetricFamily> {
    let mut unusable = MetricFamily::gauges(BROKER_UNUSABLE);
    for (node_id, reason) in known.unusable_brokers() {
        unusable.gauge(&[&node_id.to_string(), reason], 1.0);
    }
    let mut limits = MetricFamily::gauges(LIMIT_BYTES);
    // Many topics share `_other`: a limit of one of them would be a lie about the rest.
    for topic in topics.iter().filter(|topic| topic.label() != OTHER) {
        // A ratio is not bytes.
        for limit in known
            .limits(topic.label())
            .iter()
            .filter(|limit| limit.gate != Gate::Ratio)
        {
            let labels = &[topic.label(), limit.gate.label(), limit.source.label()];
            limits.gauge(labels, limit.value as f64);
        }
    }
    let mut up = MetricFamily::gauges(CONTROL_PLANE_UP);
    up.gauge(&[], f64::from(known.is_control_plane_up()));
    let mut age = MetricFamily::gauges(LIMITS_AGE);
    if let Some(since) = known.limits_age() {
        age.gauge(&[], since.as_secs_f64());
    }
    let mut ready = MetricFamily::gauges(READY);
    ready.gauge(&[], f64::from(known.is_ready()));
    let mut certificates = MetricFamily::gauges(CERTIFICATE_EXPIRES);
    for (key, seconds) in known.certificates() {
        certificates.gauge(&[key], seconds as f64);
    }
    [limits, up, ready, age, unusable, certificates].into()
}

/// Of at most so many members: anybody who may create topics can make families.
fn fits(known: &dyn LiveState, most: usize) -> [MetricFamily; 2] {
    let mut aligned = MetricFamily::gauges(FAMILY_ALIGNED);
    let mut gap = MetricFamily::gauges(FAMILY_GAP_BYTES);
    for fit in known.families(most) {
        let labels: &[&str] = &[&fit.main, &fit.member];
        aligned.gauge(labels, f64::from(u8::from(fit.is_aligned)));
        if let Some(bytes) = fit.gap_bytes {
            gap.gauge(labels, bytes as f64);
        }
    }
    [aligned, gap]
}
