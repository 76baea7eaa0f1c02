//! Percent-encodes the values of forms and queries.

/// Encodes everything except the unreserved characters of RFC 3986, as AWS Signature Version 4 requires.
pub(super) fn encode(value: &str) -> String {
    let encode_byte = |byte: u8| {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    value.bytes().map(encode_byte).collect()
}

/// Joins the pairs into `name=value&…`, in order.
pub(super) fn encode_pairs(pairs: &[(&str, &str)]) -> String {
    let pair = |(name, value): &(&str, &str)| format!("{name}={}", encode(value));
    pairs.iter().map(pair).collect::<Vec<_>>().join("&")
}
