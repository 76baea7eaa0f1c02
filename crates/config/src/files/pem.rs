//! Reads certificates and private keys from PEM files, and identifies files in other formats.
//!
//! Invariant: no error contains any part of a file. The parser's errors quote their input, so they
//! are discarded.

use std::path::Path;

use rustls::pki_types::pem::{Error, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::files;
use crate::files::redact::quoted_path;

const BEGIN: &str = "-----BEGIN ";

/// The expected content of a file.
#[derive(Clone, Copy)]
enum Content {
    Certificate,
    PrivateKey,
}

/// Reads all certificates of a file: at least one. The error is a message for the user.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    parse(path, Content::Certificate, |text| {
        let all: Vec<_> = CertificateDer::pem_slice_iter(text).collect::<Result<_, _>>()?;
        if all.is_empty() {
            return Err(Error::NoItemsFound);
        }
        Ok(all)
    })
}

/// Reads the first private key of a file. The error is a message for the user.
pub fn read_private_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    parse(path, Content::PrivateKey, PrivateKeyDer::from_pem_slice)
}

fn parse<T>(
    path: &Path,
    content: Content,
    parser: impl Fn(&[u8]) -> Result<T, Error>,
) -> Result<T, String> {
    let bytes = files::read(path)?;
    // Comments around the sections may be in any encoding. Concatenated files have a byte order
    // mark each.
    let text = files::decode_text(&bytes).text.replace('\u{feff}', "");
    parser(text.as_bytes()).map_err(|error| {
        let problem = other_format(&bytes, content)
            .or_else(|| unusable_text(&text, content))
            .unwrap_or(match (error, content) {
                (Error::NoItemsFound, Content::Certificate) => "holds no certificate in PEM form",
                (Error::NoItemsFound, Content::PrivateKey) => "holds no private key in PEM form",
                (Error::MissingSectionEnd { .. }, _) => {
                    "is not valid PEM: a `-----BEGIN` line has no matching `-----END` line. Is the file truncated?"
                }
                _ => "is not valid PEM: a section is damaged. Copy or export the file again",
            });
        format!("{} {problem}", quoted_path(path))
    })
}

/// Recognises binary formats by their first bytes.
fn other_format(bytes: &[u8], content: Content) -> Option<&'static str> {
    // The content of the outer ASN.1 SEQUENCE: a length of one or two bytes, or BER's indefinite
    // length.
    let sequence = match bytes {
        [0xfe, 0xed, 0xfe, 0xed, ..] | [0xce, 0xce, 0xce, 0xce, ..] => {
            return Some(
                "is a Java keystore (JKS), not PEM: convert it with `keytool -importkeystore -srckeystore FILE \
                 -destkeystore keystore.p12 -deststoretype PKCS12`, then `openssl pkcs12 -in keystore.p12 -nodes -out \
                 converted.pem`",
            );
        }
        [0x30, 0x80, rest @ ..] | [0x30, 0x81, _, rest @ ..] | [0x30, 0x82, _, _, rest @ ..] => {
            rest
        }
        // Short keys (Ed25519, P-256) begin with their version.
        [0x30, _, rest @ ..] if rest.starts_with(&[0x02, 0x01]) => rest,
        _ => return None,
    };
    Some(match (sequence, content) {
        // RFC 7292: a PFX begins with version 3.
        ([0x02, 0x01, 0x03, ..], _) => {
            "is a PKCS#12 keystore, not PEM: convert it with `openssl pkcs12 -in FILE -nodes -out converted.pem`"
        }
        (_, Content::Certificate) => {
            "is binary (DER), not PEM: convert it with `openssl x509 -inform DER -in FILE -out converted.pem`"
        }
        (_, Content::PrivateKey) => {
            "is binary (DER), not PEM: convert it with `openssl pkey -inform DER -in FILE -out converted.pem`"
        }
    })
}

/// Recognises PEM that was encrypted, re-encoded or reformatted.
fn unusable_text(text: &str, content: Content) -> Option<&'static str> {
    let begins = || text.lines().filter(|line| line.contains(BEGIN));
    let is_encrypted =
        text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED");
    Some(
        if begins().any(|line| line.contains("-----END ") && !line.contains('\r')) {
            "is on one line: PEM needs its line breaks. `echo $VARIABLE` without quotes turns them into spaces, and \
             JSON into `\\n`"
        } else if is_encrypted && matches!(content, Content::PrivateKey) {
            "is an encrypted private key: decrypt it with `openssl pkey -in FILE -out converted.pem`"
        } else if begins().any(|line| !line.starts_with(BEGIN)) {
            "is not valid PEM: `-----BEGIN` must start its line, without indentation or quotes"
        } else if text.trim_start().starts_with("LS0tLS1CRUdJTi") {
            // Base64 of `-----BEGIN`, as a Kubernetes Secret shows it.
            "is base64-encoded PEM: decode it with `base64 -d < FILE > converted.pem`"
        } else {
            return None;
        },
    )
}
