//! Turns the fuzzer's bytes into valid batches. Random mutations alone would rarely produce a
//! correct checksum and consistent lengths.

use bytes::Bytes;
use libfuzzer_sys::arbitrary::{Result, Unstructured};
use sizegate_protocol::codec::Decoders;
use sizegate_ticket::OpenBatch;

use crate::batch::{Batch, HEADER_BYTES};
use crate::compression::compress;

const MAX_DECODED_BYTES: u64 = 256 * 1024;
/// The size at which record generation stops. It is enough for several blocks of each codec.
const MAX_GENERATED_BYTES: usize = 160 * 1024;
/// The maximum number of generated records. With this many, some offset deltas need a two-byte
/// varint.
const MAX_GENERATED_RECORDS: i32 = 80;

/// Corrects the length and the checksum of a batch.
pub fn seal(mut batch: Vec<u8>) -> Bytes {
    let (length, crc) = (batch.len() as u32 - 12, crc32c::crc32c(&batch[21..]));
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch.into()
}

/// Opens a batch, and returns it with its reference decoding. If the first byte of `input` is 0,
/// the rest is the batch itself. Otherwise, the rest is a batch header followed by data from which
/// valid records are generated.
pub fn open_batch(input: &[u8]) -> Option<(OpenBatch, Batch)> {
    let (mode, bytes) = input.split_first()?;
    let (header, source) = bytes.split_at_checked(HEADER_BYTES)?;
    if *mode == 0 {
        let batch = seal(bytes.to_vec());
        let open = OpenBatch::open(&batch, MAX_DECODED_BYTES, &mut Decoders::new()).ok()?;
        // Use the records that sizegate decompressed. Like Kafka, sizegate accepts some payloads
        // that the codec libraries reject, so the reference decoder might fail on them.
        let reference = Batch::with_records(&batch, open.records());
        return Some((open, reference));
    }
    let (mut source, mut plain, mut count) = (Unstructured::new(source), Vec::new(), 0);
    while count == 0
        || !source.is_empty() && count < MAX_GENERATED_RECORDS && plain.len() < MAX_GENERATED_BYTES
    {
        put_bytes(&mut plain, &generate_record(&mut source, count).ok()?);
        count += 1;
    }
    let codec = mode % 5;
    let mut batch = [header, &compress(codec, mode % 2 == 1, &plain)].concat();
    batch[16] = 2;
    // Clear the control flag and the codec.
    batch[22] = batch[22] & !0x27 | codec;
    batch[57..HEADER_BYTES].copy_from_slice(&count.to_be_bytes());
    let batch = seal(batch);
    let open = OpenBatch::open(&batch, u64::MAX, &mut Decoders::new()).unwrap();
    Some((open, Batch::with_records(&batch, &plain)))
}

fn generate_record(source: &mut Unstructured<'_>, index: i32) -> Result<Vec<u8>> {
    let mut body = vec![0];
    let timestamp_delta = i64::from(source.arbitrary::<i8>()?) << source.int_in_range(0..=56u8)?;
    put_varint(&mut body, timestamp_delta);
    put_varint(
        &mut body,
        source.arbitrary::<Option<i32>>()?.unwrap_or(index).into(),
    );
    generate_field(source, &mut body, 1)?;
    generate_field(source, &mut body, 255)?;
    // 63 is the largest header count that fits into one byte, so adding a header to such a record
    // lengthens the count field.
    let headers = *source.choose(&[0, 0, 0, 0, 1, 1, 2, 63])?;
    put_varint(&mut body, headers);
    for _ in 0..headers {
        let name = match source.arbitrary::<u8>()? {
            255 => "x-claim-check",
            n => ["", "trace", "content-type"][usize::from(n % 3)],
        };
        put_bytes(&mut body, name.as_bytes());
        generate_field(source, &mut body, 1)?;
    }
    Ok(body)
}

/// Appends a field that is either null or a repeated pattern. The repetition lets a short input
/// describe a large value.
fn generate_field(
    source: &mut Unstructured<'_>,
    out: &mut Vec<u8>,
    max_repeats: usize,
) -> Result<()> {
    match source.arbitrary::<u8>()?.checked_sub(1) {
        None => put_varint(out, -1),
        Some(length) => {
            let repeats = source.int_in_range(1..=max_repeats)?;
            put_bytes(
                out,
                &source
                    .bytes(source.len().min(length.into()))?
                    .repeat(repeats),
            );
        }
    }
    Ok(())
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as i64);
    out.extend_from_slice(bytes);
}

fn put_varint(out: &mut Vec<u8>, n: i64) {
    let mut raw = (n << 1 ^ n >> 63) as u64;
    while raw >= 0x80 {
        out.push(raw as u8 | 0x80);
        raw >>= 7;
    }
    out.push(raw as u8);
}
