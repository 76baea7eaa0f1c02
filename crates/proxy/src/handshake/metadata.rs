//! Reads Metadata responses: first the brokers and the cluster id, and then the topics as the rest
//! streams past.
//!
//! This tells the control plane about new topics before its next refresh. Where it cannot log in or
//! has no permission to ask, this is the only way to learn them. Invariant: reading the topics
//! never delays or fails a response.

use std::cell::RefCell;

use sizegate_cluster::Cluster;
use sizegate_config::HostPort;
use sizegate_protocol::wire::api::PREFIX_BYTES;
use sizegate_protocol::wire::metadata::{MetadataEntry, MetadataReader};
use sizegate_protocol::wire::{AddressMap, Malformed, MalformedReason, Reader, addresses};
use uuid::Uuid;

use crate::pipeline::MAX_ADDRESS_BYTES;

/// The first version of Metadata with the cluster id (KIP-78).
pub(crate) const FIRST_WITH_CLUSTER_ID: i16 = 2;
/// The first version of Metadata with compact strings (KIP-482).
const FIRST_FLEXIBLE: i16 = 9;
/// The first version of Metadata with topic ids (KIP-516).
const FIRST_WITH_IDS: i16 = 10;

/// The start of a response, which tells whether the rest may be used.
pub(crate) struct MetadataHead {
    /// The brokers' real addresses.
    pub brokers: Vec<(i32, HostPort)>,
    pub cluster_id: Option<String>,
    /// The position of the end of the broker list.
    pub list_end: usize,
}

impl MetadataHead {
    /// Reads the brokers and the cluster id from the first bytes of a frame. Returns `None` if they
    /// are incomplete.
    pub(crate) fn read(prefix: &[u8], version: i16) -> Result<Option<Self>, Malformed> {
        let incomplete = || {
            if prefix.len() > MAX_ADDRESS_BYTES {
                return Err(Malformed::new("brokers", MalformedReason::TooLong));
            }
            Ok(None)
        };
        let brokers = BrokerCollector::default();
        let Some((_, list_end)) = addresses::rewrite_metadata_head(prefix, version, &brokers)?
        else {
            return incomplete();
        };
        let length = Reader::new(prefix).uint32("response_length")? as usize;
        let is_whole = prefix.len() >= length.saturating_add(PREFIX_BYTES);
        let rest = &mut Reader::new(prefix.get(list_end..).unwrap_or_default());
        let cluster_id = match rest.string(version >= FIRST_FLEXIBLE, "cluster_id") {
            _ if version < FIRST_WITH_CLUSTER_ID => None,
            Ok(id) => id.map(|id| String::from_utf8_lossy(id).into_owned()),
            Err(error) if error.reason == MalformedReason::Truncated && !is_whole => {
                return incomplete();
            }
            // The client reports a malformed response itself.
            Err(_) => None,
        };
        Ok(Some(Self {
            brokers: brokers.0.into_inner(),
            cluster_id,
            list_end,
        }))
    }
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
}

impl MetadataTap {
    /// Starts reading the bytes after the broker list. Returns `None` if there is nothing to learn
    /// from them: without ids, the topics add nothing to what a working control plane reads.
    pub(crate) fn new(
        cluster: &Cluster,
        version: i16,
        remaining_bytes: usize,
    ) -> Option<Box<Self>> {
        (version >= FIRST_WITH_IDS || cluster.is_degraded()).then(|| {
            Box::new(Self {
                reader: MetadataReader::new(version, remaining_bytes),
                cluster: cluster.clone(),
            })
        })
    }

    /// Reads the next bytes. Returns `false` once there is nothing more to learn from the response.
    pub(crate) fn read(&mut self, bytes: &[u8]) -> bool {
        let cluster = &self.cluster;
        let read = self.reader.read(bytes, &mut |entry| match entry {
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
                %malformed,
                "cannot parse the end of a Metadata response"
            );
            return false;
        }
        !self.reader.is_finished()
    }
}
