//! Detects sizes that are within a limit but near it (`near_limit` in the configuration).
//!
//! Invariant: every gate on a batch's content uses this module, so the result depends neither on
//! the codec nor on what else is measured.

use crate::vocabulary::Gate;

/// The set of gates whose limits a batch is near.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NearGates(u16);

impl NearGates {
    /// The empty set.
    pub const NONE: Self = Self(0);

    #[inline]
    pub(super) const fn with(self, gate: Gate) -> Self {
        Self(self.0 | 1 << gate as u16)
    }

    #[inline]
    pub(super) const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns whether a size was near this gate's limit.
    #[inline]
    pub const fn has(self, gate: Gate) -> bool {
        self.0 & (1 << gate as u16) != 0
    }

    /// Iterates over the gates in declaration order.
    #[inline]
    pub fn gates(self) -> impl Iterator<Item = Gate> {
        // The set is almost always empty.
        let all = if self == Self::NONE { &[] } else { Gate::ALL };
        all.iter().copied().filter(move |gate| self.has(*gate))
    }
}

/// Returns whether `size` is within `limit` but above the fraction `share` of it.
#[inline]
pub fn is_near(size: u64, limit: u64, share: f64) -> bool {
    size <= limit && size as f64 > limit as f64 * share
}

/// Returns the largest size that is not yet [near](is_near) `limit`. `u64::MAX` means no limit.
pub(super) fn far_bytes(limit: u64, share: Option<f64>) -> u64 {
    match share {
        // Limits above 2^53 bytes are rounded. `as` saturates and maps NaN to 0.
        Some(share) if limit != u64::MAX => ((limit as f64 * share).floor() as u64).min(limit),
        _ => u64::MAX,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_above_far_bytes_and_up_to_the_limit_are_near_the_limit() {
        for limit in [1, 5, 999, 1_000, 65_536, 1_048_588, (1 << 40) + 7] {
            for share in [0.0, 0.1, 0.5, 0.8, 0.999] {
                let far = far_bytes(limit, Some(share));
                assert!(!is_near(far, limit, share), "{limit} {share}");
                assert!(is_near(far + 1, limit, share), "{limit} {share}");
                assert!(is_near(limit, limit, share), "{limit} {share}");
                assert!(!is_near(limit + 1, limit, share), "{limit} {share}");
            }
            assert_eq!(far_bytes(limit, Some(1.0)), limit);
            assert_eq!(far_bytes(limit, None), u64::MAX);
        }
        assert_eq!(far_bytes(u64::MAX, Some(0.5)), u64::MAX);
    }
}
