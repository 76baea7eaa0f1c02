//! Defines and validates a question: a topic, a producer and the sizes of its record.

use serde::{Deserialize, Serialize};
use sizegate_protocol::vocabulary::Codec;

use super::{clients, numbers, record};
use sizegate_policy::Framework;
use sizegate_policy::Library;

/// A request to explain a topic and, optionally, a record of given sizes. Without sizes, only the
/// limits are explained.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Question {
    /// The topic.
    pub topic: String,
    /// The size of the value. Default: a null value.
    #[serde(default, deserialize_with = "numbers::size")]
    pub value_bytes: Option<u64>,
    /// The size of the key. Default: a null key.
    #[serde(default, deserialize_with = "numbers::size")]
    pub key_bytes: Option<u64>,
    /// The total size of all header names and values.
    #[serde(default, deserialize_with = "numbers::size")]
    pub headers_bytes: Option<u64>,
    /// The number of headers. Default: one, if `headers_bytes` is positive.
    #[serde(default, deserialize_with = "numbers::count")]
    pub headers: Option<u32>,
    /// The size of the compressed batch on the wire, including its 61-byte header. Default: not
    /// compressed.
    #[serde(default, deserialize_with = "numbers::size")]
    pub compressed_bytes: Option<u64>,
    /// The producer's `max.request.size`, or the equivalent in another library. Default: the
    /// library's default.
    #[serde(default, deserialize_with = "numbers::size")]
    pub max_request_size: Option<u64>,
    /// A Java producer's `buffer.memory`. Default: 33,554,432.
    #[serde(default, deserialize_with = "numbers::size")]
    pub buffer_memory: Option<u64>,
    /// The client library or framework, one of [`client_names`]. Default: `java`.
    pub client: Option<String>,
    /// The producer's `client.id`, which is part of every request. Default: the library's default.
    pub client_id: Option<String>,
    /// The number of records of these sizes in the batch. Default: 1.
    #[serde(default, deserialize_with = "numbers::count")]
    pub records: Option<u32>,
    /// The origin of the sizes, if the question follows from an error message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub basis: Option<SizeBasis>,
    /// The producer. The API takes it from a query parameter.
    #[serde(skip)]
    pub producer: Producer,
}

/// The relation of a question's sizes to the refusal that it is about, which qualifies the verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SizeBasis {
    /// The sizes are lower bounds. They can show that a record is refused, but not that it passes.
    LowerBound,
    /// The sizes are those of the refused batch, because the user's own size passes.
    RefusedBatch,
    /// The sizes are the user's, and those of the refused batch are unknown.
    Alone,
}

/// The identity and settings of the producer that a [`Question`] is about, as far as they are
/// known.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Producer {
    /// The codec of its batches.
    pub compression: Option<String>,
    /// Whether it is idempotent. Default: the client's default.
    pub idempotent: Option<bool>,
    /// Its authenticated user name.
    pub principal: Option<String>,
    /// The software that it reports, as `name/version`.
    pub software: Option<String>,
    /// Whether its own limits are left unchecked, for example because it has already sent the
    /// record.
    #[serde(default)]
    pub skips_own_limits: bool,
    /// Whether it writes the record format from before Kafka 0.11, which sizegate can neither
    /// offload nor divert.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_old_format: bool,
    /// The size before compression of a batch of several records that it has sent, and that was too
    /// large in total.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_batch_bytes: Option<u64>,
    /// The number of records in that batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_batch_records: Option<u64>,
    /// The size of the largest record in that batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_largest_bytes: Option<u64>,
}

impl Producer {
    /// Returns this producer with the facts that the user has `given` in place of its own.
    pub(super) fn overridden_by(self, given: &Self) -> Self {
        Self {
            compression: given.compression.clone().or(self.compression),
            idempotent: given.idempotent.or(self.idempotent),
            principal: given.principal.clone().or(self.principal),
            software: given.software.clone().or(self.software),
            ..self
        }
    }

    pub(super) fn codec(&self) -> Option<Codec> {
        self.compression.as_deref().and_then(Codec::from_label)
    }
}

/// The reason why a [`Question`] is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadQuestion {
    /// The topic name is empty.
    #[error("topic must not be empty")]
    NoTopic,
    /// The named size exceeds what any record can have.
    #[error("{0} exceeds {max}, the maximum size of a record", max = i32::MAX)]
    TooLarge(&'static str),
    /// The named field breaks the stated rule: for example, a batch has at least one record and a
    /// 61-byte header.
    #[error("{0} {1}")]
    Impossible(&'static str, &'static str),
    /// The named field describes a record, but the question gives no size for its value, key or
    /// headers.
    #[error("{0} requires a record size: add the size of a value, a key or headers")]
    NoRecord(&'static str),
    /// The limits of this client library are not known.
    #[error("client {0} is unknown: expected one of {known}", known = client_names().join(", "))]
    UnknownClient(String),
    /// The cluster has no topic of this name.
    #[error("the cluster has no topic {0}")]
    UnknownTopic(String),
}

impl BadQuestion {
    /// Returns the field of the question or of its producer that is at fault.
    pub const fn field(&self) -> &'static str {
        match self {
            Self::NoTopic | Self::UnknownTopic(_) => "topic",
            Self::TooLarge(field) | Self::Impossible(field, _) | Self::NoRecord(field) => field,
            Self::UnknownClient(_) => "client",
        }
    }
}

/// Returns the name in [`client_names`] of the program or library that a client's id and software
/// (`name/version`) show.
pub fn client_name(client_id: &str, software: Option<&str>) -> Option<&'static str> {
    clients::program_of(client_id, software)
        .or_else(|| clients::library_of(client_id, software).map(Library::label))
}

/// Returns the names of the libraries and log shippers whose limits are known, followed by the
/// frameworks, which use the Java producer.
pub fn client_names() -> Vec<&'static str> {
    let libraries = clients::PROFILES.iter().map(|profile| profile.label);
    let frameworks = Framework::ALL.iter().map(|framework| framework.label());
    libraries.chain(frameworks).collect()
}

impl Question {
    /// Returns the client library that the question is about.
    pub fn library(&self) -> Library {
        // A library that is not modelled is treated like kafkajs, which has no limit of its own.
        self.profile().library.unwrap_or(Library::Kafkajs)
    }

    pub(super) fn profile(&self) -> &'static clients::Profile {
        self.known_profile().unwrap_or(&clients::JAVA)
    }

    /// Returns the profile that `client` names. Without `client`, infers it from the software, the
    /// client id or the framework.
    pub(super) fn known_profile(&self) -> Option<&'static clients::Profile> {
        let label = match &self.client {
            Some(client) => clients::label_of(client),
            None => match (self.client_id.as_deref(), self.producer.software.as_deref()) {
                (None, None) => None,
                (id, software) => client_name(id.unwrap_or_default(), software),
            },
        };
        let named = clients::PROFILES
            .iter()
            .find(|profile| Some(profile.label) == label);
        named.or_else(|| self.framework().map(|_| &clients::JAVA))
    }

    /// Returns the framework that `client` names or that the client id implies. Frameworks use the
    /// Java producer.
    pub(crate) fn framework(&self) -> Option<Framework> {
        let named = self
            .client
            .as_deref()
            .and_then(clients::label_of)
            .and_then(Framework::from_label);
        let by_id = self.client_id.as_deref().and_then(Framework::of);
        let is_history =
            by_id == Some(Framework::DebeziumHistory) || Framework::is_schema_history(&self.topic);
        match named {
            Some(Framework::Debezium | Framework::Connect) if is_history => {
                Some(Framework::DebeziumHistory)
            }
            named => named.or(by_id),
        }
    }

    /// Validates the question.
    ///
    /// # Errors
    /// The topic is empty, the client is unknown, or the sizes describe no possible record.
    pub fn check(&self) -> Result<(), BadQuestion> {
        if self.topic.is_empty() {
            return Err(BadQuestion::NoTopic);
        }
        self.check_record()?;
        let parts = [
            self.value_bytes,
            self.key_bytes,
            self.headers_bytes,
            self.headers.map(u64::from),
        ];
        let further = [
            ("compressed_bytes", self.compressed_bytes),
            ("max_request_size", self.max_request_size),
            ("records", self.records.map(u64::from)),
            ("buffer_memory", self.buffer_memory),
        ];
        match further.into_iter().find(|(_, given)| given.is_some()) {
            Some((field, _)) if parts == [None; 4] => Err(BadQuestion::NoRecord(field)),
            _ => Ok(()),
        }
    }

    /// Validates everything except the topic.
    ///
    /// # Errors
    /// The client is unknown, or no record can have these sizes.
    pub fn check_record(&self) -> Result<(), BadQuestion> {
        for (name, bytes) in [
            ("value_bytes", self.value_bytes),
            ("key_bytes", self.key_bytes),
            ("headers_bytes", self.headers_bytes),
            ("compressed_bytes", self.compressed_bytes),
            ("max_request_size", self.max_request_size),
            ("buffer_memory", self.buffer_memory),
        ] {
            if bytes.is_some_and(|bytes| bytes > i32::MAX.unsigned_abs().into()) {
                return Err(BadQuestion::TooLarge(name));
            }
        }
        if let Some(client) = &self.client
            && clients::label_of(client).is_none()
        {
            return Err(BadQuestion::UnknownClient(client.clone()));
        }
        if self.headers == Some(0) && self.headers_bytes.is_some_and(|bytes| bytes > 0) {
            return Err(BadQuestion::Impossible(
                "headers",
                "must be at least 1 if headers_bytes is greater than 0",
            ));
        }
        if self.records == Some(0) {
            return Err(BadQuestion::Impossible("records", "must be at least 1"));
        }
        if self
            .compressed_bytes
            .is_some_and(|bytes| bytes < record::BATCH_HEADER_BYTES)
        {
            return Err(BadQuestion::Impossible(
                "compressed_bytes",
                "must be at least 61: it is the size of the whole batch on the wire, including the \
                 batch header",
            ));
        }
        Ok(())
    }

    /// Returns the question about the same topic and producer, without its record.
    pub(super) fn without_sizes(&self) -> Self {
        Self {
            value_bytes: None,
            key_bytes: None,
            headers_bytes: None,
            headers: None,
            compressed_bytes: None,
            records: None,
            ..self.clone()
        }
    }

    /// Returns whether the question gives any sizes.
    pub fn has_sizes(&self) -> bool {
        self.value_bytes.is_some()
            || self.key_bytes.is_some()
            || self.headers_bytes.is_some()
            || self.headers.is_some()
            || self.compressed_bytes.is_some()
    }
}
