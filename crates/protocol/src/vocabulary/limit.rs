//! Measured sizes and the limits that they are compared with.

use std::sync::Arc;

use super::{Gate, LimitSource};
use crate::text::grouped;

/// A measured size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Size {
    /// An exact size in bytes.
    Exact(u64),
    /// A lower bound in bytes, because measuring stopped early.
    AtLeast(u64),
}

impl Size {
    /// Returns the size or its lower bound.
    #[inline]
    pub const fn bytes(self) -> u64 {
        match self {
            Self::Exact(bytes) | Self::AtLeast(bytes) => bytes,
        }
    }
}

/// A size limit and its origin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limit {
    /// The gate that the limit applies to.
    pub gate: Gate,
    /// The limit in bytes. A size equal to it passes. In a violation of the `ratio` gate, this is
    /// the uncompressed size that the ratio allows.
    pub value: u64,
    /// The origin of the limit.
    pub source: LimitSource,
    /// The name of the rule (or `limits`) for [`LimitSource::Rule`], or of the member topic for
    /// [`LimitSource::Family`].
    pub name: Option<Arc<str>>,
    /// The adjustment by `families.headroom`. For [`LimitSource::Family`], it was subtracted from
    /// the member's limit. Otherwise it was added, because the topic receives dead letters.
    pub headroom_bytes: u64,
    /// Whether this is the room for dead letters, which a topic that is only named like a member
    /// gets in place of the limit that `name` sets for other topics too.
    pub is_room: bool,
    /// For [`LimitSource::Family`], the origin of the member's limit, unless that is the broker's
    /// limit for the member.
    pub member_limit: Option<MemberLimit>,
}

impl Limit {
    /// Returns whether this limit on batches applies to each record instead, because a dead letter
    /// is one record.
    pub const fn is_batch_limit_per_record(&self) -> bool {
        matches!(
            (self.source, self.gate),
            (LimitSource::Family, Gate::Batch | Gate::Uncompressed)
        )
    }

    /// Describes how the room for dead letters comes about, if [`Limit::is_room`].
    pub fn room_origin(&self) -> String {
        let base = if self.value.saturating_sub(self.headroom_bytes) > MIN_ROOM_BYTES {
            format!("the configuration's largest {}", self.gate.limit_key())
        } else {
            "1 MiB as a minimum".to_owned()
        };
        match self.headroom_bytes {
            0 => base,
            bytes => format!("{base}, plus {} of headroom", grouped(bytes)),
        }
    }
}

/// The smallest room for dead letters, without the headroom. No producer sends a larger record with
/// its default settings.
pub const MIN_ROOM_BYTES: u64 = 1 << 20;

/// The origin of a family member's limit, other than its broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberLimit {
    /// A configured rule, or the `limits` section.
    Rule(Arc<str>),
    /// The `max.request.size` of the producer that writes to the member.
    Writer,
}

/// The key of a rule's limit on the values that it offloads.
pub const OFFLOAD_MAX_BYTES: &str = "offload.max_bytes";

/// The name that takes the place of a rule name for limits from the `limits` section.
pub const LIMITS: &str = "limits";

/// Returns the names for new rules that are neither reserved nor taken: `stem`, `stem-2`, `stem-3`
/// and so on.
pub fn free_rule_names(
    stem: &str,
    is_taken: impl Fn(&str) -> bool,
) -> impl Iterator<Item = String> {
    let numbered = (2_u64..).map(move |n| format!("{stem}-{n}"));
    std::iter::once(stem.to_owned())
        .chain(numbered)
        .filter(move |name| name != LIMITS && !is_taken(name))
}
