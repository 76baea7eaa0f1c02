//! Follows the manual against a real broker while ordinary applications run, and checks that no
//! step harms them.
//!
//! Each test in [`journeys`] takes one simulated [`reader`] through several [`pages`] of the
//! manual. The commands, configuration, permissions and client settings come from the pages' text.
//! After each change, the [`applications`] send a backlog of records, and [`verdict`] checks which
//! records have arrived.

mod applications;
mod backlog;
mod clients;
mod config_file;
mod getting_started;
mod journeys;
mod pages;
mod pasted;
mod raising;
mod reader;
mod restoring;
mod terminal;
mod verdict;
