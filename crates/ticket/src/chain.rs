//! A byte sequence that shares large buffers instead of copying them.

use bytes::Bytes;

/// The minimum size of a shared buffer. Below it, sharing costs about as much as copying, so
/// buffers are coalesced.
const MIN_SHARED_BYTES: usize = 512;

/// A builder for a sequence of buffers.
#[derive(Debug, Default)]
pub(crate) struct Chain {
    pieces: Vec<Bytes>,
    /// The bytes copied since the last shared buffer.
    copied: Vec<u8>,
}

impl Chain {
    /// Appends a buffer, sharing it if it is large enough.
    pub(crate) fn share(&mut self, bytes: Bytes) {
        if bytes.len() < MIN_SHARED_BYTES {
            self.copy(&bytes);
            return;
        }
        self.flush();
        self.pieces.push(bytes);
    }

    /// Appends a copy of `bytes`.
    pub(crate) fn copy(&mut self, bytes: &[u8]) {
        self.copied.extend_from_slice(bytes);
    }

    /// Appends the bytes that `write` produces.
    pub(crate) fn write(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        write(&mut self.copied);
    }

    pub(crate) fn finish(mut self) -> Vec<Bytes> {
        self.flush();
        self.pieces
    }

    fn flush(&mut self) {
        if !self.copied.is_empty() {
            self.pieces.push(std::mem::take(&mut self.copied).into());
        }
    }
}
