//! Processes one connection's input: splits it into frames, discards their records and appends the
//! responses.

use super::control;
use super::produce::{self, Step};

/// The maximum number of bytes buffered for one request, excluding its records.
const KEPT_BYTES: usize = 1 << 20;

/// The number of bytes buffered per parsing step. This is enough for all fields that precede a
/// Produce request's records.
const LOOK_BYTES: usize = 256;

const PREFIX_BYTES: usize = 4;

/// The error for a malformed or unsupported request, which closes the connection.
#[derive(Debug)]
pub struct Unspoken;

/// The parsing state of one connection.
#[derive(Debug)]
pub struct Inbound {
    /// The bytes of the length prefix received so far.
    prefix: Vec<u8>,
    /// The bytes of the current request, without its records.
    kept: Vec<u8>,
    /// The number of bytes of the current request that have not been consumed yet.
    left: usize,
    /// The number of record bytes still to be discarded. They are included in `left`.
    drop: usize,
    /// The number of `records` fields skipped in the current request.
    skipped: usize,
    /// The number of requests read so far.
    requests: u64,
}

impl Inbound {
    pub const fn new() -> Self {
        Self {
            prefix: Vec::new(),
            kept: Vec::new(),
            left: 0,
            drop: 0,
            skipped: 0,
            requests: 0,
        }
    }

    /// Returns the number of requests read so far.
    pub const fn requests(&self) -> u64 {
        self.requests
    }

    /// Consumes received bytes, and appends responses to `out`. `port` is the port that Metadata
    /// responses advertise.
    pub fn feed(&mut self, mut chunk: &[u8], port: u16, out: &mut Vec<u8>) -> Result<(), Unspoken> {
        while !chunk.is_empty() {
            if self.left == 0 {
                chunk = self.begin(chunk)?;
                continue;
            }
            let dropped = self.drop.min(chunk.len());
            self.drop -= dropped;
            self.left -= dropped;
            chunk = &chunk[dropped..];
            let taken = self.left.min(chunk.len()).min(LOOK_BYTES);
            if self.drop > 0 || taken == 0 {
                // Before v9, a frame ends with its last partition's records.
                if self.left == 0 {
                    self.step(port, out)?;
                }
                continue;
            }
            self.kept.extend_from_slice(&chunk[..taken]);
            self.left -= taken;
            let back = self.step(port, out)?;
            chunk = &chunk[taken - back..];
        }
        Ok(())
    }

    fn begin<'a>(&mut self, chunk: &'a [u8]) -> Result<&'a [u8], Unspoken> {
        let taken = (PREFIX_BYTES - self.prefix.len()).min(chunk.len());
        self.prefix.extend_from_slice(&chunk[..taken]);
        if let Ok(prefix) = <[u8; PREFIX_BYTES]>::try_from(&self.prefix[..]) {
            self.left = u32::from_be_bytes(prefix) as usize;
            if !(8..=100 << 20).contains(&self.left) {
                return Err(Unspoken);
            }
            self.prefix.clear();
            self.kept.clear();
            self.skipped = 0;
        }
        Ok(&chunk[taken..])
    }

    /// Parses the buffered bytes, and responds if the request is complete.
    ///
    /// If parsing reaches a `records` field, the bytes from there on are removed from the buffer.
    /// Returns their number, so that the caller can process them again.
    fn step(&mut self, port: u16, out: &mut Vec<u8>) -> Result<usize, Unspoken> {
        let mut back = 0;
        loop {
            let api_key = self.kept.get(..2).map(|b| i16::from_be_bytes([b[0], b[1]]));
            match api_key {
                None => return Ok(back),
                Some(0) => {}
                Some(_) if self.left > 0 => {
                    let fits = self.kept.len() + self.left <= KEPT_BYTES;
                    return if fits { Ok(back) } else { Err(Unspoken) };
                }
                Some(_) => {
                    control::response(&self.kept, port, out).ok_or(Unspoken)?;
                    self.requests += 1;
                    return Ok(back);
                }
            }
            match produce::walk(&self.kept, self.skipped, out) {
                Step::Records { at, bytes } => {
                    let over = self.kept.len() - at;
                    self.kept.truncate(at);
                    self.left += over;
                    back += over;
                    if bytes > self.left {
                        return Err(Unspoken);
                    }
                    self.drop = bytes;
                    self.skipped += 1;
                    if bytes > 0 || back > 0 {
                        return Ok(back);
                    }
                }
                Step::Answered if self.left == 0 => {
                    self.requests += 1;
                    return Ok(back);
                }
                Step::More if self.left > 0 && self.kept.len() < KEPT_BYTES => return Ok(back),
                Step::Answered | Step::More | Step::Wrong => return Err(Unspoken),
            }
        }
    }
}
