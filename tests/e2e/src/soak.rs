//! Provides the soak test's oracle and the clients that it checks. The run itself, and the format of the files that the
//! clients write, are in `external::operations::soak`.

pub mod clients;
pub mod oracle;

/// The topic whose rule refuses oversized records.
pub const RULED: &str = "ruled";
/// The topic whose limit the proxies learn from the brokers.
pub const LEARNED: &str = "learned";
/// The topic whose rule diverts oversized records.
pub const DIVERTING: &str = "diverting";
/// The topic whose rule diverts oversized records, and leaves placeholders.
pub const REPLACING: &str = "replacing";
/// The value of a placeholder, which consumers parse like a record of the producer `placeholder`.
pub const PLACEHOLDER: &str = "placeholder 0 ";
/// The side topic of [`DIVERTING`] and [`REPLACING`].
pub const SIDE: &str = "diverting.oversized";
pub const TOPICS: [&str; 5] = [RULED, LEARNED, DIVERTING, REPLACING, SIDE];

/// The two alternating limits on the size of a value, in bytes.
pub const LIMITS: [usize; 2] = [6_000, 12_000];
