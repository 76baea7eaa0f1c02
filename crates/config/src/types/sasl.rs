//! The validated `cluster.admin.sasl` section: the control plane's login.

use std::path::PathBuf;

use sizegate_protocol::vocabulary::labelled;

use crate::files::secret::Secret;

/// SASL credentials of the control plane.
#[derive(Debug, Clone, PartialEq)]
pub enum Sasl {
    /// See [`SaslMechanism::Plain`].
    Plain(Password),
    /// See [`SaslMechanism::ScramSha256`].
    ScramSha256(Password),
    /// See [`SaslMechanism::ScramSha512`].
    ScramSha512(Password),
    /// See [`SaslMechanism::OAuthBearer`].
    OAuthBearer(Bearer),
}

/// A user's name and password.
#[derive(Debug, Clone, PartialEq)]
pub struct Password {
    /// The user name.
    pub username: String,
    /// The password.
    pub password: Secret,
}

impl Sasl {
    /// Returns the mechanism.
    pub const fn mechanism(&self) -> SaslMechanism {
        match self {
            Self::Plain(_) => SaslMechanism::Plain,
            Self::ScramSha256(_) => SaslMechanism::ScramSha256,
            Self::ScramSha512(_) => SaslMechanism::ScramSha512,
            Self::OAuthBearer(_) => SaslMechanism::OAuthBearer,
        }
    }

    /// Returns the user name, unless a token identifies the user.
    pub fn username(&self) -> Option<&str> {
        match self {
            Self::Plain(user) | Self::ScramSha256(user) | Self::ScramSha512(user) => {
                Some(&user.username)
            }
            Self::OAuthBearer(_) => None,
        }
    }

    /// Returns the settings of the token, if the mechanism uses one.
    pub const fn bearer(&self) -> Option<&Bearer> {
        match self {
            Self::OAuthBearer(bearer) => Some(bearer),
            Self::Plain(_) | Self::ScramSha256(_) | Self::ScramSha512(_) => None,
        }
    }
}

labelled! {
    /// A SASL mechanism that the control plane supports.
    SaslMechanism {
        /// RFC 4616. Sends the password itself, so it is safe only over TLS.
        Plain = "PLAIN",
        /// RFC 5802 with SHA-256.
        ScramSha256 = "SCRAM-SHA-256",
        /// RFC 5802 with SHA-512.
        ScramSha512 = "SCRAM-SHA-512",
        /// RFC 7628. Sends a token, so it is safe only over TLS.
        OAuthBearer = "OAUTHBEARER",
    }
}

/// The settings of an OAUTHBEARER login.
#[derive(Debug, Clone, PartialEq)]
pub struct Bearer {
    /// The source of tokens.
    pub source: TokenSource,
    /// The SASL extensions (KIP-342), sorted by name. Names are ASCII letters, and values are
    /// printable ASCII.
    pub extensions: Vec<(String, String)>,
}

/// The source of OAUTHBEARER tokens.
#[derive(Debug, Clone, PartialEq)]
pub enum TokenSource {
    /// An OAuth server's token endpoint.
    ClientCredentials(ClientCredentials),
    /// A file that another program keeps current. It is read for each login, so it need not exist
    /// at startup.
    File(PathBuf),
    /// A URL that is signed with AWS credentials, as Amazon MSK's IAM access control requires.
    MskIam {
        /// The cluster's AWS region.
        region: String,
    },
}

/// The settings of OAuth's client credentials grant (RFC 6749, section 4.4).
#[derive(Debug, Clone, PartialEq)]
pub struct ClientCredentials {
    /// The `http` or `https` URL of the token endpoint, without credentials.
    pub token_endpoint: String,
    /// The client's id.
    pub client_id: String,
    /// The client's secret, without a byte order mark or trailing line ends.
    pub client_secret: Secret,
    /// The scope to request.
    pub scope: Option<String>,
    /// Whether the id and the secret are form-encoded in the `Authorization` header, as RFC 6749
    /// specifies.
    pub urlencode: bool,
    /// The CAs to trust for the endpoint; `None` means those of the platform.
    pub ca_file: Option<PathBuf>,
}
