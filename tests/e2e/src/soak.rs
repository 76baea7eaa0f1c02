//! The oracle of the soak test and the clients that it judges. The run itself, and the format of the files that the clients
//! write, are in `external::operations::soak`.

pub mod clients;
pub mod oracle;

/// The limits that take turns: bytes of a value.
pub const LIMITS: [usize; 2] = [6_000, 12_000];
