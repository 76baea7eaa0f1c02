//! Classifies store errors by their type and error code, never by their text.
//!
//! The HTTP status is not enough: S3 returns 404 for both a missing key and a missing bucket, and so does an ingress
//! without a route. An object counts as missing only when the store's own error code says so.

use std::error::Error as _;
use std::fmt;

use object_store::Error;
use object_store::client::{HttpError, HttpErrorKind};
use sizegate_ticket::Class;

use crate::transport::{Attempt, ErrorResponse};

/// A request that the store did not do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// What follows from it.
    pub class: Class,
    /// The store's own code where it gave one, else what happened: a short word for logs and people.
    pub code: String,
    /// All that is known, for the log; never with a secret.
    pub text: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.text)
    }
}

impl std::error::Error for Failure {}

/// The longest text that is kept: a body may be a page of HTML.
const MOST_TEXT_CHARS: usize = 400;

impl Failure {
    /// Its class, code and text, for the log.
    pub fn told(&self) -> (&str, &str, &str) {
        (self.class.label(), &self.code, &self.text)
    }

    /// A failure of our own finding.
    pub fn new(class: Class, code: &str, text: impl fmt::Display) -> Self {
        Self {
            class,
            code: code.to_owned(),
            text: one_line(&text.to_string()),
        }
    }

    /// Whoever worked on it has ended.
    pub fn stopped(why: &str) -> Self {
        Self::new(Class::Transient, "Stopped", why)
    }

    /// Returns the failure for an attempt that stalled.
    pub(crate) fn timeout() -> Self {
        Self::new(
            Class::Transient,
            "Timeout",
            "the store made no progress within the timeout",
        )
    }

    /// Classifies an error. Call it within the attempt that failed, which holds the store's response.
    pub(crate) fn of(error: &Error) -> Self {
        let details = ErrorDetails::of(error);
        // After its message, an S3 error document repeats parts of the request, such as the session token.
        let text = error.to_string();
        let text = text.split_inclusive("</Message>").next();
        Self {
            class: class(error, &details),
            code: details.word(error),
            text: one_line(text.unwrap_or_default()),
        }
    }

    /// The store says that the object is there already; S3's 409 says only that somebody writes it just now.
    pub(crate) fn is_already_there(&self, error: &Error) -> bool {
        matches!(
            error,
            Error::AlreadyExists { .. } | Error::Precondition { .. }
        ) && self.class != Class::Transient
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
        self.connection
            .is_some_and(|kind| kind != HttpErrorKind::Connect)
    }

    /// Returns whether the store or its client lacks the requested operation.
    pub(crate) fn is_not_implemented(&self, error: &Error) -> bool {
        self.status == Some(501) || matches!(error, Error::NotImplemented { .. })
    }

    /// Returns whether the response is a 404 that names no cause, as every response to HEAD is.
    pub(crate) fn is_bare_not_found(&self) -> bool {
        self.status == Some(404) && self.code.is_none()
    }

    fn word(&self, error: &Error) -> String {
        if let Some(code) = &self.code {
            return code.clone();
        }
        if let Some(status) = self.status {
            return format!("HTTP {status}");
        }
        match (self.connection, error) {
            (Some(HttpErrorKind::Timeout), _) => "Timeout",
            (Some(HttpErrorKind::Connect), _) => "NotConnected",
            (Some(_), _) => "ConnectionLost",
            (None, Error::NotFound { .. }) => "NotFound",
            (None, Error::AlreadyExists { .. }) => "AlreadyExists",
            (None, Error::PermissionDenied { .. }) => "PermissionDenied",
            (None, _) => "StoreError",
        }
        .to_owned()
    }
}

/// The connection's own error, if that is what is at the bottom.
fn http_error(error: &Error) -> Option<HttpErrorKind> {
    let mut source = error.source();
    while let Some(error) = source {
        if let Some(http) = error.downcast_ref::<HttpError>() {
            return Some(http.kind());
        }
        source = error.source();
    }
    None
}

fn class(error: &Error, said: &ErrorDetails) -> Class {
    if let Some(class) = said.code.as_deref().and_then(class_of_code) {
        return class;
    }
    match (said.status, error) {
        (Some(408 | 429 | 500..), _) => Class::Transient,
        // No HTTP response is involved: the file system reports it.
        (None, Error::NotFound { .. }) => Class::Missing,
        // A 409 that does not say what conflicts.
        (Some(409), _) => Class::Transient,
        (Some(_), _) => Class::Config,
        (None, _) if said.connection.is_some() => Class::Transient,
        (None, Error::Generic { source, .. }) => class_of_io(source.as_ref()),
        (None, Error::JoinError { .. }) => Class::Transient,
        (None, _) => Class::Config,
    }
}

/// S3's and Azure's codes, and Google's reasons, that mean something else than their status.
fn class_of_code(code: &str) -> Option<Class> {
    Some(match code {
        "SlowDown"
        | "ServiceUnavailable"
        | "InternalError"
        | "RequestTimeout"
        | "Busy"
        | "ServerBusy"
        | "OperationTimedOut"
        | "ThrottlingException"
        | "Throttling"
        | "RequestLimitExceeded"
        | "rateLimitExceeded"
        | "backendError" => Class::Transient,
        // Somebody writes or deletes it at this moment: S3 says "again".
        "ConditionalRequestConflict" | "OperationAborted" => Class::Transient,
        // Credentials are fetched again.
        "ExpiredToken" | "ExpiredTokenException" | "TokenRefreshRequired" | "RequestExpired" => {
            Class::Transient
        }
        "NoSuchKey" | "BlobNotFound" => Class::Missing,
        "BadDigest" | "XAmzContentSHA256Mismatch" | "Md5Mismatch" => Class::Transient,
        "BlobAlreadyExists" | "PreconditionFailed" | "conditionNotMet" => Class::Config,
        "NoSuchBucket"
        | "ContainerNotFound"
        | "AccessDenied"
        | "InvalidAccessKeyId"
        | "SignatureDoesNotMatch"
        | "InvalidObjectState"
        | "BlobArchived"
        | "RequestTimeTooSkewed"
        | "AuthenticationFailed" => Class::Config,
        code if code.starts_with("KMS.") => Class::Config,
        _ => return None,
    })
}

/// A folder's errors: what is full or busy may be otherwise in a moment.
fn class_of_io(source: &(dyn std::error::Error + Send + Sync + 'static)) -> Class {
    use std::io::ErrorKind as Kind;
    let mut source: Option<&dyn std::error::Error> = Some(source);
    while let Some(error) = source {
        if let Some(error) = error.downcast_ref::<std::io::Error>() {
            return match error.kind() {
                Kind::NotFound | Kind::PermissionDenied | Kind::ReadOnlyFilesystem => Class::Config,
                Kind::NotADirectory | Kind::IsADirectory | Kind::InvalidFilename => Class::Config,
                _ => Class::Transient,
            };
        }
        source = error.source();
    }
    Class::Transient
}

/// Without line breaks, and not longer than a log line bears.
fn one_line(text: &str) -> String {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    match words.char_indices().nth(MOST_TEXT_CHARS) {
        Some((at, _)) => format!("{}…", words.get(..at).unwrap_or_default()),
        None => words,
    }
}
