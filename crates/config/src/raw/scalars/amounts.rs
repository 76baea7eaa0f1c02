//! Parses and formats sizes, durations and other numbers.

use std::time::Duration;

use sizegate_protocol::text::{grouped, ungrouped};

use super::Scalar;
use crate::types::memory::{MemoryLimit, SocketBuffer};
use crate::types::sizes::SIZE_UNITS;
use crate::types::{BatchLimit, ConfiguredLimit};

/// A size of `MIN` to `MAX` bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Size<const MIN: u64, const MAX: u64 = { u64::MAX }>(pub(crate) u64);

impl<const MIN: u64, const MAX: u64> Scalar for Size<MIN, MAX> {
    fn allowed() -> String {
        let range = match (MIN, MAX) {
            (0, u64::MAX) => String::new(),
            (1, u64::MAX) => " of at least 1 byte".to_owned(),
            (_, u64::MAX) => format!(" of at least {} bytes", grouped(MIN)),
            _ => format!(" of {} to {} bytes", grouped(MIN), grouped(MAX)),
        };
        format!("a size{range} (`65536`, `64KiB`, `1MiB`, `1MB`)")
    }

    fn read(text: &str) -> Result<Self, String> {
        let (number, unit) = Decimal::split(text)?;
        let unit_bytes = size_unit(unit, text)?;
        if unit_bytes == 1 && number.scale > 1 {
            return Err("a byte count must be a whole number".to_owned());
        }
        let bytes = number.times(unit_bytes).ok_or("too large")?;
        if (MIN..=MAX).contains(&bytes) {
            Ok(Self(bytes))
        } else {
            Err(String::new())
        }
    }
}

/// Returns the bytes of `unit`, with which `text` ends. Kubernetes' `Ki`, `Mi` and `Gi` are
/// accepted too.
fn size_unit(unit: &str, text: &str) -> Result<u64, String> {
    let find = |unit: &str| {
        let mut units = SIZE_UNITS.iter();
        units
            .find(|(name, _)| name.eq_ignore_ascii_case(unit))
            .map(|(_, bytes)| *bytes)
    };
    match unit.to_ascii_uppercase().as_str() {
        "" => Ok(1),
        letter @ ("K" | "M" | "G") => {
            let number = text.trim_suffix(unit).trim_end();
            Err(format!(
                "the unit is ambiguous; did you mean `{number}{letter}iB` or `{number}{letter}B`?"
            ))
        }
        short @ ("KI" | "MI" | "GI") => find(&format!("{short}B")).ok_or_else(String::new),
        _ => find(unit).ok_or_else(String::new),
    }
}

/// A duration between `MIN_MS` milliseconds and one year.
///
/// `humantime` does not fit: it reads `1M` as a month and `1 0s` as ten seconds, and refuses
/// `0.333h`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Interval<const MIN_MS: u64>(pub(crate) Duration);

const TIME_UNITS: [(&str, u64); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];
const YEAR_MS: u64 = 365 * 86_400_000;

impl<const MIN_MS: u64> Scalar for Interval<MIN_MS> {
    fn allowed() -> String {
        format!("a duration of {MIN_MS}ms to 365d, with its unit (`500ms`, `30s`, `10m`, `1h`)")
    }

    fn read(text: &str) -> Result<Self, String> {
        // A sum of terms such as `1h30m`, with larger units first.
        let mut rest = text;
        let mut units = TIME_UNITS.iter();
        let mut ms = 0_u64;
        loop {
            let (number, after) = Decimal::split(rest)?;
            rest = after.trim_start_matches(char::is_alphabetic);
            let unit = after.trim_suffix(rest);
            let (_, unit_ms) = units
                .find(|(name, _)| *name == unit)
                .ok_or_else(String::new)?;
            ms = ms.saturating_add(number.times(*unit_ms).ok_or_else(String::new)?);
            if rest.is_empty() {
                break;
            }
            rest = rest.trim_start();
        }
        if (MIN_MS..=YEAR_MS).contains(&ms) {
            Ok(Self(Duration::from_millis(ms)))
        } else {
            Err(String::new())
        }
    }
}

/// Formats a duration as the configuration file would write it.
pub fn duration_text(time: Duration) -> String {
    let ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    TIME_UNITS
        .iter()
        .find(|(_, unit)| ms >= *unit && ms.is_multiple_of(*unit))
        .map_or_else(
            || format!("{ms}ms"),
            |(name, unit)| format!("{}{name}", ms.checked_div(*unit).unwrap_or(ms)),
        )
}

/// Parses a duration on the command line, such as `--drain-timeout 25s`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    argument::<Interval<0>>(text).map(|interval| interval.0)
}

/// Parses a non-zero size on the command line, in the syntax of the configuration file. Returns
/// bytes.
pub fn parse_size(text: &str) -> Result<u64, String> {
    argument::<Size<1>>(&plain_size(text)).map(|size| size.0)
}

/// Like [`parse_size`], but also accepts 0.
pub fn parse_size_or_zero(text: &str) -> Result<u64, String> {
    argument::<Size<0>>(&plain_size(text)).map(|size| size.0)
}

/// Converts a byte count in the format of sizegate's messages, such as `200,000 bytes`, to plain
/// digits.
fn plain_size(text: &str) -> String {
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = text.strip_prefix(number).unwrap_or_default();
    match unit.to_ascii_lowercase().as_str() {
        "" | "b" | "byte" | "bytes" => ungrouped(number.trim_end()),
        _ => text.to_owned(),
    }
}

/// Parses the value of a command-line flag.
fn argument<T: Scalar>(text: &str) -> Result<T, String> {
    T::read(text).map_err(|reason| match reason.as_str() {
        "" => format!("not {}", T::allowed()),
        reason => format!("not {}: {reason}", T::allowed()),
    })
}

/// A non-negative decimal number, held exactly as `digits / scale`.
#[derive(Clone, Copy)]
struct Decimal {
    digits: u128,
    scale: u128,
}

impl Decimal {
    /// Splits `text` into its leading number (`64`, `1.5`, `1_000`) and the rest.
    fn split(text: &str) -> Result<(Self, &str), String> {
        let rest = text.trim_start_matches(|c: char| c.is_ascii_digit() || "._,".contains(c));
        let number = text.strip_suffix(rest).unwrap_or_default();
        if number.split(['.', '_', ',']).any(str::is_empty) {
            return Err(String::new());
        }
        if number.contains(',') || number.matches('.').count() > 1 {
            return Err("write decimals with a point (`1.5`) and group digits with underscores (`1_000_000`)".to_owned());
        }
        let number = number.replace('_', "");
        let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
        let scale = u32::try_from(fraction.len())
            .ok()
            .and_then(|decimals| 10_u128.checked_pow(decimals));
        let digits = format!("{whole}{fraction}").parse().ok();
        let (digits, scale) = digits.zip(scale).ok_or("too large")?;
        Ok((Self { digits, scale }, rest.trim_start()))
    }

    /// Multiplies by a unit and rounds down.
    fn times(self, unit: u64) -> Option<u64> {
        let product = self.digits.checked_mul(u128::from(unit))?;
        u64::try_from(product.checked_div(self.scale)?).ok()
    }
}

/// The `batch_bytes` limit. The smallest batch has a 61-byte header and one 7-byte record.
impl Scalar for BatchLimit {
    fn allowed() -> String {
        format!("`inherit`, `none` or {}", Size::<68>::allowed())
    }

    fn read(text: &str) -> Result<Self, String> {
        match &*text.to_ascii_lowercase() {
            "inherit" => Ok(Self::Inherit),
            "none" => Ok(Self::None),
            _ => Size::<68>::read(text).map(|size| Self::Bytes(size.0)),
        }
    }
}

/// A smaller buffer cannot hold one segment on loopback.
type SocketSize = Size<{ 64 * 1024 }, { 1 << 29 }>;

impl Scalar for SocketBuffer {
    fn allowed() -> String {
        format!("`auto`, `system` or {}", SocketSize::allowed())
    }

    fn read(text: &str) -> Result<Self, String> {
        match &*text.to_ascii_lowercase() {
            "auto" => Ok(Self::Auto),
            "system" => Ok(Self::System),
            _ => SocketSize::read(text).map(|size| Self::Bytes(size.0)),
        }
    }
}

/// The program alone needs half of this.
type MinMemory = Size<{ 32 * 1024 * 1024 }>;

impl Scalar for MemoryLimit {
    fn allowed() -> String {
        format!("`container`, `none` or {}", MinMemory::allowed())
    }

    fn read(text: &str) -> Result<Self, String> {
        match &*text.to_ascii_lowercase() {
            "container" => Ok(Self::Container),
            "none" => Ok(Self::None),
            _ => MinMemory::read(text).map(|size| Self::Bytes(size.0)),
        }
    }
}

/// A value, or the word `none`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum OrNone<S> {
    Some(S),
    None,
}

impl<S: Scalar> Scalar for OrNone<S> {
    fn allowed() -> String {
        format!("`none` or {}", S::allowed())
    }

    fn read(text: &str) -> Result<Self, String> {
        match S::read(text) {
            // `NONE` is a valid topic name.
            Ok(value) if text != "none" => Ok(Self::Some(value)),
            Err(error) if !text.eq_ignore_ascii_case("none") => Err(error),
            _ => Ok(Self::None),
        }
    }
}

impl<S> OrNone<S> {
    pub(crate) fn limit<T>(self, number: impl FnOnce(S) -> T) -> ConfiguredLimit<T> {
        match self {
            Self::Some(scalar) => ConfiguredLimit::At(number(scalar)),
            Self::None => ConfiguredLimit::None,
        }
    }
}

/// An integer from `MIN` to `MAX`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Count<const MIN: u64, const MAX: u64>(pub(crate) u64);

impl<const MIN: u64, const MAX: u64> Scalar for Count<MIN, MAX> {
    fn allowed() -> String {
        format!("a whole number from {} to {}", grouped(MIN), grouped(MAX))
    }

    fn read(text: &str) -> Result<Self, String> {
        let number = text.replace('_', "").parse().map_err(|_| String::new())?;
        if (MIN..=MAX).contains(&number) {
            Ok(Self(number))
        } else {
            Err(String::new())
        }
    }
}

/// The limit of the `ratio` gate.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ratio(pub(crate) f64);

impl Scalar for Ratio {
    fn allowed() -> String {
        "a number above 1, such as `100` (the maximum ratio of a batch's uncompressed size to its wire size)".to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        match text.parse::<f64>() {
            Ok(ratio) if ratio > 1.0 && ratio.is_finite() => Ok(Self(ratio)),
            _ => Err(String::new()),
        }
    }
}

/// A share of a limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Share(pub(crate) f64);

impl Scalar for Share {
    fn allowed() -> String {
        "a fraction above 0 and at most 1, such as `0.8`".to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        match text.parse::<f64>() {
            Ok(share) if share > 0.0 && share <= 1.0 => Ok(Self(share)),
            _ => Err(String::new()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::sizes::size_text;

    #[test]
    fn sizes_are_parsed_exactly_and_round_trip() {
        for (text, expected) in [
            ("0", Some(0)),
            ("65536", Some(65_536)),
            ("64KiB", Some(65_536)),
            ("64 KiB", Some(65_536)),
            ("64kib", Some(65_536)),
            ("1MiB", Some(1_048_576)),
            ("1MB", Some(1_000_000)),
            ("1kB", Some(1_000)),
            ("3GiB", Some(3 << 30)),
            ("12B", Some(12)),
            ("18446744073709551615", Some(u64::MAX)),
            ("18446744073709551616", None),
            ("17179869184GiB", None),
            ("64K", None),
            ("1.5MiB", Some(1_572_864)),
            ("0.1KiB", Some(102)),
            ("4Mi", Some(4_194_304)),
            ("1_000_000", Some(1_000_000)),
            ("1.000", None),
            ("1,000", None),
            ("1.000.000", None),
            ("1.MiB", None),
            ("_1", None),
            ("-1", None),
            ("", None),
            ("KiB", None),
            ("1 MiB of it", None),
            ("６４KiB", None),
        ] {
            assert_eq!(
                Size::<0>::read(text).map(|size| size.0).ok(),
                expected,
                "{text}"
            );
        }
        for bytes in [
            0,
            1,
            999,
            1_000,
            1_024,
            65_536,
            1_048_588,
            1_000_000,
            1_048_576,
            5 << 30,
            u64::MAX,
        ] {
            let text = size_text(bytes);
            assert_eq!(
                Size::<0>::read(&text).map(|size| size.0),
                Ok(bytes),
                "{text}"
            );
        }
    }

    #[test]
    fn durations_require_a_unit_and_round_trip() {
        for (text, expected) in [
            ("500ms", Some(500)),
            ("30s", Some(30_000)),
            ("10m", Some(600_000)),
            ("2h", Some(7_200_000)),
            ("365d", Some(YEAR_MS)),
            ("366d", None),
            ("30", None),
            ("30 seconds", None),
            ("1.5s", Some(1_500)),
            ("1h30m", Some(5_400_000)),
            ("1d 1s500ms", Some(86_401_500)),
            ("30m1h", None),
            ("1h1h", None),
            ("1M", None),
            ("1 0s", None),
            ("0.333h", Some(1_198_800)),
            ("1h30", None),
            ("-1s", None),
            ("99", None),
            ("99ms", None),
            ("100ms", Some(100)),
        ] {
            let read = Interval::<100>::read(text).map(|interval| interval.0);
            assert_eq!(
                read.clone().ok(),
                expected.map(Duration::from_millis),
                "{text}"
            );
            if let Ok(time) = read {
                assert_eq!(
                    Interval::<100>::read(&duration_text(time)).map(|interval| interval.0),
                    Ok(time)
                );
            }
        }
    }

    #[test]
    fn numbers_are_formatted_with_thousands_separators() {
        for (number, text) in [
            (0, "0"),
            (999, "999"),
            (1_000, "1,000"),
            (1_048_588, "1,048,588"),
        ] {
            assert_eq!(grouped(number), text);
        }
    }
}
