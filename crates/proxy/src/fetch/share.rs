//! Gives share consumers (KIP-932) the original values of tickets.
//!
//! A ShareFetch response cannot be cut and requested again like a Fetch response. The broker has
//! locked its records for the consumer and counted a delivery, whether the lock then expires or is
//! released. It archives a record after a few deliveries, and the consumer acknowledges an acquired
//! offset without a record as a gap.
//!
//! * `session` limits how many records a request acquires, and removes paused partitions from the
//!   broker's share session. Their acknowledgements still reach the broker.
//! * `response` delivers what is resolved and fits. It withholds the other tickets together with
//!   their offsets.
//! * `backlog` keeps withheld records for the connection's next responses, under the same lock.
//! * `abandoned` takes over records that are still withheld when their lock nears its end or their
//!   consumer leaves.
//!
//! Invariants:
//!
//! * A consumer is told to acknowledge an offset only with its record, or once that record is in
//!   the fallback topic.
//! * A replica acquires nothing from a topic with tickets while the store is unreachable, and
//!   nothing from a partition while a record that the group acquired from it cannot be delivered.
//! * A ticket that is abandoned on what may be its last delivery is copied to the fallback topic.

mod abandoned;
mod backlog;
mod response;
mod session;

pub(crate) use self::response::TrackedShareFetch;
pub(crate) use self::session::ShareSession;
