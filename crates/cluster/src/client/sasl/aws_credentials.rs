//! Finds AWS credentials, in the order of AWS's SDKs: environment variables, web identity, the
//! shared files, container credentials and instance metadata.
//!
//! Invariant: the first source that is configured decides. If it fails, no later one is tried,
//! because that one would log in as another principal.

mod profile;
mod services;

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use object_store::aws::{AmazonS3ConfigKey as Key, AwsCredential};

use super::files;
use super::token::TokenError;

const INSTANCE_METADATA_ENDPOINT: &str = "http://169.254.169.254";
const NO_CREDENTIALS: &str = "no AWS credentials are configured: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use \
                              a profile or the IAM role of a pod, task or instance";

/// The environment variables.
pub(super) struct Environment(HashMap<String, String>);

impl Environment {
    pub(super) fn of_process() -> Self {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        variables.collect()
    }

    /// Returns a variable without surrounding whitespace, unless it is empty.
    fn get(&self, name: &str) -> Option<&str> {
        Some(self.0.get(name)?.trim()).filter(|value| !value.is_empty())
    }

    /// Returns a variable that must accompany the variable `set`.
    fn require(&self, name: &str, set: &str) -> Result<&str, TokenError> {
        self.get(name)
            .ok_or_else(|| TokenError::permanent(format!("{set} is set, but {name} is not")))
    }
}

impl FromIterator<(String, String)> for Environment {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(variables: I) -> Self {
        Self(variables.into_iter().collect())
    }
}

/// Returns the current credentials. Nothing is cached, so rotated files take effect with the next
/// token.
pub(super) async fn load(
    env: &Environment,
    region: &str,
) -> Result<Arc<AwsCredential>, TokenError> {
    if let Some(credential) = from_variables(env)? {
        return Ok(Arc::new(credential));
    }
    if let Some(credential) = from_web_identity(env, region).await? {
        return Ok(credential);
    }
    let paths = profile::Paths {
        home: env.get("HOME"),
        credentials: env.get("AWS_SHARED_CREDENTIALS_FILE"),
        config: env.get("AWS_CONFIG_FILE"),
    };
    if let Some(credential) = profile::load(&paths, env.get("AWS_PROFILE")).await? {
        return Ok(Arc::new(credential));
    }
    if let Some(credential) = from_container(env).await? {
        return Ok(credential);
    }
    from_instance_metadata(env).await
}

fn from_variables(env: &Environment) -> Result<Option<AwsCredential>, TokenError> {
    const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
    const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
    if env.get(KEY_ID).or(env.get(SECRET_KEY)).is_none() {
        return Ok(None);
    }
    Ok(Some(AwsCredential {
        key_id: env.require(KEY_ID, SECRET_KEY)?.to_owned(),
        secret_key: env.require(SECRET_KEY, KEY_ID)?.to_owned(),
        token: env.get("AWS_SESSION_TOKEN").map(str::to_owned),
    }))
}

async fn from_web_identity(
    env: &Environment,
    region: &str,
) -> Result<Option<Arc<AwsCredential>>, TokenError> {
    const TOKEN_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
    let Some(token_file) = env.get(TOKEN_FILE) else {
        return Ok(None);
    };
    let role = env.require("AWS_ROLE_ARN", TOKEN_FILE)?;
    check_readable(TOKEN_FILE, token_file).await?;
    let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
    let regional = format!("https://sts.{region}.amazonaws.com{suffix}");
    let endpoint = env.get("AWS_ENDPOINT_URL_STS").unwrap_or(&regional);
    let session = env.get("AWS_ROLE_SESSION_NAME").unwrap_or("sizegate");
    let settings = [
        (Key::WebIdentityTokenFile, token_file),
        (Key::RoleArn, role),
        (Key::RoleSessionName, session),
        (Key::StsEndpoint, endpoint),
    ];
    let context = format!("cannot assume the AWS role {role} with {TOKEN_FILE}");
    services::request(&settings, &context).await.map(Some)
}

async fn from_container(env: &Environment) -> Result<Option<Arc<AwsCredential>>, TokenError> {
    const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
    const TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
    let settings = if let Some(uri) = env.get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
        vec![(Key::ContainerCredentialsRelativeUri, uri)]
    } else if let Some(uri) = env.get(FULL_URI) {
        if env.get(TOKEN_FILE).is_none() && env.get("AWS_CONTAINER_AUTHORIZATION_TOKEN").is_some() {
            return Err(TokenError::permanent(format!(
                "AWS_CONTAINER_AUTHORIZATION_TOKEN is not supported: write the token to a file, and name it in {TOKEN_FILE}"
            )));
        }
        let token_file = env.require(TOKEN_FILE, FULL_URI)?;
        check_readable(TOKEN_FILE, token_file).await?;
        vec![
            (Key::ContainerCredentialsFullUri, uri),
            (Key::ContainerAuthorizationTokenFile, token_file),
        ]
    } else {
        return Ok(None);
    };
    let context = "cannot get the container's AWS credentials";
    services::request(&settings, context).await.map(Some)
}

async fn from_instance_metadata(env: &Environment) -> Result<Arc<AwsCredential>, TokenError> {
    let disabled = env.get("AWS_EC2_METADATA_DISABLED");
    if disabled.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Err(TokenError::permanent(NO_CREDENTIALS.to_owned()));
    }
    let endpoint = env.get("AWS_EC2_METADATA_SERVICE_ENDPOINT");
    let endpoint = endpoint.unwrap_or(INSTANCE_METADATA_ENDPOINT);
    let settings = [(Key::MetadataEndpoint, endpoint.trim_end_matches('/'))];
    let context = format!("{NO_CREDENTIALS}. The instance metadata service has none");
    services::request(&settings, &context).await
}

async fn check_readable(variable: &str, path: &str) -> Result<(), TokenError> {
    let read = files::read_text(Path::new(path)).await;
    read.map(drop).map_err(|error| {
        TokenError::permanent(format!("cannot read the file in {variable}: {error}"))
    })
}
