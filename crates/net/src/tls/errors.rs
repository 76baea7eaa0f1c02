//! Explains a TLS failure: which side is at fault, what is wrong, and which configuration key to
//! check.
//!
//! Invariant: every explanation ends with rustls' own message in parentheses, so that no detail is
//! lost.

use std::io;

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, Error};

/// The kind of peer at the other end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsPeer {
    /// A client of the proxy.
    Client,
    /// A broker.
    Broker,
}

impl TlsPeer {
    const fn name(self) -> &'static str {
        match self {
            Self::Client => "the client",
            Self::Broker => "the broker",
        }
    }

    /// Returns the configuration key of the certificate that the proxy presents to this peer.
    pub(crate) const fn certificate_key(self) -> &'static str {
        match self {
            Self::Client => "listener.tls.cert_file",
            Self::Broker => "cluster.tls.cert_file",
        }
    }

    /// Returns the configuration key of the CAs that verify this peer.
    const fn ca_key(self) -> &'static str {
        match self {
            Self::Client => "listener.tls.client_ca_file",
            Self::Broker => "cluster.tls.ca_file",
        }
    }

    const fn certificate_names(self) -> CertificateNames {
        CertificateNames {
            subject: match self {
                Self::Client => "the client's certificate",
                Self::Broker => "the broker's certificate",
            },
            ca: self.ca_key(),
            name_advice: "see cluster.tls.server_name and cluster.tls.verify_name",
        }
    }
}

/// The words with which an error refers to a peer's certificate, and to the settings that verify
/// it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CertificateNames {
    pub subject: &'static str,
    pub ca: &'static str,
    /// The remedy for a certificate that is for another name.
    pub name_advice: &'static str,
}

impl CertificateNames {
    /// Explains an error if it is about the peer's certificate.
    pub(crate) fn reason(self, error: &io::Error) -> Option<String> {
        let error = error.get_ref()?.downcast_ref::<Error>()?;
        let Error::InvalidCertificate(cause) = error else {
            return None;
        };
        Some(with_cause(&describe_certificate_error(cause, self), error))
    }
}

/// Explains an error of a TLS stream or handshake. Returns `None` if it is not a TLS error.
pub fn tls_reason(error: &io::Error, peer: TlsPeer) -> Option<String> {
    reason(error, peer, peer.certificate_key())
}

fn reason(error: &io::Error, peer: TlsPeer, certificate_key: &str) -> Option<String> {
    let error = error.get_ref()?.downcast_ref::<Error>()?;
    Some(with_cause(&describe(error, peer, certificate_key), error))
}

/// Appends the library's own text to an explanation, unless that text is a dump of algorithm
/// identifiers.
fn with_cause(explanation: &str, error: &Error) -> String {
    match error {
        Error::InvalidCertificate(cause) if has_unsupported_signature(cause) => {
            explanation.to_owned()
        }
        _ => format!("{explanation} ({error})"),
    }
}

const fn has_unsupported_signature(error: &CertificateError) -> bool {
    matches!(
        error,
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. }
    )
}

/// Replaces the message of a TLS error with an explanation, and returns other errors unchanged. In
/// TLS 1.3, a peer's rejection of the proxy's certificate arrives with the first read after the
/// handshake.
pub fn explain_tls_error(error: io::Error, peer: TlsPeer) -> io::Error {
    explain_tls_error_with_key(error, peer, peer.certificate_key())
}

/// Explains an error as [`explain_tls_error`] does, on a connection whose certificate is configured
/// by `certificate_key`.
pub fn explain_tls_error_with_key(
    error: io::Error,
    peer: TlsPeer,
    certificate_key: &str,
) -> io::Error {
    match reason(&error, peer, certificate_key) {
        Some(reason) => io::Error::new(error.kind(), reason),
        None => error,
    }
}

fn describe(error: &Error, peer: TlsPeer, certificate_key: &str) -> String {
    let peer_name = peer.name();
    match error {
        Error::AlertReceived(alert) => describe_alert(*alert, peer, certificate_key),
        Error::InvalidCertificate(error) => {
            describe_certificate_error(error, peer.certificate_names())
        }
        Error::NoCertificatesPresented => format!(
            "{peer_name} presented no certificate, but {} requires one",
            peer.ca_key()
        ),
        Error::InvalidMessage(_) => {
            format!("{peer_name} does not use TLS on this port: is it the plaintext port?")
        }
        Error::PeerIncompatible(_) => {
            format!("{peer_name} and sizegate have no TLS version (1.2, 1.3) or cipher in common")
        }
        _ => format!("TLS negotiation with {peer_name} failed"),
    }
}

/// Explains an alert from the peer (RFC 8446, section 6.2). Java sends `certificate_unknown` for
/// nearly everything.
fn describe_alert(alert: AlertDescription, peer: TlsPeer, certificate_key: &str) -> String {
    let peer_name = peer.name();
    match alert {
        AlertDescription::CertificateExpired => {
            format!(
                "{peer_name} reports that sizegate's certificate has expired: {certificate_key}"
            )
        }
        AlertDescription::UnknownCA => {
            format!(
                "{peer_name} does not trust the CA of sizegate's certificate: {certificate_key}"
            )
        }
        AlertDescription::CertificateRequired | AlertDescription::BadCertificate
            if peer == TlsPeer::Broker =>
        {
            format!("the broker requires a client certificate that it trusts: {certificate_key}")
        }
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateRevoked
        | AlertDescription::CertificateUnknown => format!(
            "{peer_name} does not accept sizegate's certificate (check its CA, names and validity period): \
             {certificate_key}"
        ),
        AlertDescription::ProtocolVersion
        | AlertDescription::HandshakeFailure
        | AlertDescription::InsufficientSecurity => {
            format!("{peer_name} and sizegate have no TLS version (1.2, 1.3) or cipher in common")
        }
        AlertDescription::UnrecognisedName => {
            format!("{peer_name} has no certificate for the requested name")
        }
        _ => format!("{peer_name} ended the handshake"),
    }
}

fn describe_certificate_error(error: &CertificateError, names: CertificateNames) -> String {
    let CertificateNames {
        subject,
        ca,
        name_advice,
    } = names;
    match error {
        CertificateError::ExpiredContext { time, not_after } => {
            let ago = time.as_secs().saturating_sub(not_after.as_secs());
            format!("{subject} expired {} ago", format_duration(ago))
        }
        CertificateError::NotValidYetContext { time, not_before } => {
            let ahead = not_before.as_secs().saturating_sub(time.as_secs());
            format!(
                "{subject} does not become valid for another {}",
                format_duration(ahead)
            )
        }
        CertificateError::Expired => format!("{subject} has expired"),
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            format!("{subject} is not signed by a CA in {ca}")
        }
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } if presented.is_empty() => format!(
            "{subject} has no subjectAltName, and a common name (CN) is not enough: {}",
            reissue(&subject_alt_name(expected))
        ),
        CertificateError::Other(_) if has_cause(error, &webpki::Error::UnsupportedCertVersion) => {
            format!(
                "{subject} is X.509 version 1, and only version 3 is supported: {}",
                reissue(ANY_NAME)
            )
        }
        CertificateError::Other(_) if has_cause(error, &webpki::Error::CaUsedAsEndEntity) => {
            format!(
                "{subject} is marked as a CA (CA:TRUE), as `openssl req -x509` does by default: reissue it with `openssl req \
             -x509 -key server.key -subj /CN=HOST -days 365 -addext basicConstraints=CA:FALSE -addext \
             subjectAltName={ANY_NAME} -out server.pem`, and put the new certificate in {ca}"
            )
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            format!("{subject} is for another name: {name_advice}")
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            format!("{subject} is for another purpose (its extended key usage)")
        }
        _ if has_unsupported_signature(error) => format!(
            "{subject} or its intermediate CA is signed with an unsupported algorithm, usually SHA-1, ECDSA with SHA-512 or a \
             P-521 key. It needs SHA-256 or SHA-384, and a CA with an RSA, P-256 or P-384 key: {}",
            reissue(ANY_NAME)
        ),
        _ => format!("{subject} is not acceptable"),
    }
}

/// Explains why a certificate in one of the proxy's own files is unusable. The text follows "the
/// certificate".
pub(crate) fn unusable_certificate(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error)
            if has_cause(error, &webpki::Error::UnsupportedCertVersion) =>
        {
            format!(
                "is X.509 version 1, and only version 3 is supported: {}",
                reissue(ANY_NAME)
            )
        }
        error => format!("cannot be used ({error})"),
    }
}

/// Returns whether the error wraps `cause`, an error of the verifier for which rustls has no
/// variant.
fn has_cause(error: &CertificateError, cause: &webpki::Error) -> bool {
    matches!(error, CertificateError::Other(other) if other.0.downcast_ref() == Some(cause))
}

/// The placeholder for the subjectAltName when the host is unknown.
const ANY_NAME: &str = "DNS:HOST";

fn subject_alt_name(name: &ServerName<'_>) -> String {
    match name {
        ServerName::IpAddress(_) => format!("IP:{}", name.to_str()),
        _ => format!("DNS:{}", name.to_str()),
    }
}

/// Advises signing the request again with an extension, which also makes the certificate version 3.
fn reissue(subject_alt_name: &str) -> String {
    format!(
        "reissue it with `openssl x509 -req -in server.csr -CA ca.pem -CAkey ca.key -days 365 -extfile <(echo \
         subjectAltName={subject_alt_name}) -out server.pem`"
    )
}

/// Formats a duration in a suitable unit.
fn format_duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} minutes", seconds / 60),
        7_200..172_800 => format!("{} hours", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reason(error: Error, peer: TlsPeer) -> String {
        tls_reason(&io::Error::other(error), peer).expect("a TLS error should have a reason")
    }

    #[test]
    fn a_tls_error_names_the_peer_at_fault_and_the_relevant_setting() {
        for (error, peer, expected) in [
            (
                Error::NoCertificatesPresented,
                TlsPeer::Client,
                "the client presented no certificate, but listener.tls.client_ca_file requires one (",
            ),
            (
                Error::AlertReceived(AlertDescription::CertificateUnknown),
                TlsPeer::Client,
                "the client does not accept sizegate's certificate",
            ),
            (
                Error::AlertReceived(AlertDescription::BadCertificate),
                TlsPeer::Broker,
                "the broker requires a client certificate that it trusts: cluster.tls.cert_file (",
            ),
            (
                Error::InvalidCertificate(CertificateError::UnknownIssuer),
                TlsPeer::Broker,
                "the broker's certificate is not signed by a CA in cluster.tls.ca_file (",
            ),
        ] {
            let text = reason(error.clone(), peer);
            assert!(text.starts_with(expected), "{text}");
            assert!(text.ends_with(&format!("({error})")), "{text}");
        }
    }

    #[test]
    fn a_network_error_is_not_reported_as_a_tls_error() {
        let error = io::Error::from(io::ErrorKind::ConnectionReset);
        assert_eq!(tls_reason(&error, TlsPeer::Client), None);
    }

    #[test]
    fn durations_are_formatted_in_a_suitable_unit() {
        for (seconds, text) in [
            (5, "5 s"),
            (600, "10 minutes"),
            (7_200, "2 hours"),
            (864_000, "10 days"),
        ] {
            assert_eq!(format_duration(seconds), text);
        }
    }
}
