//! Reads the facts that only the sentences of sizegate's own message have, and not its fields.

use super::reader::Found;
use crate::libraries::library::Library;

/// The sentences that name a library, in place of `{}`, as the refused client. Advice names libraries only as examples.
const CLIENT_SENTENCES: [&str; 7] = [
    "{} fails the whole batch",
    "{} would fail the whole batch",
    "{} splits the batch, but",
    "{} also fails the records",
    "{} also would fail the records",
    "This idempotent {} producer",
    "or {} skipped it",
];

impl Found {
    /// Returns the library that the message names as its client.
    pub(super) fn named_library(&self) -> Option<Library> {
        let is_named = |library: &Library| {
            let mut sentences = CLIENT_SENTENCES.iter();
            sentences.any(|words| self.says(&words.replace("{}", library.label())))
        };
        Library::ALL.iter().copied().find(is_named)
    }

    /// Returns the list of the other limits that the batch exceeds, without spaces; empty if there are none.
    pub(super) fn other_limits(&self) -> &str {
        let rest = self.after("It also exceeds").unwrap_or_default();
        rest.split_once(").").map_or("", |(list, _)| list)
    }

    /// Returns the values of those limits.
    pub(super) fn other_limit_values(&self) -> impl Iterator<Item = u64> {
        self.other_limits().split('(').skip(1).filter_map(number_at)
    }

    /// Returns the size of the record's headers, if they exceed one of those limits, or if they are why offloading did not help.
    pub(super) fn headers_bytes(&self) -> Option<u64> {
        let blamed = self
            .after("The record's headers account for")
            .filter(|_| self.says("because of its headers"));
        self.after("; the headers have")
            .or(blamed)
            .and_then(number_at)
    }

    /// Returns whether several settings may have to change, which takes the configuration and the cluster's settings to plan.
    pub(super) fn needs_plan(&self) -> bool {
        !self.other_limits().is_empty() || self.says("with this message")
    }
}

/// Parses the number at the start of a text, if it fits into Kafka's length fields.
fn number_at(text: &str) -> Option<u64> {
    let digits = text
        .split(|c: char| !c.is_ascii_digit() && c != ',')
        .next()?;
    let number: i32 = digits.replace(',', "").parse().ok()?;
    u64::try_from(number).ok()
}
