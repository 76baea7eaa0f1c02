//! Host name resolution. Every connection that sizegate opens resolves its name here.
//!
//! A statically linked glibc loads the NSS modules of the host, and crashes if they were built for
//! another version. The static binary therefore has its own resolver. Other builds use the
//! system's.

#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        clippy::expect_used,
        clippy::panic,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects,
        clippy::string_slice,
        clippy::unreachable,
        clippy::todo,
        reason = "tests"
    )
)]

mod blocking;
#[cfg(any(test, all(target_env = "gnu", target_feature = "crt-static")))]
mod builtin;

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};

pub use self::blocking::run_blocking;

/// Returns the addresses of a host name or an IP address. The result is not cached.
pub async fn lookup_host(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    // glibc parses an IPv6 address with a zone, such as fe80::1%eth0, without NSS.
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    if !host.contains(':') {
        let found = builtin::lookup_in_files(host, "/etc/hosts", "/etc/resolv.conf").await?;
        return Ok(found.into_iter().map(|ip| (ip, port).into()).collect());
    }
    let name = (host.to_owned(), port);
    run_blocking(move || name.to_socket_addrs().map(Vec::from_iter)).await?
}
