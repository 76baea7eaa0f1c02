//! Explains failed logins with mechanisms that are bound to the host name that the client connects
//! to.
//!
//! Behind a proxy, that name is not the broker's. Neither the client's error nor the broker's
//! mentions the proxy.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use sizegate_protocol::error_code::error_name;
use sizegate_protocol::wire::sasl::AuthenticateResponse;

use crate::pipeline::Context;
use crate::shared::Shared;

/// The `reason` field of the log line.
const REASON: &str = "login_failed";

/// A mechanism whose credentials name the broker's host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HostBound {
    Gssapi,
    AwsMskIam,
}

impl HostBound {
    /// Returns the mechanism with this SASL name.
    pub(super) fn named(name: &[u8]) -> Option<Self> {
        let mut all = [Self::Gssapi, Self::AwsMskIam].into_iter();
        all.find(|mechanism| mechanism.name().as_bytes() == name)
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Gssapi => "GSSAPI",
            Self::AwsMskIam => "AWS_MSK_IAM",
        }
    }

    const fn explanation(self) -> &'static str {
        match self {
            Self::Gssapi => {
                "A Kerberos client requests a ticket for the host name that it connects to, which is sizegate's and not \
                 the broker's. Give the brokers' listener the service principal of sizegate's advertised host name, or \
                 use SCRAM-SHA-512 or OAUTHBEARER"
            }
            Self::AwsMskIam => {
                "This mechanism signs the host name that the client connects to, which is sizegate's, and the broker \
                 accepts only its own. Use IAM with sasl.mechanism=OAUTHBEARER, whose token names no broker (in Java, \
                 with IAMOAuthBearerLoginCallbackHandler), or use SCRAM-SHA-512"
            }
        }
    }

    /// Returns whether a response without an error is the last of its exchange. GSSAPI ends with an
    /// empty message (RFC 4752, section 3.2), and `AWS_MSK_IAM` has only one round.
    const fn is_last(self, message: &[u8]) -> bool {
        matches!(self, Self::AwsMskIam) || message.is_empty()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The broker has not answered the handshake, so a failure has another cause.
    Requested,
    Started,
    /// The broker returned this error code.
    Refused(i16),
    Complete,
}

/// One login attempt. A client that gets no Kerberos ticket just disconnects, so an attempt that
/// has not completed is logged when it is dropped.
pub(crate) struct HostBoundLogin {
    mechanism: HostBound,
    progress: Mutex<Progress>,
    shared: Arc<Shared>,
    client: SocketAddr,
    client_id: String,
}

impl HostBoundLogin {
    pub(super) fn new(mechanism: HostBound, ctx: &Context) -> Self {
        Self {
            mechanism,
            progress: Mutex::new(Progress::Requested),
            shared: Arc::clone(&ctx.shared),
            client: ctx.client.address,
            client_id: ctx.client.client_id_text().to_owned(),
        }
    }

    /// Records the error code of the SaslHandshake response.
    pub(super) fn on_handshake(&self, error_code: i16) {
        self.advance(match error_code {
            0 => Progress::Started,
            code => Progress::Refused(code),
        });
    }

    /// Records a SaslAuthenticate response.
    pub(super) fn on_authenticate(&self, response: &AuthenticateResponse<'_>) {
        self.advance(match response.error_code {
            0 if self.mechanism.is_last(response.message) => Progress::Complete,
            0 => Progress::Started,
            code => Progress::Refused(code),
        });
    }

    fn advance(&self, next: Progress) {
        *self.progress.lock() = next;
    }
}

impl fmt::Debug for HostBoundLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HostBoundLogin")
            .field("mechanism", &self.mechanism)
            .field("progress", &self.progress)
            .finish_non_exhaustive()
    }
}

impl Drop for HostBoundLogin {
    fn drop(&mut self) {
        let progress = self.progress.get_mut();
        let outcome = match *progress {
            Progress::Requested | Progress::Complete => return,
            Progress::Started if self.shared.is_draining.load(Ordering::Relaxed) => return,
            Progress::Started => "the connection ended after the handshake".to_owned(),
            Progress::Refused(code) => format!("the broker returned {} ({code})", error_name(code)),
        };
        let client = self.client;
        let client_id = self.client_id.as_str();
        let mechanism = self.mechanism.name();
        let explanation = self.mechanism.explanation();
        let write = || {
            tracing::warn!(
                %client,
                client_id,
                reason = REASON,
                mechanism,
                "a login with {mechanism} failed: {outcome}. {explanation}"
            );
        };
        self.shared
            .close_log
            .log_close(client, client_id, REASON, mechanism, write);
    }
}
