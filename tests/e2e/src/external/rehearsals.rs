//! Follows the manual against a real broker while ordinary applications run, and checks that no step harms them.
//!
//! A journey takes one [`reader`] through several [`pages`], whose commands, configuration, permissions and client settings it
//! reads from their text. After each change, the [`applications`] send a backlog, and [`verdict`] judges what has arrived.

mod applications;
mod backlog;
mod clients;
mod config_file;
mod journeys;
mod pages;
mod pasted;
mod raising;
mod reader;
mod terminal;
mod verdict;
