//! Keeps the limits of a main topic consistent with those of its retry and dead-letter topics.
//!
//! A dead letter is the original record with more headers, so any record that a main topic accepts
//! must fit each member of its family with headroom to spare. `limits` derives the limits that
//! guarantee this, and `room` raises those of a topic that is only named like a member. `gaps`
//! measures how far a member falls short, and [`opening`] checks config changes for new gaps.
//! `records` determines what a member receives, and `shared_limits` advises on the limits of a
//! member that is not enforced.

mod fix;
mod gaps;
mod limits;
pub mod opening;
mod records;
mod room;
mod shared_limits;
#[cfg(test)]
mod tests;

pub use fix::GapFix;
pub use gaps::own_limits;
pub use gaps::{Gap, LimitOwner, decompression_gap, gaps, is_aligned, largest_gap};
pub use limits::ReachableMember;
pub use records::MemberRecords;
pub use shared_limits::Declaration;
pub use shared_limits::{declared_keys, is_detected};
