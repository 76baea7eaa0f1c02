//! Parses the header of the PROXY protocol, with which a load balancer passes on the client's
//! address.
//!
//! Source: HAProxy's `proxy-protocol.txt`, sections 2.1 (version 1, text) and 2.2 (version 2,
//! binary).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use super::{Malformed, MalformedReason, Reader};

/// The maximum length of a version 1 header, including its CRLF.
pub const MAX_V1_BYTES: usize = 107;

/// The length of the fixed part of a version 2 header.
pub const V2_HEAD_BYTES: usize = 16;

/// The length of the longest addresses that are read from a version 2 header: two IPv6 addresses
/// and two ports.
pub const MAX_V2_ADDRESS_BYTES: usize = 36;

const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

/// A version of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// One line of text.
    V1,
    /// A fixed head, followed by the addresses and optional extensions.
    V2,
}

impl Version {
    /// Returns the version of the header that starts with this byte. Neither byte can start a TLS
    /// handshake, or a Kafka request below 208 MiB.
    pub const fn starting_with(first: u8) -> Option<Self> {
        match first {
            b'P' => Some(Self::V1),
            b'\r' => Some(Self::V2),
            _ => None,
        }
    }
}

/// Returns the client's address in a whole version 1 header, or `None` for `UNKNOWN`.
pub fn v1_source(line: &[u8]) -> Result<Option<SocketAddr>, Malformed> {
    let line = line.strip_prefix(b"PROXY ").ok_or(invalid("signature"))?;
    let line = line.strip_suffix(b"\r\n").ok_or(invalid("line_end"))?;
    let mut fields = line.split(|byte| *byte == b' ');
    let ip = match fields.next() {
        Some(b"TCP4") => v1_source_ip::<Ipv4Addr>(fields.next(), fields.next())?,
        Some(b"TCP6") => v1_source_ip::<Ipv6Addr>(fields.next(), fields.next())?,
        Some(b"UNKNOWN") => return Ok(None),
        _ => return Err(invalid("protocol")),
    };
    let port = v1_field(fields.next(), "source_port")?;
    v1_field::<u16>(fields.next(), "destination_port")?;
    match fields.next() {
        None => Ok(Some(SocketAddr::new(ip.to_canonical(), port))),
        Some(_) => Err(invalid("line_end")),
    }
}

fn v1_source_ip<Ip: FromStr + Into<IpAddr>>(
    source: Option<&[u8]>,
    destination: Option<&[u8]>,
) -> Result<IpAddr, Malformed> {
    let source: Ip = v1_field(source, "source_address")?;
    v1_field::<Ip>(destination, "destination_address")?;
    Ok(source.into())
}

fn v1_field<T: FromStr>(bytes: Option<&[u8]>, field: &'static str) -> Result<T, Malformed> {
    let text = bytes.and_then(|bytes| std::str::from_utf8(bytes).ok());
    text.and_then(|text| text.parse().ok())
        .ok_or(invalid(field))
}

/// The fixed part of a version 2 header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct V2Head {
    /// `None` if the header has no IP addresses.
    family: Option<Family>,
    /// The length of the addresses and extensions that follow.
    pub body_bytes: u16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Family {
    Ipv4,
    Ipv6,
}

impl V2Head {
    /// Parses the first bytes of a header.
    pub fn read(head: &[u8; V2_HEAD_BYTES]) -> Result<Self, Malformed> {
        let [signature @ .., command, family, high, low] = *head;
        if signature != V2_SIGNATURE {
            return Err(invalid("signature"));
        }
        let family = match (command, family) {
            // LOCAL: the load balancer's own connection, such as a health check.
            (0x20, _) => None,
            (0x21, 0x11) => Some(Family::Ipv4),
            (0x21, 0x21) => Some(Family::Ipv6),
            // An unspecified protocol, UDP or a Unix socket.
            (0x21, 0x00 | 0x12 | 0x22 | 0x31 | 0x32) => None,
            (0x21, _) => return Err(invalid("protocol")),
            _ => return Err(invalid("command")),
        };
        Ok(Self {
            family,
            body_bytes: u16::from_be_bytes([high, low]),
        })
    }

    /// Returns the client's address, or `None` if the header has none. `body` needs to hold only
    /// the first [`MAX_V2_ADDRESS_BYTES`] after the head.
    pub fn source(self, body: &[u8]) -> Result<Option<SocketAddr>, Malformed> {
        let r = &mut Reader::new(body);
        let ip = match self.family {
            None => return Ok(None),
            Some(Family::Ipv4) => IpAddr::from(first_of_pair::<4>(r, "addresses")?),
            Some(Family::Ipv6) => IpAddr::from(first_of_pair::<16>(r, "addresses")?),
        };
        let port = u16::from_be_bytes(first_of_pair(r, "ports")?);
        Ok(Some(SocketAddr::new(ip.to_canonical(), port)))
    }
}

/// Reads a source and a destination of `N` bytes each, and returns the source.
fn first_of_pair<const N: usize>(
    r: &mut Reader<'_>,
    field: &'static str,
) -> Result<[u8; N], Malformed> {
    let pair = r.take(N.saturating_mul(2), field)?;
    pair.first_chunk().copied().ok_or(invalid(field))
}

fn invalid(field: &'static str) -> Malformed {
    Malformed::new(field, MalformedReason::InvalidValue)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(source: Result<Option<SocketAddr>, Malformed>) -> String {
        match source {
            Ok(source) => source.map_or("none".to_owned(), |it| it.to_string()),
            Err(malformed) => malformed.field.to_owned(),
        }
    }

    #[test]
    fn a_version_1_header_gives_its_source_or_names_the_invalid_field() {
        for (line, expected) in [
            (
                "PROXY TCP4 192.0.2.1 192.0.2.2 65535 443\r\n",
                "192.0.2.1:65535",
            ),
            ("PROXY TCP6 2001:db8::1 ::1 1 2\r\n", "[2001:db8::1]:1"),
            ("PROXY TCP6 ::ffff:192.0.2.1 ::1 1 2\r\n", "192.0.2.1:1"),
            ("PROXY UNKNOWN\r\n", "none"),
            ("PROXY UNKNOWN ::1 ::1 1 2\r\n", "none"),
            ("POST / HTTP/1.1\r\n", "signature"),
            ("PROXY UNKNOWN\n", "line_end"),
            ("PROXY UDP4 192.0.2.1 192.0.2.2 1 2\r\n", "protocol"),
            ("PROXY TCP4 ::1 ::1 1 2\r\n", "source_address"),
            ("PROXY TCP4 192.0.2.1\r\n", "destination_address"),
            ("PROXY TCP4 192.0.2.1 192.0.2.2 65536 2\r\n", "source_port"),
            ("PROXY TCP4 192.0.2.1 192.0.2.2 1\r\n", "destination_port"),
            ("PROXY TCP4 192.0.2.1 192.0.2.2 1 2 3\r\n", "line_end"),
        ] {
            assert_eq!(text(v1_source(line.as_bytes())), expected, "{line:?}");
        }
    }

    #[test]
    fn a_version_2_header_gives_its_source_or_names_the_invalid_field() {
        let ipv4 = [192, 0, 2, 1, 192, 0, 2, 2, 0x9c, 0x40, 0, 1];
        let ipv6 = [&Ipv6Addr::LOCALHOST.octets()[..], &[0; 16], &[0, 7, 0, 1]].concat();
        for (command, family, body, expected) in [
            (0x21, 0x11, &ipv4[..], "192.0.2.1:40000"),
            (0x21, 0x21, &ipv6[..], "[::1]:7"),
            (0x20, 0x11, &ipv4[..], "none"),
            (0x21, 0x00, &[], "none"),
            (0x21, 0x31, &ipv6[..], "none"),
            (0x21, 0x11, &ipv4[..11], "ports"),
            (0x21, 0x21, &ipv4[..], "addresses"),
            (0x21, 0x41, &ipv4[..], "protocol"),
            (0x22, 0x11, &ipv4[..], "command"),
            (0x11, 0x11, &ipv4[..], "command"),
        ] {
            let head = [V2_SIGNATURE, &[command, family, 0, body.len() as u8]].concat();
            let head = V2Head::read(&head.try_into().unwrap());
            assert_eq!(text(head.and_then(|head| head.source(body))), expected);
        }
        assert_eq!(V2Head::read(&[b'\r'; 16]), Err(invalid("signature")));
    }
}
