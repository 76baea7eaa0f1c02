//! Avoids hashing a large object twice, by giving S3 the SHA-256 that was computed for the ticket.
//!
//! `object_store` hashes every payload, for the request signature and the checksum header, on the
//! thread that runs all store requests. The ticket's digest has already been computed on another
//! thread.
//!
//! Invariant: a known digest is reused only for the exact memory range that it was computed from,
//! which is kept alive and immutable. All other data is hashed.

use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use object_store::client::{
    CryptoProvider, DigestAlgorithm, DigestContext, HmacContext, Signer, SigningAlgorithm,
};
use object_store::{Error, Result};
use sha2::{Digest as _, Sha256};
use sizegate_ticket::Digest;

/// Bytes whose digest is known.
#[derive(Debug, Clone)]
pub(crate) struct KnownDigest {
    bytes: Bytes,
    digest: Digest,
}

tokio::task_local! {
    static KNOWN: KnownDigest;
}

impl KnownDigest {
    /// Pairs bytes with their digest.
    pub(crate) const fn new(bytes: Bytes, digest: Digest) -> Self {
        Self { bytes, digest }
    }

    /// Runs `sending`, during which these bytes are not hashed again.
    pub(crate) async fn scope<T>(self, sending: impl Future<Output = T>) -> T {
        KNOWN.scope(self, sending).await
    }

    /// Returns the known digest of `data`. Slices are compared by address and length, not by
    /// content.
    fn of(data: &[u8]) -> Option<Self> {
        let is_same = |known: &Self| std::ptr::eq(data, &known.bytes[..]);
        let known = |known: &Self| is_same(known).then(|| known.clone());
        KNOWN.try_with(known).ok().flatten()
    }
}

/// A crypto provider for `object_store` that reuses known digests. It supports only what S3 needs,
/// which excludes RSA signatures.
#[derive(Debug)]
pub(crate) struct DigestProvider;

impl CryptoProvider for DigestProvider {
    fn digest(&self, _: DigestAlgorithm) -> Result<Box<dyn DigestContext>> {
        Ok(Box::new(Sha256Context::default()))
    }

    fn hmac(&self, _: DigestAlgorithm, secret: &[u8]) -> Result<Box<dyn HmacContext>> {
        let mac = Hmac::new_from_slice(secret).map_err(unsupported)?;
        Ok(Box::new(HmacSha256Context {
            mac,
            finished: [0; 32],
        }))
    }

    fn sign(&self, _: SigningAlgorithm, _: &[u8]) -> Result<Box<dyn Signer>> {
        Err(unsupported("S3 signs with HMAC only"))
    }
}

fn unsupported(reason: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::NotSupported {
        source: reason.into(),
    }
}

/// A SHA-256 computation in progress.
#[derive(Default)]
struct Sha256Context {
    /// Set while the only input so far is a slice with a known digest.
    known: Option<KnownDigest>,
    has_input: bool,
    hasher: Sha256,
    finished: [u8; 32],
}

impl DigestContext for Sha256Context {
    fn update(&mut self, data: &[u8]) {
        if !self.has_input {
            self.has_input = true;
            self.known = KnownDigest::of(data);
            if self.known.is_some() {
                return;
            }
        }
        if let Some(known) = self.known.take() {
            self.hasher.update(&known.bytes);
        }
        self.hasher.update(data);
    }

    fn finish(&mut self) -> Result<&[u8]> {
        self.finished = match &self.known {
            Some(known) => known.digest.0,
            None => self.hasher.finalize_reset().into(),
        };
        Ok(&self.finished)
    }
}

struct HmacSha256Context {
    mac: Hmac<Sha256>,
    finished: [u8; 32],
}

impl HmacContext for HmacSha256Context {
    fn update(&mut self, data: &[u8]) {
        self.mac.update(data);
    }

    fn finish(&mut self) -> Result<&[u8]> {
        self.finished = self.mac.clone().finalize().into_bytes().into();
        Ok(&self.finished)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(pieces: &[&[u8]]) -> Vec<u8> {
        let mut context = DigestProvider.digest(DigestAlgorithm::Sha256).unwrap();
        pieces.iter().for_each(|piece| context.update(piece));
        context.finish().unwrap().to_vec()
    }

    #[tokio::test]
    async fn a_known_digest_is_reused_only_for_the_same_buffer() {
        let object = Bytes::from(vec![7; 1000]);
        let equal = object.to_vec();
        // The known digest is deliberately wrong, so the result shows whether it was reused.
        let known = KnownDigest::new(object.clone(), Digest([1; 32]));
        let correct = Digest::of(&object).0;
        known
            .scope(async {
                assert_eq!(digest(&[&object]), [1; 32]);
                assert_eq!(digest(&[&equal]), correct);
                assert_eq!(digest(&[&object[..999], &object[999..]]), correct);
                assert_eq!(digest(&[&object[..999]]), Digest::of(&equal[..999]).0);
                let twice = Digest::of(&[&equal[..], &equal].concat());
                assert_eq!(digest(&[&object, &object]), twice.0);
                assert_eq!(digest(&[&equal, &object]), twice.0);
                assert_eq!(digest(&[]), Digest::of(b"").0);
            })
            .await;
        assert_eq!(digest(&[&object]), correct);
    }

    /// Uses test case 2 of RFC 4231.
    #[test]
    fn the_hmac_matches_the_rfc_4231_test_vector() {
        let mut context = DigestProvider
            .hmac(DigestAlgorithm::Sha256, b"Jefe")
            .unwrap();
        context.update(b"what do ya want ");
        context.update(b"for nothing?");
        let computed: [u8; 32] = context.finish().unwrap().try_into().unwrap();
        let expected = "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";
        assert_eq!(Digest(computed).hex(), expected);
    }
}
