//! A minimal blocking HTTP client, mainly for the admin server.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::HANG_TIMEOUT;

/// Sends `GET path` and returns the status and body. Fails if the connection fails or the response
/// head is incomplete.
pub fn get(address: SocketAddr, path: &str) -> std::io::Result<(u16, String)> {
    request(address, "GET", path, "")
}

/// Sends a request with a JSON body, and returns the response's status and body.
pub fn request(
    address: SocketAddr,
    method: &str,
    path: &str,
    body: &str,
) -> std::io::Result<(u16, String)> {
    exchange(
        TcpStream::connect_timeout(&address, HANG_TIMEOUT)?,
        method,
        path,
        "",
        body,
    )
}

/// Sends a request on this connection. `headers` holds further lines, each ending with CRLF.
pub fn exchange(
    mut stream: TcpStream,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> std::io::Result<(u16, String)> {
    let address = stream.peer_addr()?;
    stream.set_read_timeout(Some(HANG_TIMEOUT))?;
    let head = format!(
        "{method} {path} HTTP/1.0\r\nHost: {address}\r\n{headers}Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes())?;
    stream.write_all(body.as_bytes())?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response)?;
    let response = String::from_utf8_lossy(&response).into_owned();
    let cut = || {
        std::io::Error::new(
            std::io::ErrorKind::UnexpectedEof,
            format!("not HTTP: {response:?}"),
        )
    };
    let (head, body) = response.split_once("\r\n\r\n").ok_or_else(cut)?;
    let status = head
        .split(' ')
        .nth(1)
        .and_then(|code| code.parse().ok())
        .ok_or_else(cut)?;
    Ok((status, body.to_string()))
}
