//! The headers that end a diverted copy, in their order. The proxy writes them, and the `divert`
//! commands read them.
//!
//! These names are a stored format. A new version adds its header at the front, because earlier
//! releases read from the end.

/// Two values joined by a slash: an id of the client's connection, and the number of errors that
/// this connection has received for the partition. Added in version 5.
pub const ATTEMPT: &str = "sizegate.attempt";
/// The producer id, the epoch and the record's sequence number, joined by slashes, or nothing.
/// Added in version 4.
pub const SEQUENCE: &str = "sizegate.sequence";
/// The origin's topic id, or nothing. Added in version 3.
pub const TOPIC_ID: &str = "sizegate.topic_id";
/// The origin and the violation. Version 1 has only these.
pub const ORIGIN: [&str; 6] = [
    "sizegate.topic",
    "sizegate.partition",
    "sizegate.client_id",
    "sizegate.gate",
    "sizegate.size_bytes",
    "sizegate.limit_bytes",
];
/// The sender and the diversion. Added in version 2.
pub const SENDER: [&str; 3] = [
    "sizegate.principal",
    "sizegate.address",
    "sizegate.refusal_id",
];

/// The most that a trailer adds to a record, with values of the maximum length.
pub const MAX_TRAILER_BYTES: u64 = 1216;
