//! Reads a record from `--value-file` and `--key-file`, and computes its compressed size.

use std::path::Path;

use sizegate_policy::Library;
use sizegate_protocol::batch::put_varint;
use sizegate_protocol::codec::{Encoder, Encoding};
use sizegate_protocol::vocabulary::Codec;
use sizegate_protocol::wire::record_batch::BATCH_HEADER_BYTES;

/// The maximum size of a record. The limit also stops a read from an endless device.
const MAX_RECORD_BYTES: u64 = i32::MAX as u64;

/// A record's key and value.
#[derive(Debug, Default)]
pub(super) struct Content {
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
}

/// Reads a whole file.
///
/// # Errors
/// Returns a message if the file is unreadable or too large.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, String> {
    use std::io::Read;
    let named = |error: std::io::Error| format!("{}: {error}", path.display());
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path).map_err(named)?;
    file.take(MAX_RECORD_BYTES.saturating_add(1))
        .read_to_end(&mut bytes)
        .map_err(named)?;
    if bytes.len() as u64 > MAX_RECORD_BYTES {
        return Err(format!(
            "{}: the file exceeds the maximum size of a Kafka record",
            path.display()
        ));
    }
    Ok(bytes)
}

/// Returns the size of a batch of `records` copies of the record, compressed as `library` would, or
/// `None` if it would be sent uncompressed. Libraries differ in their snappy framing, and some skip
/// compression that does not shrink a batch.
///
/// # Errors
/// Returns a message if the encoder fails.
pub(super) fn compressed_bytes(
    content: &Content,
    records: u32,
    codec: Codec,
    library: Library,
) -> Result<Option<u64>, String> {
    let encoding = match (codec, library) {
        (Codec::None, _) => return Ok(None),
        (
            Codec::Snappy,
            Library::Java | Library::KafkaPython | Library::Aiokafka | Library::Kafkajs,
        ) => Encoding::SnappyXerial,
        (codec, _) => Encoding::of(codec, &[]),
    };
    let failed = |_| format!("cannot compress the record with {codec}");
    let mut encoder = Encoder::new(encoding).map_err(failed)?;
    let mut plain = 0u64;
    for delta in 0..records {
        let record = encoded(content, delta);
        plain = plain.saturating_add(record.len() as u64);
        encoder.write(&record).map_err(failed)?;
    }
    let compressed = encoder.finish().map_err(failed)?.len() as u64;
    if library.compresses_what_shrinks() && compressed >= plain {
        return Ok(None);
    }
    Ok(Some(compressed.saturating_add(BATCH_HEADER_BYTES as u64)))
}

/// Encodes a record without headers.
fn encoded(content: &Content, delta: u32) -> Vec<u8> {
    let int32 = |n: usize| i32::try_from(n).unwrap_or(i32::MAX);
    // The attributes and the timestamp delta are both 0.
    let mut body = vec![0, 0];
    put_varint(&mut body, i32::try_from(delta).unwrap_or(i32::MAX));
    for part in [&content.key, &content.value] {
        match part {
            None => put_varint(&mut body, -1),
            Some(bytes) => {
                put_varint(&mut body, int32(bytes.len()));
                body.extend_from_slice(bytes);
            }
        }
    }
    put_varint(&mut body, 0);
    let mut record = Vec::new();
    put_varint(&mut record, int32(body.len()));
    record.extend_from_slice(&body);
    record
}
