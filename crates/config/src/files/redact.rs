//! Decides which parts of a configuration a message may quote, given that users put secrets in the
//! wrong place.

use std::path::{Component, Path};

/// The replacement for text that may be a secret.
pub const HIDDEN: &str = "(hidden)";

/// Extensions that mark a bare word as the name of a file.
const FILE_EXTENSIONS: [&str; 10] = [
    "cer", "crt", "der", "jks", "json", "key", "p12", "pem", "pfx", "txt",
];

/// The keys whose values are secrets, or sections that may contain secrets.
const SECRET_KEYS: [&str; 6] = [
    "client_secret",
    "password",
    "reference_store_options",
    "secret",
    "store_options",
    "token",
];

/// Formats a path for an error message. A long path keeps its end, which names the file.
pub fn quoted_path(path: &Path) -> String {
    const MAX_CHARS: usize = 59;
    let text = path.display().to_string();
    match text.chars().count().saturating_sub(MAX_CHARS) {
        0 | 1 => quoted(&text),
        cut => quoted(&format!("…{}", text.chars().skip(cut).collect::<String>())),
    }
}

/// Returns whether a path that cannot be opened may be a secret that was written in place of its
/// file's name.
pub(crate) fn may_be_secret(path: &Path) -> bool {
    let text = path.to_string_lossy();
    if text.contains(char::is_control) {
        return true;
    }
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "/._-".contains(c);
    let is_folder = |folder: &Path| {
        folder.is_dir() && !matches!(folder.components().next_back(), Some(Component::RootDir))
    };
    let extension = path.extension().and_then(|extension| extension.to_str());
    let is_path = path.ancestors().any(is_folder)
        || path.exists()
        || extension.is_some_and(|extension| FILE_EXTENSIONS.contains(&extension))
        || (path.is_absolute() && text.chars().all(is_plain));
    !is_path
}

/// Returns whether the value at a dotted path is a secret or is nested in one.
pub(crate) fn is_secret_key(path: &str) -> bool {
    path.split(['.', '[']).any(|key| SECRET_KEYS.contains(&key))
}

/// Returns whether an unknown key next to a secret may be a piece of that secret. YAML parses
/// `{password: ab,cd}` and `{password:abcd}` into such keys, which have no value.
pub(crate) fn may_be_part_of_secret(key: &str, has_value: bool) -> bool {
    let is_word = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    !(has_value && key.chars().all(is_word))
}

/// Returns whether `name` looks like an environment variable, so that it is unlikely to be part of
/// a secret.
pub(crate) fn is_variable_name(name: &str) -> bool {
    let is_legal = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_';
    name.chars().all(is_legal)
}

/// Hides the user information and the query of a URL or address, which may carry credentials.
pub(crate) fn without_credentials(text: &str) -> String {
    let (scheme, rest) = match text.split_once("://") {
        Some((scheme, rest)) => (format!("{scheme}://"), rest),
        None => (String::new(), text),
    };
    let rest = match rest.rsplit_once('@') {
        Some((user, host)) if user.contains(':') => format!("{HIDDEN}@{host}"),
        _ => rest.to_owned(),
    };
    match rest.split_once('?') {
        Some((address, _)) if !scheme.is_empty() => format!("{scheme}{address}?{HIDDEN}"),
        _ => format!("{scheme}{rest}"),
    }
}

/// Formats a value for an error message: escaped to one line, truncated and in backquotes.
pub(crate) fn quoted(value: &str) -> String {
    const MAX_CHARS: usize = 60;
    let mut short: String = value
        .chars()
        .take(MAX_CHARS)
        .flat_map(char::escape_debug)
        .collect();
    if value.chars().nth(MAX_CHARS).is_some() {
        short.push('…');
    }
    format!(
        "`{}`",
        short
            .replace("\\\"", "\"")
            .replace("\\'", "'")
            .replace("\\\\", "\\")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_paths_are_distinguished_from_secrets() {
        for path in ["/etc/Sizegate/x", "/nowhere/token", "./Token", "Server.key"] {
            assert!(!may_be_secret(Path::new(path)), "{path}");
        }
        for secret in ["hunter2", "/Zm9v+YmFy/QUJD=", "ab/cd", "/etc/a\nb"] {
            assert!(may_be_secret(Path::new(secret)), "{secret}");
        }
    }

    #[test]
    fn url_redaction_hides_only_the_credentials_and_the_query() {
        for (text, expected) in [
            ("s3://id:a/b@c@bucket/x", "s3://(hidden)@bucket/x"),
            ("user:pw@kafka:9092", "(hidden)@kafka:9092"),
            ("https://host/c?sig=abc", "https://host/c?(hidden)"),
            ("file:///a@b/c", "file:///a@b/c"),
            ("orders-?", "orders-?"),
        ] {
            assert_eq!(without_credentials(text), expected);
        }
    }
}
