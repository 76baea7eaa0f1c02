//! Tests the waits that rest only on a record's timestamp.

use super::*;

/// Returns the unconfirmed waits of a connection whose large record is created at 1 s and arrives
/// at 2 s, after these events.
fn after(events: impl FnOnce(&mut Connection)) -> Vec<u128> {
    let mut connection = Connection::new(0);
    events(&mut connection);
    connection.sends(1_000, 2_000, 1, LARGE);
    connection.unconfirmed_ms
}

#[test]
fn a_new_producers_record_is_unconfirmed_from_half_a_second_to_two_minutes() {
    for (age_ms, is_listed) in [
        (-1_000, false),
        (499, false),
        (500, true),
        (501, true),
        // KAFKA-21068 measured this wait with `linger.ms=60000`.
        (60_011, true),
        (119_999, true),
        (120_000, true),
        (120_001, false),
    ] {
        let mut connection = Connection::new(0);
        connection.sends(-age_ms, 0, 1, LARGE);
        assert_eq!(
            connection.unconfirmed_ms,
            Vec::from_iter(is_listed.then_some(age_ms as u128))
        );
        assert_eq!(connection.found, []);
    }
}

#[test]
fn only_a_single_record_above_batch_size_with_a_timestamp_reads_the_clock() {
    for (created_ms, records, wire_bytes, is_listed) in [
        (-1_000, 1, 16_383, false),
        (-1_000, 1, 16_384, false),
        (-1_000, 1, 16_385, true),
        (-1_000, 2, LARGE, false),
        (-CLOCK_MS - 1, 1, LARGE, false),
    ] {
        let mut connection = Connection::new(0);
        connection.sends(created_ms, 0, records, wire_bytes);
        assert_eq!(
            connection.unconfirmed_ms,
            Vec::from_iter(is_listed.then_some(1_000))
        );
        assert_eq!(connection.clock_reads, u32::from(is_listed));
    }
    // A batch of several records shows that `batch.size` is at least as large.
    assert_eq!(after(|connection| connection.sends(0, 0, 2, LARGE)), []);
    assert_eq!(
        after(|connection| connection.sends(0, 0, 2, LARGE - 1)),
        [1_000]
    );
}

#[test]
fn a_late_previous_batch_does_not_explain_an_unconfirmed_wait() {
    let mut connection = Connection::with_baseline(0);
    connection.sends(900, 1_900, 12, 16_000);
    connection.sends(1_000, 2_000, 1, LARGE);
    assert_eq!(connection.unconfirmed_ms, [1_000]);
    assert_eq!(connection.found, []);
}

#[test]
fn a_slow_response_a_throttle_or_a_slow_upload_may_explain_only_a_fifth_of_the_wait() {
    for (until_ms, expected) in [(1_199, &[1_000][..]), (1_200, &[1_000]), (1_201, &[])] {
        let slow_response = after(|connection| {
            connection.arrives(0, 0, 1, 100);
            connection.responds(0, until_ms, 0);
        });
        let throttle = after(|connection| {
            connection.arrives(0, 0, 1, 100);
            connection.responds(0, 5, until_ms as u64 - 5);
        });
        let slow_upload = after(|connection| {
            connection.request(0, until_ms);
            connection.batch(0, 1, 100);
        });
        assert_eq!(
            [slow_response, throttle, slow_upload],
            [expected; 3],
            "{until_ms}"
        );
    }
}

#[test]
fn a_records_own_slow_upload_neither_lengthens_nor_explains_its_wait() {
    for (created_ms, expected) in [(0, &[][..]), (-1_000, &[1_000])] {
        let mut connection = Connection::new(0);
        connection.request(0, 3_000);
        connection.batch(created_ms, 1, 100);
        connection.crc += 1;
        connection.batch(created_ms, 1, LARGE);
        assert_eq!(connection.unconfirmed_ms, expected);
    }
}

#[test]
fn a_full_pipeline_explains_the_wait() {
    assert_eq!(after(|connection| connection.in_flight = 3), [1_000]);
    assert_eq!(after(|connection| connection.in_flight = 4), []);
}

#[test]
fn a_resent_batch_is_not_unconfirmed() {
    let resent = after(|connection| {
        connection.sends(1_000, 1_000, 1, LARGE);
        connection.crc -= 1;
    });
    assert_eq!(resent, []);
}

#[test]
fn an_overtaken_record_is_not_unconfirmed_and_neither_are_those_of_the_next_five_minutes() {
    assert_eq!(
        after(|connection| connection.sends(1_500, 1_500, 1, 100)),
        [1_000]
    );
    let mut connection = Connection::new(0);
    connection.sends(1_500, 1_500, 1, 100);
    connection.sends(1_600, 1_600, 1, 100);
    connection.sends(1_000, 2_000, 1, LARGE);
    connection.sends(301_000, 302_000, 1, LARGE);
    assert_eq!(connection.unconfirmed_ms, []);
    connection.sends(301_001, 302_001, 1, LARGE);
    assert_eq!(connection.unconfirmed_ms, [1_000]);
}

#[test]
fn a_mirror_that_is_behind_is_listed_once_per_second_and_never_confirmed() {
    let mut connection = Connection::new(0);
    for ms in 0..=3_000 {
        connection.sends(ms - 2_000, ms, 1, LARGE);
        assert_eq!(connection.unconfirmed_ms.len() as i64, 1 + ms / 1_000);
    }
    assert_eq!(connection.unconfirmed_ms, [2_000; 4]);
    assert_eq!(connection.clock_reads, 4);
    assert_eq!(connection.found, []);
}
