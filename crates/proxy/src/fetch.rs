//! Handles Fetch and ShareFetch: observes what consumers request and receive, and redeems
//! claim-check tickets.
//!
//! A request and its response pass through these modules in order:
//!
//! 1. [`handler`] has the entry points. It parses the buffered request, once.
//! 2. [`session`] applies the request to the connection's fetch session (KIP-227), which steps 3
//!    and 5 both read.
//! 3. [`response`] walks the response as it streams through, and [`observe`] reports its batch
//!    sizes, oversized batches and stuck consumers.
//! 4. [`share`] controls which records a share consumer (KIP-932) acquires, and keeps those that a
//!    response withholds.
//! 5. [`redeem`] replaces the tickets in a buffered response with their values, before step 3 sees
//!    it. Nothing more is read from the broker until that response has been sent, which preserves
//!    the order of responses. The consumer's [`absence`] decides how long the response may wait for
//!    its values.
//!
//! Steps 4 and 5 apply only with a claim check.

mod absence;
mod handler;
mod observe;
mod redeem;
mod response;
mod session;
mod share;

pub(crate) use self::handler::{FetchHandler, ForwardedFetch};
pub(crate) use self::redeem::{Redeeming, Rewrite};
pub(crate) use self::response::ResponseStream;
