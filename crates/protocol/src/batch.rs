//! Parsers for record batches and their records. Parsing never allocates, copies or retains record
//! content.
//!
//! * [`BatchHeader`] reads and writes the fixed header of a magic 2 batch.
//! * [`walk_records`] reports the sizes of records that are entirely in memory.
//! * [`RecordStream`] reports the sizes of records that a decoder produces in chunks.
//! * [`RecordCursor`] yields the byte range of each part of a record, for splicing.
//! * [`messages`] and [`MessageStream`] read the legacy message sets of Produce versions 0–2.
//! * [`estimate()`] and [`RewrittenBatch`] compute the sizes that the Java producer and the broker
//!   see.

mod checksum;
mod cursor;
mod estimate;
mod header;
mod message_set;
mod prefix;
mod record;
mod rewritten;
mod stream;
mod varint;
mod walk;

pub use crate::vocabulary::gate::RecordSizes;
pub use checksum::{Checksum, is_crc_valid};
pub use cursor::{HeaderParts, Headers, RecordCursor, RecordParts, is_abort_marker};
pub use estimate::{ESTIMATE_OVERHEAD_BYTES, ESTIMATE_SURPLUS_BYTES, estimate};
pub use header::BatchHeader;
pub(crate) use message_set::MessageStream;
pub use message_set::{Message, as_one_batch, largest_message, messages};
pub use prefix::{BatchPrefix, prefix};
pub use record::RecordError;
pub use rewritten::RewrittenBatch;
pub use stream::RecordStream;
pub use varint::{put_varint, varint_bytes};
pub use walk::walk_records;

pub use crate::wire::record_batch::BATCH_HEADER_BYTES;
