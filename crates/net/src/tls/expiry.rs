//! Reads the expiry of certificates (`validity.notAfter`, RFC 5280).

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use sizegate_config::read_certificates;
use x509_parser::certificate::X509CertificateParser;
use x509_parser::nom::Parser as _;
use x509_parser::time::ASN1Time;

/// Returns the earliest expiry in a PEM file, in seconds since the Unix epoch. A chain is valid
/// only until then.
pub(crate) fn expires_at(file: &Path) -> Option<u64> {
    let certificates = read_certificates(file).ok()?;
    certificates.iter().filter_map(|der| not_after(der)).min()
}

/// Returns the expiry of the first certificate in a PEM file, which is its owner's.
pub(crate) fn first_expires_at(file: &Path) -> Option<SystemTime> {
    let seconds = not_after(read_certificates(file).ok()?.first()?)?;
    UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
}

/// Returns the expiry of a DER certificate in seconds since the Unix epoch, or `None` if it is
/// malformed.
fn not_after(der: &[u8]) -> Option<u64> {
    let mut parser = X509CertificateParser::new().with_deep_parse_extensions(false);
    let (_, certificate) = parser.parse(der).ok()?;
    unix_seconds(certificate.validity().not_after)
}

fn unix_seconds(time: ASN1Time) -> Option<u64> {
    u64::try_from(time.timestamp()).ok()
}

#[cfg(test)]
mod tests {
    use x509_parser::prelude::FromDer as _;

    use super::*;

    const UTC_TIME: u8 = 0x17;
    const GENERALIZED_TIME: u8 = 0x18;

    fn parse_time(tag: u8, text: &[u8]) -> Option<u64> {
        let der = [&[tag, text.len() as u8], text].concat();
        unix_seconds(ASN1Time::from_der(&der).ok()?.1)
    }

    #[test]
    fn asn1_times_are_parsed_to_unix_seconds() {
        // The expected values come from commands such as `date -u -d "2049-12-31 23:59:59" +%s`.
        for (tag, text, seconds) in [
            (UTC_TIME, "700101000000Z", 0),
            // RFC 5280 requires the seconds, but the parser accepts a time without them.
            (UTC_TIME, "7001010000Z", 0),
            (UTC_TIME, "000301000000Z", 951_868_800),
            (UTC_TIME, "240229120000Z", 1_709_208_000),
            (UTC_TIME, "491231235959Z", 2_524_607_999),
            (GENERALIZED_TIME, "20500101000000Z", 2_524_608_000),
            (GENERALIZED_TIME, "21000301000000Z", 4_107_542_400),
        ] {
            assert_eq!(parse_time(tag, text.as_bytes()), Some(seconds), "{text}");
        }
        for text in ["", "Z", "70010100000xZ", "701301000000Z", "690101000000Z"] {
            assert_eq!(parse_time(UTC_TIME, text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn certificate_expiry_is_parsed_and_truncated_certificates_never_panic() {
        let mut params = rcgen::CertificateParams::new(vec!["a.test".to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(2031, 5, 17);
        let key = rcgen::KeyPair::generate().unwrap();
        let der = params.self_signed(&key).unwrap().der().to_vec();
        // The expected value comes from `date -u -d 2031-05-17 +%s`.
        assert_eq!(not_after(&der), Some(1_936_742_400));
        for cut in 0..der.len() {
            let _ = not_after(&der[..cut]);
        }
    }
}
