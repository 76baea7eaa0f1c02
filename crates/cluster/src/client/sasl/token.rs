//! A bearer token, its lifetime, and the error for a token that cannot be obtained.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sizegate_config::Secret;
use sizegate_net::deadline_in;
use tokio::time::Instant;

/// The maximum size of a token. Brokers accept a SASL message of 512 KiB by default, and JWTs take
/// a few KiB.
pub(super) const MAX_TOKEN_BYTES: usize = 64 << 10;

/// The fraction of its lifetime after which a token is renewed (Kafka's
/// `sasl.login.refresh.window.factor`).
const RENEW_AFTER: f64 = 0.8;
/// The time before its expiry by which a long-lived token is renewed
/// (`sasl.login.refresh.buffer.seconds`).
const RENEWAL_BUFFER: Duration = Duration::from_mins(5);
/// The shortest renewal delay to which [`RENEWAL_BUFFER`] applies
/// (`sasl.login.refresh.min.period.seconds`).
const MIN_BUFFERED_DELAY: Duration = Duration::from_mins(1);
/// The renewal interval of a token whose lifetime is unknown.
const UNKNOWN_LIFETIME_DELAY: Duration = Duration::from_mins(5);
/// The shortest renewal interval, whatever lifetime a server states.
const MIN_DELAY: Duration = Duration::from_secs(1);

/// A token that was valid when it was obtained.
#[derive(Debug)]
pub(super) struct Token {
    pub(super) value: Secret,
    /// Credentials that are encoded in the value. A broker may quote them in an error.
    pub(super) embedded_secrets: Vec<Secret>,
    pub(super) renew_at: Instant,
    /// `None` if the lifetime is unknown.
    expires_at: Option<Instant>,
}

/// The reason why no token could be obtained. It contains no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(super) struct TokenError {
    message: String,
    /// Whether an immediate retry may succeed.
    pub(super) is_transient: bool,
}

/// The reason why a text cannot be used as a token. It completes a sentence whose subject is the
/// token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidToken {
    #[error("is empty")]
    Empty,
    #[error("is longer than {MAX_TOKEN_BYTES} bytes")]
    TooLong,
    #[error("is not one word of printable ASCII")]
    NotOneWord,
    #[error("expired at {}", humantime::format_rfc3339_seconds(*.0))]
    Expired(SystemTime),
}

impl TokenError {
    pub(super) const fn transient(message: String) -> Self {
        Self {
            message,
            is_transient: true,
        }
    }

    pub(super) const fn permanent(message: String) -> Self {
        Self {
            message,
            is_transient: false,
        }
    }
}

impl Token {
    /// Validates a token. It expires at its `exp` claim if it is a JWT, or after `expires_in` if
    /// that is earlier.
    pub(super) fn new(value: &str, expires_in: Option<Duration>) -> Result<Self, InvalidToken> {
        if value.is_empty() {
            return Err(InvalidToken::Empty);
        }
        if value.len() > MAX_TOKEN_BYTES {
            return Err(InvalidToken::TooLong);
        }
        if !value.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(InvalidToken::NotOneWord);
        }
        let now = SystemTime::now();
        let stated_expiry = expires_in.and_then(|lifetime| now.checked_add(lifetime));
        let expiry = jwt_expiry(value).into_iter().chain(stated_expiry).min();
        if let Some(expiry) = expiry.filter(|expiry| *expiry <= now) {
            return Err(InvalidToken::Expired(expiry));
        }
        let lifetime = expiry.and_then(|expiry| expiry.duration_since(now).ok());
        Ok(Self {
            value: Secret::new(value),
            embedded_secrets: Vec::new(),
            renew_at: deadline_in(lifetime.map_or(UNKNOWN_LIFETIME_DELAY, renewal_delay)),
            expires_at: lifetime.map(deadline_in),
        })
    }

    /// Returns the remaining lifetime, or `None` if it is unknown.
    pub(super) fn remaining(&self) -> Option<Duration> {
        Some(self.expires_at?.saturating_duration_since(Instant::now()))
    }

    pub(super) fn is_expired(&self) -> bool {
        self.remaining() == Some(Duration::ZERO)
    }
}

/// Returns the time after which a token is renewed, as Kafka's own client calculates it.
fn renewal_delay(lifetime: Duration) -> Duration {
    let delay = lifetime.mul_f64(RENEW_AFTER);
    let latest = lifetime.saturating_sub(RENEWAL_BUFFER);
    if latest >= MIN_BUFFERED_DELAY {
        delay.min(latest)
    } else {
        delay.max(MIN_DELAY)
    }
}

/// Reads the `exp` claim of a JWT. The signature is the broker's to verify.
fn jwt_expiry(token: &str) -> Option<SystemTime> {
    let payload = token.split('.').nth(1)?.trim_end_matches('=');
    let claims: serde_json::Value =
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).ok()?).ok()?;
    let seconds = claims.get("exp")?.as_f64()?.max(0.0);
    UNIX_EPOCH.checked_add(Duration::try_from_secs_f64(seconds).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jwt(exp: impl std::fmt::Display) -> String {
        let payload = URL_SAFE_NO_PAD.encode(format!("{{\"exp\": {exp}}}"));
        format!("e30.{payload}.c2ln")
    }

    #[test]
    fn a_token_is_renewed_at_four_fifths_of_its_lifetime_or_five_minutes_before_its_end() {
        for (lifetime, delay) in [
            (86_400, 69_120),
            (3600, 2880),
            (900, 600),
            (360, 60),
            (355, 284),
            (10, 8),
            (1, 1),
        ] {
            let found = renewal_delay(Duration::from_secs(lifetime));
            assert_eq!(found.as_secs_f64().round(), f64::from(delay), "{lifetime}");
        }
    }

    #[test]
    fn the_lifetime_is_the_shorter_of_the_claim_and_the_stated_one() {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let in_ten_hours = jwt(now.as_secs() + 36_000);
        for (value, stated_hours, expected_hours) in [
            (in_ten_hours.as_str(), None, Some(10)),
            (&in_ten_hours, Some(20), Some(10)),
            (&in_ten_hours, Some(2), Some(2)),
            ("opaque", Some(2), Some(2)),
            ("ya29.opaque", None, None),
        ] {
            let stated = stated_hours.map(|hours| Duration::from_secs(hours * 3600));
            let remaining = Token::new(value, stated).unwrap().remaining();
            let hours = remaining.map(|left| (left.as_secs() + 1800) / 3600);
            assert_eq!(hours, expected_hours, "{value} {stated:?}");
        }
    }

    #[test]
    fn extreme_lifetimes_do_not_overflow() {
        for exp in ["1e300", "9e18", "18446744073709551615", "\"soon\"", "null"] {
            let token = Token::new(&jwt(exp), Some(Duration::MAX)).unwrap();
            assert!(!token.is_expired(), "{exp}");
        }
    }

    #[test]
    fn an_unusable_token_is_refused_with_the_reason() {
        let reason = |value: &str| Token::new(value, None).unwrap_err().to_string();
        assert_eq!(reason(""), "is empty");
        assert_eq!(reason(&jwt(86_400)), "expired at 1970-01-02T00:00:00Z");
        assert_eq!(reason(&jwt(-1)), "expired at 1970-01-01T00:00:00Z");
        for value in ["Bearer abc", "abc\x01key=value", "é"] {
            assert_eq!(reason(value), "is not one word of printable ASCII");
        }
        assert!(Token::new(&"a".repeat(MAX_TOKEN_BYTES), None).is_ok());
        assert_eq!(
            reason(&"a".repeat(MAX_TOKEN_BYTES + 1)),
            "is longer than 65536 bytes"
        );
    }
}
