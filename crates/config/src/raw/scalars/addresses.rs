//! Parses hosts, ports, networks, URLs and broker ids.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use ipnet::IpNet;
use url::Url;

use super::Scalar;
use crate::types::HostPort;

/// An address to listen on. Port 0 (any port) is rejected, because clients could not know which one
/// was chosen.
impl Scalar for SocketAddr {
    fn allowed() -> String {
        "an IP address and a port, such as `127.0.0.1:19092`, `0.0.0.0:19092` or `[::]:19092`"
            .to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        let text = match text.rsplit_once(':') {
            Some(("", port)) => &format!("0.0.0.0:{port}"),
            Some((host, port)) if host.eq_ignore_ascii_case("localhost") => {
                &format!("127.0.0.1:{port}")
            }
            _ => text,
        };
        match text.parse::<Self>() {
            Ok(address) if address.port() == 0 => {
                Err("the port must be between 1 and 65535".to_owned())
            }
            Ok(address) => Ok(address),
            Err(_) => Err(String::new()),
        }
    }
}

impl Scalar for HostPort {
    fn allowed() -> String {
        "a host and a port, such as `kafka-1:9092` or `[::1]:9092`".to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        text.parse()
    }
}

impl FromStr for HostPort {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (host, port) = text.rsplit_once(':').ok_or("the port is missing")?;
        let host = match host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'))
        {
            Some(address) => address,
            None if host.contains(':') && host.contains([' ', '\n', ';']) => {
                return Err("separate several addresses with commas".to_owned());
            }
            None if host.contains("://") => return Err("leave out the scheme".to_owned()),
            None if host.contains(':') => {
                return Err("enclose an IPv6 address in brackets".to_owned());
            }
            None => host,
        };
        let port = port
            .parse()
            .ok()
            .filter(|port| *port > 0)
            .ok_or("the port must be between 1 and 65535")?;
        Ok(Self {
            host: HostName::read(host)?.0,
            port,
        })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// An entry of `bootstrap_servers`. Like Kafka's clients, it accepts a security protocol in front
/// of the address.
#[derive(Debug, Clone)]
pub(crate) struct BootstrapServer {
    pub(crate) protocol: Option<&'static str>,
    pub(crate) address: HostPort,
}

impl Scalar for BootstrapServer {
    fn allowed() -> String {
        HostPort::allowed()
    }

    fn read(text: &str) -> Result<Self, String> {
        const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
        let prefixed = text.split_once("://").and_then(|(scheme, address)| {
            let mut known = PROTOCOLS.into_iter();
            Some((
                known.find(|name| name.eq_ignore_ascii_case(scheme))?,
                address,
            ))
        });
        Ok(Self {
            protocol: prefixed.map(|(protocol, _)| protocol),
            address: prefixed.map_or(text, |(_, address)| address).parse()?,
        })
    }
}

/// A DNS name or an IP address, without a port.
#[derive(Debug, Clone)]
pub(crate) struct HostName(pub(crate) String);

impl Scalar for HostName {
    fn allowed() -> String {
        "a host name or an IP address, without a port".to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        const MAX_DNS_NAME_BYTES: usize = 253;
        let name = !text.is_empty()
            && text.len() <= MAX_DNS_NAME_BYTES
            && text
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'));
        let address = text.parse::<IpAddr>().is_ok();
        if name || address {
            Ok(Self(text.to_owned()))
        } else {
            Err(String::new())
        }
    }
}

impl Scalar for IpNet {
    fn allowed() -> String {
        "a network or an IP address, such as `10.0.0.0/8`, `fd00::/8` or `192.0.2.7`".to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        let address = |_| text.parse::<IpAddr>().map(Self::from);
        let network: Self = text.parse().or_else(address).map_err(|_| String::new())?;
        Ok(network.trunc())
    }
}

/// An `http` or `https` URL without credentials.
#[derive(Debug, Clone)]
pub(crate) struct HttpUrl(pub(crate) String);

impl Scalar for HttpUrl {
    fn allowed() -> String {
        "a URL, such as `https://login.example.com/oauth2/token`".to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        let url = Url::parse(text).map_err(|error| error.to_string())?;
        if !matches!(url.scheme(), "http" | "https") {
            Err("it must start with `https://` or `http://`".to_owned())
        } else if !url.username().is_empty() || url.password().is_some() {
            Err("it must not contain a user name or password".to_owned())
        } else {
            Ok(Self(url.into()))
        }
    }
}

/// The name of an AWS region.
#[derive(Debug, Clone)]
pub(crate) struct AwsRegion(pub(crate) String);

impl Scalar for AwsRegion {
    fn allowed() -> String {
        "an AWS region, such as `eu-west-1`".to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        let is_legal = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if (1..=63).contains(&text.len()) && text.chars().all(is_legal) {
            Ok(Self(text.to_owned()))
        } else {
            Err(String::new())
        }
    }
}

/// The template for a broker's host name under SNI. It contains `{node_id}` exactly once.
#[derive(Debug, Clone)]
pub(crate) struct NodeName(pub(crate) String);

impl Scalar for NodeName {
    fn allowed() -> String {
        "a host name that contains {node_id} once, such as `b{node_id}.kafka.example.com`"
            .to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        if text.matches("{node_id}").count() != 1 {
            return Err(String::new());
        }
        HostName::read(&text.replace("{node_id}", "2147483647"))?;
        Ok(Self(text.to_owned()))
    }
}

/// One range of the broker ids that get a port, such as `0-9` in `0-9,1001-1003`.
#[derive(Debug, Clone)]
pub(crate) struct NodeIds(pub(crate) std::ops::RangeInclusive<i32>);

impl Scalar for NodeIds {
    fn allowed() -> String {
        "a broker id or a range of them, such as `0-9` or `0-9,1001-1003`".to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        let id = |text: &str| match text.trim().parse::<i32>() {
            Ok(id) if id >= 0 => Ok(id),
            _ => Err(String::new()),
        };
        let (first, last) = match text.split_once('-') {
            Some((first, last)) => (id(first)?, id(last)?),
            None => (id(text)?, id(text)?),
        };
        if first > last {
            Err("the range ends before it begins".to_owned())
        } else {
            Ok(Self(first..=last))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_and_port_are_parsed_in_kafkas_address_format() {
        for (text, expected) in [
            ("localhost:9092", Ok(("localhost", 9092))),
            ("10.0.0.1:9092", Ok(("10.0.0.1", 9092))),
            ("[::1]:9092", Ok(("::1", 9092))),
            ("localhost", Err("the port is missing")),
            ("localhost:", Err("the port must be between 1 and 65535")),
            ("localhost:0", Err("the port must be between 1 and 65535")),
            (
                "localhost:65536",
                Err("the port must be between 1 and 65535"),
            ),
            ("::1:9092", Err("enclose an IPv6 address in brackets")),
            ("SASL_SSL://kafka:9092", Err("leave out the scheme")),
            (":9092", Err("")),
            ("a b:9092", Err("")),
        ] {
            let read = text.parse::<HostPort>();
            assert_eq!(
                read.as_ref()
                    .map(|at| (at.host.as_str(), at.port))
                    .map_err(String::as_str),
                expected,
                "{text}"
            );
            if let Ok(at) = read {
                assert_eq!(at.to_string(), text);
            }
        }
    }
}
