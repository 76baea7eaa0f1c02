//! Updates the keys of a TLS 1.3 connection before a Java peer asks for it.
//!
//! Once Java has read 2^37 bytes with one key (`jdk.tls.keyLimits`), it requests a key update after
//! every record until the new key arrives (JDK-8329548). rustls closes a connection after 32 such
//! requests in a row.

#[cfg(test)]
mod tests;

use std::sync::LazyLock;

use rustls::crypto::{CipherSuiteCommon, CryptoProvider};
use rustls::{SupportedCipherSuite, Tls13CipherSuite};

/// The number of records that are sent with one key. A record holds at most 16 KiB, so this is half
/// of Java's limit.
const RECORDS_PER_KEY: u64 = 1 << 22;

/// Returns ring's provider with [`RECORDS_PER_KEY`]. aws-lc-rs measured 13% less CPU for 1 MiB
/// batches and no gain for 1 KiB, but it needs a larger C build and adds 10 MB to the binary.
pub(super) fn provider() -> CryptoProvider {
    static PROVIDER: LazyLock<CryptoProvider> = LazyLock::new(|| provider_with(RECORDS_PER_KEY));
    #[cfg(test)]
    if let Some(records_per_key) = tests::REDUCED_RECORDS_PER_KEY.get() {
        return provider_with(records_per_key);
    }
    PROVIDER.clone()
}

/// Builds a provider with this limit. Each call leaks its cipher suites, because rustls needs
/// static ones.
fn provider_with(records_per_key: u64) -> CryptoProvider {
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    let mut provider = rustls::crypto::ring::default_provider();
    for suite in &mut provider.cipher_suites {
        // TLS 1.2 has no key update, so a lower limit would close its connections earlier.
        let Some(default) = suite.tls13() else {
            continue;
        };
        let limited = Tls13CipherSuite {
            common: CipherSuiteCommon {
                confidentiality_limit: records_per_key.min(default.common.confidentiality_limit),
                ..default.common
            },
            ..*default
        };
        *suite = SupportedCipherSuite::Tls13(Box::leak(Box::new(limited)));
    }
    provider
}
