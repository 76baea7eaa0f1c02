//! An hour of everything at once (`make soak`, by hand): three brokers, two proxies, producers and consumers of five client
//! libraries; brokers and proxies are killed and stopped, limits change, topics and clients come and go. What must hold, the
//! oracle says ([`oracle`]). `SIZEGATE_SOAK_SECONDS` says how long (3600), `SIZEGATE_SOAK_SEED` repeats what was drawn.
//!
//! A producer (`role=produce`) writes a line for each record to `out`: its number, the bytes of its value, partition, when it
//! was sent and when its fate was known (ms since 1970), offset, and `ok`, `size` (refused for its size) or another error.
//! A value begins with `NAME NUMBER `. One of `every` records has a size of `specials` and travels alone; with `single` all do.
//! It ends when the file `stop` is there. A consumer (`role=consume`) writes topic, partition, offset, name, number and bytes,
//! until it has come to the offsets in the file `ends`; the reader (`role=read`) writes the same, without a group and without
//! a proxy.
//!
//! The second proxy is never killed: its memory and descriptors are those of the whole time.

pub mod clients;
pub mod oracle;

/// The limits that take turns: bytes of a value.
pub const LIMITS: [usize; 2] = [6_000, 12_000];
