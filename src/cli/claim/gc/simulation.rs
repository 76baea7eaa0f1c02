//! Runs `claim gc` and the topic reader against a scripted cluster, on a paused clock.
//!
//! The promise: whichever requests the cluster delays, cuts, fails or withholds, a command ends
//! within [`run::IDLE_BOUND`] for each 64 topics once nothing progresses. It has then read what it
//! was asked to, or exits with 2. One damaged topic fails no other, and `gc` skips every object
//! that an unread topic could reference.

mod brokers;
mod generated;
mod network;
mod run;
mod scenario;
mod scripted;
