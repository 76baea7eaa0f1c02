//! Guards the public surface with the snapshots in `tests/data/surface`: nothing in them may
//! disappear.
//!
//! `make update-surface` adds new entries. It never accepts a removal.

mod observed;
