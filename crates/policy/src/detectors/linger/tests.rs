//! Tests the linger detector with simulated producer connections.

mod unconfirmed;

use super::*;

const LARGE: u64 = 1_048_650;
/// An arbitrary time on the producer's clock.
const CLOCK_MS: i64 = 1_790_000_000_000;

/// A simulated connection, with its producer's clock skew and the suspects reported so far.
struct Connection {
    watch: LingerDetector<&'static str>,
    epoch: Instant,
    skew_ms: i64,
    in_flight: usize,
    crc: u32,
    found: Vec<LingerSuspect<&'static str>>,
    /// The arrival time of the current request's first byte.
    start_ms: i64,
    unconfirmed_ms: Vec<u128>,
    clock_reads: u32,
}

impl Connection {
    /// Returns a connection on which three small batches have arrived on time.
    fn with_baseline(skew_ms: i64) -> Self {
        let mut connection = Self::new(skew_ms);
        for n in 0..3 {
            connection.sends(n * 10, n * 10, 12, 16_000);
        }
        connection
    }

    fn new(skew_ms: i64) -> Self {
        Self {
            watch: LingerDetector::default(),
            epoch: Instant::now(),
            skew_ms,
            in_flight: 0,
            crc: 0,
            found: Vec::new(),
            start_ms: 0,
            unconfirmed_ms: Vec::new(),
            clock_reads: 0,
        }
    }

    fn at(&self, ms: i64) -> Instant {
        self.epoch + Duration::from_millis(ms.unsigned_abs())
    }

    /// Simulates a batch that is created at `created_ms`, arrives at `arrived_ms` and is
    /// acknowledged 5 ms later.
    fn sends(&mut self, created_ms: i64, arrived_ms: i64, records: i32, wire_bytes: u64) {
        self.arrives(created_ms, arrived_ms, records, wire_bytes);
        self.responds(arrived_ms, arrived_ms + 5, 0);
    }

    fn arrives(&mut self, created_ms: i64, arrived_ms: i64, records: i32, wire_bytes: u64) {
        self.crc += 1;
        self.request(arrived_ms, arrived_ms + 1);
        self.batch(created_ms, records, wire_bytes);
    }

    fn request(&mut self, start_ms: i64, end_ms: i64) {
        self.start_ms = start_ms;
        self.watch.request(&RequestArrival {
            begun: self.at(start_ms),
            ended: self.at(end_ms),
            in_flight: self.in_flight,
        });
    }

    fn batch(&mut self, created_ms: i64, records: i32, wire_bytes: u64) {
        let sent = SentBatch {
            max_timestamp_ms: CLOCK_MS + self.skew_ms + created_ms,
            records,
            wire_bytes,
            crc: self.crc,
        };
        let wait = self.watch.unconfirmed_wait(&sent, || {
            self.clock_reads += 1;
            CLOCK_MS + self.start_ms
        });
        self.unconfirmed_ms
            .extend(wait.map(|wait| wait.as_millis()));
        self.found.extend(self.watch.batch(&sent, || "orders"));
    }

    fn responds(&mut self, requested_ms: i64, now_ms: i64, throttled_ms: u64) {
        let requested = self.at(requested_ms);
        let now = self.at(now_ms);
        let throttled = Duration::from_millis(throttled_ms);
        self.found
            .extend(self.watch.answered(requested, now, throttled));
    }

    fn found_ms(&self) -> Vec<u128> {
        self.found
            .iter()
            .map(|suspect| suspect.lingered.as_millis())
            .collect()
    }
}

#[test]
fn a_lingering_large_record_is_detected_regardless_of_clock_skew() {
    for skew_ms in [-300_000, -1_000, 0, 1_000, 300_000] {
        let mut connection = Connection::with_baseline(skew_ms);
        connection.sends(1_000, 2_003, 1, LARGE);
        assert_eq!(
            connection.found,
            [LingerSuspect {
                of: "orders",
                lingered: Duration::from_millis(1_003),
                wire_bytes: LARGE
            }],
            "skew {skew_ms}"
        );
    }
}

#[test]
fn a_confirmed_wait_may_last_two_minutes() {
    // KAFKA-21068 measured 60.011 s with `linger.ms=60000`.
    for (wait_ms, is_found) in [
        (60_011, true),
        (119_999, true),
        (120_000, true),
        (120_001, false),
    ] {
        let mut connection = Connection::with_baseline(0);
        connection.sends(1_000, 1_000 + wait_ms, 1, LARGE);
        assert_eq!(
            connection.found_ms(),
            Vec::from_iter(is_found.then_some(wait_ms as u128))
        );
    }
}

#[test]
fn linger_is_not_reported_without_a_baseline() {
    let mut connection = Connection::new(0);
    for n in 1..50 {
        connection.sends(n * 2_000, n * 2_000 + 1_000, 1, LARGE);
    }
    assert!(
        connection.found.is_empty(),
        "equally late batches may be due to clock skew"
    );
    let mut connection = Connection::new(0);
    connection.sends(0, 0, 12, 16_000);
    connection.sends(10, 10, 12, 16_000);
    connection.sends(1_000, 2_000, 1, LARGE);
    assert!(
        connection.found.is_empty(),
        "two batches are too few for a baseline"
    );
}

#[test]
fn large_records_flushed_by_the_next_record_form_the_baseline() {
    let mut connection = Connection::new(60_000);
    for n in 0..4 {
        let start = n * 3_000;
        connection.sends(start, start, 1, LARGE);
        connection.sends(start + 10, start + 1_017, 1, LARGE);
    }
    assert_eq!(
        connection.found_ms(),
        [1_007, 1_007],
        "three on-time records should form the baseline"
    );
}

#[test]
fn a_batch_that_may_be_within_batch_size_is_not_reported() {
    let mut connection = Connection::with_baseline(0);
    connection.sends(1_000, 2_000, 1, 16_384);
    connection.sends(3_000, 4_000, 2, LARGE);
    connection.sends(5_000, 6_000, 1, LARGE);
    assert!(
        connection.found.is_empty(),
        "a batch of two records shows that batch.size is at least {LARGE}"
    );
}

#[test]
fn a_short_wait_is_reported_only_when_repeated_and_a_very_short_wait_is_ignored() {
    let mut connection = Connection::with_baseline(0);
    connection.sends(1_000, 1_203, 1, LARGE);
    assert!(connection.found.is_empty());
    connection.sends(2_000, 2_350, 1, LARGE);
    assert!(
        connection.found.is_empty(),
        "a wait of a different length is not a repetition"
    );
    connection.sends(3_000, 3_207, 1, LARGE);
    assert_eq!(connection.found_ms(), [207]);
    for n in 4..20 {
        connection.sends(n * 1_000, n * 1_000 + 90, 1, LARGE);
    }
    assert_eq!(connection.found.len(), 1);
}

#[test]
fn a_producer_backlog_is_not_reported_as_linger() {
    let mut connection = Connection::with_baseline(0);
    // Every batch is late, and the delay keeps growing.
    for n in 0..500 {
        let records = if n % 3 == 0 { 1 } else { 12 };
        connection.sends(
            100 + n * 2,
            100 + n * 12,
            records,
            if records == 1 { LARGE } else { 16_000 },
        );
    }
    assert!(connection.found.is_empty(), "{:?}", connection.found_ms());
    // Another late batch is in the same request, before or after the large one.
    for late_first in [true, false] {
        let mut connection = Connection::with_baseline(0);
        connection.request(2_000, 2_001);
        for is_small in [late_first, !late_first] {
            connection.crc += 1;
            connection.batch(
                1_000,
                if is_small { 12 } else { 1 },
                if is_small { 16_000 } else { LARGE },
            );
        }
        connection.responds(2_000, 2_005, 0);
        assert!(connection.found.is_empty(), "late first: {late_first}");
    }
}

#[test]
fn a_client_pause_is_not_reported_as_linger() {
    let mut connection = Connection::with_baseline(0);
    connection.arrives(1_000, 2_000, 1, LARGE);
    connection.arrives(1_005, 2_001, 12, 16_000);
    connection.responds(2_000, 2_010, 0);
    connection.responds(2_001, 2_011, 0);
    assert!(
        connection.found.is_empty(),
        "the next batch was equally late"
    );
}

#[test]
fn waits_caused_by_slow_responses_throttling_in_flight_limits_or_slow_links_are_ignored() {
    let mut connection = Connection::with_baseline(0);
    connection.arrives(100, 100, 12, 16_000);
    connection.responds(100, 1_990, 0);
    connection.sends(1_000, 2_000, 1, LARGE);
    assert!(connection.found.is_empty(), "the broker took two seconds");

    let mut connection = Connection::with_baseline(0);
    connection.arrives(100, 100, 12, 16_000);
    connection.responds(100, 105, 1_900);
    connection.sends(1_000, 2_010, 1, LARGE);
    assert!(
        connection.found.is_empty(),
        "the broker throttled the client (KIP-219)"
    );

    let mut connection = Connection::with_baseline(0);
    connection.in_flight = 4;
    connection.sends(1_000, 2_000, 1, LARGE);
    assert!(
        connection.found.is_empty(),
        "the producer may have been at its in-flight limit"
    );

    let mut connection = Connection::with_baseline(0);
    connection.request(100, 1_990);
    connection.batch(100, 1, 16_000);
    connection.responds(1_990, 1_995, 0);
    connection.sends(1_000, 2_000, 1, LARGE);
    assert!(
        connection.found.is_empty(),
        "the previous request took two seconds to send"
    );
}

#[test]
fn a_retried_batch_is_not_reported_as_linger() {
    let mut connection = Connection::with_baseline(0);
    connection.sends(1_000, 1_000, 1, LARGE);
    connection.crc -= 1;
    connection.sends(1_000, 2_000, 1, LARGE);
    assert!(connection.found.is_empty());
}

#[test]
fn explicit_or_missing_timestamps_are_not_reported_as_linger() {
    // Explicit timestamps are spread over ten minutes, for large and small batches alike.
    let mut connection = Connection::new(0);
    let mut noise = 0x9e37_79b9_u64;
    for n in 0..20_000 {
        noise = noise
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        let age_ms = i64::try_from((noise >> 33) % 600_000).unwrap();
        let is_large = (noise >> 20).is_multiple_of(4);
        connection.sends(
            n * 5_000 - age_ms,
            n * 5_000,
            if is_large { 1 } else { 9 },
            if is_large { LARGE } else { 9_000 },
        );
    }
    assert!(connection.found.is_empty(), "{:?}", connection.found_ms());
    // The batch has no timestamp.
    let mut connection = Connection::with_baseline(0);
    connection.sends(-CLOCK_MS - 1, 2_000, 1, LARGE);
    assert!(connection.found.is_empty());
}

#[test]
fn a_record_overtaken_by_newer_ones_suspends_linger_detection_temporarily() {
    // The large record's timestamp is two seconds old when it is sent, but the small batches before
    // it were on time.
    let mut connection = Connection::with_baseline(0);
    connection.sends(1_000, 1_000, 12, 16_000);
    connection.sends(1_010, 1_010, 12, 16_000);
    connection.sends(-980, 1_020, 1, LARGE);
    assert!(connection.found.is_empty());
    // The detector then distrusts the connection's timestamps, even for records that are not
    // overtaken.
    connection.sends(4_000, 6_000, 1, LARGE);
    connection.sends(8_000, 10_000, 1, LARGE);
    assert!(connection.found.is_empty());
    // The detector later trusts the timestamps again, because the overtaken record may have come
    // from just one of the application's threads.
    let later = WINDOW_MS * 3;
    for n in 0..3 {
        connection.sends(later + n * 10, later + n * 10, 12, 16_000);
    }
    connection.sends(later + 1_000, later + 2_003, 1, LARGE);
    assert_eq!(connection.found_ms(), [1_003]);
}

#[test]
fn a_record_overtaken_by_only_one_request_is_still_reported() {
    let mut connection = Connection::with_baseline(0);
    connection.sends(1_900, 1_900, 12, 16_000);
    connection.sends(1_000, 2_003, 1, LARGE);
    assert_eq!(connection.found_ms(), [1_003]);
}

#[test]
fn the_baseline_expires() {
    let mut connection = Connection::with_baseline(0);
    connection.sends(1_000_000, 1_001_000, 1, LARGE);
    assert!(
        connection.found.is_empty(),
        "the baseline should have expired"
    );
    connection.sends(1_100_000, 1_100_000, 12, 16_000);
    connection.sends(1_500_000, 1_501_000, 1, LARGE);
    assert!(
        connection.found.is_empty(),
        "one recent batch is too few for a baseline"
    );
}

#[test]
fn a_punctual_next_batch_confirms_linger_without_a_response() {
    let mut connection = Connection::with_baseline(0);
    connection.arrives(1_000, 2_000, 1, LARGE);
    assert!(connection.found.is_empty());
    connection.arrives(2_050, 2_055, 12, 16_000);
    assert_eq!(connection.found_ms(), [1_000]);
}
