//! Plans the placeholder that takes a diverted record's position, so that its batch keeps its
//! offsets and sequence numbers.

use std::sync::Arc;

use sizegate_config::PLACEHOLDER_HEADER;
use sizegate_policy::settings::SettingsLookup;
use sizegate_protocol::batch::RecordParts;
use sizegate_protocol::inspect::{Scratch, safe_alone_bytes};
use sizegate_ticket::{OpenBatch, Replacement, RewriteError, Subset};

use super::destination::Destination;
use super::divide::stored_limit;
use crate::memory::budget::NoMemory;
use crate::produce::rewrite::plan::Job;
use crate::produce::rewrite::settings::Settings;
use crate::produce::state::{DivertError, Outcome, ToRewrite};

/// The placeholder for one record.
pub(super) struct Placeholder<'a> {
    replacement: Replacement<'a>,
    side_topic: &'a str,
    /// Its uncompressed size.
    pub bytes: usize,
}

impl<'a> Placeholder<'a> {
    /// Returns the placeholder that keeps as much of a record as the limits allow. The headers are
    /// dropped before the key.
    fn fitting(
        job: &Job,
        open: &OpenBatch,
        parts: &RecordParts,
        text: &'a str,
        side_topic: &'a str,
        scratch: &mut Scratch,
    ) -> Result<Self, DivertError> {
        let stored = stored_limit(&job.batch, job.batch.likely.own);
        let max_bytes = stored.map_or(u64::MAX, |(codec, limit)| {
            safe_alone_bytes(limit.value, codec)
        });
        let whole = Replacement::of(text.as_bytes());
        for replacement in [
            whole,
            whole.without_headers(),
            whole.without_headers().without_key(),
        ] {
            let mut placeholder = Self {
                replacement,
                side_topic,
                bytes: 0,
            };
            let mut alone = Subset::new(open);
            placeholder.push(&mut alone, parts)?;
            placeholder.bytes = alone.records_bytes();
            match job.judge(&alone.finish()?.unwrap_or_default().concat(), scratch) {
                Outcome::Within(_) if placeholder.bytes as u64 <= max_bytes => {
                    return Ok(placeholder);
                }
                Outcome::Error(..) => return Err(NoMemory::Unavailable.into()),
                _ => {}
            }
        }
        Err(DivertError::PlaceholderTooLarge)
    }

    /// Appends the placeholder for the record `parts`.
    pub(super) fn push(
        &self,
        subset: &mut Subset<'_>,
        parts: &RecordParts,
    ) -> Result<(), RewriteError> {
        subset.push_replaced(
            parts,
            self.replacement,
            &[(PLACEHOLDER_HEADER, self.side_topic)],
        )
    }
}

/// Returns whether a value starts like the wire format of a schema registry: with a version byte
/// below 8, which neither text nor plain Protobuf does. Truncated log files produce lines that
/// start with a run of zeros.
fn is_framed(value: &[u8]) -> bool {
    value.first().is_some_and(|byte| *byte < 8) && !value.starts_with(&[0; 9])
}

/// Returns the placeholders for a batch's oversized records, or none if the records are removed
/// instead.
///
/// A framed value gets no placeholder, because that would stop every consumer in its deserializer.
pub(super) fn for_records<'a>(
    job: &Job,
    open: &OpenBatch,
    records: &[RecordParts],
    destination: &'a Destination,
    scratch: &mut Scratch,
) -> Result<Vec<Placeholder<'a>>, DivertError> {
    let Some(text) = destination.placeholder.as_deref() else {
        return Ok(Vec::new());
    };
    let mut values = records
        .iter()
        .filter_map(|parts| open.records().get(parts.value.clone()?));
    if values.any(is_framed) && !is_framed(text.as_bytes()) {
        return without_placeholders(&job.batch, DivertError::Framed);
    }
    let fitting = |parts| Placeholder::fitting(job, open, parts, text, &destination.topic, scratch);
    records.iter().map(fitting).collect()
}

/// Fails with `obstacle` if the batch needs placeholders, and otherwise returns none.
fn without_placeholders<T: Default>(
    batch: &ToRewrite,
    obstacle: DivertError,
) -> Result<T, DivertError> {
    if batch.is_sequenced() {
        Err(obstacle)
    } else {
        Ok(T::default())
    }
}

/// Returns the text of a batch's placeholders, or `None` if its oversized records are removed
/// instead.
///
/// A topic that may be compacted gets no placeholder, because that would replace the value of its
/// key.
pub(super) fn text(
    settings: &Settings,
    batch: &ToRewrite,
) -> Result<Option<Arc<str>>, DivertError> {
    let topic = &batch.topic.name;
    let Some(text) = &batch.topic.policy.placeholder else {
        return Ok(None);
    };
    match settings.of(batch, topic) {
        known @ SettingsLookup::Known(_) if known.compacts() == Some(false) => {
            Ok(Some(Arc::clone(text)))
        }
        // This batch needs placeholders, so ask for a retry instead of refusing it.
        SettingsLookup::Unread if batch.is_sequenced() => {
            Err(DivertError::Unread(Arc::clone(topic)))
        }
        _ => without_placeholders(batch, DivertError::MayBeCompacted),
    }
}

#[cfg(test)]
mod tests {
    use super::is_framed;

    #[test]
    fn a_value_is_framed_if_it_starts_below_8_but_not_with_nine_zeros() {
        let confluent = b"\0\0\0\0\x01\x02";
        let apicurio = b"\0\0\0\0\0\0\0\0\x01";
        for framed in [&confluent[..], apicurio, b"\x03\0", b"\x07", &[0; 8]] {
            assert!(is_framed(framed), "{framed:?}");
        }
        let protobuf = b"\x08\x01";
        let truncated_log = b"\0\0\0\0\0\0\0\0\0line";
        for plain in [&b""[..], b"{}", b"\tat", protobuf, truncated_log, &[0; 9]] {
            assert!(!is_framed(plain), "{plain:?}");
        }
    }
}
