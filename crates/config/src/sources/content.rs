//! Compares the contents of a configuration file, so that a reload can tell whether its writer has
//! finished.

use std::path::Path;

use saphyr_parser::{Event, Parser};

use crate::files;

/// The bytes of a configuration file at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileContent(pub(crate) Vec<u8>);

impl FileContent {
    /// Reads a file. Returns `None` if it is unreadable or a pipe, whose single read is needed for
    /// loading.
    pub fn read(path: &Path) -> Option<Self> {
        path.is_file().then(|| std::fs::read(path).ok().map(Self))?
    }

    /// Returns whether two contents differ at most in their comments and their layout.
    pub fn has_same_settings(&self, other: &Self) -> bool {
        let own = self.text();
        let others = other.text();
        own == others || settings(&own).eq(settings(&others))
    }

    /// Returns whether the file has nothing but comments and document markers.
    pub fn is_blank(&self) -> bool {
        settings(&self.text()).next().is_none()
    }

    fn text(&self) -> String {
        files::decode_text(&self.0).text.to_string()
    }
}

/// Returns the YAML events from the first key on. A syntax error is `None`, and ends them.
fn settings(text: &str) -> impl Iterator<Item = Option<Event<'_>>> {
    let mut is_valid = true;
    let events = Parser::new_from_str(text).map(|event| event.ok().map(|(event, _)| event));
    events
        .take_while(move |event| std::mem::replace(&mut is_valid, event.is_some()))
        .skip_while(|event| !matches!(event, None | Some(Event::MappingStart(..))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(text: &str) -> FileContent {
        FileContent(text.into())
    }

    #[test]
    fn comments_and_layout_are_no_settings() {
        let plain = content("mode: observe\nrules: [{name: a}]\n");
        let same = "\u{feff}# 12:00:01\r\n---\r\nmode: observe # 12:00:01\r\n\r\nrules:\r\n  - name: a\r\n";
        assert!(plain.has_same_settings(&content(same)));
        for other in ["mode: observe\n", "mode: observe\nrules: [{name: a}", ""] {
            assert!(!plain.has_same_settings(&content(other)), "{other}");
        }
        for (text, is_blank) in [
            ("", true),
            ("# rules\n---\n", true),
            ("{}", false),
            ("a: [", false),
        ] {
            assert_eq!(content(text).is_blank(), is_blank, "{text}");
        }
    }
}
