//! Reads the files that a configuration consists of or names.

pub(crate) mod pem;
pub(crate) mod redact;
pub(crate) mod secret;
pub(crate) mod watched_file;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use self::redact::{may_be_secret, quoted_path};

/// Ten thousand rules take one to two MB, and a system's CA bundle 200 kB. The bound stops a path
/// such as `/dev/urandom` from exhausting memory.
const MAX_FILE_BYTES: u64 = 8 * 1024 * 1024;

/// Reads a whole file of at most [`MAX_FILE_BYTES`].
pub(crate) fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    bounded(File::open(path)?)
}

/// Reads all of a file's content, which may be at most [`MAX_FILE_BYTES`].
pub(crate) fn bounded(content: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    content
        .take(MAX_FILE_BYTES.saturating_add(1))
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other(format!(
            "longer than {MAX_FILE_BYTES} bytes"
        )));
    }
    Ok(bytes)
}

/// Reads a file that a key names. The error is a message for the user.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, String> {
    read_bounded(path).map_err(|error| {
        if may_be_secret(path) {
            format!(
                "cannot read the file: {error}. This key takes a path, not the file's content; the value is not shown \
                 because it may be a secret"
            )
        } else {
            format!("cannot read {}: {error}", quoted_path(path))
        }
    })
}

/// The text of a file.
#[derive(Debug)]
pub struct DecodedText {
    /// The text, with U+FFFD in place of invalid bytes.
    pub text: String,
    /// Whether any bytes were invalid.
    pub has_invalid_bytes: bool,
}

/// Decodes UTF-8, or UTF-16 with a byte order mark (Windows PowerShell's `>` writes that). The mark
/// is dropped.
pub fn decode_text(bytes: &[u8]) -> DecodedText {
    let (text, _, has_invalid_bytes) = encoding_rs::UTF_8.decode(bytes);
    DecodedText {
        text: text.trim_start_matches('\u{feff}').to_owned(),
        has_invalid_bytes,
    }
}

/// Returns the number of the first line that is not UTF-8. Binary files and UTF-16 have zero bytes,
/// and no such lines.
pub(crate) fn first_invalid_line(bytes: &[u8]) -> Option<usize> {
    if bytes.contains(&0) {
        return None;
    }
    let mut lines = (1..).zip(bytes.split(|byte| *byte == b'\n'));
    lines
        .find(|(_, line)| str::from_utf8(line).is_err())
        .map(|(number, _)| number)
}
