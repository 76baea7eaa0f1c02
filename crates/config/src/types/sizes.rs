//! The units of sizes, and their format in the configuration file.

pub(crate) const SIZE_UNITS: [(&str, u64); 7] = [
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("KB", 1_000),
    ("B", 1),
];

/// Formats a size exactly, as the configuration file would write it: `64KiB`, `1MB` or plain bytes.
pub fn size_text(bytes: u64) -> String {
    SIZE_UNITS
        .iter()
        .find(|(_, unit)| bytes >= *unit && bytes.is_multiple_of(*unit) && *unit > 1)
        .map_or_else(
            || bytes.to_string(),
            |(name, unit)| format!("{}{name}", bytes.checked_div(*unit).unwrap_or(bytes)),
        )
}
