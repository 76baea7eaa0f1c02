//! The bracketed fields that end a refusal. Programs read these and never the sentences, which may change.
//! `docs/reference/errors.md` describes each.

use std::fmt;

use super::Size;

labelled! {
    /// The key of a field. Those from `Reason` on are details, for which the log has no fields of their own.
    #[allow(missing_docs, reason = "the reference describes them")]
    Field {
        RefusedBy = "refused_by", Code = "code", Gate = "gate", Key = "key", Value = "value", SizeBytes = "size_bytes",
        AtLeastBytes = "at_least_bytes", LimitBytes = "limit_bytes", Source = "source", Rule = "rule", Member = "member",
        Main = "main", Bound = "bound", Needed = "needed", Kept = "kept", Topic = "topic", Broker = "broker",
        Partition = "partition", BatchBytes = "batch_bytes", UncompressedBytes = "uncompressed_bytes",
        UncompressedAtLeastBytes = "uncompressed_at_least_bytes", Codec = "codec", Records = "records", Record = "record",
        KeyBytes = "key_bytes", ProducerStops = "producer_stops", DivertedRecords = "diverted_records",
        CollateralRecords = "collateral_records", Id = "id",
        Reason = "reason", HeadroomBytes = "headroom_bytes", Allow = "allow", MemberRule = "member_rule",
        MemberLimit = "member_limit", LargestBytes = "largest_bytes", LargeKeyBytes = "large_key_bytes",
        LargeHeadersBytes = "large_headers_bytes", AlsoGates = "also_gates", AlsoLimitBytes = "also_limit_bytes",
        Library = "library", SideTopicBytes = "side_topic_bytes", SideTopic = "side_topic", Notes = "notes",
    }
}

labelled! {
    /// A word in the field `notes`.
    #[allow(missing_docs, reason = "the reference describes them")]
    Note {
        Total = "total", Unmeasured = "unmeasured", NotShrinkable = "not_shrinkable", Recompressed = "recompressed",
        OldFormat = "old_format", Exempt = "exempt", Memory = "memory", Sequenced = "sequenced", Divertible = "divertible",
        NotDiverted = "not_diverted", SideFailed = "side_failed", Plan = "plan", OffloadMax = "offload_max",
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Value {
    Number(u64),
    Text(String),
}

/// The fields of one refusal, in order. They display as its bracketed suffix.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fields(Vec<(Field, Value)>);

impl Fields {
    /// Appends a field. The caller quotes a value that may contain spaces.
    pub fn add(&mut self, field: Field, value: impl fmt::Display) -> &mut Self {
        self.0.push((field, Value::Text(value.to_string())));
        self
    }

    /// Appends a size or a count, if there is one.
    pub fn add_number(&mut self, field: Field, number: impl Into<Option<u64>>) -> &mut Self {
        self.0
            .extend(number.into().map(|number| (field, Value::Number(number))));
        self
    }

    /// Appends a batch's uncompressed size or its lower bound, if one is known.
    pub fn add_uncompressed(&mut self, size: Option<Size>) -> &mut Self {
        match size {
            Some(Size::Exact(bytes)) => self.add_number(Field::UncompressedBytes, bytes),
            Some(Size::AtLeast(bytes)) => self.add_number(Field::UncompressedAtLeastBytes, bytes),
            None => self,
        }
    }

    /// Appends the field `notes`, unless it would be empty.
    pub fn add_notes(&mut self, notes: impl IntoIterator<Item = Note>) -> &mut Self {
        let words = Vec::from_iter(notes.into_iter().map(Note::label)).join(",");
        self.0
            .extend((!words.is_empty()).then_some((Field::Notes, Value::Text(words))));
        self
    }

    /// Appends other fields.
    pub fn append(&mut self, other: &Self) -> &mut Self {
        self.0.extend_from_slice(&other.0);
        self
    }

    /// Puts the fields into the order of their declaration, and keeps the first of each.
    pub fn sort(&mut self) {
        self.0.sort_by_key(|(field, _)| *field);
        self.0.dedup_by_key(|(field, _)| *field);
    }

    /// Returns a size or a count.
    pub fn number(&self, wanted: Field) -> Option<u64> {
        self.0.iter().find_map(|(field, value)| match value {
            Value::Number(number) if *field == wanted => Some(*number),
            Value::Number(_) | Value::Text(_) => None,
        })
    }

    /// Returns the details as `key=value` pairs; `None` if there are none.
    pub fn details(&self) -> Option<String> {
        Some(self.pairs(Field::Reason)).filter(|pairs| !pairs.is_empty())
    }

    fn pairs(&self, first: Field) -> String {
        let fields = self.0.iter().filter(|(field, _)| *field >= first);
        let pairs = fields.map(|(field, value)| match value {
            Value::Number(number) => format!("{field}={number}"),
            Value::Text(text) => format!("{field}={text}"),
        });
        Vec::from_iter(pairs).join(" ")
    }
}

impl fmt::Display for Fields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}]", self.pairs(Field::RefusedBy))
    }
}
