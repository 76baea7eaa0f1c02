//! Tests that the network behaves like TCP.

use std::io::ErrorKind;

use bytes::BytesMut;

use super::*;

async fn pair(path: Path) -> (Clock, Endpoint, Endpoint) {
    let clock = Clock::start();
    let address = SocketAddr::from(([10, 0, 0, 1], 1));
    let network = Network::new(clock);
    let listener = network.listen(address, Host::PEER);
    let client = network.connect(Host::PEER, address, path).await.unwrap();
    (clock, client, listener.accept().await)
}

/// Reads until the stream ends. Returns the number of bytes, and how it ended.
async fn read_to_end(socket: &Endpoint) -> (usize, ErrorKind) {
    let mut input = BytesMut::new();
    loop {
        if let Err(error) = socket.receive(&mut input, usize::MAX).await {
            return (input.len(), error.kind());
        }
    }
}

/// Fills the sender's buffer and the receiver's, which hold 200 KiB each.
async fn fill(socket: &Endpoint) {
    socket.send_all(&vec![0; 400 * 1024]).await.unwrap();
    let more = tokio::time::timeout(std::time::Duration::from_mins(1), socket.send(&[0]));
    assert!(more.await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_close_arrives_only_after_the_bytes_before_it() {
    let (_, client, server) = pair(Path::LOCAL).await;
    fill(&client).await;
    drop(client);
    sleep(1000).await;
    assert!(!server.is_read_closed());
    assert_eq!(
        read_to_end(&server).await,
        (400 * 1024, ErrorKind::UnexpectedEof)
    );
}

#[tokio::test(start_paused = true)]
async fn closing_with_unread_bytes_resets_the_connection_and_discards_unsent_bytes() {
    let (_, client, server) = pair(Path::LOCAL).await;
    server.send_all(b"unread").await.unwrap();
    fill(&client).await;
    drop(client);
    sleep(1000).await;
    assert!(server.is_read_closed() && server.peer_addr().is_err());
    assert_eq!(
        read_to_end(&server).await,
        (200 * 1024, ErrorKind::ConnectionReset)
    );
}

#[tokio::test(start_paused = true)]
async fn sending_to_a_closed_socket_causes_a_reset() {
    let (_, client, server) = pair(Path::LOCAL).await;
    drop(client);
    sleep(10).await;
    server.send_all(b"first").await.unwrap();
    sleep(10).await;
    assert!(server.send_all(b"second").await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_cut_connection_stays_silent_until_keepalive_gives_up() {
    let (clock, client, server) = pair(Path::LOCAL).await;
    client.connection().cut();
    drop(client);
    assert_eq!(read_to_end(&server).await, (0, ErrorKind::TimedOut));
    assert_eq!(clock.now() / 1000, 195);
}

#[tokio::test(start_paused = true)]
async fn a_slow_path_delivers_at_its_rate() {
    let path = Path {
        delay_ms: 1,
        bytes_per_second: Some(10_000),
    };
    let (clock, client, server) = pair(path).await;
    client.send_all(&vec![0; 120_000]).await.unwrap();
    drop(client);
    assert_eq!(read_to_end(&server).await.0, 120_000);
    assert_eq!(clock.now() / 100, 120);
}
