//! Parsers that read responses in place instead of decoding them: Metadata, because the list of a
//! whole cluster is large, and ApiVersions, because it arrives before anything is known about the
//! peer.

use std::collections::HashMap;

use bytes::Bytes;
use sizegate_config::HostPort;
use sizegate_protocol::error_code::{
    CLUSTER_AUTHORIZATION_FAILED, INVALID_REQUEST, INVALID_TOPIC_EXCEPTION,
    TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION, UNSUPPORTED_VERSION,
    error_name,
};
use sizegate_protocol::wire::probe::WriteAccess;
use sizegate_protocol::wire::{Malformed, MalformedReason, Reader};
use uuid::Uuid;

/// The errors that mean a missing permission. Others, such as `ClusterConfigNotAllowed`, are
/// reported as they are.
pub(crate) const AUTHORIZATION_ERRORS: [i16; 2] =
    [TOPIC_AUTHORIZATION_FAILED, CLUSTER_AUTHORIZATION_FAILED];

/// The errors with which a service says that it does not offer a request.
pub(crate) const NOT_OFFERED_ERRORS: [i16; 2] = [INVALID_REQUEST, UNSUPPORTED_VERSION];

/// The supported Metadata versions. v4 is the oldest that cannot create topics (Kafka 0.11), v10
/// adds topic ids, v12 adds lookups by id, and v13 is the newest in Kafka 4.4.
pub(crate) const METADATA_VERSIONS: (i16, i16) = (4, 13);

/// The first flexible version of Metadata.
const METADATA_FLEXIBLE: i16 = 9;

/// The first version that reports the principal's permissions (KIP-430).
pub(crate) const METADATA_WITH_PERMISSIONS: i16 = 8;

/// The first version that can request a topic by its id alone.
pub(crate) const METADATA_BY_ID: i16 = 12;

/// Returns the name of an error code, such as `TOPIC_AUTHORIZATION_FAILED`, or `None` for 0.
pub(crate) fn failure_name(code: i16) -> Option<String> {
    match error_name(code) {
        "other" => Some(format!("error code {code}")),
        name => (code != 0).then(|| name.to_owned()),
    }
}

/// Converts a response's `throttle_time_ms`.
pub(crate) fn throttle_time(ms: i32) -> std::time::Duration {
    std::time::Duration::from_millis(ms.max(0).unsigned_abs().into())
}

/// Returns whether the broker rejected the version of an ApiVersions request. It then responds in
/// v0 with `UNSUPPORTED_VERSION`.
pub(crate) fn is_unsupported_version(body: &[u8]) -> bool {
    body.starts_with(&UNSUPPORTED_VERSION.to_be_bytes())
}

/// The minimum and maximum version by API key.
pub(crate) type Versions = HashMap<i16, (i16, i16)>;

/// Parses the error code and the versions of an ApiVersions response, v0 or v3. Anything after the
/// list is ignored.
pub(crate) fn read_api_versions(body: &[u8], version: i16) -> Result<(i16, Versions), Malformed> {
    let r = &mut Reader::new(body);
    let flexible = version >= 3;
    let error_code = r.int16("error_code")?;
    let mut versions = Versions::new();
    for _ in 0..r.count(flexible, "api_keys")?.unwrap_or(0) {
        let key = r.int16("api_key")?;
        let range = (r.int16("min_version")?, r.int16("max_version")?);
        if flexible {
            r.skip_tags("api_key")?;
        }
        versions.insert(key, range);
    }
    Ok((error_code, versions))
}

/// A topic as a Metadata response describes it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TopicMetadata<'a> {
    pub(crate) name: &'a str,
    pub(crate) id: Uuid,
    pub(crate) is_internal: bool,
    /// The partition count, or `None` if the response does not give it.
    pub(crate) partitions: Option<i32>,
}

/// A Metadata response that has been validated, so that reading it again cannot fail.
#[derive(Debug)]
pub(crate) struct Metadata {
    body: Bytes,
    version: i16,
    error_code: i16,
    topics: usize,
    cluster_id: Option<String>,
}

/// One topic of a MetadataResponse.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MetadataTopic<'a> {
    pub(crate) error_code: i16,
    /// The name, or `None` if the topic was requested by id and its name is unknown or hidden.
    pub(crate) name: Option<&'a str>,
    /// The id, or nil before version 10.
    pub(crate) id: Uuid,
    pub(crate) is_internal: bool,
    pub(crate) partitions: i32,
    /// The request asked for permissions, and Write is not among them.
    pub(crate) is_write_denied: bool,
    /// The bytes from the first partition onward.
    partition_bytes: &'a [u8],
    version: i16,
}

impl<'a> MetadataTopic<'a> {
    /// Returns each partition with the id of its leader, which is negative if there is none.
    pub(crate) fn leaders(&self) -> impl Iterator<Item = (i32, i32)> + use<'a> {
        self.each_partition()
            .map(|partition| (partition.index, partition.leader.id))
    }

    /// Returns each partition with its leader.
    pub(crate) fn leaders_with_epochs(&self) -> impl Iterator<Item = (i32, Leader)> + use<'a> {
        self.each_partition()
            .map(|partition| (partition.index, partition.leader))
    }

    /// Returns the number of replicas that every partition has. One that is being reassigned has
    /// more.
    pub(crate) fn replication_factor(&self) -> Option<u64> {
        let replicas = self.each_partition().map(|partition| partition.replicas);
        replicas.min().filter(|count| *count > 0)
    }

    fn each_partition(&self) -> impl Iterator<Item = MetadataPartition> + use<'a> {
        let mut r = Reader::new(self.partition_bytes);
        let version = self.version;
        // The partitions have already been validated.
        (0..self.partitions).map_while(move |_| read_partition(&mut r, version).ok())
    }

    /// Returns the topic if the entry shows that it exists. Errors of its partitions, such as a
    /// missing leader, are ignored.
    pub(crate) fn existing(&self) -> Option<TopicMetadata<'a>> {
        match self.error_code {
            UNKNOWN_TOPIC_OR_PARTITION
            | INVALID_TOPIC_EXCEPTION
            | TOPIC_AUTHORIZATION_FAILED
            | UNKNOWN_TOPIC_ID => None,
            code => Some(TopicMetadata {
                name: self.name.filter(|name| !name.is_empty())?,
                id: self.id,
                is_internal: self.is_internal,
                // With an error, the partitions may be missing from the response.
                partitions: (code == 0).then_some(self.partitions),
            }),
        }
    }
}

impl Metadata {
    /// Validates the whole response.
    pub(crate) fn check(body: Bytes, version: i16) -> Result<Self, Malformed> {
        let mut topics = 0usize;
        let mut cluster_id = None;
        let error_code = read_metadata(
            &body,
            version,
            |_, _| {},
            |id| cluster_id = id.map(str::to_owned),
            |_| topics = topics.saturating_add(1),
        )?;
        Ok(Self {
            body,
            version,
            error_code,
            topics,
            cluster_id,
        })
    }

    pub(crate) fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    pub(crate) const fn error_code(&self) -> i16 {
        self.error_code
    }

    pub(crate) const fn topics_count(&self) -> usize {
        self.topics
    }

    pub(crate) fn nodes(&self) -> Vec<(i32, HostPort)> {
        let mut nodes = Vec::new();
        // The response has been validated, so this cannot fail.
        let _ = read_metadata(
            &self.body,
            self.version,
            |id, address| nodes.push((id, address)),
            |_| {},
            |_| {},
        );
        nodes
    }

    pub(crate) fn for_each_topic(&self, visit: impl FnMut(MetadataTopic<'_>)) {
        let _ = read_metadata(&self.body, self.version, |_, _| {}, |_| {}, visit);
    }
}

/// Parses a Metadata response of versions 4 to 13. Returns its top-level error code (v13), or 0.
fn read_metadata(
    body: &[u8],
    version: i16,
    mut node: impl FnMut(i32, HostPort),
    cluster_id: impl FnOnce(Option<&str>),
    mut topic: impl FnMut(MetadataTopic<'_>),
) -> Result<i16, Malformed> {
    if version < METADATA_VERSIONS.0 || version > METADATA_VERSIONS.1 {
        return Err(Malformed::new(
            "api_version",
            MalformedReason::UnsupportedVersion,
        ));
    }
    let r = &mut Reader::new(body);
    let flexible = version >= METADATA_FLEXIBLE;
    r.int32("throttle_time_ms")?;
    for _ in 0..r.count(flexible, "brokers")?.unwrap_or(0) {
        let id = r.int32("node_id")?;
        let host = text(r, flexible, "host")?.unwrap_or_default();
        let port = r.int32("port")?;
        r.string(flexible, "rack")?;
        skip_tags(r, flexible, "broker")?;
        let port = u16::try_from(port)
            .map_err(|_| Malformed::new("port", MalformedReason::InvalidValue))?;
        node(
            id,
            HostPort {
                host: host.to_owned(),
                port,
            },
        );
    }
    cluster_id(text(r, flexible, "cluster_id")?);
    r.int32("controller_id")?;
    for _ in 0..r.count(flexible, "topics")?.unwrap_or(0) {
        topic(read_topic(r, version)?);
    }
    if (METADATA_WITH_PERMISSIONS..=10).contains(&version) {
        r.int32("cluster_authorized_operations")?;
    }
    let error_code = if version >= 13 {
        r.int16("error_code")?
    } else {
        0
    };
    skip_tags(r, flexible, "metadata")?;
    Ok(error_code)
}

fn read_topic<'a>(r: &mut Reader<'a>, version: i16) -> Result<MetadataTopic<'a>, Malformed> {
    let flexible = version >= METADATA_FLEXIBLE;
    let error_code = r.int16("error_code")?;
    let name = text(r, flexible, "name")?;
    let id = match version {
        10.. => Uuid::from_bytes(r.array("topic_id")?),
        _ => Uuid::nil(),
    };
    let is_internal = r.int8("is_internal")? != 0;
    let partitions = r.count(flexible, "partitions")?.unwrap_or(0);
    let partition_bytes = r.rest();
    for _ in 0..partitions {
        read_partition(r, version)?;
    }
    let is_write_denied = version >= METADATA_WITH_PERMISSIONS
        && WriteAccess::of(r.int32("topic_authorized_operations")?) == WriteAccess::Denied;
    skip_tags(r, flexible, "topic")?;
    Ok(MetadataTopic {
        error_code,
        name,
        id,
        is_internal,
        is_write_denied,
        partitions: i32::try_from(partitions)
            .map_err(|_| Malformed::new("partitions", MalformedReason::ImpossibleCount))?,
        partition_bytes,
        version,
    })
}

/// The leader of a partition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Leader {
    /// The broker's id, which is negative if the partition has no leader.
    pub(crate) id: i32,
    /// The leader epoch, which is negative before version 7.
    pub(crate) epoch: i32,
}

struct MetadataPartition {
    index: i32,
    leader: Leader,
    replicas: u64,
}

fn read_partition(r: &mut Reader<'_>, version: i16) -> Result<MetadataPartition, Malformed> {
    let flexible = version >= METADATA_FLEXIBLE;
    r.int16("error_code")?;
    let index = r.int32("partition_index")?;
    let id = r.int32("leader_id")?;
    let epoch = match version {
        7.. => r.int32("leader_epoch")?,
        _ => -1,
    };
    let mut count_nodes = |field| {
        let count = r.count(flexible, field)?.unwrap_or(0);
        r.take(count.saturating_mul(4), field).map(|_| count as u64)
    };
    let replicas = count_nodes("replica_nodes")?;
    count_nodes("isr_nodes")?;
    if version >= 5 {
        count_nodes("offline_replicas")?;
    }
    skip_tags(r, flexible, "partition")?;
    Ok(MetadataPartition {
        index,
        leader: Leader { id, epoch },
        replicas,
    })
}

fn skip_tags(r: &mut Reader<'_>, flexible: bool, field: &'static str) -> Result<(), Malformed> {
    if flexible {
        r.skip_tags(field)?;
    }
    Ok(())
}

fn text<'a>(
    r: &mut Reader<'a>,
    flexible: bool,
    field: &'static str,
) -> Result<Option<&'a str>, Malformed> {
    match r.string(flexible, field)? {
        None => Ok(None),
        Some(bytes) => std::str::from_utf8(bytes)
            .map(Some)
            .map_err(|_| Malformed::new(field, MalformedReason::InvalidValue)),
    }
}
