//! Carries large values as tickets (a claim check): a message bears a ticket, its content lies in an object store.
//!
//! Producing, a value is *offloaded*: the object is written first, then the ticket goes on its way in the value's place.
//! Consuming, it is *redeemed*: the original value comes back, byte for byte. Invariants: a batch is spliced, never
//! built again from its records; a batch whose checksum is wrong is not touched; a ticket counts only with a valid
//! signature and a place under its own topic's prefix; a null value is never offloaded and nothing is ever null or
//! empty in a value's stead.
//!
//! Pure, without I/O: [`OpenBatch`], [`plan_offload`], [`offload`], [`redeem`], [`Ticket`], [`Keys`], [`Namespace`].
//! Talking to the store: [`Store`], with [`Patience`]; on a thread of its own: [`Service`].

mod capacity;
mod chain;
mod connect;
mod deliver;
mod digests;
mod failure;
pub mod fallen;
mod issue;
mod keys;
mod markers;
mod object_key;
mod open;
mod original;
mod patience;
mod plan;
mod retention;
mod rewrite;
mod search;
mod service;
mod store;
mod ticket;
mod ticket_topics;
mod transport;
mod trash;
mod trial;
mod values;

pub use capacity::{Capacity, Costs, Prices, Rates};
pub use connect::{StoreError, StoreUri};
pub use deliver::{Delivery, deliver, encoded_header, offset_delta};
pub use failure::{Class, Failure};
pub use issue::{Issuer, SignedTicket, ticket_bytes};
pub use keys::{KeyError, Keys, MARK_HEADER, Refuted, SigningKey};
pub use markers::UsedKey;
pub use object_key::{ForeignUri, Layout, Namespace, ObjectKey, OwnKey, prefix_of};
pub use open::{OpenBatch, Unopened};
pub use patience::Patience;
pub use plan::{Claim, Fit, Plan, Planned, allowance, plan_offload};
pub use retention::{Cover, Need};
pub(crate) use rewrite::{InvalidTicket, checked_tickets};
pub use rewrite::{MarkedRecord, RewriteError, offload, redeem, tickets, tickets_from};
pub(crate) use search::{MAX_SEARCHED_BYTES, Search, search};
pub use service::{Handle, Service, Upload, Uploaded};
pub(crate) use service::{NewObject, Offloaded};
pub use store::{Listed, Put, Store};
pub use ticket::{ContentType, Digest, ObjectForm, Ticket, TicketError};
pub(crate) use ticket_topics::TopicListing;
pub use trash::Moved;
pub(crate) use values::ValuePin;
pub use values::{Progress, Values, Waiting, WantedValue};
