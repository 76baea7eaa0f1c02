//! The results of a cluster survey: the topics, the brokers, and the information that could not be
//! read.

use std::collections::HashMap;
use std::sync::Arc;

use serde::Serialize;
use sizegate_config::HostPort;
use sizegate_protocol::vocabulary::{
    Codec, CompressionType, LimitSource, MAX_DECOMPRESSED_MESSAGE_BYTES, SEGMENT_BYTES,
};

use crate::settings::{
    Cleanup, MaxRecordAge, Retention, Setting, SettingSource, SettingsLookup, TopicSettings,
};

/// A topic and its settings. Each accessor returns `None` if the settings were not read, or if the
/// broker does not report that setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicFacts {
    /// The topic's name.
    pub name: Arc<str>,
    /// Whether Kafka reports the topic as internal.
    pub is_internal: bool,
    /// The settings.
    pub settings: SettingsLookup,
}

impl TopicFacts {
    /// Creates the facts for a topic whose settings are [`SettingsLookup::Absent`].
    pub const fn absent(name: Arc<str>, is_internal: bool) -> Self {
        Self {
            name,
            is_internal,
            settings: SettingsLookup::Absent,
        }
    }

    /// Returns a mutable copy of the settings, to predict the effect of a change. Settings that
    /// were not read start out empty.
    pub fn edit(&mut self) -> &mut TopicSettings {
        match self.settings {
            SettingsLookup::Known(ref mut it) | SettingsLookup::Denied(Some(ref mut it)) => {
                Arc::make_mut(it)
            }
            SettingsLookup::Denied(None) | SettingsLookup::Unread | SettingsLookup::Absent => {
                self.settings = SettingsLookup::Known(Arc::default());
                self.edit()
            }
        }
    }

    /// Overrides a size limit in this copy. Any key except `segment.bytes` and
    /// `max.decompressed.message.bytes` sets `max.message.bytes`.
    pub fn set_limit(&mut self, key: &str, bytes: u64) {
        let settings = self.edit();
        let setting = match key {
            SEGMENT_BYTES => &mut settings.segment_bytes,
            MAX_DECOMPRESSED_MESSAGE_BYTES => &mut settings.max_decompressed_message_bytes,
            _ => &mut settings.max_message_bytes,
        };
        *setting = Some(Setting::of(bytes, SettingSource::Topic));
    }

    /// Returns `max.message.bytes`.
    pub fn max_message_bytes(&self) -> Option<&Setting<u64>> {
        self.settings.last_read()?.max_message_bytes.as_ref()
    }

    /// Returns `segment.bytes`.
    pub fn segment_bytes(&self) -> Option<&Setting<u64>> {
        self.settings.last_read()?.segment_bytes.as_ref()
    }

    /// Returns `max.decompressed.message.bytes`.
    pub fn max_decompressed_message_bytes(&self) -> Option<&Setting<u64>> {
        self.settings
            .last_read()?
            .max_decompressed_message_bytes
            .as_ref()
    }

    /// Returns `compression.type`.
    pub fn compression_type(&self) -> Option<&Setting<CompressionType>> {
        self.settings.last_read()?.compression_type.as_ref()
    }

    /// Returns `retention.ms`.
    pub fn retention_ms(&self) -> Option<&Setting<i64>> {
        self.settings.retention()?.retention_ms.as_ref()
    }

    /// Returns `segment.ms`.
    pub fn segment_ms(&self) -> Option<&Setting<i64>> {
        self.settings.retention()?.segment_ms.as_ref()
    }

    /// Returns `cleanup.policy`.
    pub fn cleanup(&self) -> Option<&Setting<Cleanup>> {
        self.settings.retention()?.cleanup.as_ref()
    }

    /// Returns whether `message.timestamp.type` is `LogAppendTime`.
    pub fn uses_append_time(&self) -> Option<&Setting<bool>> {
        self.settings.retention()?.uses_append_time.as_ref()
    }

    /// Returns the age after which the broker may delete a record.
    pub fn time_limit(&self) -> Option<MaxRecordAge> {
        self.settings.retention()?.time_limit()
    }

    /// Returns the largest batch that the broker accepts, and the source of that limit.
    pub fn batch_limit(&self) -> Option<(u64, LimitSource)> {
        self.settings.last_read()?.batch_limit()
    }

    /// Returns the codec with which the broker recompresses batches; `None` also if it stores them
    /// unchanged.
    pub fn stored_codec(&self) -> Option<Codec> {
        match self.compression_type()?.value() {
            CompressionType::Producer => None,
            CompressionType::Stored(codec) => Some(codec),
        }
    }
}

/// A broker's size settings. A setting is `None` if it could not be read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BrokerFacts {
    /// The broker's id.
    pub node_id: i32,
    /// `message.max.bytes`: the default of a topic's `max.message.bytes`.
    pub message_max_bytes: Option<Setting<u64>>,
    /// `log.segment.bytes`: the default of a topic's `segment.bytes`.
    pub log_segment_bytes: Option<Setting<u64>>,
    /// `compression.type`: the default for topics.
    pub compression_type: Option<Setting<CompressionType>>,
    /// `socket.request.max.bytes`
    pub socket_request_max_bytes: Option<Setting<u64>>,
    /// `replica.fetch.max.bytes`
    pub replica_fetch_max_bytes: Option<Setting<u64>>,
    /// `replica.fetch.response.max.bytes`
    pub replica_fetch_response_max_bytes: Option<Setting<u64>>,
    /// `fetch.max.bytes`: the maximum that the broker returns for one Fetch request.
    pub fetch_max_bytes: Option<Setting<u64>>,
    /// The retention settings that topics inherit.
    pub default_retention: Retention,
}

/// The replication settings of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replication {
    /// The number of replicas that every partition has.
    pub factor: u64,
    /// `min.insync.replicas`, if it could be read.
    pub min_in_sync: Option<u64>,
    /// The brokers' default for that setting, if it could be read.
    pub default_min_in_sync: Option<u64>,
}

impl Replication {
    /// Creates the settings of a topic. Kafka never requires more in-sync replicas than a partition
    /// has.
    pub fn new(factor: u64, min_in_sync: Option<u64>) -> Self {
        Self {
            factor,
            min_in_sync: min_in_sync.map(|replicas| replicas.min(factor)),
            default_min_in_sync: None,
        }
    }

    /// Adds the `min.insync.replicas` that a new topic would inherit.
    #[must_use]
    pub const fn with_default(self, default_min_in_sync: Option<u64>) -> Self {
        Self {
            default_min_in_sync,
            ..self
        }
    }

    /// Returns the `min.insync.replicas` that a new topic must set. Some managed services forbid
    /// the setting.
    pub fn min_in_sync_override(self) -> Option<u64> {
        self.min_in_sync
            .filter(|count| Some(*count) != self.default_min_in_sync)
    }
}

/// Information that could not be read from the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UnreadFact {
    /// A description of the information and of the failure.
    pub what: String,
    /// The command that grants the missing permission, if that is the cause.
    pub grant: Option<String>,
}

/// An ACL that applies to one client address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostAcl {
    /// The principal that the ACL applies to.
    pub principal: String,
    /// The client address.
    pub host: String,
    /// The name of the topic, group or other resource.
    pub resource: String,
    /// Whether the ACL denies access instead of allowing it.
    pub denies: bool,
}

/// The settings read from a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterFacts {
    /// The brokers, sorted by id.
    pub brokers: Vec<BrokerFacts>,
    /// The topics, sorted by name.
    pub topics: Vec<TopicFacts>,
    /// The requested topics that do not exist.
    pub absent: Vec<String>,
    /// The requested topics that sizegate is not authorised to see.
    pub hidden: Vec<String>,
    /// The absent topics whose configs sizegate would be unable to read once they exist. Empty
    /// unless this was checked.
    pub unreadable: Vec<String>,
    /// The information that could not be read.
    pub unseen: Vec<UnreadFact>,
    /// The information that the service does not offer, and ACLs that could not be listed. Unlike
    /// `unseen`, these never make a command fail.
    pub omitted: Vec<String>,
    /// The brokers that did not answer, each with the address that it advertises.
    pub unreachable: Vec<(i32, HostPort)>,
    /// The hidden topics whose names are only implied by the configuration. Unlike `hidden`, they
    /// change only the wording of a finding.
    pub hidden_relatives: Vec<String>,
    /// The replication of the side topics and their origins.
    pub replication: HashMap<String, Replication>,
    /// The cluster id of each bootstrap server that answered.
    pub cluster_ids: Vec<(HostPort, String)>,
    /// The ACLs that apply to one client address.
    pub host_acls: Vec<HostAcl>,
    /// The error with which every broker rejects the TLS settings used for client connections.
    pub client_connection_error: Option<String>,
    /// Whether the clients' listener requires SASL; `None` if it was not probed or did not answer.
    pub requires_sasl: Option<bool>,
    /// The side topics to which sizegate may not write.
    pub unwritable: Vec<String>,
}

impl ClusterFacts {
    /// Returns whether sizegate may read the configs of a topic that does not exist yet, as far as
    /// is known.
    pub fn may_read_once_created(&self, name: &str) -> bool {
        !self
            .hidden
            .iter()
            .chain(&self.unreadable)
            .any(|other| other == name)
    }

    /// Returns the retention settings that a topic inherits. If the brokers differ, the longest
    /// values are used.
    pub(crate) fn default_retention(&self) -> Retention {
        let all = || {
            self.brokers
                .iter()
                .map(|broker| broker.default_retention.clone())
        };
        // A negative retention is unlimited.
        let longest = |ms: &Setting<i64>| u64::try_from(ms.value()).unwrap_or(u64::MAX);
        Retention {
            retention_ms: all().filter_map(|it| it.retention_ms).max_by_key(longest),
            segment_ms: all()
                .filter_map(|it| it.segment_ms)
                .max_by_key(Setting::value),
            cleanup: all()
                .filter_map(|it| it.cleanup)
                .max_by_key(|it| (it.value().compacts, !it.value().deletes)),
            uses_append_time: None,
        }
    }

    /// Looks up a topic by name.
    pub fn topic(&self, name: &str) -> Option<&TopicFacts> {
        let index = self
            .topics
            .binary_search_by(|topic| (*topic.name).cmp(name));
        index.ok().and_then(|index| self.topics.get(index))
    }
}
