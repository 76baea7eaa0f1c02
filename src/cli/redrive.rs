//! The parts that `claim redrive` and `divert redrive` share with each other and with the commands
//! that list their records.
//!
//! Invariants:
//! * The origin itself is the only record of what was redriven, so a run can be interrupted at any
//!   time.
//! * A record that may be a duplicate is sent only on request, and is never withheld silently.

mod lanes;
mod origin;
mod report;
mod scope;
mod transactions;
mod withheld;

pub(super) use self::lanes::{Lanes, write_in_order};
pub(super) use self::origin::{Identity, Origin, is_earlier_topic, timestamp_ms};
pub(super) use self::report::{Redrivable, RedriveOutcome, abridged, report};
pub(super) use self::scope::Scope;
pub(super) use self::withheld::{Omitted, Withheld};
