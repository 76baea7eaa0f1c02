//! Handles Metadata responses: replaces the broker addresses, and reads the cluster id and topics as the rest streams past.
//!
//! This tells the control plane about new topics before its next refresh. Where it cannot log in or has no permission to
//! ask, this is the only way to learn them. Invariant: reading the topics never delays or fails a response.

use std::cell::RefCell;

use sizegate_cluster::Cluster;
use sizegate_config::HostPort;
use sizegate_protocol::wire::walk::{METADATA_TOPICS, Visitor, Walker};
use sizegate_protocol::wire::{AddressMap, Malformed, MalformedReason, addresses};
use uuid::Uuid;

use crate::pipeline::MAX_ADDRESS_BYTES;
use crate::shared::Shared;

/// The first version of Metadata with the cluster id (KIP-78).
const FIRST_WITH_CLUSTER_ID: i16 = 2;
/// The first version of Metadata with topic ids (KIP-516).
const FIRST_WITH_IDS: i16 = 10;

/// Rewrites the broker list at the start of a response. Returns the new bytes and the number of bytes that they replace, or
/// `None` if the list is not complete yet.
pub(crate) fn rewrite_brokers(
    prefix: &[u8],
    version: i16,
    shared: &Shared,
) -> Result<Option<(Vec<u8>, usize)>, Malformed> {
    // A broker's port may depend on which other brokers are live, so the whole list is learned first.
    match learn_brokers(prefix, version, &shared.cluster)? {
        Some(_) => addresses::rewrite_metadata_head(prefix, version, &shared.advertised),
        None if prefix.len() > MAX_ADDRESS_BYTES => {
            Err(Malformed::new("brokers", MalformedReason::TooLong))
        }
        None => Ok(None),
    }
}

/// Learns the brokers, the cluster id and the topics from a complete response that the client does not receive.
pub(crate) fn learn(frame: &[u8], version: i16, cluster: &Cluster) -> Result<(), Malformed> {
    let list_end = learn_brokers(frame, version, cluster)?;
    if let Some(rest) = list_end.and_then(|at| frame.get(at..))
        && let Some(mut tap) = MetadataTap::new(cluster, version, rest.len())
    {
        tap.read(rest);
    }
    Ok(())
}

/// Learns the broker list at the start of a response. Returns the position of its end, or `None` if it is incomplete.
fn learn_brokers(
    prefix: &[u8],
    version: i16,
    cluster: &Cluster,
) -> Result<Option<usize>, Malformed> {
    let brokers = BrokerCollector::default();
    let Some((_, list_end)) = addresses::rewrite_metadata_head(prefix, version, &brokers)? else {
        return Ok(None);
    };
    cluster.learn_nodes(brokers.0.into_inner());
    Ok(Some(list_end))
}

/// An address map that only collects the brokers' real addresses.
#[derive(Default)]
struct BrokerCollector(RefCell<Vec<(i32, HostPort)>>);

impl AddressMap for BrokerCollector {
    fn address(&self, _node_id: i32) -> (Vec<u8>, i32) {
        (Vec::new(), 0)
    }

    fn learn(&self, node_id: i32, host: &[u8], port: i32) {
        if let (Ok(host), Ok(port)) = (std::str::from_utf8(host), u16::try_from(port)) {
            let host = host.to_owned();
            self.0.borrow_mut().push((node_id, HostPort { host, port }));
        }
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
    /// Whether the topics are wanted. Without ids, they add nothing to what a working control plane reads.
    reads_topics: bool,
    has_read_cluster_id: bool,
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
    /// Starts reading the bytes after the broker list. Returns `None` if there is nothing to learn from them.
    pub(crate) fn new(
        cluster: &Cluster,
        version: i16,
        remaining_bytes: usize,
    ) -> Option<Box<Self>> {
        let reads_topics = version >= FIRST_WITH_IDS || cluster.is_degraded();
        (reads_topics || version >= FIRST_WITH_CLUSTER_ID).then(|| {
            Box::new(Self {
                walker: Walker::new(&METADATA_TOPICS, version, remaining_bytes as u64),
                visitor: TopicTap {
                    cluster: cluster.clone(),
                    reads_topics,
                    has_read_cluster_id: false,
                    topic: TopicFields::default(),
                },
            })
        })
    }

    /// Reads the next bytes. Returns `false` once there is nothing more to learn from the response.
    pub(crate) fn read(&mut self, bytes: &[u8]) -> bool {
        match self.walker.advance(bytes, &mut self.visitor) {
            Ok(_) if self.walker.is_at_tail() => {
                self.visitor.finish_topic();
                false
            }
            Ok(_) => self.visitor.reads_topics || !self.visitor.has_read_cluster_id,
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
                self.finish_topic();
                self.topic.has_failed = bytes != [0, 0];
            }
            "topic_id" => topic.id = Uuid::from_slice(bytes).unwrap_or_default(),
            "is_internal" => topic.is_internal = bytes != [0],
            "partition_index" => topic.partitions = topic.partitions.saturating_add(1),
            // This is a topic's last field, in the versions that have it.
            "topic_authorized_operations" => self.finish_topic(),
            _ => {}
        }
    }

    fn text(&mut self, field: &'static str, bytes: Option<&[u8]>) {
        let text = String::from_utf8_lossy(bytes.unwrap_or_default());
        match field {
            "cluster_id" => {
                self.cluster.learn_cluster_id(&text);
                self.has_read_cluster_id = true;
            }
            "name" => self.topic.name = text.into_owned(),
            _ => {}
        }
    }
}

impl TopicTap {
    /// Reports the current topic, if there is one.
    fn finish_topic(&mut self) {
        let topic = std::mem::take(&mut self.topic);
        let is_useful = self.reads_topics && (!topic.id.is_nil() || self.cluster.is_degraded());
        if !topic.has_failed && !topic.name.is_empty() && is_useful {
            self.cluster
                .learn_topic(&topic.name, topic.id, topic.is_internal, topic.partitions);
        }
    }
}
