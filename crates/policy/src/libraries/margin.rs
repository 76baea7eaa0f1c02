//! Rounds a size up to the limit that all advice proposes for it.

/// The largest value of Kafka's size limits, which are INT32s like its length fields.
pub const MAX_LIMIT_BYTES: u64 = i32::MAX as u64;

/// Returns a limit that allows at least 10% more than `bytes`. It is rounded up, so that sizes
/// which differ only by some overhead usually get the same limit.
pub fn with_margin(bytes: u64) -> u64 {
    let least = bytes.saturating_add(bytes / 10);
    let step = least
        .checked_next_power_of_two()
        .map_or(1, |power| (power / 16).max(1));
    let rounded = least.checked_next_multiple_of(step).unwrap_or(least);
    rounded.min(MAX_LIMIT_BYTES).max(bytes)
}
