//! The memory that all decoders share: one output buffer and zstd's context.
//!
//! Invariant: together they use at most the allowed bytes. One is freed if the other needs its
//! memory.

use super::{CHUNK_BYTES, Interrupt, MAX_WHOLE_BYTES, Shortage, zstd};

/// The buffers of one set of decoders.
pub(super) struct Buffers {
    output: Vec<u8>,
    pub(super) zstd: Option<zstd::Context>,
    max_bytes: usize,
}

impl Default for Buffers {
    fn default() -> Self {
        Self {
            output: Vec::new(),
            zstd: None,
            max_bytes: usize::MAX,
        }
    }
}

impl Buffers {
    pub(super) const fn max_bytes(&self) -> usize {
        self.max_bytes
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.output.len().saturating_add(self.zstd_bytes())
    }

    fn zstd_bytes(&self) -> usize {
        self.zstd.as_ref().map_or(0, zstd::Context::used_bytes)
    }

    /// Sets the limit, and frees the buffers if they exceed it.
    pub(super) fn limit(&mut self, max_bytes: usize) {
        self.max_bytes = max_bytes;
        if self.used_bytes() > max_bytes {
            self.output = Vec::new();
            self.zstd = None;
        }
    }

    /// Returns the size of the output buffer.
    pub(super) const fn output_bytes(&self) -> usize {
        self.output.len()
    }

    /// Returns `bytes` bytes of the output buffer, with arbitrary content.
    pub(super) fn space(&mut self, bytes: usize) -> Result<&mut [u8], Interrupt> {
        if self.output.len() < bytes {
            if bytes > self.max_bytes {
                return Err(Shortage::Memory(bytes).into());
            }
            let rounded = bytes.min(MAX_WHOLE_BYTES).next_power_of_two();
            let length = rounded.min(self.max_bytes).max(bytes);
            if length.saturating_add(self.zstd_bytes()) > self.max_bytes {
                self.zstd = None;
            }
            // Unlike `resize`, this neither copies the old content nor touches the pages of a large
            // buffer.
            self.output = Vec::new();
            self.output = vec![0; length];
        }
        Ok(self.output.get_mut(..bytes).unwrap_or_default())
    }

    /// Makes room for a zstd context of `bytes` and one chunk of output. Returns whether they fit.
    pub(super) fn make_room_for_zstd(&mut self, bytes: usize) -> bool {
        let fits = |output_bytes| bytes.saturating_add(output_bytes) <= self.max_bytes;
        if self.output.len() > CHUNK_BYTES && !fits(self.output.len()) {
            self.output = Vec::new();
        }
        fits(CHUNK_BYTES)
    }

    /// Frees an output buffer that only an unusual payload needs.
    pub(super) fn trim(&mut self) {
        if self.output.len() > MAX_WHOLE_BYTES {
            self.output = Vec::new();
        }
    }
}
