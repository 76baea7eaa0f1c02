//! `sizegate check --ready`: a readiness check without curl, for images that contain only sizegate.
//!
//! Invariant: the check takes little more than [`TIMEOUT`], whatever listens on the port.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::process::ExitCode;
use std::time::Duration;

use sizegate_net::http::{Get, Server};

use crate::cli::{ConfigArgs, FAILED, FINDINGS, FINE, USAGE, print, print_config_errors};

/// The timeout of the whole check. Container engines allow a health check 30 s; kubelet allows 1 s
/// by default.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum size of the response. `/readyz` returns a few sentences.
const MAX_RESPONSE_BYTES: usize = 16 * 1024;
/// An address that satisfies the configuration, and is never contacted. No listener can have it
/// (RFC 6761), so it is never taken for a loop.
const UNUSED_BROKER: &str = "broker.invalid:9092";

/// Checks the proxy that runs with this configuration.
pub(super) fn run(args: &ConfigArgs) -> ExitCode {
    let mut args = args.clone();
    // Only `admin.bind` matters, and the brokers may have been named on the command line of `run`.
    args.bootstrap_servers
        .get_or_insert_with(|| UNUSED_BROKER.to_owned());
    let admin = match args.load() {
        Ok(config) => reachable(config.admin_bind),
        Err(errors) => {
            print_config_errors(&errors);
            return ExitCode::from(USAGE);
        }
    };
    match get_readiness(admin) {
        Ok((200, body)) => {
            print(&body);
            ExitCode::from(FINE)
        }
        Ok((_, body)) => {
            print(&body);
            ExitCode::from(FINDINGS)
        }
        Err(error) => {
            eprintln!(
                "sizegate: no response from {admin} (admin.bind): {}",
                describe(&error)
            );
            ExitCode::from(FAILED)
        }
    }
}

fn describe(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::TimedOut => format!(
            "timed out after {} s; the proxy is unresponsive, or another process is listening on that port",
            TIMEOUT.as_secs()
        ),
        _ => error.to_string(),
    }
}

/// Returns an address at which a listener can be reached: loopback if it is bound to all
/// interfaces.
fn reachable(bind: SocketAddr) -> SocketAddr {
    let ip = match bind.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, bind.port())
}

/// Returns the status and body of `/readyz`.
fn get_readiness(admin: SocketAddr) -> io::Result<(u16, String)> {
    let get = Get {
        server: Server::Address(admin),
        path: "/readyz",
        token: None,
        idle_timeout: TIMEOUT,
        total_timeout: TIMEOUT,
        max_body_bytes: MAX_RESPONSE_BYTES,
    };
    get.send_blocking()
        .map(|response| (response.status, response.body))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_wildcard_bind_address_is_probed_over_loopback() {
        for (bind, expected) in [
            ("0.0.0.0:9644", "127.0.0.1:9644"),
            ("[::]:9644", "[::1]:9644"),
            ("127.0.0.2:1", "127.0.0.2:1"),
        ] {
            assert_eq!(reachable(bind.parse().unwrap()), expected.parse().unwrap());
        }
    }

    #[test]
    fn the_readiness_check_times_out_on_an_unresponsive_port() {
        let silent = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let error = get_readiness(silent.local_addr().unwrap()).unwrap_err();
        assert_eq!(
            describe(&error),
            "timed out after 2 s; the proxy is unresponsive, or another process is listening on that port"
        );
    }
}
