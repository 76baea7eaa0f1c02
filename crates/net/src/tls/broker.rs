//! Chooses the name that a TLS connection to a broker sends (SNI) and the name that it verifies.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::pki_types::{CertificateDer, InvalidDnsNameError, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio_rustls::TlsConnector;

/// The TLS settings of connections to brokers. A name that is `None` is the broker's host name.
pub(crate) struct BrokerTls {
    pub(super) config: Arc<ClientConfig>,
    /// The verifier of `config`.
    pub(super) verifier: Arc<WebPkiServerVerifier>,
    pub(super) sni_name: Option<ServerName<'static>>,
    pub(super) verify_name: Option<ServerName<'static>>,
}

impl BrokerTls {
    /// Returns the connector for a connection to `host`, and the name that it must be given.
    pub(crate) fn for_host(
        &self,
        host: &str,
    ) -> Result<(TlsConnector, ServerName<'static>), InvalidDnsNameError> {
        let or_host = |name: &Option<ServerName<'static>>| match name {
            Some(name) => Ok(name.clone()),
            None => ServerName::try_from(host.to_owned()),
        };
        let sent = or_host(&self.sni_name)?;
        let verified = or_host(&self.verify_name)?;
        if sent == verified {
            return Ok((Arc::clone(&self.config).into(), sent));
        }
        let mut config = ClientConfig::clone(&self.config);
        // Sessions are cached by the name that was sent, and a resumed session is not verified
        // again.
        config.resumption = Resumption::disabled();
        let verifier = FixedNameVerifier {
            inner: Arc::clone(&self.verifier),
            name: verified,
        };
        config
            .dangerous()
            .set_certificate_verifier(Arc::new(verifier));
        Ok((Arc::new(config).into(), sent))
    }
}

/// The standard verifier, applied to `name` instead of the name that was sent.
#[derive(Debug)]
struct FixedNameVerifier {
    inner: Arc<WebPkiServerVerifier>,
    name: ServerName<'static>,
}

impl ServerCertVerifier for FixedNameVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _sent_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.inner
            .verify_server_cert(end_entity, intermediates, &self.name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
