//! Provides the incremental Fetch request reader of earlier releases, as an adapter over [`FetchRequestLayout`].

use sizegate_protocol::wire::fetch::PartitionRequest;
use sizegate_protocol::wire::fetch_request::{FetchRequestLayout, INITIAL_EPOCH};
use sizegate_protocol::wire::produce::TopicKey;
use sizegate_protocol::wire::{Malformed, api};

/// A receiver of the fields of a Fetch request. The methods are called in the order listed.
pub trait RequestVisitor {
    /// Receives the request's `client_id`.
    fn client_id(&mut self, client_id: Option<&[u8]>);
    /// Receives the limit for the whole response. `starts_anew` is `false` for an incremental request (KIP-227).
    fn begins(&mut self, max_bytes: i32, starts_anew: bool);
    /// Receives one requested partition.
    fn partition(&mut self, topic: TopicKey<'_>, request: PartitionRequest);
}

/// A Fetch request that arrives in pieces.
#[derive(Debug)]
pub struct RequestReader {
    version: i16,
    frame_bytes: usize,
    /// The bytes received so far; `None` once the frame has been parsed.
    received: Option<Vec<u8>>,
}

impl RequestReader {
    /// Creates a reader for a frame of `frame_bytes` bytes, including the length prefix.
    pub fn new(version: i16, frame_bytes: usize) -> Self {
        Self {
            version,
            frame_bytes,
            received: Some(Vec::new()),
        }
    }

    /// Adds the next bytes of the frame, and calls `visitor` once the frame is complete. Later bytes are ignored.
    ///
    /// # Errors
    /// Fails if the complete frame is not a valid Fetch request.
    pub fn read(
        &mut self,
        chunk: &[u8],
        visitor: &mut dyn RequestVisitor,
    ) -> Result<(), Malformed> {
        if let Some(received) = &mut self.received {
            let missing_bytes = self.frame_bytes.saturating_sub(received.len());
            received.extend_from_slice(chunk.get(..missing_bytes).unwrap_or(chunk));
        }
        let is_complete = |received: &mut Vec<u8>| received.len() == self.frame_bytes;
        match self.received.take_if(is_complete) {
            Some(frame) => visit(&frame, self.version, visitor),
            None => Ok(()),
        }
    }
}

fn visit(frame: &[u8], version: i16, visitor: &mut dyn RequestVisitor) -> Result<(), Malformed> {
    let layout = FetchRequestLayout::read(frame, version)?;
    visitor.client_id(api::frame_client_id(frame));
    visitor.begins(layout.max_bytes, layout.session_epoch <= INITIAL_EPOCH);
    for topic in &layout.topics {
        let key = layout.topic_key(frame, topic)?;
        for entry in layout.partitions_of(topic) {
            let request = PartitionRequest {
                partition: entry.index,
                offset: entry.fetch_offset,
                max_bytes: entry.max_bytes,
            };
            visitor.partition(key, request);
        }
    }
    Ok(())
}
