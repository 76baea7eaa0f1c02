//! Data types for a cluster's size and retention settings, as read by a cluster survey or cached by a running proxy.
//!
//! Invariant: a setting has at least one synonym, and the first one is in force.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use serde::ser::SerializeStruct;
use serde::{Serialize, Serializer};
use sizegate_config::HostPort;
use sizegate_protocol::vocabulary::{Codec, CompressionType, LimitSource, labelled};

use super::Replication;
use crate::lifetime::{RetentionSettings, SettingsLookup, StorageSettings};

labelled! {
    /// The source of a config value (`DescribeConfigsResponse.ConfigSource`).
    SettingSource {
        /// The topic's own override.
        Topic = "topic",
        /// One broker's dynamic config.
        Node = "node",
        /// The dynamic default of all brokers.
        Cluster = "cluster",
        /// `server.properties`.
        Static = "static",
        /// Kafka's built-in default.
        Default = "default",
        /// A value inherited from any of the four broker sources. A running proxy does not distinguish them.
        Broker = "broker",
    }
}

impl SettingSource {
    /// Returns a human-readable description.
    pub(crate) const fn text(self) -> &'static str {
        match self {
            Self::Topic => "topic override",
            Self::Node => "one broker's dynamic config",
            Self::Cluster => "dynamic default of all brokers",
            Self::Static => "server.properties",
            Self::Default => "Kafka's default",
            Self::Broker => "inherited from the broker",
        }
    }

    /// Converts the protocol's source id. Returns `None` for ids that do not occur in topic or broker configs.
    pub const fn from_protocol(source: i8) -> Option<Self> {
        match source {
            1 => Some(Self::Topic),
            2 => Some(Self::Node),
            3 => Some(Self::Cluster),
            4 => Some(Self::Static),
            5 => Some(Self::Default),
            _ => None,
        }
    }
}

/// A config value and its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Synonym<T> {
    /// The value.
    pub value: T,
    /// The source of the value.
    pub source: SettingSource,
}

/// A config with all of its values in order of precedence. The first is in force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting<T> {
    first: Synonym<T>,
    rest: Vec<Synonym<T>>,
}

impl<T: Copy> Setting<T> {
    /// Creates a setting from its synonyms. Returns `None` if there are none.
    pub fn new(synonyms: Vec<Synonym<T>>) -> Option<Self> {
        let mut synonyms = synonyms.into_iter();
        let first = synonyms.next()?;
        Some(Self {
            first,
            rest: synonyms.collect(),
        })
    }

    /// Creates a setting with a single value.
    pub const fn of(value: T, source: SettingSource) -> Self {
        Self {
            first: Synonym { value, source },
            rest: Vec::new(),
        }
    }

    /// Returns the value in force.
    pub const fn value(&self) -> T {
        self.first.value
    }

    /// Returns the source of the value in force.
    pub(crate) const fn source(&self) -> SettingSource {
        self.first.source
    }

    /// Returns all synonyms, starting with the one in force.
    pub fn synonyms(&self) -> impl Iterator<Item = &Synonym<T>> {
        std::iter::once(&self.first).chain(&self.rest)
    }

    /// Returns whether the topic overrides the value that it would inherit.
    pub fn is_override(&self) -> bool {
        self.first.source == SettingSource::Topic
    }

    /// Returns the value that would apply without the topic's override, if known.
    pub(crate) fn inherited(&self) -> Option<&Synonym<T>> {
        self.synonyms()
            .find(|synonym| synonym.source != SettingSource::Topic)
    }
}

impl<T: Copy + Serialize> Serialize for Setting<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_struct("Setting", 3)?;
        object.serialize_field("value", &self.value())?;
        object.serialize_field("source", &self.source())?;
        let chain: Vec<&Synonym<T>> = self.synonyms().collect();
        object.serialize_field("chain", &chain)?;
        object.end()
    }
}

/// The outcome of the request for a topic's configs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigLookup {
    /// No cluster was asked.
    NotAsked,
    /// A broker has listed the configs.
    Read,
    /// The error is not retriable, or no login is configured.
    Denied,
    /// The request has failed for a reason that may pass.
    Failed,
}

/// A topic's size settings. A setting is `None` if it could not be read or the broker does not have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicFacts {
    /// The topic's name.
    pub name: Arc<str>,
    /// Whether Kafka reports the topic as internal.
    pub is_internal: bool,
    /// The outcome of the request for the settings.
    pub lookup: ConfigLookup,
    /// `max.message.bytes`, which overrides the broker's `message.max.bytes`.
    pub max_message_bytes: Option<Setting<u64>>,
    /// `segment.bytes`, which overrides the broker's `log.segment.bytes`.
    pub segment_bytes: Option<Setting<u64>>,
    /// `max.decompressed.message.bytes`, which only recent releases of Kafka have.
    pub max_decompressed_message_bytes: Option<Setting<u64>>,
    /// `compression.type`
    pub compression_type: Option<Setting<CompressionType>>,
    /// The topic's retention settings.
    pub kept: TopicRetention,
}

/// A topic's retention settings. A setting is `None` if it could not be read or was not requested.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicRetention {
    /// `retention.ms`; −1 means forever.
    pub retention_ms: Option<Setting<i64>>,
    /// `segment.ms`. A segment is deleted only when its newest record has expired.
    pub segment_ms: Option<Setting<i64>>,
    /// `cleanup.policy`
    pub cleanup: Option<Setting<Cleanup>>,
    /// Whether `message.timestamp.type` is `LogAppendTime`, so that retention ignores the producer's timestamps.
    pub uses_append_time: Option<Setting<bool>>,
}

/// A parsed `cleanup.policy`: either policy, both, or (since Kafka 4.0) neither.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cleanup {
    /// `delete`: records older than `retention.ms` are deleted.
    pub deletes: bool,
    /// `compact`: the last record of each key is retained.
    pub compacts: bool,
}

impl Cleanup {
    /// Parses the value of `cleanup.policy`.
    pub fn read(value: &str) -> Option<Self> {
        let mut cleanup = Self {
            deletes: false,
            compacts: false,
        };
        for word in value
            .split(',')
            .map(str::trim)
            .filter(|word| !word.is_empty())
        {
            match word {
                "delete" => cleanup.deletes = true,
                "compact" => cleanup.compacts = true,
                _ => return None,
            }
        }
        Some(cleanup)
    }
}

impl TopicRetention {
    /// Returns the values of the settings.
    pub fn settings(&self) -> RetentionSettings {
        let cleanup = self.cleanup.as_ref().map(Setting::value);
        RetentionSettings {
            retention_ms: self.retention_ms.as_ref().map(Setting::value),
            segment_ms: self.segment_ms.as_ref().map(Setting::value),
            cleanup: cleanup.map(|cleanup| (cleanup.deletes, cleanup.compacts)),
        }
    }

    /// Returns the age from which the broker may delete a record; `None` if unknown.
    pub fn time_limit(&self) -> Option<MaxRecordAge> {
        let deletes = self.cleanup.as_ref()?.value().deletes;
        Some(match u64::try_from(self.retention_ms.as_ref()?.value()) {
            Ok(ms) if deletes => MaxRecordAge::AtMost(Duration::from_millis(ms)),
            _ => MaxRecordAge::ForEver,
        })
    }

    /// Returns the maximum time for which a record can remain in the topic; `None` if unknown.
    pub(crate) fn longest(&self) -> Option<MaxRecordAge> {
        let MaxRecordAge::AtMost(retention) = self.time_limit()? else {
            return Some(MaxRecordAge::ForEver);
        };
        let segment_ms = u64::try_from(self.segment_ms.as_ref()?.value()).unwrap_or(0);
        Some(MaxRecordAge::AtMost(
            retention.saturating_add(Duration::from_millis(segment_ms)),
        ))
    }
}

/// The maximum time for which a record is retained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MaxRecordAge {
    /// At most this long.
    AtMost(Duration),
    /// Indefinitely.
    ForEver,
}

impl TopicFacts {
    /// Creates the facts for a topic of which only the name is known.
    pub fn unknown(name: Arc<str>, is_internal: bool) -> Self {
        Self {
            name,
            is_internal,
            lookup: ConfigLookup::NotAsked,
            max_message_bytes: None,
            segment_bytes: None,
            max_decompressed_message_bytes: None,
            compression_type: None,
            kept: TopicRetention::default(),
        }
    }

    /// Returns the largest batch that the broker accepts, and the source of that limit. Mirrors
    /// `TopicLimit::batch_limit` in the cluster crate.
    pub fn batch_limit(&self) -> Option<(u64, LimitSource)> {
        let declared = self.max_message_bytes.as_ref().map(|setting| {
            let source = if setting.is_override() {
                LimitSource::Topic
            } else {
                LimitSource::Broker
            };
            (setting.value(), source)
        });
        let segment = self
            .segment_bytes
            .as_ref()
            .map(|setting| (setting.value(), LimitSource::Segment));
        declared
            .into_iter()
            .chain(segment)
            .min_by_key(|(bytes, _)| *bytes)
    }

    /// Returns the settings that decide whether the topic may hold tickets.
    pub fn settings(&self) -> SettingsLookup {
        let decompressed = self.max_decompressed_message_bytes.as_ref();
        let settings = StorageSettings::new(
            self.kept.settings(),
            self.batch_limit().map(|(bytes, _)| bytes),
            decompressed.map(Setting::value),
        );
        match self.lookup {
            ConfigLookup::NotAsked => SettingsLookup::Absent,
            ConfigLookup::Read => SettingsLookup::Known(settings),
            ConfigLookup::Denied => SettingsLookup::Denied(Some(settings)),
            ConfigLookup::Failed => SettingsLookup::Unread,
        }
    }

    /// Returns the codec that the broker recompresses batches with; `None` if it stores them unchanged or the setting
    /// is unknown.
    pub(crate) fn stored_codec(&self) -> Option<Codec> {
        match self.compression_type.as_ref()?.value() {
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
    pub default_retention: RetentionSettings,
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
    /// The absent topics whose configs sizegate could not read, if that was asked.
    pub unreadable: Vec<String>,
    /// The information that could not be read.
    pub unseen: Vec<UnreadFact>,
    /// The information that the service does not offer, and ACLs that could not be listed. Unlike `unseen`, it fails no command.
    pub omitted: Vec<String>,
    /// The brokers that did not answer, each with the address that it advertises.
    pub unreachable: Vec<(i32, HostPort)>,
    /// The hidden topics among those whose names the configuration implies. Unlike `hidden`, they change only the wording of
    /// a finding.
    pub hidden_relatives: Vec<String>,
    /// The replication of the side topics and their origins.
    pub replication: HashMap<String, Replication>,
    /// The cluster id of each bootstrap server that answered.
    pub cluster_ids: Vec<(HostPort, String)>,
    /// The ACLs that apply to one client address.
    pub host_acls: Vec<HostAcl>,
    /// The error with which every broker rejects the TLS settings used for client connections.
    pub client_connection_error: Option<String>,
    /// Whether the clients' listener requires SASL, if it was asked and has answered.
    pub requires_sasl: Option<bool>,
    /// The side topics to which sizegate may not write.
    pub unwritable: Vec<String>,
}

impl ClusterFacts {
    /// Returns whether sizegate may read the configs of a topic that does not exist yet, as far as is known.
    pub fn may_read_once_created(&self, name: &str) -> bool {
        !self
            .hidden
            .iter()
            .chain(&self.unreadable)
            .any(|other| other == name)
    }

    /// Returns the retention settings that a topic inherits. If the brokers differ, the longest ones count.
    pub(crate) fn default_retention(&self) -> RetentionSettings {
        let all = || self.brokers.iter().map(|broker| broker.default_retention);
        // A negative retention is unlimited.
        let longest = |ms: &i64| u64::try_from(*ms).unwrap_or(u64::MAX);
        RetentionSettings {
            retention_ms: all().filter_map(|it| it.retention_ms).max_by_key(longest),
            segment_ms: all().filter_map(|it| it.segment_ms).max(),
            cleanup: (all().filter_map(|it| it.cleanup))
                .max_by_key(|(deletes, compacts)| (*compacts, !deletes)),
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
