//! Reads the files that a configuration consists of or names.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use super::mistakes::shown_path;

/// Ten thousand rules take one to two MB, and a system's CA bundle 200 kB. The bound stops a path such as
/// `/dev/urandom` from exhausting memory.
const MAX_FILE_BYTES: u64 = 8 * 1024 * 1024;

/// Reads a whole file of at most [`MAX_FILE_BYTES`].
pub(crate) fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?
        .take(MAX_FILE_BYTES.saturating_add(1))
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other(format!(
            "longer than {MAX_FILE_BYTES} bytes"
        )));
    }
    Ok(bytes)
}

/// Reads a file that a key names. The error is the text of a mistake.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, String> {
    read_bounded(path).map_err(|error| format!("cannot read {}: {error}", shown_path(path)))
}
