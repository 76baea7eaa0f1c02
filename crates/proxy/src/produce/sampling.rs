//! Samples batches for the size histograms. A batch that is decoded for its verdict is sampled by
//! that decode or not at all.
//!
//! The ordinary sample takes about one part in [`TIME_DIVISOR`] of a worker's time. Batches are
//! skipped evenly over time, not by size, except for those that could be streamed. At most one in
//! [`STREAMED_SAMPLE_INTERVAL`] of these is buffered to be sampled, and buffering it counts as
//! sampling time.
//!
//! Such a sample misses rare large records, so [`try_charge_extra_sample`] adds the batches that
//! may hold one, within two small allowances per worker. `telemetry/unmeasured.rs` bounds the sizes
//! in all remaining batches.
//!
//! Invariant: a sample never changes a verdict or an error code. Only with `decode: always` does it
//! leave the worker.
//!
//! An extra sample is chosen from the batch headers, and charged before its request is buffered. On
//! the decoder threads, requests would wait for their samples, and a busy topic would hide the
//! sizes of a quiet one.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use sizegate_config::Decode;
use sizegate_policy::Size;
use sizegate_protocol::count::Count as _;
use sizegate_protocol::inspect::{ContentLimits, InspectOptions, inspect};
use sizegate_protocol::vocabulary::Codec;
use sizegate_telemetry::Metrics;

use crate::clock;
use crate::cpu::{MAX_INLINE_BYTES, expected_batch_bytes, with_scratch};
use crate::memory::budget::Budget;
use crate::produce::inspect::Sample;
use crate::produce::state::Measured;

/// Sampling may take a worker's time divided by this.
const TIME_DIVISOR: u32 = 200;
/// Time is accounted in windows of this length, so that an idle period does not save up for a busy
/// one.
const WINDOW: Duration = Duration::from_secs(1);
/// The maximum number of samples per window. More would not improve a histogram.
const MAX_SAMPLES: u32 = 1000;
/// The maximum sampling time per window.
const MAX_SAMPLING_TIME: Duration = match WINDOW.checked_div(TIME_DIVISOR) {
    Some(share) => share,
    None => WINDOW,
};

/// One in this many requests that could be streamed is buffered and may be sampled.
const STREAMED_SAMPLE_INTERVAL: u32 = 32;
/// The position of the first buffered request. It is not zero, which would delay a client that
/// sends only one request.
const FIRST_BUFFERED: u32 = 8;
/// The extra cost of buffering a request compared with splicing it: its bytes are copied twice.
const BUFFERING_NS_PER_KIB: u64 = 300;

/// The extra cost of sampling one record during a decode that happens anyway.
const RECORD_SAMPLING_TIME: Duration = Duration::from_nanos(20);

/// The number of extra samples that each allowance can save up. It earns one per [`WINDOW`].
const MAX_EXTRA_SAMPLES: u32 = 16;
/// Smaller batches get no extra sample. This is Java's default `batch.size`, below which no record
/// limit is suggested.
const EXTRA_SAMPLE_FROM_BYTES: u64 = 16 * 1024;
/// The bytes that an extra sample may decompress: twice the default `max.request.size` of
/// producers.
const EXTRA_SAMPLE_DECODED_BYTES: u64 = 2 * 1024 * 1024;
/// A batch is unusual if its wire size per record is more than this many times its topic's average.
/// The factor leaves room for ordinary records, which compress worse in a small batch than in a
/// full one.
const UNUSUAL_FACTOR: u64 = 4;
/// The part of the allowance for unusual batches that only a topic's largest batch so far may use.
/// Otherwise, frequent records of medium size would hide the rare large ones.
const RESERVED_SAMPLES: u32 = 4;

thread_local! {
    /// The extra samples of any batch that may hold its topic's largest record. A busy worker uses
    /// them up.
    static EXTRA: RefCell<Allowance> = RefCell::new(Allowance::new(clock::now()));
    /// The extra samples of such batches that are also unusual for their topic.
    static UNUSUAL: RefCell<Allowance> = RefCell::new(Allowance::new(clock::now()));
    static SAMPLER: RefCell<Sampler> = RefCell::new(Sampler::new());
    static STREAMED_COUNT: Cell<u32> = const { Cell::new(0) };
}

/// The checksum of the batch for whose extra sample a connection buffers its request. That sample
/// is already charged.
#[derive(Debug, Default)]
pub(super) struct ChosenBatch(Cell<Option<u32>>);

impl ChosenBatch {
    /// Returns whether this is the chosen batch, and clears the choice if so.
    fn take(&self, measured: &Measured) -> bool {
        self.0.get() == Some(measured.header.crc) && self.0.take().is_some()
    }
}

/// Charges a sample for a request that could be streamed, if one is due. Returns whether to buffer
/// the request for that sample.
pub(super) fn try_reserve_sample<'a>(
    decode: Decode,
    request_bytes: u32,
    mut batches: impl Iterator<Item = &'a Measured>,
    chosen: &ChosenBatch,
    budget: &Budget,
    now: Instant,
) -> bool {
    match decode {
        Decode::Always => true,
        Decode::Never => false,
        Decode::WhenNeeded => {
            let nth = STREAMED_COUNT.replace(STREAMED_COUNT.get().wrapping_add(1));
            let is_sampled = nth % STREAMED_SAMPLE_INTERVAL == FIRST_BUFFERED
                && SAMPLER
                    .with_borrow_mut(|sampler| sampler.try_charge_buffering(request_bytes, now));
            let batch = batches.find(|measured| try_charge_extra_sample(measured, now));
            chosen.0.set(batch.map(|measured| measured.header.crc));
            // The budget takes a lock, so it is asked last.
            (is_sampled || batch.is_some()) && budget.can_spare(request_bytes as usize)
        }
    }
}

/// Returns whether a batch must be measured, but takes too long for the connection's worker.
#[inline]
pub(super) fn needs_background(decode: Decode, measured: &Measured, batch: &[u8]) -> bool {
    decode == Decode::Always
        && measured.header.magic == 2
        && measured.facts.codec != Some(Codec::None)
        && !was_decoded(measured)
        && expected_batch_bytes(batch) > MAX_INLINE_BYTES
}

/// Charges an allowance if a batch's header qualifies it for an extra sample, and returns whether
/// it did. Charging before the batch is buffered keeps one token from admitting every concurrent
/// upload.
fn try_charge_extra_sample(measured: &Measured, now: Instant) -> bool {
    if !may_hide_largest_record(measured) {
        return false;
    }
    if EXTRA.with_borrow_mut(|extra| extra.take(0, now)) {
        return true;
    }
    let largest_bytes = measured.topic.metrics.wire_bytes.largest();
    let is_largest = largest_bytes.is_none_or(|bytes| bytes < measured.facts.wire_bytes);
    let reserved = if is_largest { 0 } else { RESERVED_SAMPLES };
    (is_largest || has_unusual_average(measured))
        && UNUSUAL.with_borrow_mut(|unusual| unusual.take(reserved, now))
}

/// Returns whether a batch's wire size per record is far above the average of its topic and codec.
fn has_unusual_average(Measured { topic, facts, .. }: &Measured) -> bool {
    let totals = facts.codec.map(|codec| topic.metrics.codec(codec));
    let usual_bytes = totals.and_then(|it| it.wire_bytes.get().checked_div(it.records.get()));
    let records = u64::from(facts.records.unsigned_abs());
    usual_bytes
        .is_none_or(|bytes| facts.wire_bytes / UNUSUAL_FACTOR > bytes.saturating_mul(records))
}

/// Returns whether only opening the batch can tell if it holds the topic's largest record so far.
fn may_hide_largest_record(measured: &Measured) -> bool {
    let facts = &measured.facts;
    if facts.wire_bytes < EXTRA_SAMPLE_FROM_BYTES || facts.largest.is_some() {
        return false;
    }
    let largest = measured.topic.metrics.record_bytes.largest().unwrap_or(0);
    facts.codec != Some(Codec::None) || (facts.records > 1 && facts.wire_bytes > largest)
}

/// A token bucket of extra samples.
struct Allowance {
    left: u32,
    refilled_at: Instant,
}

impl Allowance {
    const fn new(now: Instant) -> Self {
        Self {
            left: MAX_EXTRA_SAMPLES,
            refilled_at: now,
        }
    }

    /// Takes a token if more than `reserved` are left.
    fn take(&mut self, reserved: u32, now: Instant) -> bool {
        let elapsed = now.saturating_duration_since(self.refilled_at);
        let windows = elapsed.as_millis().checked_div(WINDOW.as_millis());
        let earned = u32::try_from(windows.unwrap_or(0)).unwrap_or(u32::MAX);
        if earned > 0 {
            self.left = self.left.saturating_add(earned).min(MAX_EXTRA_SAMPLES);
            self.refilled_at = now;
        }
        let is_granted = self.left > reserved;
        self.left.decrease_by(is_granted.into());
        is_granted
    }
}

/// The sampling time and count of the current window.
struct Sampler {
    since: Instant,
    spent: Duration,
    samples: u32,
}

impl Sampler {
    fn new() -> Self {
        Self {
            since: clock::now(),
            spent: Duration::ZERO,
            samples: 0,
        }
    }

    fn may_sample(&mut self, now: Instant) -> bool {
        if now.saturating_duration_since(self.since) > WINDOW {
            *self = Self {
                since: now,
                spent: Duration::ZERO,
                samples: 0,
            };
        }
        self.spent < MAX_SAMPLING_TIME && self.samples < MAX_SAMPLES
    }

    /// Like [`Sampler::may_sample`], and charges the cost of buffering the request.
    fn try_charge_buffering(&mut self, request_bytes: u32, now: Instant) -> bool {
        let is_granted = self.may_sample(now);
        if is_granted {
            let kib = u64::from(request_bytes >> 10);
            let cost = Duration::from_nanos(kib.saturating_mul(BUFFERING_NS_PER_KIB));
            self.spent = self.spent.saturating_add(cost);
        }
        is_granted
    }
}

/// Returns whether a decode for a verdict should also collect the sizes of the records.
pub(super) fn wants_sample(decode: Decode) -> bool {
    match decode {
        Decode::Always => true,
        Decode::WhenNeeded => SAMPLER.with_borrow_mut(|sampler| sampler.may_sample(clock::now())),
        Decode::Never => false,
    }
}

/// Measures the records of a forwarded batch: always, never, or as often as the time budget allows.
pub(super) fn sample(
    measured: &mut Measured,
    batch: &[u8],
    decode: Decode,
    chosen: &ChosenBatch,
    metrics: &Metrics,
    now: Instant,
) {
    if let Some(sample) = &measured.sample {
        let cost = RECORD_SAMPLING_TIME.saturating_mul(sample.sizes.record_bytes.count());
        account(measured.facts.codec, cost, sample.elapsed, metrics);
        if let Some(Size::Exact(bytes)) = measured.facts.uncompressed {
            measured.uncompressed_bytes = Some(bytes);
        }
        return;
    }
    if was_decoded(measured)
        || measured.header.magic != 2
        || (batch.len() as u64) < measured.facts.wire_bytes
    {
        return;
    }
    let max_bytes = match decode {
        // A larger batch has been sampled in the background.
        Decode::Always => EXTRA_SAMPLE_DECODED_BYTES,
        Decode::WhenNeeded if chosen.take(measured) || try_charge_extra_sample(measured, now) => {
            EXTRA_SAMPLE_DECODED_BYTES
        }
        Decode::WhenNeeded if SAMPLER.with_borrow_mut(|sampler| sampler.may_sample(now)) => {
            MAX_INLINE_BYTES
        }
        Decode::WhenNeeded | Decode::Never => return,
    };
    let started = clock::now();
    let inspection = with_scratch(|scratch| {
        let effort = InspectOptions::MEASURES.decode_at_most(max_bytes);
        let inspection = inspect(
            &measured.header,
            batch,
            &ContentLimits::NONE,
            effort,
            scratch,
        );
        if inspection.records.is_some() {
            measured.sample = Some(Sample::new(scratch, started));
        }
        inspection
    });
    let elapsed = clock::since(started);
    account(measured.facts.codec, elapsed, elapsed, metrics);
    if let Some(Size::Exact(bytes)) = inspection.uncompressed {
        measured.uncompressed_bytes = Some(bytes);
    }
    // If the broker refuses the batch, the explanation uses these sizes.
    measured.add_sizes(&inspection);
}

/// Returns whether the batch was decompressed for its verdict, or to find out which limits it is
/// near.
fn was_decoded(measured: &Measured) -> bool {
    measured.facts.codec != Some(Codec::None) && measured.facts.seen.is_some()
}

/// Charges `cost` to the sampling budget, and counts a sample that took `elapsed` in total.
fn account(codec: Option<Codec>, cost: Duration, elapsed: Duration, metrics: &Metrics) {
    SAMPLER.with_borrow_mut(|sampler| {
        sampler.spent = sampler.spent.saturating_add(cost);
        sampler.samples.increment();
    });
    if let Some(codec) = codec.filter(|codec| *codec != Codec::None) {
        metrics.inspection("sampled", codec);
        metrics.inspection_seconds(codec).observe(elapsed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_samples_come_in_a_small_burst_and_then_once_a_second() {
        let now = clock::now();
        let mut extra = Allowance::new(now);
        let mut taken = |at| (0..100).filter(|_| extra.take(0, at)).count();
        assert_eq!(taken(now), 16);
        assert_eq!(taken(now + Duration::from_millis(999)), 0);
        assert_eq!(taken(now + Duration::from_secs(3)), 3);
        assert_eq!(taken(now + Duration::from_hours(1)), 16);
    }

    #[test]
    fn a_denied_request_leaves_the_reserved_samples() {
        let now = clock::now();
        let mut unusual = Allowance::new(now);
        let mut taken = |reserved| (0..100).filter(|_| unusual.take(reserved, now)).count();
        assert_eq!(taken(RESERVED_SAMPLES), 12);
        assert_eq!(taken(0), 4);
    }

    #[test]
    fn buffering_requests_for_sampling_is_limited_by_the_sampling_time_budget() {
        let mut sampler = Sampler::new();
        let now = sampler.since;
        let held = |sampler: &mut Sampler, bytes, at| {
            (0..10_000)
                .take_while(|_| sampler.try_charge_buffering(bytes, at))
                .count()
        };
        // The time budget is 5 ms. Buffering a request costs 307.2 µs for 1 MiB and 19.2 µs for
        // 64 KiB.
        assert_eq!(held(&mut sampler, 1 << 20, now), 17);
        let next = now + WINDOW + Duration::from_millis(1);
        assert_eq!(held(&mut sampler, 64 << 10, next), 261);
        assert!(
            !sampler.may_sample(next),
            "buffering and sampling share one time budget"
        );
    }
}
