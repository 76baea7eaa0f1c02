//! Tests the limit on TLS records per key. The external tests check key updates against real peers,
//! with reduced limits.

#[cfg(feature = "external-tests")]
mod external;

use std::cell::Cell;

use rustls::SupportedCipherSuite;
use rustls::crypto::CryptoProvider;
use sizegate_config::{ClientTls, Identity, ServerTls};
use sizegate_test_support::certs::Certs;

use crate::tls;

/// The default of `jdk.tls.keyLimits` in the JDK's `java.security`.
const JAVA_BYTES_PER_KEY: u64 = 1 << 37;
/// The maximum size of a TLS 1.3 record's ciphertext (RFC 8446, section 5.2).
const MAX_RECORD_BYTES: u64 = (1 << 14) + 256;

thread_local! {
    /// A reduced limit on records per key. If set, it applies to every TLS configuration that this
    /// thread builds.
    pub(super) static REDUCED_RECORDS_PER_KEY: Cell<Option<u64>> = const { Cell::new(None) };
}

fn server_tls(certs: &Certs) -> ServerTls {
    ServerTls {
        identity: Identity {
            cert_file: certs.cert("server"),
            key_file: certs.key("server"),
        },
        client_ca_file: None,
    }
}

fn client_tls(certs: &Certs) -> ClientTls {
    ClientTls {
        ca_file: Some(certs.ca()),
        ..ClientTls::default()
    }
}

/// Returns the confidentiality limits (records per key) of the TLS 1.3 cipher suites and of the TLS
/// 1.2 cipher suites.
fn limits(provider: &CryptoProvider) -> (Vec<u64>, Vec<u64>) {
    let mut tls13 = Vec::new();
    let mut tls12 = Vec::new();
    for suite in &provider.cipher_suites {
        match suite {
            SupportedCipherSuite::Tls13(suite) => tls13.push(suite.common.confidentiality_limit),
            SupportedCipherSuite::Tls12(suite) => tls12.push(suite.common.confidentiality_limit),
        }
    }
    (tls13, tls12)
}

#[test]
fn both_sides_update_tls_1_3_keys_before_javas_limit_and_keep_the_limits_of_tls_1_2() {
    let dir = tempfile::tempdir().unwrap();
    let certs = Certs::generate(dir.path());
    let server = tls::server(&server_tls(&certs)).unwrap();
    let client = tls::client(&client_tls(&certs)).unwrap().config;
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    let (_, default_tls12) = limits(&rustls::crypto::ring::default_provider());
    for provider in [server.crypto_provider(), client.crypto_provider()] {
        let (tls13, tls12) = limits(provider);
        assert_eq!(tls13, [1 << 22; 3]);
        assert!(tls13[0] * MAX_RECORD_BYTES < JAVA_BYTES_PER_KEY);
        assert_eq!(tls12, default_tls12);
    }
}

#[cfg(not(feature = "external-tests"))]
sizegate_test_support::external_tests_are_omitted!();
