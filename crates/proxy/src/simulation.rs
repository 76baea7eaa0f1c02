//! Runs the production code on an in-memory network with a paused clock, and checks the recorded
//! history of each run.
//!
//! ```text
//! seed ──generator──> Scenario ──run──> History ──checks──> report
//!                                 │
//!                clients ── network ── the real Server ── network ── brokers
//!                                         │      │
//!                                   operator ── store
//! ```
//!
//! Only the sockets, the clocks, the threads, the store's client and the peers are replaced.
//! [`seam`] provides the hooks that the production code calls. Simulated sockets have no file
//! descriptor and cannot be spliced, so the proxy copies their bytes, as it does for TLS. TLS and
//! logins are not simulated.
//!
//! A run is reproducible because it has one thread. The production code must therefore read the
//! time through [`crate::clock`], make every `select!` biased, and let no decision depend on the
//! order of a hash map.

mod broker;
mod checks;
mod client;
mod distance;
mod generated;
mod generator;
mod history;
mod near_slots;
mod network;
mod operator;
mod records;
mod rules;
mod run;
mod scenario;
mod scripted;
pub(crate) mod seam;
mod store;
mod time;
mod world;
