//! Classifies store errors by their type and error code, never by their text.
//!
//! The HTTP status is not enough: S3 returns 404 for both a missing key and a missing bucket, and
//! so does an ingress without a route. An object counts as missing only when the store's own error
//! code says so.

use std::error::Error as _;
use std::fmt;

use object_store::Error;
use object_store::client::{HttpError, HttpErrorKind};
use sizegate_telemetry::log::FailureFields;
use sizegate_ticket::FailureClass;

use crate::code::StoreCode;
use crate::transport::{Attempt, ErrorResponse};

/// A failed store operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The kind of failure, which decides how it is handled.
    pub class: FailureClass,
    /// The store's error code or, if it sent none, a short name for the cause. Branch on
    /// [`Failure::store_code`], not on this text.
    pub code: String,
    /// The details, for the log. They never contain a secret.
    pub text: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.text)
    }
}

impl std::error::Error for Failure {}

/// The maximum length of an error's message, and of its cause, in [`Failure::text`]. A response
/// body may be a whole HTML page.
const MAX_TEXT_CHARS: usize = 400;

impl Failure {
    /// Returns the failure for a value that `claim erase` has removed.
    pub fn erased() -> Self {
        let text = "the value was erased with `sizegate claim erase`";
        Self::new(FailureClass::Erased, "Erased", text)
    }

    /// Returns whether the value is missing because it was erased.
    pub fn is_erased(&self) -> bool {
        self.class == FailureClass::Erased
    }

    /// Returns whether the store has answered that the object is missing, corrupt or erased.
    pub const fn is_loss(&self) -> bool {
        match self.class {
            FailureClass::Missing | FailureClass::Corrupt | FailureClass::Erased => true,
            FailureClass::Transient | FailureClass::Config => false,
        }
    }

    /// Returns the store's error code, if it is one that affects how the failure is handled.
    pub fn store_code(&self) -> Option<StoreCode> {
        StoreCode::parse(&self.code)
    }

    /// Describes the failure for readers who may not see the log. URLs are omitted, because they
    /// may be signed.
    pub fn without_urls(&self) -> String {
        let text = self.to_string();
        Vec::from_iter(text.split(' ').filter(|word| !word.contains("://"))).join(" ")
    }

    /// Returns the fields for the log.
    pub fn log_fields(&self) -> FailureFields<'_> {
        FailureFields {
            class: self.class.label(),
            code: &self.code,
            text: &self.text,
        }
    }

    /// Creates a failure that sizegate detected itself.
    pub fn new(class: FailureClass, code: &str, text: impl fmt::Display) -> Self {
        Self {
            class,
            code: code.to_owned(),
            text: one_line(&text.to_string()),
        }
    }

    /// Creates the failure for an operation whose task has stopped.
    pub fn stopped(why: &str) -> Self {
        Self::new(FailureClass::Transient, "Stopped", why)
    }

    /// Returns the failure for an attempt that stalled.
    pub(crate) fn timeout() -> Self {
        Self::new(
            FailureClass::Transient,
            "Timeout",
            "the store made no progress within the timeout",
        )
    }

    /// Classifies an error. Call it within the attempt that failed, which holds the store's
    /// response.
    pub(crate) fn of(error: &Error) -> Self {
        let details = ErrorDetails::of(error);
        // After its message, an S3 error document repeats parts of the request, such as the session
        // token.
        let text = error.to_string();
        let text = text.split_inclusive("</Message>").next();
        let mut failure = Self::new(
            class(error, &details),
            &details.code_name(error),
            text.unwrap_or_default(),
        );
        // The HTTP client's message is the same for a closed port and for an untrusted certificate.
        if details.connection.is_some()
            && let Some(cause) = causes(error).last()
        {
            let cause = one_line(&cause.to_string());
            if !failure.text.contains(&cause) {
                failure.text = format!("{}: {cause}", failure.text);
            }
        }
        failure
    }

    /// Returns whether the store reports that the object already exists. S3's 409 does not count:
    /// it only means that another write is in progress.
    pub(crate) fn is_already_stored(&self, error: &Error) -> bool {
        matches!(
            error,
            Error::AlreadyExists { .. } | Error::Precondition { .. }
        ) && self.class != FailureClass::Transient
    }
}

/// The typed parts of an error.
pub(crate) struct ErrorDetails {
    status: Option<u16>,
    code: Option<String>,
    connection: Option<HttpErrorKind>,
}

impl ErrorDetails {
    /// Reads an error within the attempt that failed.
    pub(crate) fn of(error: &Error) -> Self {
        let (status, code) = match Attempt::current().error_response() {
            Some(ErrorResponse { status, code }) => (Some(status), code),
            None => (None, None),
        };
        Self {
            status,
            code,
            connection: http_error(error),
        }
    }

    /// Returns whether the connection broke, so that the request may or may not have taken effect.
    pub(crate) fn is_connection_lost(&self) -> bool {
        self.connection.is_some_and(|kind| {
            !matches!(kind, HttpErrorKind::Connect | HttpErrorKind::InvalidRequest)
        })
    }

    /// Returns whether the store or its client lacks the requested operation.
    pub(crate) fn is_not_implemented(&self, error: &Error) -> bool {
        self.status == Some(501) || matches!(error, Error::NotImplemented { .. })
    }

    /// Returns whether the response is a 404 that names no cause, as every response to HEAD is.
    pub(crate) fn is_bare_not_found(&self) -> bool {
        self.status == Some(404) && self.code.is_none()
    }

    fn code_name(&self, error: &Error) -> String {
        if let Some(code) = &self.code {
            return code.clone();
        }
        if let Some(status) = self.status {
            return format!("HTTP {status}");
        }
        match (self.connection, error) {
            (Some(HttpErrorKind::Timeout), _) => "Timeout",
            (Some(HttpErrorKind::Connect), _) => "NotConnected",
            (Some(HttpErrorKind::InvalidRequest), _) => "InvalidRequest",
            (Some(_), _) => "ConnectionLost",
            (None, Error::NotFound { .. }) => "NotFound",
            (None, Error::AlreadyExists { .. }) => "AlreadyExists",
            (None, Error::PermissionDenied { .. }) => "PermissionDenied",
            (None, _) => "StoreError",
        }
        .to_owned()
    }
}

/// Returns the causes of an error, the innermost last.
fn causes(error: &Error) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(error.source(), |&cause| cause.source())
}

/// Returns the kind of the transport error among the causes of `error`, if there is one.
fn http_error(error: &Error) -> Option<HttpErrorKind> {
    causes(error).find_map(|cause| Some(cause.downcast_ref::<HttpError>()?.kind()))
}

fn class(error: &Error, details: &ErrorDetails) -> FailureClass {
    let code = details.code.as_deref().and_then(StoreCode::parse);
    if let Some(class) = code.and_then(StoreCode::class) {
        return class;
    }
    match (details.status, error) {
        (Some(408 | 429 | 500..), _) => FailureClass::Transient,
        // No HTTP response is involved: the file system reports it.
        (None, Error::NotFound { .. }) => FailureClass::Missing,
        // A 409 without a known error code.
        (Some(409), _) => FailureClass::Transient,
        (Some(_), _) => FailureClass::Config,
        // The request was never sent, as with a credential that is not a valid header.
        (None, _) if details.connection == Some(HttpErrorKind::InvalidRequest) => {
            FailureClass::Config
        }
        (None, _) if details.connection.is_some() => FailureClass::Transient,
        (None, Error::Generic { source, .. }) => class_of_io(source.as_ref()),
        (None, Error::JoinError { .. }) => FailureClass::Transient,
        (None, _) => FailureClass::Config,
    }
}

/// Classifies a file system error. A full or busy disk may recover, so such errors are transient.
fn class_of_io(source: &(dyn std::error::Error + Send + Sync + 'static)) -> FailureClass {
    use std::io::ErrorKind as Kind;
    let mut source: Option<&dyn std::error::Error> = Some(source);
    while let Some(error) = source {
        if let Some(error) = error.downcast_ref::<std::io::Error>() {
            return match error.kind() {
                Kind::NotFound | Kind::PermissionDenied | Kind::ReadOnlyFilesystem => {
                    FailureClass::Config
                }
                Kind::NotADirectory | Kind::IsADirectory | Kind::InvalidFilename => {
                    FailureClass::Config
                }
                _ => FailureClass::Transient,
            };
        }
        source = error.source();
    }
    FailureClass::Transient
}

/// Collapses whitespace and truncates the text to fit a log line.
fn one_line(text: &str) -> String {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    match words.char_indices().nth(MAX_TEXT_CHARS) {
        Some((at, _)) => format!("{}…", words.get(..at).unwrap_or_default()),
        None => words,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_description_for_the_page_has_no_url() {
        let text = "Error performing PUT https://store.example/a?sig=secret in 2s - for url (https://store.example/a?sig=secret)";
        let failure = Failure::new(FailureClass::Config, "403", text);
        assert_eq!(
            failure.without_urls(),
            "403: Error performing PUT in 2s - for url"
        );
    }
}
