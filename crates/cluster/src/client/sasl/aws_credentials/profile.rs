//! Reads the access keys of a profile from AWS's shared `credentials` and `config` files.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use object_store::aws::AwsCredential;
use sizegate_config::quoted_path;

use crate::client::sasl::files;
use crate::client::sasl::token::TokenError;

/// The settings with which a profile gets its credentials elsewhere.
const UNSUPPORTED_SETTINGS: [&str; 4] = [
    "role_arn",
    "credential_process",
    "sso_session",
    "sso_start_url",
];

/// The locations that the environment names.
pub(super) struct Paths<'a> {
    pub(super) home: Option<&'a str>,
    pub(super) credentials: Option<&'a str>,
    pub(super) config: Option<&'a str>,
}

/// Returns the keys of the `selected` profile, or else of the default profile if it has any.
pub(super) async fn load(
    paths: &Paths<'_>,
    selected: Option<&str>,
) -> Result<Option<AwsCredential>, TokenError> {
    let name = selected.unwrap_or("default");
    let config = read(paths.config, paths.home, "config").await?;
    let credentials = read(paths.credentials, paths.home, "credentials").await?;
    let mut settings = HashMap::new();
    if name == "default" {
        settings.extend(section(&config, name));
    }
    settings.extend(section(&config, &format!("profile {name}")));
    settings.extend(section(&credentials, name));

    if let Some(setting) = UNSUPPORTED_SETTINGS
        .into_iter()
        .find(|key| settings.contains_key(*key))
    {
        return Err(TokenError::permanent(format!(
            "the AWS profile {name:?} uses {setting}, but sizegate reads only access keys from a profile: set the \
             variables that `aws configure export-credentials --format env` prints"
        )));
    }
    let key_id = settings.remove("aws_access_key_id");
    match (key_id, settings.remove("aws_secret_access_key")) {
        (Some(key_id), Some(secret_key)) => Ok(Some(AwsCredential {
            key_id,
            secret_key,
            token: settings.remove("aws_session_token"),
        })),
        (None, None) if selected.is_none() => Ok(None),
        _ => Err(TokenError::permanent(format!(
            "the AWS profile {name:?} needs aws_access_key_id and aws_secret_access_key; check AWS_PROFILE and \
             AWS_SHARED_CREDENTIALS_FILE"
        ))),
    }
}

/// Reads the file `named`, or else `~/.aws/NAME`. A missing file is empty, as it is for AWS's SDKs.
async fn read(named: Option<&str>, home: Option<&str>, name: &str) -> Result<String, TokenError> {
    let default = || Some(Path::new(home?).join(".aws").join(name));
    let Some(path) = named.map(PathBuf::from).or_else(default) else {
        return Ok(String::new());
    };
    match files::read_text(&path).await {
        Ok(text) => Ok(text),
        // A service's home directory is often inaccessible, and `/dev/null` is the usual way to
        // disable a file.
        Err(error) if named.is_none() || error.kind() == ErrorKind::NotFound => Ok(String::new()),
        Err(_) if path == Path::new("/dev/null") => Ok(String::new()),
        Err(error) => Err(TokenError::permanent(format!(
            "cannot read the AWS {name} file {}: {error}",
            quoted_path(&path)
        ))),
    }
}

/// Returns the settings of an INI section that have a value, with lowercase names.
fn section(text: &str, name: &str) -> Vec<(String, String)> {
    let mut settings = Vec::new();
    let mut is_inside = false;
    for line in text.lines().map(str::trim) {
        if let Some((header, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = header.split_whitespace().eq(name.split_whitespace());
        } else if is_inside && let Some((key, value)) = line.split_once('=') {
            // No value that is used contains a space, so the rest of the line is a comment.
            let value = value.split_whitespace().next();
            settings.extend(value.map(|value| (key.trim().to_lowercase(), value.to_owned())));
        }
    }
    settings
}
