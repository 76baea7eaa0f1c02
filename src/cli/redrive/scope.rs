//! The flags that select records by time and limit the rate at which they are read.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Args;
use sizegate_protocol::text::rfc3339;

use crate::cli::clock::epoch_ms;

/// The arguments shared by the commands that list and redrive records.
#[derive(Debug, Default, Args)]
pub(in crate::cli) struct Scope {
    /// Select only records from this time on: a time in UTC, such as 2026-03-01T12:00:00Z, or an
    /// age, such as 24h
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    since: Option<i64>,
    /// Select only records from before this time, which is written as for --since
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    until: Option<i64>,
    /// Maximum bytes to read from Kafka per second; unlimited if omitted
    #[arg(long, value_name = "SIZE", value_parser = sizegate_config::parse_size)]
    pub max_rate: Option<u64>,
}

impl Scope {
    /// Fails if no record can be selected, which would look like success.
    pub(in crate::cli) fn validate(&self) -> Result<(), String> {
        match self.since.zip(self.until) {
            Some((since, until)) if since >= until => Err(format!(
                "--since ({}) must be earlier than --until ({})",
                time_text(since),
                time_text(until)
            )),
            _ => Ok(()),
        }
    }

    /// Returns whether a timestamp is selected. A record without one counts as older than all
    /// others.
    pub(in crate::cli) fn contains(&self, timestamp_ms: i64) -> bool {
        self.since.is_none_or(|since| since <= timestamp_ms)
            && self.until.is_none_or(|until| timestamp_ms < until)
    }

    /// Returns the flags for a printed command, each after a space. Ages become times, so that it
    /// selects the same records.
    pub(in crate::cli) fn arguments(&self) -> String {
        let flags = [
            ("--since", self.since.map(time_text)),
            ("--until", self.until.map(time_text)),
            ("--max-rate", self.max_rate.map(|rate| rate.to_string())),
        ];
        flags
            .into_iter()
            .filter_map(|(flag, value)| Some(format!(" {flag} {}", value?)))
            .collect()
    }
}

fn time_text(ms: i64) -> String {
    let time = UNIX_EPOCH.checked_add(Duration::from_millis(ms.unsigned_abs()));
    rfc3339(time.unwrap_or(UNIX_EPOCH))
}

fn parse_time_ms(text: &str) -> Result<i64, &'static str> {
    let by_age = || {
        let age = sizegate_config::parse_duration(text).ok()?;
        Some(SystemTime::now().checked_sub(age).unwrap_or(UNIX_EPOCH))
    };
    let time = humantime::parse_rfc3339(text).ok().or_else(by_age);
    time.map(epoch_ms)
        .ok_or("expected a time in UTC, such as 2026-03-01T12:00:00Z, or an age, such as 24h")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::clock::now_ms;

    #[test]
    fn a_period_includes_its_start_and_excludes_its_end() {
        let scope = Scope {
            since: Some(10),
            until: Some(20),
            max_rate: None,
        };
        assert_eq!(
            [-1, 9, 10, 19, 20].map(|ms| scope.contains(ms)),
            [false, false, true, true, false]
        );
        assert!(Scope::default().contains(-1));
    }

    #[test]
    fn a_time_is_in_utc_or_an_age() {
        assert_eq!(parse_time_ms("2020-09-13T12:26:40Z"), Ok(1_600_000_000_000));
        assert_eq!(
            parse_time_ms(&time_text(1_600_000_000_001)),
            Ok(1_600_000_000_001)
        );
        let before = now_ms();
        let parsed = parse_time_ms("2h").unwrap();
        assert!((before..=now_ms()).contains(&(parsed + 7_200_000)));
        for text in [
            "",
            "yesterday",
            "2020-09-13",
            "2020-09-13T12:26:40+02:00",
            "2020-13-13T12:26:40Z",
        ] {
            assert!(parse_time_ms(text).is_err(), "{text}");
        }
    }
}
