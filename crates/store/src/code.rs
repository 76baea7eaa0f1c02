//! Parses the error codes of S3, Azure Blob Storage and Google Cloud Storage. No other module
//! compares their text.

use sizegate_ticket::FailureClass;

/// A store error code that affects how a failure is handled. Codes that are handled alike share a
/// variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreCode {
    /// The store is overloaded or has an internal error.
    Unavailable,
    /// Another client is writing or deleting the object. S3 asks for a retry.
    Conflict,
    /// The credentials have expired, and are fetched again for the next attempt.
    ExpiredCredentials,
    /// The upload was damaged in transit.
    ChecksumMismatch,
    /// The object does not exist.
    ObjectNotFound,
    /// The object exists but is archived, or its KMS key cannot be used.
    ObjectUnreadable,
    /// The condition of a conditional write does not hold.
    PreconditionFailed,
    /// The bucket does not exist.
    NoSuchBucket,
    /// The Azure container does not exist.
    ContainerNotFound,
    /// The access key is unknown, or the signature is wrong.
    InvalidCredentials,
    /// The request has no credentials.
    AuthenticationRequired,
    /// The session token is invalid, or the account is not signed up for the service.
    InvalidTokenOrAccount,
    /// This host's clock differs too much from the store's.
    ClockSkew,
    /// The bucket is in another region.
    WrongRegion,
    /// S3 denies access.
    AccessDenied,
    /// Azure, Google or the file system denies access.
    PermissionDenied,
}

impl StoreCode {
    /// Parses the `code` of a [`Failure`](crate::Failure). Returns `None` if the code needs no
    /// special handling.
    pub(crate) fn parse(code: &str) -> Option<Self> {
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
            | "backendError" => Self::Unavailable,
            "ConditionalRequestConflict" | "OperationAborted" => Self::Conflict,
            "ExpiredToken"
            | "ExpiredTokenException"
            | "TokenRefreshRequired"
            | "RequestExpired" => Self::ExpiredCredentials,
            "BadDigest" | "XAmzContentSHA256Mismatch" | "Md5Mismatch" => Self::ChecksumMismatch,
            "NoSuchKey" | "BlobNotFound" => Self::ObjectNotFound,
            "InvalidObjectState" | "BlobArchived" => Self::ObjectUnreadable,
            code if code.starts_with("KMS.") => Self::ObjectUnreadable,
            "BlobAlreadyExists" | "PreconditionFailed" | "conditionNotMet" => {
                Self::PreconditionFailed
            }
            "NoSuchBucket" => Self::NoSuchBucket,
            "ContainerNotFound" => Self::ContainerNotFound,
            "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "AuthenticationFailed" => {
                Self::InvalidCredentials
            }
            "AuthenticationRequired" => Self::AuthenticationRequired,
            "InvalidToken" | "NotSignedUp" => Self::InvalidTokenOrAccount,
            "RequestTimeTooSkewed" => Self::ClockSkew,
            "PermanentRedirect" | "AuthorizationHeaderMalformed" | "HTTP 301" => Self::WrongRegion,
            "AccessDenied" => Self::AccessDenied,
            "PermissionDenied" | "AuthorizationPermissionMismatch" | "forbidden" => {
                Self::PermissionDenied
            }
            _ => return None,
        })
    }

    /// Returns the class that this code implies, or `None` if the HTTP status decides.
    pub(crate) const fn class(self) -> Option<FailureClass> {
        match self {
            Self::Unavailable
            | Self::Conflict
            | Self::ExpiredCredentials
            | Self::ChecksumMismatch => Some(FailureClass::Transient),
            Self::ObjectNotFound => Some(FailureClass::Missing),
            Self::ObjectUnreadable
            | Self::PreconditionFailed
            | Self::NoSuchBucket
            | Self::ContainerNotFound
            | Self::InvalidCredentials
            | Self::ClockSkew
            | Self::WrongRegion
            | Self::AccessDenied => Some(FailureClass::Config),
            Self::AuthenticationRequired | Self::InvalidTokenOrAccount | Self::PermissionDenied => {
                None
            }
        }
    }
}
