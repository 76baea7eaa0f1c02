//! Provides each thread's reusable decoders, and measures a refused batch for its error message.

use std::cell::RefCell;

use sizegate_policy::Size;
use sizegate_protocol::inspect::{DeepLimits, Effort, Inspection, Scratch, inspect};

use super::Measured;

/// The bytes decompressed for one sample or one refusal message: under a millisecond of zstd.
pub(super) const MOST_BYTES: u64 = 512 * 1024;

thread_local! {
    /// Decoders and their buffers, reused for every batch.
    static SCRATCH: RefCell<Scratch> = RefCell::new(Scratch::new());
}

/// Runs `act` with this thread's decoders.
pub(super) fn with_scratch<T>(act: impl FnOnce(&mut Scratch) -> T) -> T {
    SCRATCH.with_borrow_mut(act)
}

/// The maximum bytes decompressed for a refusal message. Decoding as many bytes as arrived shows whether compression
/// saved anything, and incompressible data decodes as fast as a copy.
const MOST_LOOKED_AT_BYTES: u64 = 4 * 1024 * 1024;

/// Measures the contents of a refused batch for the error message, as far as that is cheap.
pub(super) fn look_inside(measured: &mut Measured, batch: &[u8]) {
    if measured.header.magic < 2 {
        return;
    }
    // Allow a little more than the wire size, so that a barely compressed batch is measured to its end.
    let wire_bytes = measured.facts.wire_bytes;
    let enough = wire_bytes.saturating_add(wire_bytes / 4);
    let effort = Effort::MEASURES.decode_at_most(enough.clamp(MOST_BYTES, MOST_LOOKED_AT_BYTES));
    let Inspection {
        uncompressed,
        largest,
        seen,
        ..
    } = with_scratch(|scratch| {
        inspect(&measured.header, batch, &DeepLimits::NONE, effort, scratch)
    });
    measured.facts.uncompressed = match (measured.facts.uncompressed, uncompressed) {
        (Some(known @ Size::Exact(_)), _) | (Some(known), None) => Some(known),
        (Some(Size::AtLeast(known)), Some(Size::AtLeast(new))) => {
            Some(Size::AtLeast(known.max(new)))
        }
        (_, new) => new,
    };
    measured.facts.largest = measured.facts.largest.or(largest);
    measured.facts.seen = measured.facts.seen.or(seen);
}
