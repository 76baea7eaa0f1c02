//! Collects a configuration's mistakes. Each is one line with the location, the key and the allowed
//! values.
//!
//! Invariant: no message contains a secret, and an invalid value is shown as it was written, before
//! `${VAR}` is replaced.

pub(crate) mod kafka_keys;
pub(crate) mod suggestions;

use std::collections::BTreeMap;
use std::path::Path;
use std::{fmt, mem};

use ::config::{Value, ValueKind};

use crate::files::watched_file::WatchedFile;

/// The maximum number of mistakes listed. Further ones appear once the first are fixed.
const MAX_MISTAKES: usize = 50;

/// One mistake in a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mistake {
    /// `file:line`, an environment variable or a command-line flag; empty where nothing was
    /// written.
    pub place: String,
    /// The dotted path of the key, such as `rules[0].limits.batch_bytes`; empty for the file as a
    /// whole.
    pub key: String,
    /// The problem and the allowed values.
    pub text: String,
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for part in [&self.place, &self.key] {
            if !part.is_empty() {
                write!(f, "{part}: ")?;
            }
        }
        f.write_str(&self.text)
    }
}

/// All mistakes found in one load, in file order. `Display` prints one per line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigErrors {
    mistakes: Vec<Mistake>,
    is_truncated: bool,
}

impl ConfigErrors {
    /// Returns the mistakes in file order, followed by those of the environment.
    pub fn mistakes(&self) -> &[Mistake] {
        &self.mistakes
    }
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, mistake) in self.mistakes.iter().enumerate() {
            if i > 0 {
                f.write_str("\n")?;
            }
            write!(f, "{mistake}")?;
        }
        if self.is_truncated {
            write!(f, "\nand more: only the first {MAX_MISTAKES} are listed")?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigErrors {}

/// The mistakes found so far, and the location of each key.
#[derive(Debug, Default)]
pub(crate) struct Report {
    locations: BTreeMap<String, String>,
    mistakes: Vec<Mistake>,
    /// Keys for which a misspelt version was found.
    misspelt_keys: Vec<String>,
    is_truncated: bool,
    watched: Vec<WatchedFile>,
    /// Whether secrets and certificates are left unread.
    pub(crate) skips_secrets: bool,
    /// Whether the configuration comes only from flags and the environment.
    pub(crate) lacks_file: bool,
    /// The location and text of a probable cause, which is listed only if there are mistakes.
    probable_cause: Option<(String, &'static str)>,
}

impl Report {
    /// Creates an empty report that knows where keys were written.
    pub(crate) fn with_locations(locations: BTreeMap<String, String>) -> Self {
        Self {
            locations,
            ..Self::default()
        }
    }

    /// Returns the locations of the keys outside of lists. They are few, however large the
    /// configuration is.
    pub(crate) fn locations_outside_lists(&self) -> BTreeMap<String, String> {
        let outside = self.locations.iter().filter(|(key, _)| !key.contains('['));
        outside
            .map(|(key, place)| (key.clone(), place.clone()))
            .collect()
    }

    /// Records a secret file that is about to be loaded, so that its rotation can trigger a reload.
    pub(crate) fn watch(&mut self, key: &str, path: &Path) {
        if !self.skips_secrets {
            self.watched.push(WatchedFile::new(key, path));
        }
    }

    /// Takes the files recorded by [`Report::watch`].
    pub(crate) fn take_watched(&mut self) -> Vec<WatchedFile> {
        mem::take(&mut self.watched)
    }

    /// Records something that is valid by itself but probably the cause of any mistake that is
    /// found.
    pub(crate) fn set_probable_cause(&mut self, place: String, text: &'static str) {
        self.probable_cause = Some((place, text));
    }

    /// Returns whether further mistakes would be dropped.
    pub(crate) const fn is_full(&self) -> bool {
        self.is_truncated
    }

    /// Records the location of each key in the tree, replacing locations recorded earlier.
    pub(crate) fn record_locations(&mut self, root: &Value) {
        collect_locations(&mut self.locations, String::new(), root);
    }

    /// Adds a mistake about `key`, at its location or at that of the section from which it is
    /// missing.
    pub(crate) fn add(&mut self, key: &str, text: impl Into<String>) {
        let place = self.location_of(key);
        self.add_at(place, key, text);
    }

    /// Adds a mistake about `key` at the given location.
    pub(crate) fn add_at(&mut self, place: impl Into<String>, key: &str, text: impl Into<String>) {
        if self.mistakes.len() >= MAX_MISTAKES {
            self.is_truncated = true;
            return;
        }
        self.mistakes.push(Mistake {
            place: place.into(),
            key: key.to_owned(),
            text: text.into(),
        });
    }

    /// Records that an unknown key is probably a misspelling of `key`, so that `key` is not also
    /// reported as missing.
    pub(crate) fn mark_misspelt(&mut self, key: String) {
        self.misspelt_keys.push(key);
    }

    /// Reports that `key` is missing, unless it is only misspelt.
    pub(crate) fn missing(&mut self, key: &str, hint: &str) {
        if !self.misspelt_keys.iter().any(|intended| intended == key) {
            self.add(key, format!("is missing: {hint}"));
        }
    }

    /// Reports a contradiction among the keys `involved`. The mistake names the first key and has
    /// the location of the first that was written. Nothing is reported if one of the keys is
    /// already invalid, because it then holds a default that the user did not choose.
    pub(crate) fn contradiction(&mut self, involved: &[&str], text: impl Into<String>) {
        let Some(first) = involved.first() else {
            return;
        };
        if involved.iter().any(|key| self.is_invalid(key)) {
            return;
        }
        let written = involved
            .iter()
            .find(|key| self.locations.contains_key(**key));
        self.add_at(self.location_of(written.unwrap_or(first)), first, text);
    }

    /// Returns the location of `key` or of the nearest enclosing section.
    pub(crate) fn location_of(&self, key: &str) -> String {
        let mut key = key;
        // A section that only the environment sets has no location of its own, so use that of its
        // first key.
        if !self.locations.contains_key(key)
            && let Some((_, place)) = self
                .locations
                .range(key.to_owned()..)
                .take_while(|(at, _)| at.starts_with(key))
                .find(|(at, _)| is_within(at, key))
            && !key.is_empty()
        {
            return place.clone();
        }
        loop {
            match self.locations.get(key) {
                Some(place) => return place.clone(),
                _ if key.is_empty() => return String::new(),
                _ => {
                    key = key
                        .rfind(['.', '['])
                        .and_then(|end| key.get(..end))
                        .unwrap_or_default()
                }
            }
        }
    }

    /// Returns whether there are no mistakes.
    pub(crate) fn is_empty(&self) -> bool {
        self.mistakes.is_empty()
    }

    /// Returns all mistakes in file order.
    pub(crate) fn into_errors(mut self) -> ConfigErrors {
        if let Some((place, text)) = self.probable_cause.take() {
            self.add_at(place, "", text);
        }
        // The sort is stable, so mistakes on one line stay in the order in which they were found.
        self.mistakes
            .sort_by_key(|mistake| match mistake.place.rsplit_once(':') {
                Some((_, line)) => line.parse().unwrap_or(usize::MAX),
                None => usize::MAX,
            });
        ConfigErrors {
            mistakes: self.mistakes,
            is_truncated: self.is_truncated,
        }
    }

    fn is_invalid(&self, key: &str) -> bool {
        let invalid = self
            .mistakes
            .iter()
            .map(|mistake| &mistake.key)
            .chain(&self.misspelt_keys);
        invalid
            .into_iter()
            .any(|invalid| is_within(invalid, key) || is_within(key, invalid))
    }
}

/// Returns whether `key` is `section` or is nested in it.
fn is_within(key: &str, section: &str) -> bool {
    key.strip_prefix(section)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

fn collect_locations(locations: &mut BTreeMap<String, String>, path: String, value: &Value) {
    // No known key is this long. Each value below would store a copy of the path.
    const MAX_PATH_BYTES: usize = 256;
    match &value.kind {
        _ if path.len() > MAX_PATH_BYTES => {}
        ValueKind::Table(table) => {
            for (key, value) in table {
                collect_locations(locations, child_path(&path, key), value);
            }
        }
        ValueKind::Array(list) => {
            for (i, value) in list.iter().enumerate() {
                collect_locations(locations, format!("{path}[{i}]"), value);
            }
        }
        _ => {}
    }
    // Merged sections have no origin, so keep the location recorded earlier.
    if let Some(origin) = value.origin().filter(|origin| !origin.is_empty()) {
        locations.insert(path, origin.to_owned());
    }
}

/// Returns the dotted path of `key` in the section `path`.
pub(crate) fn child_path(path: &str, key: &str) -> String {
    if path.is_empty() {
        key.to_owned()
    } else {
        format!("{path}.{key}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_key_suppresses_contradiction_errors_that_involve_it() {
        let mut report = Report::default();
        report.add("listener.tls.key_file", "is missing");
        report.contradiction(&["listener.sni", "listener.tls"], "needs TLS");
        assert_eq!(report.mistakes.len(), 1);
        report.contradiction(&["listener.sni", "listener.tlsx"], "is another key");
        assert_eq!(report.mistakes.len(), 2);
    }
}
