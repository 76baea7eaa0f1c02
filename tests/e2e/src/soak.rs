//! Provides the soak test's clients, and the oracle that checks their results.
//! `external::operations::soak` runs the test and describes the format of the clients' log files.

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
/// The value of a placeholder. It has the same format as other values, so consumers parse it as
/// record 0 of a producer named `placeholder`.
pub const PLACEHOLDER: &str = "placeholder 0 ";
/// The side topic of [`DIVERTING`] and [`REPLACING`].
pub const SIDE: &str = "diverting.oversized";
pub const TOPICS: [&str; 5] = [RULED, LEARNED, DIVERTING, REPLACING, SIDE];

/// The two limits on the size of a value, in bytes. The test switches back and forth between them.
pub const LIMITS: [usize; 2] = [6_000, 12_000];
