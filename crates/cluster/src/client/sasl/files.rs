//! Reads the files that hold a token or credentials.

use std::io::{self, Read as _};
use std::path::Path;

use sizegate_config::{quoted_path, trim_secret};

use super::token::{InvalidToken, Token, TokenError};

/// The bound stops a path such as `/dev/urandom` from exhausting memory.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Reads `cluster.admin.sasl.token_file`. A byte order mark and surrounding whitespace are not part
/// of the token.
pub(super) async fn read_token(path: &Path) -> Result<Token, TokenError> {
    const KEY: &str = "cluster.admin.sasl.token_file";
    // The path is left out of this message, because it may be a token that was written in place of
    // a file's name.
    let text = read_text(path)
        .await
        .map_err(|error| TokenError::permanent(format!("cannot read {KEY}: {error}")))?;
    let name = quoted_path(path);
    Token::new(text.trim(), None).map_err(|problem| {
        let remedy = match problem {
            InvalidToken::Expired(_) => "write a new token to the file",
            _ => "the file must contain only the token",
        };
        TokenError::permanent(format!("the token in {KEY} {name} {problem}: {remedy}"))
    })
}

/// Reads a text file without its byte order mark, replacing invalid UTF-8.
pub(super) async fn read_text(path: &Path) -> io::Result<String> {
    let path = path.to_owned();
    sizegate_net::run_blocking(move || read_text_now(&path)).await?
}

fn read_text_now(path: &Path) -> io::Result<String> {
    // Opening a named pipe would block a thread until the pipe has a writer.
    if !std::fs::metadata(path)?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let mut bytes = Vec::new();
    let mut file = std::fs::File::open(path)?.take(MAX_FILE_BYTES.saturating_add(1));
    if file.read_to_end(&mut bytes)? as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other(format!(
            "longer than {MAX_FILE_BYTES} bytes"
        )));
    }
    Ok(trim_secret(&String::from_utf8_lossy(&bytes)).to_owned())
}
