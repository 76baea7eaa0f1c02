//! Reads a PROXY protocol header from the start of a connection.
//!
//! Invariant: no byte after the header is consumed, so the socket can be handed to TLS or spliced
//! as it is.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use sizegate_protocol::wire::Malformed;
use sizegate_protocol::wire::proxy_header::{
    self, MAX_V1_BYTES, MAX_V2_ADDRESS_BYTES, V2_HEAD_BYTES, V2Head, Version,
};
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

use crate::tcp::TcpStream;

/// The reason why a PROXY protocol header could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ProxyHeaderError {
    /// The header violates the specification.
    #[error("its {} field is invalid", .0.field)]
    Malformed(#[from] Malformed),
    /// The header began, but did not end in time.
    #[error("it was incomplete after {} s", .0.as_secs())]
    Incomplete(Duration),
    /// The connection does not start with a header, although one is required.
    #[error("it is missing, and listener.proxy_protocol.required is set")]
    Missing,
    /// The peer sent nothing in time.
    #[error("no data arrived")]
    Silent,
    /// The connection broke or was closed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Consumes the header, if the connection starts with one, and returns the client's address, if the
/// header has one. The first byte must arrive within `idle_timeout`, and the rest within
/// `header_timeout`.
pub(crate) async fn read_source(
    tcp: &mut TcpStream,
    idle_timeout: Duration,
    header_timeout: Duration,
    is_required: bool,
) -> Result<Option<SocketAddr>, ProxyHeaderError> {
    let mut first = [0];
    let peeked = timeout(idle_timeout, tcp.peek(&mut first)).await;
    let peeked = peeked.map_err(|_| ProxyHeaderError::Silent)??;
    // At the end of the stream the byte stays 0, and the next reader sees that end too.
    let [first] = first;
    let read = match Version::starting_with(first) {
        None if is_required && peeked > 0 => return Err(ProxyHeaderError::Missing),
        None => return Ok(None),
        Some(Version::V1) => timeout(header_timeout, read_v1(tcp)).await,
        Some(Version::V2) => timeout(header_timeout, read_v2(tcp)).await,
    };
    read.unwrap_or(Err(ProxyHeaderError::Incomplete(header_timeout)))
}

async fn read_v1(tcp: &mut TcpStream) -> Result<Option<SocketAddr>, ProxyHeaderError> {
    let mut line = Vec::with_capacity(MAX_V1_BYTES);
    let mut buffer = [0; MAX_V1_BYTES];
    while !line.ends_with(b"\n") && line.len() < MAX_V1_BYTES {
        let room = buffer.get_mut(line.len()..).unwrap_or_default();
        // The line's length is unknown, so look for its end before consuming anything.
        let peeked = tcp.peek(room).await?;
        if peeked == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        let end = room.iter().take(peeked).position(|byte| *byte == b'\n');
        let length = end.map_or(peeked, |end| end.saturating_add(1));
        let part = room.get_mut(..length).unwrap_or_default();
        tcp.read_exact(part).await?;
        line.extend_from_slice(part);
    }
    Ok(proxy_header::v1_source(&line)?)
}

async fn read_v2(tcp: &mut TcpStream) -> Result<Option<SocketAddr>, ProxyHeaderError> {
    let mut head = [0; V2_HEAD_BYTES];
    tcp.read_exact(&mut head).await?;
    let head = V2Head::read(&head)?;
    let mut body = tcp.take(head.body_bytes.into());
    let mut addresses = vec![0; MAX_V2_ADDRESS_BYTES.min(head.body_bytes.into())];
    body.read_exact(&mut addresses).await?;
    let source = head.source(&addresses)?;
    // The extensions are not used.
    tokio::io::copy(&mut body, &mut tokio::io::sink()).await?;
    Ok(source)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tokio::io::AsyncWriteExt as _;

    use super::*;

    const LONG: Duration = Duration::from_mins(1);
    const SHORT: Duration = Duration::from_millis(1);

    async fn pair() -> (TcpStream, TcpStream) {
        let listener = crate::listen(([127, 0, 0, 1], 0).into(), None).unwrap();
        let peer = crate::socket_buffers::connect(listener.local_addr().unwrap(), None).await;
        (peer.unwrap(), listener.accept().await.unwrap().0)
    }

    /// Sends `header` and a payload in chunks. Returns the parsed source address and the bytes that
    /// remain unread.
    async fn read(header: &[u8], piece_bytes: usize) -> Result<(String, Vec<u8>), String> {
        let (mut peer, mut tcp) = pair().await;
        peer.set_nodelay(true).unwrap();
        let bytes = [header, b"\0payload\n"].concat();
        tokio::spawn(async move {
            for piece in bytes.chunks(piece_bytes) {
                let _ = peer.write_all(piece).await;
                tokio::task::yield_now().await;
            }
        });
        let source = read_source(&mut tcp, LONG, LONG, false).await;
        let source = source.map_err(|error| error.to_string())?;
        let mut rest = Vec::new();
        tcp.read_to_end(&mut rest).await.unwrap();
        Ok((source.map_or_default(|it| it.to_string()), rest))
    }

    fn version_2(extension_bytes: u16) -> Vec<u8> {
        let mut header = b"\r\n\r\n\0\r\nQUIT\n\x21\x11".to_vec();
        header.extend((12 + extension_bytes).to_be_bytes());
        header.extend([192, 0, 2, 1, 192, 0, 2, 2, 0, 7, 0, 8]);
        header.extend(vec![4; extension_bytes.into()]);
        header
    }

    fn unknown(header_bytes: usize) -> Vec<u8> {
        format!("{:1$}\r\n", "PROXY UNKNOWN", header_bytes - 2).into_bytes()
    }

    #[tokio::test]
    async fn only_the_proxy_header_is_consumed_for_any_chunk_size() {
        let version_1 = b"PROXY TCP4 192.0.2.1 192.0.2.2 7 8\r\n".to_vec();
        for (header, source, pieces) in [
            (Vec::new(), "", [1, 500]),
            (version_1, "192.0.2.1:7", [1, 500]),
            (unknown(106), "", [5, 500]),
            (unknown(107), "", [5, 500]),
            (version_2(0), "192.0.2.1:7", [1, 500]),
            (version_2(u16::MAX - 12), "192.0.2.1:7", [999, 99_999]),
        ] {
            for piece_bytes in pieces {
                let expected = (source.to_owned(), b"\0payload\n".to_vec());
                assert_eq!(read(&header, piece_bytes).await, Ok(expected));
            }
        }
    }

    #[tokio::test]
    async fn a_line_above_the_maximum_length_is_refused() {
        let error = read(&unknown(108), 500).await.unwrap_err();
        assert_eq!(error, "its line_end field is invalid");
    }

    #[tokio::test]
    async fn waiting_for_a_header_is_bounded() {
        let (mut peer, mut tcp) = pair().await;
        let silent = read_source(&mut tcp, SHORT, LONG, false).await;
        assert_matches!(silent, Err(ProxyHeaderError::Silent));
        peer.write_all(b"PROXY TCP4").await.unwrap();
        let incomplete = read_source(&mut tcp, LONG, SHORT, false).await;
        assert_matches!(incomplete, Err(ProxyHeaderError::Incomplete(SHORT)));
    }
}
