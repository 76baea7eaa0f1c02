//! Logs connections that were closed for a notable reason, and summarises repeats. Anyone who can
//! reach the port can be rejected a thousand times a second, which must not fill the disk.
//!
//! Invariant: those of [`RepeatCounter`] apply, and strings from a peer are truncated to
//! [`MAX_KEY_CHARS`] characters.

use std::net::{IpAddr, SocketAddr};

use sizegate_protocol::text::first_chars;
use tracing::warn;

use super::repeats::{MAX_KEY_CHARS, RepeatCounter, Summary};

/// The log of closed connections. The first for each client, reason and detail is logged
/// immediately, and repeats are counted per minute.
#[derive(Debug, Default)]
pub struct CloseLog(RepeatCounter<Key, Option<SocketAddr>>);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    client: IpAddr,
    client_id: String,
    reason: &'static str,
    detail: String,
}

impl CloseLog {
    /// Calls `write` unless this close is a repeat, in which case it is only counted. `detail`
    /// distinguishes causes within one reason.
    pub fn log_close(
        &self,
        client: SocketAddr,
        client_id: &str,
        reason: &'static str,
        detail: &str,
        write: impl FnOnce(),
    ) {
        let key = Key {
            client: client.ip(),
            client_id: first_chars(client_id, MAX_KEY_CHARS).into(),
            reason,
            detail: first_chars(detail, MAX_KEY_CHARS).into(),
        };
        if self.0.is_first(key, |last| *last = Some(client)) {
            write();
        }
    }

    /// Logs the repeats counted since the last call.
    pub fn summarise(&self) {
        let Summary { repeats, more } = self.0.summary();
        for (key, count, last) in repeats {
            warn!(
                target: "sizegate::close",
                count,
                client = %key.client,
                client_id = key.client_id,
                reason = key.reason,
                detail = (!key.detail.is_empty()).then_some(key.detail),
                last_address = last.map(|address| address.to_string()),
                "more connections of the same client closed for the same reason"
            );
        }
        if more > 0 {
            warn!(
                target: "sizegate::close",
                count = more,
                "more connections closed (too many clients and reasons to list separately)"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::log::capture::json_lines;
    use crate::log::repeats::MAX_KEYS;

    fn lines(act: impl FnOnce(&CloseLog)) -> Vec<Value> {
        json_lines(|| act(&CloseLog::default()))
    }

    fn closed(log: &CloseLog, client: [u8; 4], port: u16, detail: &str) {
        let client = SocketAddr::from((client, port));
        log.log_close(client, "", "no_tls", detail, || warn!("{detail}"));
    }

    #[test]
    fn repeated_closes_of_one_client_are_logged_once_and_then_summarised() {
        let lines = lines(|log| {
            for port in 1..=5_000 {
                closed(log, [10, 0, 0, 7], port, "expired");
            }
            closed(log, [10, 0, 0, 7], 1, "no certificate");
            closed(log, [10, 0, 0, 8], 1, "expired");
            log.summarise();
            log.summarise();
            closed(log, [10, 0, 0, 7], 9, "expired");
        });
        let messages: Vec<&Value> = lines.iter().map(|line| &line["message"]).collect();
        let more = "more connections of the same client closed for the same reason";
        assert_eq!(
            messages,
            ["expired", "no certificate", "expired", more, "expired"]
        );
        let summary = &lines[3];
        assert_eq!(
            [
                &summary["count"],
                &summary["client"],
                &summary["reason"],
                &summary["detail"],
                &summary["last_address"]
            ],
            [
                &json!(4_999),
                &json!("10.0.0.7"),
                &json!("no_tls"),
                &json!("expired"),
                &json!("10.0.0.7:5000")
            ]
        );
    }

    #[test]
    fn many_distinct_close_details_keep_log_output_and_memory_bounded() {
        let lines = lines(|log| {
            for n in 0..20_000 {
                let name = format!("{n}{} does not match any name", "x".repeat(5_000));
                closed(log, [10, 0, 0, 7], 1, &name);
            }
            let keys = log.0.keys();
            assert_eq!(keys.len(), MAX_KEYS);
            assert!(keys.iter().all(|key| key.detail.len() <= MAX_KEY_CHARS));
            log.summarise();
        });
        assert_eq!(lines.len(), MAX_KEYS + 1);
        assert_eq!(lines[MAX_KEYS]["count"], 19_000);
    }
}
