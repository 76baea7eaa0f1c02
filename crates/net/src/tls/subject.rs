//! Formats a certificate's subject as Kafka does for its default principal.
//!
//! Kafka uses Java's `X500Principal.getName()`: RFC 2253, with `=` and `#` escaped everywhere. The
//! formatter of `x509-parser` differs in order, separators, keywords and escaping.

use data_encoding::HEXLOWER;
use x509_parser::asn1_rs::{Any, Tag, ToDer as _};
use x509_parser::certificate::X509CertificateParser;
use x509_parser::nom::Parser as _;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

/// The maximum length of a subject. Longer ones are ignored, because a truncated subject could be
/// another client's.
const MAX_SUBJECT_BYTES: usize = 1024;

/// Returns the subject of a DER certificate, or `None` if it is malformed, empty, too long or has
/// control characters.
pub(crate) fn subject(certificate: &[u8]) -> Option<String> {
    let mut parser = X509CertificateParser::new().with_deep_parse_extensions(false);
    let (_, certificate) = parser.parse(certificate).ok()?;
    distinguished_name(certificate.subject())
}

fn distinguished_name(name: &X509Name<'_>) -> Option<String> {
    let mut parts = Vec::new();
    for part in name.iter() {
        let attributes: Option<Vec<String>> = part.iter().map(attribute).collect();
        parts.push(attributes?.join("+"));
    }
    parts.reverse();
    Some(parts.join(",")).filter(|name| {
        (1..=MAX_SUBJECT_BYTES).contains(&name.len()) && !name.chars().any(char::is_control)
    })
}

/// Formats `TYPE=value`. The value is in hexadecimal unless it is a string and its type has a
/// keyword.
fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let oid = attribute.attr_type().to_id_string();
    let keyword = keyword(&oid);
    let value = attribute.attr_value();
    let value = match keyword.and_then(|_| text(value)) {
        Some(text) => escape(&text),
        None => format!("#{}", HEXLOWER.encode(&value.to_der_vec().ok()?)),
    };
    Some(format!("{}={value}", keyword.unwrap_or(&oid)))
}

/// Returns the keyword of an attribute type (RFC 2253, section 2.3).
fn keyword(oid: &str) -> Option<&'static str> {
    Some(match oid {
        "2.5.4.3" => "CN",
        "2.5.4.6" => "C",
        "2.5.4.7" => "L",
        "2.5.4.8" => "ST",
        "2.5.4.9" => "STREET",
        "2.5.4.10" => "O",
        "2.5.4.11" => "OU",
        "0.9.2342.19200300.100.1.1" => "UID",
        "0.9.2342.19200300.100.1.25" => "DC",
        _ => return None,
    })
}

/// Decodes the string types that Java prints as text.
fn text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => {
            String::from_utf8(value.data.to_vec()).ok()
        }
        Tag::TeletexString => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, []) = value.data.as_chunks() else {
                return None;
            };
            let units = units.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(units).map(Result::ok).collect()
        }
        _ => None,
    }
}

/// Escapes the special characters, and the spaces at both ends.
fn escape(text: &str) -> String {
    let start = text
        .len()
        .saturating_sub(text.trim_start_matches(' ').len());
    let inner = start..text.trim_end_matches(' ').len();
    let mut escaped = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        if !inner.contains(&at) || ",=+<>#;\"\\".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use x509_parser::prelude::FromDer as _;

    use super::*;

    /// Each case holds the results of `getEncoded()` and `getName()` for an `X500Principal` in
    /// Java 25.
    #[test]
    fn distinguished_names_match_javas_x500_principal() {
        for (hex, expected) in [
            (
                "3066310b3009060355040613024445310b3009060355040813024245310f300d060355040713064265726c696e3114301206\
                 0355040a130b4578616d706c6520496e633111300f060355040b13085061796d656e74733110300e0603550403130762696c\
                 6c696e67",
                "CN=billing,OU=Payments,O=Example Inc,L=Berlin,ST=BE,C=DE",
            ),
            (
                "305e31133011060a0992268993f22c64011916036f726731173015060a0992268993f22c64011916076578616d706c65310f\
                 300d060355040913064d61696e2031311d3009060355040313024a6f3010060a0992268993f22c64010113026a6f",
                "CN=Jo+UID=jo,STREET=Main 1,DC=example,DC=org",
            ),
            (
                "302e310a30080603550403130178310a300806035504051301373114301206092a864886f70d01090116056140622e63",
                "1.2.840.113549.1.9.1=#16056140622e63,2.5.4.5=#130137,CN=x",
            ),
            (
                "301e311c301a06035504030c13612c622b6322645c653c663e673b683d69236a",
                r#"CN=a\,b\+c\"d\\e\<f\>g\;h\=i\#j"#,
            ),
            ("3011310f300d06035504031306202061206220", r"CN=\ \ a b\ "),
            ("300f310d300b06035504030c045a6fc3ab", "CN=Zoë"),
            ("3011310f300d06035504031e06005a006f00eb", "CN=Zoë"),
            ("300e310c300a060355040314035a6feb", "CN=Zoë"),
            ("300c310a30080603550403120131", "CN=#120131"),
        ] {
            let der = HEXLOWER.decode(hex.as_bytes()).unwrap();
            let (_, name) = X509Name::from_der(&der).unwrap();
            assert_eq!(distinguished_name(&name).as_deref(), Some(expected));
        }
    }

    #[test]
    fn an_empty_oversized_or_unprintable_subject_is_omitted() {
        let key = rcgen::KeyPair::generate().unwrap();
        let of = |common_name: Option<&str>| {
            let mut params = rcgen::CertificateParams::default();
            params.distinguished_name = rcgen::DistinguishedName::new();
            if let Some(name) = common_name {
                params
                    .distinguished_name
                    .push(rcgen::DnType::CommonName, name);
            }
            subject(params.self_signed(&key).unwrap().der())
        };
        let longest = "x".repeat(MAX_SUBJECT_BYTES - "CN=".len());
        assert_eq!(of(Some(&longest)), Some(format!("CN={longest}")));
        assert_eq!(of(Some(&format!("{longest}x"))), None);
        assert_eq!(of(Some("a\nb")), None);
        assert_eq!(of(None), None);
    }
}
