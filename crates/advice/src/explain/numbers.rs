//! Reads the numbers of a question from JSON, where each may also be text as on the command line.

use serde::de::{Deserialize, Deserializer, Error};
use serde_json::Value;
use sizegate_protocol::text::{grouped, ungrouped};

/// Parses a size like the configuration does, and also with thousands separators: `1,000 KB`.
///
/// # Errors
/// Returns the reason why the text is not a size.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == ',');
    let number = text.strip_suffix(rest).unwrap_or_default();
    sizegate_config::parse_size_or_zero(&(ungrouped(number) + rest))
}

/// Reads a size, such as `70000` or `"64KiB"`.
pub(super) fn size<'de, D: Deserializer<'de>>(json: D) -> Result<Option<u64>, D::Error> {
    read(json, parse_size)
}

/// Reads a number of records or headers.
pub(super) fn count<'de, D: Deserializer<'de>>(json: D) -> Result<Option<u32>, D::Error> {
    read(json, |text| {
        ungrouped(text)
            .parse()
            .map_err(|_| format!("not a whole number of at most {}", grouped(u32::MAX.into())))
    })
}

fn read<'de, D: Deserializer<'de>, T>(
    json: D,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<Option<T>, D::Error> {
    let parsed = Option::deserialize(json)?.map(|value| match value {
        Value::String(text) => parse(&text),
        other => parse(&other.to_string()),
    });
    parsed.transpose().map_err(D::Error::custom)
}
