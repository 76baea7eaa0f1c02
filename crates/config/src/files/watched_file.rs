//! Remembers the secret files that a configuration was loaded from, so that a running process
//! notices their rotation.

use std::fmt;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use crate::files;

/// A secret file and a digest of its content at one moment.
#[derive(Clone, PartialEq, Eq)]
pub struct WatchedFile {
    /// The dotted key that names the file.
    pub(crate) key: String,
    path: PathBuf,
    /// `None` if the file could not be read.
    digest: Option<[u8; 32]>,
}

impl WatchedFile {
    /// Takes a snapshot. Call it before the file is loaded, so that no change is missed.
    pub(crate) fn new(key: &str, path: &Path) -> Self {
        // A pipe can be read only once, so leave it for the actual load.
        let content = path.is_file().then(|| files::read_bounded(path).ok());
        Self {
            key: key.to_owned(),
            path: path.to_owned(),
            digest: content.flatten().map(|bytes| Sha256::digest(bytes).into()),
        }
    }

    /// Takes a new snapshot of the same file.
    pub fn read_again(&self) -> Self {
        Self::new(&self.key, &self.path)
    }
}

/// Omits the digest, against which a password could be guessed.
impl fmt::Debug for WatchedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchedFile")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}
