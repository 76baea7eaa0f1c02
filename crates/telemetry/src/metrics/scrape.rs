//! Writes the metrics by topic, API and codec at each scrape, together with the gauges read from
//! [`LiveState`].
//!
//! Invariant: a series appears only once it has counted something, except for the `forwarded` and
//! `refused` batches and the dropped log lines.

use std::sync::{Arc, OnceLock, Weak};

use sizegate_protocol::vocabulary::{Codec, FEW_BYTES, FEW_SECONDS, Gate, Histograms, LIMITS};

use super::live_state::{FamilyAlignment, LiveSnapshot, LiveState};
use super::process::{PROOFS, ProcessCounters};
use super::specs;
use crate::counters::{Counter, Snapshot};
use crate::kafka_names::api_name;
use crate::labels::TopicLabels;
use crate::prometheus_text::{MetricFamily, MetricSpec};
use crate::topic::{OTHER, TopicMetrics};
use crate::unmeasured::UNBOUNDED;

/// A per-topic histogram family under construction, filtered by `telemetry.histograms`.
struct TopicHistogram {
    family: MetricFamily,
    /// The bucket bounds to export; `None` exports all.
    bounds: Option<&'static [f64]>,
    is_disabled: bool,
}

impl TopicHistogram {
    /// Starts a family that shows the bounds in `few` under `histograms: few`.
    fn new(spec: MetricSpec, histograms: Histograms, few: &'static [f64]) -> Self {
        Self {
            family: MetricFamily::histograms(spec),
            bounds: (histograms == Histograms::Few).then_some(few),
            is_disabled: histograms == Histograms::None,
        }
    }

    fn add(&mut self, topic: &TopicMetrics, snapshot: impl Fn(&TopicMetrics) -> Snapshot) {
        if self.is_disabled {
            return;
        }
        let is_shown = |bound: f64| self.bounds.is_none_or(|bounds| bounds.contains(&bound));
        self.family
            .histogram_in(&[topic.label()], &snapshot(topic), is_shown);
    }
}

/// The inputs of one scrape.
pub(super) struct Scrape {
    pub topics: Arc<TopicLabels>,
    pub process: Arc<ProcessCounters>,
    /// A weak reference, because the implementor usually owns the metrics.
    pub live_state: Arc<OnceLock<Weak<dyn LiveState>>>,
}

impl Scrape {
    /// Appends every metric that has a sample.
    pub(super) fn write(&self, text: &mut String, histograms: Histograms) {
        let live_state = self.live_state.get().and_then(Weak::upgrade);
        let mut topics = self.topics.exported();
        if let Some(live_state) = &live_state {
            topics.retain(|topic| {
                let exists = topic.label() == OTHER || live_state.has_topic(topic.label());
                if !exists {
                    self.topics.forget(topic.label());
                }
                exists
            });
        }
        let mut metrics = topic_counts(&topics);
        // Records are counted after their sizes and read before them. `suggest` compares the two
        // counts.
        metrics.extend(topic_codecs(&topics));
        metrics.extend(topic_sizes(&topics, histograms));
        metrics.extend(observed(&topics, histograms));
        metrics.extend(process(&self.process));
        let mut dropped_lines = MetricFamily::counters(specs::LOG_LINES_DROPPED);
        dropped_lines.counter(&[], crate::log::dropped_lines());
        metrics.push(dropped_lines);
        if let Some(live_state) = live_state {
            let snapshot = live_state.snapshot(self.topics.max_labels());
            metrics.extend(policy_gauges(&*live_state, &topics));
            metrics.extend(live_gauges(&snapshot));
            metrics.extend(family_gauges(&snapshot.families));
        }
        for metric in metrics {
            metric.write(text);
        }
    }
}

fn topic_counts(topics: &[Arc<TopicMetrics>]) -> Vec<MetricFamily> {
    let mut batches = MetricFamily::counters(specs::PRODUCE_BATCHES);
    let mut violations = MetricFamily::counters(specs::VIOLATIONS);
    let mut near_limit = MetricFamily::counters(specs::NEAR_LIMIT);
    let mut broker_refusals = MetricFamily::counters(specs::BROKER_REFUSALS);
    let mut loops = MetricFamily::counters(specs::REFUSAL_LOOPS);
    let mut refused_records = MetricFamily::counters(specs::REFUSED_RECORDS);
    let mut collateral = MetricFamily::counters(specs::COLLATERAL_RECORDS);
    let mut diverted = MetricFamily::counters(specs::DIVERTED_RECORDS);
    let mut dead_letters = MetricFamily::counters(specs::DEAD_LETTERS_REFUSED);
    for topic in topics {
        let name = topic.label();
        // Export these from zero, so that the first refusal is an increase rather than a new
        // series.
        batches.counter(&[name, "forwarded"], topic.forwarded.get());
        batches.counter(&[name, "refused"], topic.refused.get());
        batches.counter_if_used(&[name, "observed"], topic.observed.get());
        batches.counter_if_used(&[name, "exempt"], topic.exempt.get());
        batches.counter_if_used(&[name, "offloaded"], topic.offloaded.get());
        batches.counter_if_used(&[name, "diverted"], topic.diverted.get());
        diverted.counter_if_used(&[name], topic.diverted_records.get());
        dead_letters.counter_if_used(&[name, "sizegate"], topic.dead_letters_refused.get());
        dead_letters.counter_if_used(
            &[name, "broker"],
            topic.dead_letters_refused_by_broker.get(),
        );
        loops.counter_if_used(&[name], topic.loops.get());
        for &gate in Gate::ALL {
            near_limit.counter_if_used(&[name, gate.label()], topic.near_limit_count(gate));
        }
        let errors = topic.error_counts();
        for ((gate, source, action), count) in errors.violations {
            violations.counter(&[name, gate.label(), source.label(), action.label()], count);
        }
        for (action, (records, collateral_records)) in errors.refused_records {
            refused_records.counter(&[name, action.label()], records);
            collateral.counter(&[name, action.label()], collateral_records);
        }
        for (code, count) in errors.broker_refusals {
            broker_refusals.counter(&[name, code], count);
        }
    }
    [
        batches,
        violations,
        near_limit,
        broker_refusals,
        loops,
        refused_records,
        collateral,
        diverted,
        dead_letters,
    ]
    .into()
}

fn topic_sizes(topics: &[Arc<TopicMetrics>], histograms: Histograms) -> Vec<MetricFamily> {
    let mut wire = TopicHistogram::new(specs::BATCH_WIRE_BYTES, histograms, &FEW_BYTES);
    let mut uncompressed =
        TopicHistogram::new(specs::BATCH_UNCOMPRESSED_BYTES, histograms, &FEW_BYTES);
    let mut record = TopicHistogram::new(specs::RECORD_BYTES, histograms, &FEW_BYTES);
    let mut estimate = TopicHistogram::new(specs::ESTIMATE_BYTES, histograms, &FEW_BYTES);
    let mut largest = MetricFamily::gauges(specs::LARGEST_BYTES);
    for topic in topics {
        wire.add(topic, |topic| topic.wire_bytes.snapshot());
        uncompressed.add(topic, |topic| topic.uncompressed_bytes.snapshot());
        record.add(topic, |topic| topic.record_bytes.snapshot());
        estimate.add(topic, |topic| topic.estimate_bytes.snapshot());
        for gate in [
            Gate::Batch,
            Gate::Uncompressed,
            Gate::Record,
            Gate::Estimate,
        ] {
            if let Some(bytes) = topic.largest_bytes(gate) {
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
    let mut family = MetricFamily::gauges(specs::UNMEASURED_MAX_BYTES);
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

fn topic_codecs(topics: &[Arc<TopicMetrics>]) -> [MetricFamily; 5] {
    let by_codec = |spec, count: fn(&TopicMetrics, Codec) -> &Counter| {
        let mut family = MetricFamily::counters(spec);
        for topic in topics {
            for &codec in Codec::ALL {
                let value = count(topic, codec).get();
                family.counter_if_used(&[topic.label(), codec.label()], value);
            }
        }
        family
    };
    [
        by_codec(specs::BATCHES_BY_CODEC, |topic, codec| {
            &topic.codec(codec).batches
        }),
        by_codec(specs::RECORDS, |topic, codec| &topic.codec(codec).records),
        by_codec(specs::WIRE_BYTES, |topic, codec| {
            &topic.codec(codec).wire_bytes
        }),
        by_codec(specs::UNCOMPRESSED_BYTES, |topic, codec| {
            &topic.codec(codec).uncompressed_bytes
        }),
        by_codec(
            specs::MEASURED_WIRE_BYTES,
            TopicMetrics::measured_wire_bytes,
        ),
    ]
}

/// Collects the metrics of the gates that only observe.
fn observed(topics: &[Arc<TopicMetrics>], histograms: Histograms) -> Vec<MetricFamily> {
    let mut linger_suspects = MetricFamily::counters(specs::LINGER_SUSPECTS);
    let mut linger_seconds = TopicHistogram::new(specs::LINGER_SECONDS, histograms, &FEW_SECONDS);
    let mut fetched = TopicHistogram::new(specs::FETCH_BATCH_BYTES, histograms, &FEW_BYTES);
    let mut oversized = MetricFamily::counters(specs::FETCH_OVERSIZED);
    let mut stuck = MetricFamily::counters(specs::FETCH_STUCK);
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
    let mut inspection = MetricFamily::counters(specs::INSPECTION);
    let mut inspection_seconds = MetricFamily::histograms(specs::INSPECTION_SECONDS);
    for &codec in Codec::ALL {
        for proof in PROOFS {
            let count = counters.inspection(proof, codec).get();
            inspection.counter_if_used(&[proof, codec.label()], count);
        }
        let seconds = codec.select(&counters.inspection_seconds);
        inspection_seconds.histogram(&[codec.label()], &seconds.snapshot());
    }
    let mut request = MetricFamily::histograms(specs::REQUEST_SECONDS);
    let mut proxy = MetricFamily::histograms(specs::PROXY_SECONDS);
    for (api_key, api) in (0i16..).zip(counters.apis.iter().chain([&counters.other_apis])) {
        let name = &[api_name(api_key)];
        request.histogram(name, &api.request.snapshot());
        proxy.histogram(name, &api.proxy.snapshot());
    }
    [inspection, inspection_seconds, request, proxy].into()
}

fn policy_gauges(live_state: &dyn LiveState, topics: &[Arc<TopicMetrics>]) -> [MetricFamily; 2] {
    let mut limits = MetricFamily::gauges(specs::LIMIT_BYTES);
    let mut rules = MetricFamily::gauges(specs::TOPIC_RULE_INFO);
    // Many topics share `_other`, so no single limit or rule applies to it.
    for topic in topics.iter().filter(|topic| topic.label() != OTHER) {
        let rule = live_state.rule(topic.label());
        rules.gauge(&[topic.label(), rule.as_deref().unwrap_or(LIMITS)], 1.0);
        // A ratio is not a size in bytes.
        for limit in live_state
            .limits(topic.label())
            .iter()
            .filter(|limit| limit.gate != Gate::Ratio)
        {
            let labels = &[topic.label(), limit.gate.label(), limit.source.label()];
            limits.gauge(labels, limit.value as f64);
        }
    }
    [limits, rules]
}

fn live_gauges(state: &LiveSnapshot) -> [MetricFamily; 8] {
    let mut unusable = MetricFamily::gauges(specs::BROKER_UNUSABLE);
    for (broker, reason) in &state.unusable_brokers {
        unusable.gauge(&[broker, reason], 1.0);
    }
    let mut conflicts = MetricFamily::gauges(specs::BROKER_PORT_CONFLICTS);
    if let Some(brokers) = state.broker_port_conflicts {
        conflicts.gauge(&[], brokers as f64);
    }
    let mut slots = MetricFamily::gauges(specs::WIDE_SLOTS_IN_USE);
    if let Some(count) = state.wide_slots_in_use {
        slots.gauge(&[], count as f64);
    }
    let mut up = MetricFamily::gauges(specs::CONTROL_PLANE_UP);
    up.gauge(&[], f64::from(state.is_control_plane_up));
    let mut disabled = MetricFamily::gauges(specs::CONTROL_PLANE_DISABLED);
    disabled.gauge(&[], f64::from(state.is_control_plane_disabled));
    let mut age = MetricFamily::gauges(specs::LIMITS_AGE);
    if let Some(since) = state.limits_age {
        age.gauge(&[], since.as_secs_f64());
    }
    let mut ready = MetricFamily::gauges(specs::READY);
    ready.gauge(&[], f64::from(state.is_ready));
    let mut certificates = MetricFamily::gauges(specs::CERTIFICATE_EXPIRES);
    for &(key, seconds) in &state.certificates {
        certificates.gauge(&[key], seconds as f64);
    }
    [
        up,
        disabled,
        ready,
        age,
        unusable,
        conflicts,
        slots,
        certificates,
    ]
}

fn family_gauges(families: &[FamilyAlignment]) -> [MetricFamily; 3] {
    let mut detected = MetricFamily::gauges(specs::FAMILY_DETECTED);
    let mut aligned = MetricFamily::gauges(specs::FAMILY_ALIGNED);
    let mut gap = MetricFamily::gauges(specs::FAMILY_GAP_BYTES);
    for fit in families {
        let labels: &[&str] = &[&fit.main, &fit.member];
        aligned.gauge(labels, f64::from(u8::from(fit.is_aligned)));
        if fit.is_detected {
            detected.gauge(labels, 1.0);
        }
        if let Some(bytes) = fit.gap_bytes {
            gap.gauge(labels, bytes as f64);
        }
    }
    [aligned, detected, gap]
}
