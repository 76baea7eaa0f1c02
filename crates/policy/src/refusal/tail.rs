//! Writes the tail of a refusal message: `key=value` fields in brackets, for searching and parsing.

use sizegate_protocol::vocabulary::{
    Codec, Field, Fields, LimitSource, MAX_TOPIC_NAME_BYTES, MemberLimit, Size,
};

use super::builder::RefusalBuilder;
use super::truncated;

/// Returns the fields of a refused batch or request. `details` are those that its sentences have
/// added. The topic's name is always whole, and other names have at most `max_name_bytes`.
pub(super) fn tail(
    refusal: &RefusalBuilder<'_>,
    details: &Fields,
    max_name_bytes: usize,
) -> Fields {
    let violation = &refusal.violation;
    let limit = &refusal.violation.limit;
    let name = |name: &str| field_value(name, max_name_bytes);
    let mut fields = Fields::default();
    fields.add(Field::Gate, limit.gate);
    match (violation.unreadable, violation.size) {
        (Some(why), _) => fields.add(Field::Reason, why),
        (None, Size::Exact(bytes)) => fields.add_number(Field::SizeBytes, bytes),
        (None, Size::AtLeast(bytes)) => fields.add_number(Field::AtLeastBytes, bytes),
    };
    fields
        .add_number(Field::LimitBytes, limit.value)
        .add(Field::Source, limit.source);
    match (limit.source, &limit.name) {
        (LimitSource::Rule, Some(rule)) if limit.is_room => fields
            .add(Field::Rule, name(rule))
            .add_number(Field::HeadroomBytes, limit.headroom_bytes),
        (LimitSource::Rule, Some(rule)) => fields.add(Field::Rule, name(rule)),
        (LimitSource::Family, Some(member)) => {
            fields
                .add(Field::Member, name(member))
                .add_number(Field::HeadroomBytes, limit.headroom_bytes);
            match &limit.member_limit {
                Some(MemberLimit::Rule(rule)) => fields.add(Field::MemberRule, name(rule)),
                Some(MemberLimit::Writer) => fields.add(Field::MemberLimit, "writer"),
                None => fields.add(Field::MemberLimit, "topic"),
            }
        }
        _ => &mut fields,
    };
    if let Some(rule) = refusal.codecs {
        fields.add(Field::Allow, rule.allowed_list().replace(' ', ""));
    }
    fields.add(
        Field::Topic,
        field_value(&refusal.place.topic, MAX_TOPIC_NAME_BYTES),
    );
    fields.add(Field::Partition, refusal.place.partition);
    if let Some(facts) = &refusal.facts {
        fields.add_number(Field::BatchBytes, facts.wire_bytes);
        // At the codec gate, the uncompressed size is the violation's own.
        if refusal.codecs.is_none() {
            fields.add_uncompressed(facts.uncompressed);
        }
        fields
            .add(Field::Codec, facts.codec.map_or("unknown", Codec::label))
            .add(Field::Records, facts.records);
    }
    if let Some(record) = violation.record {
        fields.add_number(Field::Record, u64::from(record.index).saturating_add(1));
        fields.add_number(Field::KeyBytes, record.key_bytes);
    }
    fields.append(details).add(Field::Id, &refusal.id);
    fields
}

/// Formats a name as a single field value of the tail, quoting it if necessary.
pub(crate) fn field_value(name: &str, max_bytes: usize) -> String {
    if name.contains(|c: char| c.is_whitespace() || c.is_control() || matches!(c, '"' | ']' | '='))
    {
        let quoted = format!("{name:?}");
        if quoted.len() <= max_bytes {
            return quoted;
        }
        truncated(quoted, max_bytes.saturating_sub(1)) + "\""
    } else {
        truncated(name.to_owned(), max_bytes)
    }
}
