//! Estimates from a sample how much a codec would shrink a payload. Producers are advised to
//! compress large batches only if that helps, which it does not for images, for example.
//!
//! Invariant: at most [`SAMPLE_BYTES`] are compressed and at most as many decompressed, whatever
//! the payload.

use std::io::Write as _;
use std::ops::ControlFlow;

use super::{DecodeSink, Decoders};
use crate::vocabulary::Codec;

/// The size of a sample. Compressing it takes tens of microseconds with lz4 or snappy, and about
/// 100 µs with zstd.
const SAMPLE_BYTES: usize = 32 * 1024;

/// The number of slices that are sampled from an uncompressed payload. The start alone could be a
/// text header before an image.
const SLICES: usize = 4;

/// Returns the percentage that the codec `with` saves on a sample of `payload`, or 0 if it saves
/// nothing. Returns `None` if the payload cannot be decoded or `with` is [`Codec::None`].
pub fn gain_percent(
    payload: &[u8],
    codec: Codec,
    with: Codec,
    decoders: &mut Decoders,
) -> Option<u64> {
    let sample = if codec == Codec::None {
        Sample(sample_slices(payload))
    } else {
        let mut sample = Sample(Vec::with_capacity(SAMPLE_BYTES));
        let front = decoders
            .decoder(codec, SAMPLE_BYTES as u64)
            .decode(payload, &mut sample);
        front.ok()?;
        sample
    };
    let whole = sample.0.len() as u64;
    let saved = whole.saturating_sub(compressed_bytes(&sample.0, with)?);
    saved.saturating_mul(100).checked_div(whole)
}

/// Concatenates equal slices from across the payload.
fn sample_slices(payload: &[u8]) -> Vec<u8> {
    if payload.len() <= SAMPLE_BYTES {
        return payload.to_vec();
    }
    let piece = SAMPLE_BYTES / SLICES;
    let step = payload.len() / SLICES;
    let pieces = payload.chunks(step.max(1)).take(SLICES);
    pieces
        .flat_map(|part| part.get(..piece).unwrap_or(part))
        .copied()
        .collect()
}

/// Returns the size of `plain` after compression at the codec's fastest level.
fn compressed_bytes(plain: &[u8], with: Codec) -> Option<u64> {
    let bytes = match with {
        Codec::None => return None,
        Codec::Lz4 => lz4_flex::block::compress(plain).len(),
        Codec::Snappy => snap::raw::Encoder::new().compress_vec(plain).ok()?.len(),
        Codec::Zstd => zstd::bulk::compress(plain, 1).ok()?.len(),
        Codec::Gzip => {
            let level = flate2::Compression::fast();
            let mut encoder = flate2::write::DeflateEncoder::new(Vec::new(), level);
            encoder.write_all(plain).ok()?;
            encoder.finish().ok()?.len()
        }
    };
    Some(bytes as u64)
}

struct Sample(Vec<u8>);

impl DecodeSink for Sample {
    fn piece(&mut self, bytes: &[u8]) -> ControlFlow<()> {
        let space = SAMPLE_BYTES.saturating_sub(self.0.len());
        let taken = bytes.get(..space).unwrap_or(bytes);
        self.0.extend_from_slice(taken);
        if self.0.len() < SAMPLE_BYTES {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns incompressible bytes (xorshift).
    fn noise(bytes: usize) -> Vec<u8> {
        let mut state = 0x9e37_79b9_7f4a_7c15u64;
        let mut noise = Vec::with_capacity(bytes + 8);
        while noise.len() < bytes {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            noise.extend_from_slice(&state.to_le_bytes());
        }
        noise.truncate(bytes);
        noise
    }

    #[test]
    fn every_codec_shows_a_gain_for_text_and_none_for_random_bytes() {
        let text: Vec<u8> = (0..20_000u32)
            .flat_map(|n| format!("{{\"order\":{n},\"state\":\"open\"}}\n").into_bytes())
            .collect();
        for with in [Codec::Lz4, Codec::Snappy, Codec::Zstd, Codec::Gzip] {
            let gain = |payload: &[u8]| {
                gain_percent(payload, Codec::None, with, &mut Decoders::default())
                    .expect("a valid payload")
            };
            assert_eq!(gain(&noise(1 << 20)), 0, "{with}");
            assert!(gain(&text) >= 40, "{with}: {}", gain(&text));
        }
    }

    #[test]
    fn samples_are_spread_across_an_uncompressed_payload() {
        // The first quarter is text and the rest is noise. A sample of the start alone would shrink
        // to almost nothing.
        let mut payload = vec![b' '; 100_000];
        payload.extend(noise(300_000));
        let gain = gain_percent(&payload, Codec::None, Codec::Lz4, &mut Decoders::default());
        let gain = gain.expect("a valid payload");
        assert!((20..=30).contains(&gain), "{gain}");
    }

    #[test]
    fn the_gain_of_a_compressed_payload_is_measured_on_its_decompressed_content() {
        let packed = |plain: &[u8]| {
            let mut encoder =
                flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            encoder
                .write_all(plain)
                .expect("writing to a Vec cannot fail");
            encoder.finish().expect("writing to a Vec cannot fail")
        };
        for (plain, min, max) in [(vec![7; 400_000], 90, 100), (noise(400_000), 0, 0)] {
            let gain = gain_percent(
                &packed(&plain),
                Codec::Gzip,
                Codec::Lz4,
                &mut Decoders::default(),
            );
            let gain = gain.expect("a valid payload");
            assert!((min..=max).contains(&gain), "{gain}");
        }
        let broken = gain_percent(
            &[1, 2, 3],
            Codec::Gzip,
            Codec::Lz4,
            &mut Decoders::default(),
        );
        assert_eq!(broken, None);
        assert_eq!(
            gain_percent(&[], Codec::None, Codec::Lz4, &mut Decoders::default()),
            None
        );
    }
}
