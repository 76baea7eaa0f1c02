//! Carries large values as tickets (a claim check): a message bears a ticket, its content lies in an object store.
//!
//! Producing, a value is *offloaded*: the object is written first, then the ticket goes on its way in the value's place.
//! Consuming, it is *redeemed*: the original value comes back, byte for byte. Invariants: a batch is spliced, never
//! built again from its records; a batch whose checksum is wrong is not touched; a ticket counts only with a valid
//! signature and a place under its own topic's prefix; a null value is never offloaded and nothing is ever null or
//! empty in a value's stead.

#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        clippy::expect_used,
        clippy::panic,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects,
        clippy::string_slice,
        clippy::unreachable,
        clippy::todo,
        reason = "tests"
    )
)]

mod capacity;
mod chain;
mod deliver;
mod failure_class;
pub mod fallen;
pub mod issue;
pub mod keys;
pub mod object_key;
pub mod open;
mod plan;
mod retention;
mod rewrite;
mod search;
mod store_uri;
pub mod ticket;

pub use capacity::{Capacity, Costs, Prices, Rates};
pub use deliver::{Delivery, deliver, encoded_header, offset_delta};
pub use failure_class::Class;
pub use issue::{Issuer, SignedTicket, ticket_bytes};
pub use keys::{KeyError, Keys, MARK_HEADER, Refuted, SigningKey, UsedKey};
pub use object_key::{ForeignUri, Layout, Namespace, ObjectKey, OwnKey, prefix_of};
pub use open::{OpenBatch, Unopened};
pub use plan::{Claim, Fit, Plan, Planned, allowance, plan_offload};
pub use retention::{Cover, Need};
pub use rewrite::{
    InvalidTicket, MarkedRecord, RewriteError, checked_tickets, offload, redeem, tickets,
    tickets_from,
};
pub use search::{MAX_SEARCHED_BYTES, Search, search};
pub use store_uri::{Scheme, StoreError, StoreUri};
pub use ticket::{ContentType, Digest, ObjectForm, Ticket, TicketError};
