//! Handles Metadata responses: replaces the broker addresses, and reads the cluster id and topics as the rest streams past.
//!
//! This tells the control plane about new topics before its next refresh. Where it has no permission to ask, this is the only
//! way to learn a topic's id. Invariant: reading the topics never delays or fails a response.

use sizegate_cluster::Cluster;
use sizegate_protocol::wire::walk::{METADATA_TOPICS, Visitor, Walker};
use sizegate_protocol::wire::{Malformed, MalformedReason, addresses};
use uuid::Uuid;

use crate::pipeline::MAX_ADDRESS_BYTES;
use crate::shared::Shared;

/// The first version of Metadata with topic ids (KIP-516).
const FIRST_WITH_IDS: i16 = 10;

/// Rewrites the broker list at the start of a response. Returns the new bytes and the number of bytes that they replace, or
/// `None` if the list is not complete yet.
pub(crate) fn rewrite_brokers(
    prefix: &[u8],
    version: i16,
    shared: &Shared,
) -> Result<Option<(Vec<u8>, usize)>, Malformed> {
    match addresses::rewrite_metadata_head(prefix, version, &shared.advertised)? {
        None if prefix.len() > MAX_ADDRESS_BYTES => {
            Err(Malformed::new("brokers", MalformedReason::TooLong))
        }
        rewritten => Ok(rewritten),
    }
}

/// A reader for the part of a response that follows its broker list.
pub(crate) struct MetadataTap {
    walker: Walker,
    visitor: TopicTap,
}

/// A visitor that collects each topic's fields and reports them to the control plane.
struct TopicTap {
    cluster: Cluster,
    topic: TopicFields,
}

/// The fields of the current topic.
#[derive(Default)]
struct TopicFields {
    has_failed: bool,
    name: String,
    id: Uuid,
    is_internal: bool,
    partitions: i32,
}

impl MetadataTap {
    /// Starts reading the bytes after the broker list. Returns `None` for a version without topic ids.
    pub(crate) fn new(
        cluster: &Cluster,
        version: i16,
        remaining_bytes: usize,
    ) -> Option<Box<Self>> {
        (version >= FIRST_WITH_IDS).then(|| {
            Box::new(Self {
                walker: Walker::new(&METADATA_TOPICS, version, remaining_bytes as u64),
                visitor: TopicTap {
                    cluster: cluster.clone(),
                    topic: TopicFields::default(),
                },
            })
        })
    }

    /// Reads the next bytes. Returns `false` once there is nothing more to learn from the response.
    pub(crate) fn read(&mut self, bytes: &[u8]) -> bool {
        match self.walker.advance(bytes, &mut self.visitor) {
            Ok(_) => !self.walker.is_at_tail(),
            Err(malformed) => {
                tracing::debug!(target: "sizegate::proxy::session::metadata_tap", %malformed, "cannot parse the end of a Metadata response");
                false
            }
        }
    }
}

impl Visitor for TopicTap {
    fn fixed(&mut self, field: &'static str, bytes: &[u8]) {
        let topic = &mut self.topic;
        match field {
            "topic_error_code" => {
                *topic = TopicFields {
                    has_failed: bytes != [0, 0],
                    ..TopicFields::default()
                }
            }
            "topic_id" => topic.id = Uuid::from_slice(bytes).unwrap_or_default(),
            "is_internal" => topic.is_internal = bytes != [0],
            "partition_index" => topic.partitions = topic.partitions.saturating_add(1),
            // This is a topic's last field.
            "topic_authorized_operations" => self.report(),
            _ => {}
        }
    }

    fn text(&mut self, field: &'static str, bytes: Option<&[u8]>) {
        let text = String::from_utf8_lossy(bytes.unwrap_or_default());
        match field {
            "cluster_id" => self.cluster.learn_cluster_id(&text),
            "name" => self.topic.name = text.into_owned(),
            _ => {}
        }
    }
}

impl TopicTap {
    fn report(&self) {
        let topic = &self.topic;
        if !topic.has_failed && !topic.name.is_empty() && !topic.id.is_nil() {
            self.cluster
                .learn_topic(&topic.name, topic.id, topic.is_internal, topic.partitions);
        }
    }
}
