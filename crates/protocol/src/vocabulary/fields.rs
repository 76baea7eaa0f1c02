//! The bracketed fields that end a refusal. Programs read these and never the sentences, which may
//! change. `docs/reference/errors.md` describes each.

use std::fmt;

use super::{Codec, Gate, LimitSource, Size};

labelled! {
    /// The key of a field. Those from `Reason` on are details, for which the log has no fields of
    /// their own.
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
        Unsplittable = "unsplittable",
    }
}

/// The keys that a log line has among a refusal's fields. They end the preceding value.
const LOG_KEYS: [&str; 5] = ["action", "error_code", "record_key", "details", "client_id"];

impl Field {
    /// Returns whether this field is read as a name, a label or a list. Every other field is read
    /// as a number.
    const fn is_read_as_text(self) -> bool {
        matches!(
            self,
            Self::Gate
                | Self::Source
                | Self::Codec
                | Self::Allow
                | Self::Topic
                | Self::Member
                | Self::SideTopic
                | Self::Rule
                | Self::MemberRule
                | Self::MemberLimit
                | Self::Library
                | Self::AlsoGates
                | Self::Notes
                | Self::Reason
        )
    }

    /// Returns this field's value at the start of `text`. A name must be all of it, and so must a
    /// number unless the message continues after it.
    fn value_in(self, text: &str, is_continued: bool) -> Option<&str> {
        let label = |labels: &mut dyn Iterator<Item = &'static str>| {
            labels
                .filter(|it| text.starts_with(it))
                .max_by_key(|it| it.len())
        };
        let value = match self {
            Self::Gate => label(&mut Gate::ALL.iter().map(|it| it.label())),
            Self::Source => label(&mut LimitSource::ALL.iter().map(|it| it.label())),
            Self::Codec | Self::Allow => label(&mut Codec::ALL.iter().map(|it| it.label())),
            Self::Topic | Self::Member | Self::SideTopic => is_topic_name(text).then_some(text),
            _ if self.is_read_as_text() => Some(text),
            _ => leading_number(text, is_continued),
        };
        value.filter(|value| !matches!(*value, "" | "null"))
    }
}

/// Returns the digits at the start of a value, unless they may be cut off. Within a message, the
/// field of a later release or the prefix of a wrapped line may follow them, but no ellipsis.
fn leading_number(text: &str, is_continued: bool) -> Option<&str> {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let is_whole = rest.is_empty() || is_continued && !rest.starts_with(['.', '…']);
    if is_whole {
        text.strip_suffix(rest)
    } else {
        None
    }
}

/// Returns whether a text ends like the fields of a refusal: with a bracket, or with its id.
fn is_closed(text: &str) -> bool {
    let is_id = |id: &str| id.len() == 6 && id.chars().all(|c| c.is_ascii_hexdigit());
    text.ends_with(']') || text.rsplit_once("id=").is_some_and(|(_, id)| is_id(id))
}

/// Returns whether a name consists of the characters that Kafka allows in a topic's name.
pub fn is_topic_name(name: &str) -> bool {
    !name.is_empty()
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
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
    /// Appends the names, labels and numbers in the fields of a refused batch, from its suffix or
    /// its log line. `text` has lost its whitespace and quotes, because it may have been wrapped or
    /// escaped. It may also be cut off anywhere, so its last field counts only if `]` closes it.
    pub fn parse(&mut self, text: &str) {
        let mut push = |field: Option<Field>, value: &str, is_continued: bool| {
            if let Some(field) = field
                && let Some(value) =
                    field.value_in(value.trim_end_matches([',', ']']), is_continued)
            {
                self.add_parsed(field, value);
            }
        };
        let is_whole = is_closed(text);
        let mut field = None;
        let mut start = 0;
        for (end, _) in text.match_indices('=') {
            let before = text.get(start..end).unwrap_or_default();
            let keys = Field::ALL.iter().map(|it| it.label()).chain(LOG_KEYS);
            let splits = keys.filter_map(|key| Some((before.strip_suffix(key)?, key)));
            if let Some((value, key)) = splits.max_by_key(|(_, key)| key.len()) {
                push(field, value, is_whole);
                field = Field::from_label(key);
                start = end.saturating_add(1);
            }
        }
        if text.ends_with(']') {
            push(field, text.get(start..).unwrap_or_default(), false);
        }
    }

    /// Parses a size or a count that fits into Kafka's length fields. Commas may group its digits.
    pub fn parse_number(text: &str) -> Option<u64> {
        let number: i32 = text.replace(',', "").parse().ok()?;
        u64::try_from(number).ok()
    }

    /// Appends a field that was read from a message. A number that is negative or too large is kept
    /// as text, so the field is present but has no [`number`](Self::number).
    pub fn add_parsed(&mut self, field: Field, text: &str) -> &mut Self {
        if !field.is_read_as_text()
            && let Some(number) = Self::parse_number(text)
        {
            self.add_number(field, number)
        } else {
            self.add(field, text)
        }
    }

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

    /// Removes every field except these.
    pub fn retain(&mut self, kept: &[Field]) {
        self.0.retain(|(field, _)| kept.contains(field));
    }

    /// Returns whether the field is present.
    pub fn has(&self, field: Field) -> bool {
        self.first(field).is_some()
    }

    /// Returns the field's first value, if that is a size or a count.
    pub fn number(&self, field: Field) -> Option<u64> {
        match self.first(field)? {
            Value::Number(number) => Some(*number),
            Value::Text(_) => None,
        }
    }

    /// Returns the field's first value, if that is text.
    pub fn text(&self, field: Field) -> Option<&str> {
        match self.first(field)? {
            Value::Text(text) => Some(text),
            Value::Number(_) => None,
        }
    }

    fn first(&self, wanted: Field) -> Option<&Value> {
        let (_, value) = self.0.iter().find(|(field, _)| *field == wanted)?;
        Some(value)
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

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> String {
        let mut fields = Fields::default();
        fields.parse(&text.replace(' ', ""));
        fields.to_string()
    }

    #[test]
    fn the_fields_of_every_gate_are_parsed_as_they_were_written() {
        for gate in Gate::ALL {
            let text = format!(
                "[gate={gate} at_least_bytes=7 limit_bytes=5 source=rule rule=a=b topic=large_ partition=0 codec=zstd records=2 \
                 record=1 key_bytes=3 large_key_bytes=4 notes=total,plan]"
            );
            assert_eq!(parsed(&text), text);
        }
    }

    #[test]
    fn sizes_are_parsed_as_numbers_and_names_as_text() {
        let mut fields = Fields::default();
        fields.parse("size_bytes=7topic=42]");
        assert_eq!(fields.number(Field::SizeBytes), Some(7));
        assert_eq!(fields.text(Field::Topic), Some("42"));
    }

    #[test]
    fn a_size_outside_kafkas_length_fields_is_present_but_has_no_number() {
        for (text, number) in [
            ("-1", None),
            ("0", Some(0)),
            ("2147483646", Some(2_147_483_646)),
            ("2,147,483,647", Some(2_147_483_647)),
            ("2147483648", None),
        ] {
            let mut fields = Fields::default();
            fields.add_parsed(Field::SizeBytes, text);
            // Only the first value counts, even if it is out of range.
            fields.add_parsed(Field::SizeBytes, "5");
            assert!(fields.has(Field::SizeBytes), "{text}");
            assert_eq!(fields.number(Field::SizeBytes), number, "{text}");
        }
    }

    #[test]
    fn a_number_that_is_not_closed_is_left_out() {
        assert_eq!(parsed("[gate=record size_bytes=300"), "[gate=record]");
        assert_eq!(
            parsed("gate=key size_bytes=3... topic=a]"),
            "[gate=key topic=a]"
        );
        assert_eq!(
            parsed("size_bytes=3 later_key=x topic=a]"),
            "[size_bytes=3 topic=a]"
        );
        assert_eq!(
            parsed("gate=key size_bytes=3 INFO client_id="),
            "[gate=key]"
        );
        assert_eq!(parsed("gate=key size_bytes=3 truncated]"), "[gate=key]");
    }

    #[test]
    fn a_log_lines_own_keys_and_a_name_that_is_cut_off_are_left_out() {
        let line = "gate=key,rule=r,member=null,action=reject,error_code=10,records=1,record_key=7,details=reason=x,topic=ord";
        assert_eq!(parsed(line), "[gate=key rule=r records=1 reason=x]");
    }
}
