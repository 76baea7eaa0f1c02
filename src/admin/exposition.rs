//! Formats the response of `/metrics`: negotiates the text format and the compression.

mod open_metrics;
mod process;

use std::io::Write as _;

pub(super) use self::process::write_process;

/// An exposition format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TextFormat {
    /// Prometheus' text format.
    Text,
    /// OpenMetrics 1.0.
    OpenMetrics,
}

impl TextFormat {
    /// Chooses the format that the `Accept` header prefers. The default is Prometheus' text format.
    pub(super) fn negotiate(accepted: &str) -> Self {
        let mut open = 0.0_f32;
        let mut text = 0.0_f32;
        for range in accepted.split(',') {
            let mut parts = range.split(';').map(str::trim);
            let name = parts.next().unwrap_or_default();
            let weight = parts
                .clone()
                .find_map(|part| part.strip_prefix("q=")?.parse().ok())
                .unwrap_or(1.0);
            let is_known = |part: &str| {
                let version = part
                    .strip_prefix("version=")
                    .map(|version| version.trim_matches('"'));
                version.is_none_or(|version| matches!(version, "1.0.0" | "0.0.1"))
            };
            if name.eq_ignore_ascii_case("application/openmetrics-text") {
                if parts.all(is_known) {
                    open = open.max(weight);
                }
            } else if name.eq_ignore_ascii_case("text/plain") {
                text = text.max(weight);
            }
        }
        if open > 0.0 && open >= text {
            Self::OpenMetrics
        } else {
            Self::Text
        }
    }

    /// Returns the `Content-Type`.
    pub(super) const fn media_type(self) -> &'static str {
        match self {
            Self::Text => "text/plain; version=0.0.4; charset=utf-8",
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }

    /// Converts Prometheus text to this format.
    pub(super) fn convert(self, text: String) -> String {
        match self {
            Self::Text => text,
            Self::OpenMetrics => open_metrics::convert(&text),
        }
    }
}

/// Returns whether an `Accept-Encoding` header allows gzip.
pub(super) fn accepts_gzip(accepted: &str) -> bool {
    accepted.split(',').any(|coding| {
        let mut parts = coding.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        let is_refused = parts.any(|part| matches!(part, "q=0" | "q=0.0" | "q=0.00" | "q=0.000"));
        (name.eq_ignore_ascii_case("gzip") || name == "*") && !is_refused
    })
}

/// Compresses metrics text to about a twentieth of its size. Ten megabytes take about 100 ms.
#[expect(clippy::disallowed_types, reason = "for HTTP clients, not for Kafka's")]
pub(super) fn gzipped(text: &str) -> std::io::Result<Vec<u8>> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text.as_bytes())?;
    encoder.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_is_used_only_if_accept_encoding_allows_it() {
        for (accepted, accepts) in [
            ("gzip", true),
            ("deflate, GZIP;q=0.5", true),
            ("*", true),
            ("", false),
            ("identity", false),
            ("gzip;q=0", false),
            ("gzip; q=0.0, br", false),
            ("xgzip", false),
        ] {
            assert_eq!(accepts_gzip(accepted), accepts, "{accepted}");
        }
    }

    #[test]
    fn open_metrics_is_chosen_if_its_accept_quality_is_at_least_that_of_plain_text() {
        let prometheus = "application/openmetrics-text;version=1.0.0;q=0.8,application/openmetrics-text;version=0.0.1;\
                          q=0.75,text/plain;version=0.0.4;q=0.5,*/*;q=0.1";
        for (accepted, format) in [
            ("", TextFormat::Text),
            ("*/*", TextFormat::Text),
            ("text/html,*/*;q=0.8", TextFormat::Text),
            ("application/openmetrics-text", TextFormat::OpenMetrics),
            (
                "application/openmetrics-text; version=\"1.0.0\"",
                TextFormat::OpenMetrics,
            ),
            (
                "application/openmetrics-text; version=2.0.0",
                TextFormat::Text,
            ),
            ("application/openmetrics-text;q=0", TextFormat::Text),
            (
                "text/plain, application/openmetrics-text;q=0.9",
                TextFormat::Text,
            ),
            (prometheus, TextFormat::OpenMetrics),
        ] {
            assert_eq!(TextFormat::negotiate(accepted), format, "{accepted}");
        }
    }
}
