//! Provides a byte queue whose contents can be moved between sockets without copying.

use std::collections::VecDeque;

use bytes::Bytes;

/// The bytes in one buffer of a socket.
#[derive(Debug, Default)]
pub(super) struct Buffer {
    chunks: VecDeque<Bytes>,
    len: usize,
}

impl Buffer {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn push(&mut self, chunk: Bytes) {
        self.len += chunk.len();
        self.chunks.push_back(chunk);
    }

    pub(super) fn append(&mut self, mut other: Self) {
        self.len += other.len;
        self.chunks.append(&mut other.chunks);
    }

    /// Removes and returns up to `max_bytes`.
    pub(super) fn take(&mut self, max_bytes: usize) -> Self {
        let mut taken = Self::default();
        while taken.len < max_bytes
            && let Some(front) = self.chunks.front_mut()
        {
            taken.push(front.split_to(front.len().min(max_bytes - taken.len)));
            if front.is_empty() {
                self.chunks.pop_front();
            }
        }
        self.len -= taken.len;
        taken
    }

    pub(super) fn chunks(&self) -> impl Iterator<Item = &Bytes> {
        self.chunks.iter()
    }
}
