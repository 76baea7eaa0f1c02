//! Stage 5: decides what is forwarded and what is refused, and counts and reports it.
//!
//! A request may be evaluated several times, but it is committed exactly once, in arrival order.

mod cost;
mod counting;
mod message;
mod ordering;
mod refuse;
mod rewritten;
pub(super) mod senders;
#[cfg(test)]
mod tests;
mod verdict;

pub(crate) use self::counting::may_linger;
pub(crate) use self::ordering::AddressedBatch;
pub(crate) use self::verdict::{Forward, Verdict};
