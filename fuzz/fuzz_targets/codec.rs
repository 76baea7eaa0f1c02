//! Checks one decoder. The output size must stay within `CAP_BYTES` and within the upper bounds
//! that were predicted from the payload. Reusing the decoder must give the same output.

use std::ops::ControlFlow;

use sizegate_protocol::codec::{DecodeOutcome, DecodeSink, Decoders, scanned_bound, upper_bound};
use sizegate_protocol::vocabulary::Codec;

const CAP_BYTES: u64 = 8 * 1024 * 1024;

#[derive(Default)]
struct Count {
    bytes: u64,
    hash: u64,
}

impl DecodeSink for Count {
    fn piece(&mut self, bytes: &[u8]) -> ControlFlow<()> {
        self.bytes += bytes.len() as u64;
        self.hash = bytes.iter().step_by(97).fold(self.hash, |hash, byte| {
            hash.wrapping_mul(31) + u64::from(*byte)
        });
        ControlFlow::Continue(())
    }
}

pub fn decode(codec: Codec, payload: &[u8]) {
    let mut decoders = Decoders::new();
    let mut run = || {
        let mut out = Count::default();
        let end = decoders.decoder(codec, CAP_BYTES).decode(payload, &mut out);
        (end, out.bytes, out.hash)
    };
    let (end, bytes, hash) = run();
    assert_eq!(run(), (end, bytes, hash));
    assert!(bytes <= CAP_BYTES + 1);
    if end == Ok(DecodeOutcome::Complete) {
        for bound in [
            upper_bound(codec, payload),
            scanned_bound(codec, payload, u64::MAX),
        ]
        .into_iter()
        .flatten()
        {
            assert!(bytes <= bound.at_most, "{bytes} {bound:?}");
            assert!(
                !bound.is_exact || bytes == bound.at_most,
                "{bytes} {bound:?}"
            );
        }
        // If the scan's ceiling equals the decompressed size, any bound that it returns must be
        // exactly that size.
        if let Some(bound) = scanned_bound(codec, payload, bytes) {
            assert_eq!(bound.at_most, bytes);
        }
    }
}
