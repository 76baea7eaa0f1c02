//! Explains to a person why there is no TLS session: which side is at fault, what is wrong, and which key to look at.
//!
//! Invariant: rustls' own words stand at the end of every reason, in brackets, so that nothing is lost.

use std::io;

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, Error};

/// Who is on the other end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// A client of ours.
    Client,
    /// A broker.
    Broker,
}

impl Side {
    const fn name(self) -> &'static str {
        match self {
            Self::Client => "the client",
            Self::Broker => "the broker",
        }
    }

    /// Our own certificate towards this peer.
    pub(crate) const fn our_certificate(self) -> &'static str {
        match self {
            Self::Client => "listener.tls.cert_file",
            Self::Broker => "cluster.tls.cert_file",
        }
    }

    /// What we verify this peer with.
    const fn our_authorities(self) -> &'static str {
        match self {
            Self::Client => "listener.tls.client_ca_file",
            Self::Broker => "cluster.tls.ca_file",
        }
    }
}

/// The reason in an error of a TLS stream or handshake; `None` where TLS is not to blame.
pub fn tls_reason(error: &io::Error, peer: Side) -> Option<String> {
    reason(error, peer, peer.our_certificate())
}

fn reason(error: &io::Error, peer: Side, ours: &str) -> Option<String> {
    let error = error.get_ref()?.downcast_ref::<Error>()?;
    Some(format!("{} ({error})", in_words(error, peer, ours)))
}

/// The same error, with the reason in words where TLS is to blame. In TLS 1.3 a peer's refusal of our certificate comes
/// with the first read, after the handshake.
pub fn explained(error: io::Error, peer: Side) -> io::Error {
    explained_with_key(error, peer, peer.our_certificate())
}

/// Explains an error as [`explained`] does, on a connection whose certificate is configured by the key `ours`.
pub fn explained_with_key(error: io::Error, peer: Side, ours: &str) -> io::Error {
    match reason(&error, peer, ours) {
        Some(reason) => io::Error::new(error.kind(), reason),
        None => error,
    }
}

fn in_words(error: &Error, peer: Side, ours: &str) -> String {
    let who = peer.name();
    match error {
        Error::AlertReceived(alert) => alert_in_words(*alert, peer, ours),
        Error::InvalidCertificate(why) => certificate_in_words(why, peer),
        Error::NoCertificatesPresented => format!(
            "{who} brings no certificate, and {} asks for one",
            peer.our_authorities()
        ),
        Error::InvalidMessage(_) => format!("{who} speaks no TLS here: is it the plaintext port?"),
        Error::PeerIncompatible(_) => {
            format!("{who} and sizegate have no TLS version (1.2, 1.3) or cipher in common")
        }
        _ => format!("{who} and sizegate do not come to terms"),
    }
}

/// What the peer says of us (RFC 8446, section 6.2). Java says `certificate_unknown` for nearly everything.
fn alert_in_words(alert: AlertDescription, peer: Side, ours: &str) -> String {
    let who = peer.name();
    match alert {
        AlertDescription::CertificateExpired => {
            format!("{who} says that our certificate has expired: {ours}")
        }
        AlertDescription::UnknownCA => {
            format!("{who} does not trust the authority of our certificate: {ours}")
        }
        AlertDescription::CertificateRequired | AlertDescription::BadCertificate
            if peer == Side::Broker =>
        {
            format!("the broker asks for a certificate that it trusts: {ours}")
        }
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateRevoked
        | AlertDescription::CertificateUnknown => format!(
            "{who} does not accept our certificate (its authority, its names or its dates): {ours}"
        ),
        AlertDescription::ProtocolVersion
        | AlertDescription::HandshakeFailure
        | AlertDescription::InsufficientSecurity => {
            format!("{who} and sizegate have no TLS version (1.2, 1.3) or cipher in common")
        }
        AlertDescription::UnrecognisedName => {
            format!("{who} has no certificate for the name asked for")
        }
        _ => format!("{who} ended the handshake"),
    }
}

fn certificate_in_words(why: &CertificateError, peer: Side) -> String {
    let whose = match peer {
        Side::Client => "the client's certificate",
        Side::Broker => "the broker's certificate",
    };
    match why {
        CertificateError::ExpiredContext { time, not_after } => {
            let ago = time.as_secs().saturating_sub(not_after.as_secs());
            format!("{whose} expired {} ago", span(ago))
        }
        CertificateError::NotValidYetContext { time, not_before } => {
            let ahead = not_before.as_secs().saturating_sub(time.as_secs());
            format!("{whose} is not valid before {} from now", span(ahead))
        }
        CertificateError::Expired => format!("{whose} has expired"),
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            format!("{whose} is by no authority in {}", peer.our_authorities())
        }
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } if presented.is_empty() => format!(
            "{whose} has no subjectAltName, and a common name (CN) is not enough: {}",
            reissue(&subject_alt_name(expected))
        ),
        CertificateError::Other(_) if has_cause(why, &webpki::Error::UnsupportedCertVersion) => {
            format!(
                "{whose} is X.509 version 1, and only version 3 is supported: {}",
                reissue(ANY_NAME)
            )
        }
        CertificateError::Other(_) if has_cause(why, &webpki::Error::CaUsedAsEndEntity) => format!(
            "{whose} is marked as a CA (CA:TRUE), as `openssl req -x509` does by default: reissue it with `openssl req \
             -x509 -key server.key -subj /CN=HOST -days 365 -addext basicConstraints=CA:FALSE -addext \
             subjectAltName={ANY_NAME} -out server.pem`, and put the new certificate in {}",
            peer.our_authorities()
        ),
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            format!("{whose} is for another name: see cluster.tls.server_name")
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            format!("{whose} is for another purpose (its extended key usage)")
        }
        _ => format!("{whose} is not acceptable"),
    }
}

/// Says why a certificate in one of our own files cannot be used; the text continues "the certificate".
pub(crate) fn unusable_certificate(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(why)
            if has_cause(why, &webpki::Error::UnsupportedCertVersion) =>
        {
            format!(
                "is X.509 version 1, and only version 3 is supported: {}",
                reissue(ANY_NAME)
            )
        }
        error => format!("cannot be used ({error})"),
    }
}

/// Tells whether rustls passes on this error of its verifier, for which it has no variant of its own.
fn has_cause(why: &CertificateError, cause: &webpki::Error) -> bool {
    matches!(why, CertificateError::Other(other) if other.0.downcast_ref() == Some(cause))
}

/// Stands for the subjectAltName where the host is not known.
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

/// A time span as people say it.
fn span(seconds: u64) -> String {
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

    fn reason(error: Error, peer: Side) -> String {
        tls_reason(&io::Error::other(error), peer).expect("a reason")
    }

    #[test]
    fn who_is_at_fault_and_which_key_to_look_at_is_said() {
        for (error, peer, words) in [
            (
                Error::NoCertificatesPresented,
                Side::Client,
                "the client brings no certificate, and listener.tls.client_ca_file asks for one (",
            ),
            (
                Error::AlertReceived(AlertDescription::CertificateUnknown),
                Side::Client,
                "the client does not accept our certificate",
            ),
            (
                Error::AlertReceived(AlertDescription::BadCertificate),
                Side::Broker,
                "the broker asks for a certificate that it trusts: cluster.tls.cert_file (",
            ),
            (
                Error::InvalidCertificate(CertificateError::UnknownIssuer),
                Side::Broker,
                "the broker's certificate is by no authority in cluster.tls.ca_file (",
            ),
        ] {
            let text = reason(error.clone(), peer);
            assert!(text.starts_with(words), "{text}");
            assert!(text.ends_with(&format!("({error})")), "{text}");
        }
    }

    #[test]
    fn an_error_of_the_network_is_none_of_tls() {
        let error = io::Error::from(io::ErrorKind::ConnectionReset);
        assert_eq!(tls_reason(&error, Side::Client), None);
    }

    #[test]
    fn spans_are_said_in_a_unit_that_fits() {
        for (seconds, text) in [
            (5, "5 s"),
            (600, "10 minutes"),
            (7_200, "2 hours"),
            (864_000, "10 days"),
        ] {
            assert_eq!(span(seconds), text);
        }
    }
}
