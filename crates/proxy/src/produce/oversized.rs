//! Refuses a Produce request above the `frame_bytes` limit without buffering it. Only its topics and partitions are
//! kept, because the response must name them.

use std::sync::Arc;

use sizegate_protocol::count::Count as _;
use sizegate_protocol::wire::api::{FrameHead, HEAD_BYTES};
use sizegate_protocol::wire::produce::FIRST_FLEXIBLE_VERSION;
use sizegate_protocol::wire::walk::Visitor;
use sizegate_protocol::wire::{Malformed, Reason, Walker, Writer, walk};

/// The maximum memory for topics and partitions, which is enough for 40,000 partitions.
const MOST_REMEMBERED_BYTES: usize = 1024 * 1024;

/// An oversized request that is being read.
pub(crate) struct OversizedFrame {
    /// The request's header.
    pub head: FrameHead,
    /// The limit is only observed, so the request is forwarded.
    pub passes: bool,
    left: usize,
    /// The bytes of the header that remain to be skipped.
    head_left: usize,
    walker: Walker,
    found: OversizedContents,
}

/// The parts of an oversized request that its response needs.
#[derive(Debug, Default)]
pub(crate) struct OversizedContents {
    flexible: bool,
    /// The request's `acks`.
    pub acks: i16,
    /// The request's `client_id`.
    pub client_id: Option<Vec<u8>>,
    topic_key: Arc<[u8]>,
    /// Each partition's encoded topic key and index.
    pub partitions: Vec<(Arc<[u8]>, i32)>,
    remembered_bytes: usize,
}

impl OversizedFrame {
    /// Starts reading the request that begins with `head`.
    pub(crate) fn new(head: FrameHead, passes: bool) -> Self {
        let body = head.frame_bytes().saturating_sub(HEAD_BYTES);
        Self {
            head,
            passes,
            left: head.frame_bytes(),
            head_left: HEAD_BYTES,
            walker: Walker::new(&walk::PRODUCE_REQUEST, head.api_version, body as u64),
            found: OversizedContents {
                flexible: head.api_version >= FIRST_FLEXIBLE_VERSION,
                ..OversizedContents::default()
            },
        }
    }

    /// Returns the bytes of the frame that have not been read.
    pub(crate) const fn left(&self) -> usize {
        self.left
    }

    /// Returns the memory used for the topics and partitions so far.
    pub(crate) const fn remembered_bytes(&self) -> usize {
        self.found.remembered_bytes
    }

    /// Reads the next bytes of the frame, at most [`OversizedFrame::left`] of them.
    pub(crate) fn read(&mut self, chunk: &[u8]) -> Result<(), Malformed> {
        self.left = self.left.saturating_sub(chunk.len());
        let skipped = self.head_left.min(chunk.len());
        self.head_left.decrease_by(skipped);
        self.walker
            .advance(chunk.get(skipped..).unwrap_or_default(), &mut self.found)?;
        if self.found.remembered_bytes > MOST_REMEMBERED_BYTES {
            return Err(Malformed::new("partition_data", Reason::TooLong));
        }
        if self.left == 0 && !self.walker.is_at_tail() {
            return Err(Malformed::new("topic_data", Reason::Truncated));
        }
        Ok(())
    }

    /// Returns the contents, once the whole frame has been read.
    pub(crate) fn into_found(self) -> OversizedContents {
        self.found
    }
}

impl Visitor for OversizedContents {
    fn fixed(&mut self, field: &'static str, bytes: &[u8]) {
        match field {
            "acks" => self.acks = bytes.first_chunk().map_or(0, |b| i16::from_be_bytes(*b)),
            "topic_id" => self.topic_key = bytes.into(),
            "index" => {
                let index = bytes.first_chunk().map_or(0, |b| i32::from_be_bytes(*b));
                self.remembered_bytes
                    .increase_by(size_of::<(Arc<[u8]>, i32)>());
                if self.remembered_bytes <= MOST_REMEMBERED_BYTES {
                    self.partitions.push((Arc::clone(&self.topic_key), index));
                }
            }
            _ => {}
        }
    }

    fn text(&mut self, field: &'static str, bytes: Option<&[u8]>) {
        match field {
            "client_id" => self.client_id = bytes.map(<[u8]>::to_vec),
            "topic" => {
                let mut w = Writer::part();
                w.string(self.flexible, bytes);
                self.remembered_bytes.increase_by(w.len());
                self.topic_key = w.into_part().into();
            }
            _ => {}
        }
    }
}
