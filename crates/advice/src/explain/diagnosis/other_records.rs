//! Repeats a refusal's advice on how to avoid losing valid records along with the oversized one.
//!
//! Raising a limit does not replace this advice, because the next oversized record has the same
//! effect.

use sizegate_protocol::vocabulary::{Field, Note};

use super::reader::Found;
use crate::explain::Question;

/// Returns the change to the producer that stops it from losing valid records too, if the refusal
/// recommends one.
pub(super) fn remedy(found: &Found, question: &Question) -> Option<String> {
    if found.notes(Note::Unsplittable) {
        let limit_bytes = found.number(Field::LimitBytes)?;
        let location = question
            .framework()
            .map_or_default(|framework| format!(" {}.", framework.setting_location("batch.size")));
        Some(format!(
            "This Java client cannot split a batch that its batch.size allows, so set batch.size \
             below {limit_bytes} to deliver the other records.{location}"
        ))
    } else if found.notes(Note::Sequenced) && found.has(Field::ProducerStops) {
        Some(
            "This producer's later sends can fail too. To prevent that, disable its idempotence."
                .to_owned(),
        )
    } else {
        None
    }
}
