//! Requests temporary credentials from STS, a container's agent or the instance metadata service,
//! with the providers of `object_store`.
//!
//! Invariant: the providers' own error texts are never shown, because they quote URLs and responses
//! that hold secrets.

use std::error::Error;
use std::sync::Arc;

use async_trait::async_trait;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientOptions, RetryConfig};
use sizegate_net::http::CredentialRequest;

use crate::client::sasl::token::TokenError;

/// The maximum length of an STS error code.
const MAX_CODE_BYTES: usize = 64;

/// Requests credentials from the service that `settings` select. The message of an error starts
/// with `context`.
pub(super) async fn request(
    settings: &[(AmazonS3ConfigKey, &str)],
    context: &str,
) -> Result<Arc<AwsCredential>, TokenError> {
    // The providers are available only from an S3 client, which is not used otherwise.
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name("unused")
        .with_http_connector(Transport)
        .with_retry(RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        });
    for (key, value) in settings {
        builder = builder.with_config(*key, *value);
    }
    let result = async { builder.build()?.credentials().get_credential().await };
    result.await.map_err(|error: object_store::Error| {
        let first: &(dyn Error + 'static) = &error;
        let mut causes = std::iter::successors(Some(first), |&cause| cause.source());
        match causes.find_map(|cause| cause.downcast_ref::<TokenError>()) {
            Some(cause) if cause.is_transient => {
                TokenError::transient(format!("{context}: {cause}"))
            }
            Some(cause) => TokenError::permanent(format!("{context}: {cause}")),
            None => TokenError::permanent(format!(
                "{context}: the service's URL, the token file or the response is malformed"
            )),
        }
    })
}

/// Sends the providers' requests with sizegate's bounded HTTP client. Every failure is a
/// [`TokenError`].
#[derive(Debug)]
struct Transport;

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Self))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        match send(&request).await {
            Ok(body) => Ok(HttpResponse::new(body.into())),
            Err(error) => Err(HttpError::new(HttpErrorKind::Unknown, error)),
        }
    }
}

/// Returns the body of a successful response. The providers' requests have no body.
async fn send(request: &HttpRequest) -> Result<String, TokenError> {
    let headers = request.headers().iter();
    let headers: Vec<(&str, &str)> = headers
        .filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)))
        .collect();
    let host = request.uri().host().unwrap_or_default();
    let request = CredentialRequest {
        method: request.method().as_str(),
        url: &request.uri().to_string(),
        headers: &headers,
        body: Vec::new(),
        ca_file: None,
    };
    let response = request.send().await;
    let response =
        response.map_err(|error| TokenError::transient(format!("cannot reach {host}: {error}")))?;
    let code = sts_error_code(&response.body).map(|code| format!(" ({code})"));
    let code = code.unwrap_or_default();
    let message = format!("{host} answered HTTP {}{code}", response.status);
    match response.status {
        200..=299 => Ok(response.body),
        408 | 429 | 500.. => Err(TokenError::transient(message)),
        _ => Err(TokenError::permanent(message)),
    }
}

/// Returns the code of an STS error response, such as `AccessDenied`.
fn sts_error_code(body: &str) -> Option<&str> {
    let (code, _) = body.split_once("<Code>")?.1.split_once("</Code>")?;
    let is_name =
        code.len() <= MAX_CODE_BYTES && code.bytes().all(|byte| byte.is_ascii_alphabetic());
    is_name.then_some(code)
}
