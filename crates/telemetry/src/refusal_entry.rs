//! Describes one refusal, by sizegate or by the broker, and bounds the length of its strings.

use std::sync::Arc;
use std::time::SystemTime;

use serde::{Serialize, Serializer};
use sizegate_protocol::text::{as_rfc3339, first_bytes};
use sizegate_protocol::vocabulary::{Action, Codec, Fields, Gate, LimitSource};

/// The maximum length of a stored text, which only bounds the memory. A refusal normally fits into
/// 1,024 bytes, but it always keeps its limits, consequences and fields. This leaves room for about
/// 40 exceeded limits.
const MAX_TEXT_BYTES: usize = 4_096;
/// The maximum length of every other string. A client id can be 32,767 bytes long.
pub(crate) const MAX_FIELD_BYTES: usize = 256;

/// A batch that was refused, or would have been. It has the fields of the bracketed suffix of the
/// refusal's text, and identifies the client. It holds no record content other than `record_key`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RefusalRecord {
    /// The id that also appears in the client's error text and in the log.
    pub id: String,
    /// The time of the refusal.
    #[serde(serialize_with = "as_rfc3339")]
    pub at: SystemTime,
    /// The complete text that the client received.
    pub text: String,
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The gate that refused.
    pub gate: Gate,
    /// The measured size.
    pub size_bytes: u64,
    /// Whether `size_bytes` is a lower bound, because measuring stopped once the limit was
    /// exceeded.
    pub at_least: bool,
    /// The limit that the size was compared with.
    pub limit_bytes: u64,
    /// The source of the limit.
    pub source: LimitSource,
    /// The rule that set the limit.
    pub rule: Option<String>,
    /// The family member that the limit protects.
    pub member: Option<String>,
    /// `reject`, `observe` if the batch was forwarded anyway, or `divert` if its oversized records
    /// went to a side topic.
    pub action: Action,
    /// The Kafka error code of the response; 0 when observed or diverted.
    pub error_code: i16,
    /// Whether the client keeps resending this batch and was given an error that ends the loop.
    pub is_loop: bool,
    /// The client id.
    pub client_id: String,
    /// The client library, `name/version`.
    pub software: String,
    /// The client's address.
    pub address: String,
    /// The authenticated user, if known.
    pub principal: Option<String>,
    /// Wire bytes of the batch. This and the following fields are `None` if no single batch was
    /// read (frame gate).
    pub batch_bytes: Option<u64>,
    /// The 61-byte header plus the decompressed records, if known exactly.
    pub uncompressed_bytes: Option<u64>,
    /// The batch's compression.
    pub codec: Option<Codec>,
    /// Records in the batch, as declared.
    pub records: Option<u32>,
    /// The 1-based position of the offending record in its batch, if a single record is at fault.
    pub record: Option<u32>,
    /// The record's key, in the form that `refusals.record_key` allows.
    pub record_key: Option<String>,
    /// The bracketed suffix of `text`.
    #[serde(skip)]
    pub suffix: Fields,
}

impl RefusalRecord {
    /// Returns the text without its bracketed suffix, whose values the log has as separate fields.
    pub fn sentence(&self) -> &str {
        let sentence = self.text.strip_suffix(&format!(" {}", self.suffix));
        sentence.unwrap_or(&self.text)
    }

    pub(crate) fn fields(&mut self) -> [&mut String; 5] {
        [
            &mut self.id,
            &mut self.topic,
            &mut self.client_id,
            &mut self.software,
            &mut self.address,
        ]
    }

    pub(crate) fn is_bounded(&self) -> bool {
        let fields = [
            &self.id,
            &self.topic,
            &self.client_id,
            &self.software,
            &self.address,
        ];
        let optional = [&self.rule, &self.member, &self.principal, &self.record_key]
            .into_iter()
            .flatten();
        self.text.len() <= MAX_TEXT_BYTES
            && fields
                .into_iter()
                .chain(optional)
                .all(|field| field.len() <= MAX_FIELD_BYTES)
    }

    pub(crate) fn bounded(mut self) -> Self {
        truncate_in_place(&mut self.text, MAX_TEXT_BYTES);
        for field in self.fields() {
            truncate_in_place(field, MAX_FIELD_BYTES);
        }
        for field in [
            &mut self.rule,
            &mut self.member,
            &mut self.principal,
            &mut self.record_key,
        ]
        .into_iter()
        .flatten()
        {
            truncate_in_place(field, MAX_FIELD_BYTES);
        }
        self
    }
}

/// Truncates at a character boundary and frees the unused capacity.
pub(crate) fn truncate_in_place(text: &mut String, bytes: usize) {
    text.truncate(first_bytes(text, bytes).len());
    text.shrink_to_fit();
}

/// A batch that sizegate forwarded and the broker refused for its size. Fields have the same names
/// as in [`RefusalRecord`]; details that a broker does not report are left out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BrokerRefusal {
    /// The id that sizegate assigned.
    pub id: String,
    /// The time of the refusal.
    #[serde(serialize_with = "as_rfc3339")]
    pub at: SystemTime,
    /// The text that the client received, from the broker or from sizegate; empty if there was
    /// none.
    pub text: String,
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// `batch` if the error code identifies that gate.
    pub gate: Option<Gate>,
    /// Wire bytes of the batch.
    pub size_bytes: u64,
    /// The topic's own limit, if known.
    pub limit_bytes: Option<u64>,
    /// The source of the limit.
    pub source: Option<LimitSource>,
    /// The Kafka error code.
    pub error_code: i16,
    /// The client id.
    pub client_id: String,
    /// The client library, `name/version`.
    pub software: String,
    /// The client's address.
    pub address: String,
    /// The authenticated user, if known.
    pub principal: Option<String>,
    /// Wire bytes of the batch.
    pub batch_bytes: u64,
    /// The batch's compression.
    pub codec: Option<Codec>,
    /// Records in the batch, as declared.
    pub records: u32,
}

impl BrokerRefusal {
    pub(crate) fn bounded(mut self) -> Self {
        truncate_in_place(&mut self.text, MAX_TEXT_BYTES);
        let principal = self.principal.iter_mut();
        for field in principal.chain([
            &mut self.id,
            &mut self.topic,
            &mut self.client_id,
            &mut self.software,
            &mut self.address,
        ]) {
            truncate_in_place(field, MAX_FIELD_BYTES);
        }
        self
    }
}

/// A refusal by sizegate or by the broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "refused_by", rename_all = "lowercase")]
pub enum RefusalEntry {
    /// Refused or observed by sizegate.
    Sizegate(#[serde(serialize_with = "serialize_arc")] Arc<RefusalRecord>),
    /// Refused by the broker.
    Broker(#[serde(serialize_with = "serialize_arc")] Arc<BrokerRefusal>),
}

fn serialize_arc<T: Serialize, S: Serializer>(
    shared: &Arc<T>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    (**shared).serialize(serializer)
}

impl RefusalEntry {
    /// Returns the client's id and its software, which is empty if the client reported none.
    pub fn client(&self) -> (&str, &str) {
        match self {
            Self::Sizegate(refusal) => (&refusal.client_id, &refusal.software),
            Self::Broker(refusal) => (&refusal.client_id, &refusal.software),
        }
    }

    pub(crate) fn topic(&self) -> &str {
        match self {
            Self::Sizegate(refusal) => &refusal.topic,
            Self::Broker(refusal) => &refusal.topic,
        }
    }

    pub(crate) fn id(&self) -> &str {
        match self {
            Self::Sizegate(refusal) => &refusal.id,
            Self::Broker(refusal) => &refusal.id,
        }
    }

    pub(crate) fn gate(&self) -> Option<Gate> {
        match self {
            Self::Sizegate(refusal) => Some(refusal.gate),
            Self::Broker(refusal) => refusal.gate,
        }
    }
}

#[cfg(test)]
pub(crate) fn example() -> RefusalRecord {
    use sizegate_protocol::vocabulary::Field;
    let mut suffix = Fields::default();
    suffix
        .add(Field::Gate, Gate::Record)
        .add_number(Field::SizeBytes, 70_112)
        .add_number(Field::LimitBytes, 65_536)
        .add(Field::Id, "7f3a9c");
    RefusalRecord {
        id: "7f3a9c".into(),
        at: SystemTime::UNIX_EPOCH,
        text: "sizegate refused orders-0: record 3 of 12 is 70,112 bytes, more than the record limit of 65,536 set by \
               rule \"orders\". Smaller notes, please. [gate=record size_bytes=70112 limit_bytes=65536 id=7f3a9c]"
            .into(),
        topic: "orders".into(),
        partition: 0,
        gate: Gate::Record,
        size_bytes: 70_112,
        at_least: false,
        limit_bytes: 65_536,
        source: LimitSource::Rule,
        rule: Some("orders".into()),
        member: None,
        action: Action::Reject,
        error_code: 10,
        is_loop: false,
        client_id: "checkout".into(),
        software: "apache-kafka-java/4.3.0".into(),
        address: "10.0.0.7:51234".into(),
        principal: None,
        batch_bytes: Some(71_240),
        uncompressed_bytes: Some(90_331),
        codec: Some(Codec::Lz4),
        records: Some(12),
        record: Some(3),
        record_key: None,
        suffix,
    }
}
