//! Keeps programs that were written against earlier releases compiling. `make compat` checks this.
//!
//! Nothing in the workspace may use these paths, and no new item is added to them. When a released item is renamed, its old
//! name stays in [`paths`]. Renamed structs become deprecated type aliases. Other items become plain re-exports, because an
//! alias cannot stand in for a trait, a tuple constructor or an import of enum variants.
//!
//! Rust allows inherent methods only in the crate that defines the type, so the old names of methods are in each crate's
//! `compat.rs`.

mod adapters;
mod fetch_reader;
pub(crate) mod paths;
