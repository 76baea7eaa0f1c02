//! Formats timestamps as RFC 3339 in UTC with milliseconds, for logs, the admin API and object
//! keys.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::Serializer;

/// The Gregorian calendar repeats every 400 years, which have 146,097 days.
const CYCLE_YEARS: u64 = 400;
const CYCLE_SECONDS: u64 = 146_097 * 86_400;

/// Formats a time like `2026-03-01T12:00:00.250Z`.
///
/// A time before 1970 is clamped to the Unix epoch. A year after 9999 has as many digits as it
/// needs.
pub fn rfc3339(at: SystemTime) -> String {
    // `humantime` panics before 1970 and fails after 9999, but a record's timestamp can be
    // anything. Format the same date in the first calendar cycle, and then correct the year.
    let since_epoch = at.duration_since(UNIX_EPOCH).unwrap_or_default();
    let cycles = since_epoch.as_secs() / CYCLE_SECONDS;
    let in_cycle = Duration::new(
        since_epoch.as_secs() % CYCLE_SECONDS,
        since_epoch.subsec_nanos(),
    );
    let shifted = UNIX_EPOCH.checked_add(in_cycle).unwrap_or(UNIX_EPOCH);
    let text = humantime::format_rfc3339_millis(shifted).to_string();
    if cycles == 0 {
        return text;
    }
    let (year, rest) = text.split_once('-').unwrap_or_default();
    let year = cycles
        .saturating_mul(CYCLE_YEARS)
        .saturating_add(year.parse().unwrap_or(0));
    format!("{year}-{rest}")
}

/// Serializes a time as an [`rfc3339`] string, for `#[serde(serialize_with)]`.
pub fn as_rfc3339<S: Serializer>(at: &SystemTime, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&rfc3339(*at))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(millis: u64) -> String {
        rfc3339(UNIX_EPOCH + Duration::from_millis(millis))
    }

    #[test]
    fn timestamps_match_the_output_of_the_date_command() {
        // The expected values come from `date -u -d @N +%FT%T`.
        assert_eq!(text(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(text(951_782_400_000), "2000-02-29T00:00:00.000Z");
        assert_eq!(text(951_868_799_999), "2000-02-29T23:59:59.999Z");
        assert_eq!(text(1_709_251_200_000), "2024-03-01T00:00:00.000Z");
        assert_eq!(text(1_767_225_599_001), "2025-12-31T23:59:59.001Z");
        assert_eq!(text(4_107_542_400_000), "2100-03-01T00:00:00.000Z");
    }

    #[test]
    fn every_date_is_formatted_correctly_for_a_thousand_years() {
        let mut expected = (1970, 1, 1);
        for day in 0..365_243 {
            let (year, month, day_of_month) = expected;
            assert_eq!(
                text(day * 86_400_000),
                format!("{year}-{month:02}-{day_of_month:02}T00:00:00.000Z")
            );
            let leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
            let length = match month {
                2 if leap => 29,
                2 => 28,
                4 | 6 | 9 | 11 => 30,
                _ => 31,
            };
            expected = match (month, day_of_month) {
                (12, 31) => (year + 1, 1, 1),
                (month, day) if day == length => (year, month + 1, 1),
                (month, day) => (year, month, day + 1),
            };
        }
    }

    #[test]
    fn years_after_9999_have_more_digits() {
        // The expected values come from `date -u -d @N +%Y-%m-%dT%T`.
        assert_eq!(text(253_402_300_799_999), "9999-12-31T23:59:59.999Z");
        assert_eq!(text(253_402_300_800_000), "10000-01-01T00:00:00.000Z");
        assert_eq!(text(i64::MAX as u64), "292278994-08-17T07:12:55.807Z");
        assert_eq!(text(u64::MAX), "584556019-04-03T14:25:51.615Z");
    }

    #[test]
    fn a_time_before_1970_is_clamped_to_the_epoch() {
        assert_eq!(
            rfc3339(UNIX_EPOCH - Duration::from_secs(5)),
            "1970-01-01T00:00:00.000Z"
        );
    }
}
