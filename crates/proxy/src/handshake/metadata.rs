//! Handles Metadata responses: replaces the broker addresses, and reads the cluster id and topics as the rest streams past.
//!
//! This tells the control plane about new topics before its next refresh. Where it cannot log in or has no permission to
//! ask, this is the only way to learn them. Invariant: reading the topics never delays or fails a response.

use std::cell::RefCell;

use sizegate_cluster::Cluster;
use sizegate_config::HostPort;
use sizegate_protocol::wire::metadata::{MetadataEntry, MetadataReader};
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
    reader: MetadataReader,
    cluster: Cluster,
    /// Whether the topics are wanted. Without ids, they add nothing to what a working control plane reads.
    reads_topics: bool,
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
                reader: MetadataReader::new(version, remaining_bytes),
                cluster: cluster.clone(),
                reads_topics,
            })
        })
    }

    /// Reads the next bytes. Returns `false` once there is nothing more to learn from the response.
    pub(crate) fn read(&mut self, bytes: &[u8]) -> bool {
        let (cluster, mut wants_more) = (&self.cluster, true);
        let read = self.reader.read(bytes, &mut |entry| match entry {
            MetadataEntry::ClusterId(id) => {
                cluster.learn_cluster_id(&String::from_utf8_lossy(id));
                wants_more = self.reads_topics;
            }
            MetadataEntry::Topic {
                name,
                id,
                is_internal,
                partitions,
                ..
            } if id != [0; 16] || cluster.is_degraded() => {
                if let (Ok(name), Ok(partitions)) = (str::from_utf8(name), partitions.try_into()) {
                    cluster.learn_topic(name, Uuid::from_bytes(id), is_internal, partitions);
                }
            }
            _ => {}
        });
        if let Err(malformed) = read {
            tracing::debug!(
                target: "sizegate::proxy::session::metadata_tap",
                %malformed,
                "cannot parse the end of a Metadata response"
            );
            return false;
        }
        wants_more && !self.reader.is_finished()
    }
}
