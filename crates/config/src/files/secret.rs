//! Holds passwords and tokens in a type that cannot be printed, and reads them from files.
//!
//! Invariant: no error of this module contains any part of a file's content.

use std::fmt;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use crate::files;
use crate::files::redact::quoted_path;

/// The text that replaces a secret that is not read. It is long enough for a signing key.
pub(crate) const UNREAD_SECRET: &str = "placeholder-for-a-secret-that-was-not-read";

/// A password or token. It implements neither `Display` nor `Serialize`, and its `Debug` output is
/// redacted.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Wraps `text` unchanged.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the text, to send it to the party that verifies it. Never log the result.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Compares with what a peer presented. Digests are compared, so the time taken reveals nothing
    /// about the secret.
    pub fn matches(&self, presented: &[u8]) -> bool {
        Sha256::digest(self.0.as_bytes()) == Sha256::digest(presented)
    }

    /// Reads a secret from a file, without the line ends that editors and `echo` append.
    pub(crate) fn read_file(path: &Path) -> Result<Self, String> {
        let name = quoted_path(path);
        let Ok(text) = String::from_utf8(files::read(path)?) else {
            return Err(format!(
                "{name} is not UTF-8 text: save it as UTF-8, or generate a new secret with \
                 `openssl rand -base64 32 > FILE`"
            ));
        };
        if trim_secret(&text).is_empty() {
            return Err(format!("{name} is empty"));
        }
        Ok(Self::new(text.trim_end_matches(['\r', '\n'])))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(hidden)")
    }
}

/// Removes what an editor or a Kubernetes Secret adds to a secret: a byte order mark and trailing
/// line ends.
pub fn trim_secret(text: &str) -> &str {
    text.trim_start_matches('\u{feff}')
        .trim_end_matches(['\r', '\n'])
}

/// The bearer token of the admin server (`admin.token_file`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdminToken {
    /// The file that it was read from.
    pub file: PathBuf,
    /// The token: printable ASCII, so it is valid in an HTTP header.
    pub secret: Secret,
}

impl AdminToken {
    /// Reads a token file. A byte order mark and surrounding whitespace are not part of the token.
    ///
    /// # Errors
    /// The file cannot be read, is empty, or contains characters that an HTTP header cannot carry.
    pub fn read(path: &Path) -> Result<Self, String> {
        let content = Secret::read_file(path)?;
        let token = trim_secret(content.expose()).trim();
        if token.is_empty() {
            return Err(format!("{} is empty", quoted_path(path)));
        }
        if !token.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
            return Err(format!(
                "{} must contain one line of printable ASCII: generate a token with \
                 `openssl rand -base64 32 > FILE`",
                quoted_path(path)
            ));
        }
        Ok(Self {
            file: path.to_owned(),
            secret: Secret::new(token),
        })
    }
}
