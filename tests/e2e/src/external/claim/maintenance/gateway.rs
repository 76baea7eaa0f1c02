//! Provides an HTTP gateway in front of a real S3 server, to inject faults that the server cannot
//! produce.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpStream};

use regex::Regex;
use sizegate_test_support::tcp;

/// A function that decides whether to reject a request. It receives the request line and the
/// headers in lowercase. It returns an HTTP status and an S3 error code to reject the request, or
/// `None` to forward it.
type Filter = dyn Fn(&str) -> Option<(u16, &'static str)> + Send + Sync;

/// Starts a gateway and returns `store_yaml` with the gateway as its endpoint. The gateway rewrites
/// listing requests to ask for two keys per page. That invalidates their signatures, so the server
/// must not verify signatures.
pub fn before(
    store_yaml: &str,
    filter: impl Fn(&str) -> Option<(u16, &'static str)> + Send + Sync + 'static,
) -> String {
    let address = Regex::new(r"127\.0\.0\.1:\d+").unwrap();
    let server = address.find(store_yaml).unwrap().as_str();
    let upstream = server.to_owned();
    let gateway = tcp::listen(move |client| serve(client, &upstream, &filter));
    store_yaml.replace(server, &gateway.to_string())
}

/// Serves one request and closes the connection.
fn serve(mut client: &TcpStream, server: &str, filter: &Filter) -> std::io::Result<()> {
    let mut reader = BufReader::new(client.try_clone()?);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Ok(());
        }
    }
    if let Some((status, code)) = filter(&head.to_ascii_lowercase()) {
        let body = format!("<Error><Code>{code}</Code></Error>");
        let length = body.len();
        write!(
            client,
            "HTTP/1.1 {status} Error\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
        )?;
        client.shutdown(Shutdown::Write)?;
        return std::io::copy(&mut reader, &mut std::io::sink()).map(drop);
    }
    let head = head
        .replacen("list-type=2", "list-type=2&max-keys=2", 1)
        .replacen("\r\n", "\r\nConnection: close\r\n", 1);
    let mut from_server = TcpStream::connect(server)?;
    let mut to_server = from_server.try_clone()?;
    to_server.write_all(head.as_bytes())?;
    // The server may respond before it has read the whole request body. A failure to forward the
    // body must therefore not close the connection, as it would in `tcp::forward`.
    std::thread::spawn(move || std::io::copy(&mut reader, &mut to_server));
    std::io::copy(&mut from_server, &mut client)?;
    client.shutdown(Shutdown::Both)
}
