//! Tests the admin server's handling of connections: limits, timeouts and shutdown.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::json;
use sizegate::admin;
use sizegate::admin::Readiness;
use sizegate_advice::explain::BadQuestion;
use sizegate_test_support::HANG_TIMEOUT;
use sizegate_test_support::clock::StoppedClock;
use sizegate_test_support::ports::free_ports;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio_util::sync::CancellationToken;

use super::{Fixed, Response, Server, proxy, state, state_of, view};

/// An explain request is slow if there are ten thousand rules. It must not block the admin server's
/// thread, because that thread also accepts client connections.
#[tokio::test]
async fn a_slow_explain_request_does_not_block_other_requests() {
    let (resume, wait) = std::sync::mpsc::channel();
    let wait = std::sync::Mutex::new(wait);
    let server = Server::start(state_of(Fixed {
        explain: Box::new(move || {
            let waited = wait.lock().unwrap().recv_timeout(Duration::from_mins(1));
            waited.expect("the other request was blocked");
            Err(BadQuestion::NoTopic)
        }),
        ..proxy()
    }))
    .await;
    let body = r#"{"topic": "orders"}"#;
    let question = format!(
        "POST /api/v1/explain HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let meanwhile = async {
        let response = server.get("/api/v1/config").await;
        resume.send(()).unwrap();
        response.status
    };
    let (explained, other) = tokio::join!(server.send(&question), meanwhile);
    assert_eq!((explained.status, other), (400, 200), "{explained:?}");
}

#[tokio::test]
async fn a_head_request_has_no_body() {
    let server = Server::ready().await;
    let response = server.request("HEAD", "/metrics").await;
    assert_eq!((response.status, response.body.as_str()), (200, ""));
}

#[tokio::test]
async fn request_headers_larger_than_16_kib_are_rejected() {
    let server = Server::ready().await;
    let mut stream = server.connect().await;
    let endless = async {
        stream.write_all(b"GET / HTTP/1.1\r\nX: ").await?;
        for _ in 0..1_000 {
            stream.write_all(&[b'x'; 1_024]).await?;
        }
        io::Result::Ok(())
    };
    // The server closes the connection long before it has read a megabyte, so the write fails or
    // the response is 431.
    let written = tokio::time::timeout(HANG_TIMEOUT, endless)
        .await
        .expect("the server did not close the connection");
    if written.is_ok() {
        let response = Response::read(&mut stream).await;
        assert!(response.is_err() || response.is_ok_and(|response| response.status == 431));
    }
    assert_eq!(server.get("/livez").await.status, 200);
}

#[tokio::test]
async fn a_non_http_request_gets_400_and_is_closed() {
    let server = Server::ready().await;
    let mut stream = server.connect().await;
    stream
        .write_all(b"\x00\x00\x00\x16\x00\x12\x00\x03\x00\x00\x00\x01\x00\x01x\x00")
        .await
        .unwrap();
    stream.shutdown().await.unwrap();
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response).await;
    assert!(response.starts_with(b"HTTP/1.1 400"), "{response:?}");
}

#[tokio::test]
async fn an_incomplete_request_times_out() {
    let server = Server::ready().await;
    let started = Instant::now();
    let mut stream = server.connect().await;
    stream
        .write_all(b"GET /livez HTTP/1.1\r\nHo")
        .await
        .unwrap();
    let mut response = Vec::new();
    let closed = tokio::time::timeout(HANG_TIMEOUT, stream.read_to_end(&mut response)).await;
    assert!(closed.is_ok(), "still open after {:?}", started.elapsed());
    assert!(
        started.elapsed() > Duration::from_secs(4),
        "closed too early, after {:?}",
        started.elapsed()
    );
}

#[tokio::test]
async fn connections_with_incomplete_requests_do_not_delay_others() {
    let _clock = StoppedClock::stop();
    for silent in [16, 64, 200] {
        let server = Server::ready().await;
        let mut peers = Vec::new();
        for _ in 0..silent {
            let mut stream = server.connect().await;
            stream.write_all(b"GET /livez HTTP/1.1\r\n").await.unwrap();
            peers.push(stream);
        }
        for path in ["/livez", "/readyz", "/api/v1/topics"] {
            assert_eq!(server.get(path).await.status, 200, "{path}");
        }
    }
}

#[tokio::test]
async fn peers_that_do_not_read_their_responses_delay_no_health_check() {
    let _clock = StoppedClock::stop();
    let mut proxy = proxy();
    // The response must exceed the socket buffers, so that sending it stalls.
    proxy.config = json!("x".repeat(3 << 20));
    let server = Server::start(state_of(proxy)).await;
    let mut stalled = Vec::new();
    for _ in 0..16 {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(4096).unwrap();
        let mut stream = socket.connect(server.address).await.unwrap();
        let request = b"GET /api/v1/config HTTP/1.1\r\nHost: localhost\r\n\r\n";
        stream.write_all(request).await.unwrap();
        // Once the response has started, it holds one of the server's 16 response permits.
        stream.read_exact(&mut [0; 12]).await.unwrap();
        stalled.push(stream);
    }
    for path in ["/livez", "/readyz"] {
        assert_eq!(server.get(path).await.status, 200, "{path}");
    }
    // A request other than a health check waits for a permit, and gets one when a stalled peer
    // disconnects.
    let mut waiting = Box::pin(server.get("/api/v1/clients"));
    tokio::select! {
        response = &mut waiting => panic!("a seventeenth response started: {response:?}"),
        _ = tokio::task::spawn_blocking(|| std::thread::sleep(Duration::from_millis(300))) => {}
    }
    stalled.truncate(15);
    assert_eq!(waiting.await.status, 200);
}

#[tokio::test]
async fn a_bind_failure_names_the_address_and_the_config_key() {
    let server = Server::ready().await;
    let Err(error) = admin::serve(
        server.address,
        state(Readiness::default()),
        CancellationToken::new(),
    )
    .await
    else {
        panic!("a second server could bind {}", server.address);
    };
    let text = error.to_string();
    assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    assert!(
        text.contains(&server.address.to_string()) && text.contains("admin.bind"),
        "{text}"
    );
}

#[tokio::test]
async fn shutdown_completes_in_flight_requests_and_refuses_new_connections() {
    let _clock = StoppedClock::stop();
    let mut proxy = proxy();
    let (started, mut begun) = tokio::sync::mpsc::channel(1);
    let (release, released) = std::sync::mpsc::channel::<()>();
    let released = std::sync::Mutex::new(released);
    proxy.topics = Box::new(move || {
        started.blocking_send(()).unwrap();
        released.lock().unwrap().recv_timeout(HANG_TIMEOUT).unwrap();
        vec![view("orders")]
    });
    // No other test can take this port after the server has released it.
    let address = SocketAddr::from(([127, 0, 0, 1], free_ports(1)));
    let server = Server::start_at(address, state_of(proxy)).await;
    let mut stream = server.connect().await;
    stream
        .write_all(b"GET /api/v1/topics HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .await
        .unwrap();
    begun.recv().await.unwrap();
    server.shutdown.cancel();
    // The request stays in flight until the shutdown has closed the listener.
    let closed = tokio::task::spawn_blocking(move || {
        sizegate_test_support::eventually(HANG_TIMEOUT, "the listener is closed", || {
            std::net::TcpStream::connect(address).is_err().then_some(())
        });
    });
    closed.await.unwrap();
    release.send(()).unwrap();
    let response = Response::read(&mut stream).await.unwrap();
    assert_eq!(response.status, 200);
    assert!(response.body.contains("orders"));
    tokio::time::timeout(HANG_TIMEOUT, server.running)
        .await
        .expect("the server shuts down")
        .unwrap();
    // Poll, because a child process that another test is spawning holds a copy of every socket
    // until it calls exec.
    let error = sizegate_test_support::eventually(HANG_TIMEOUT, "connections are refused", || {
        std::net::TcpStream::connect(address).err()
    });
    assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
}

#[tokio::test]
async fn a_peer_that_holds_its_connection_does_not_hold_up_the_shutdown() {
    let server = Server::ready().await;
    let mut stream = server.connect().await;
    stream.write_all(b"GET /livez HTTP/1.1\r\n").await.unwrap();
    // Once this second connection is served, the server must also have accepted the first one.
    assert_eq!(server.get("/livez").await.status, 200);
    server.shutdown.cancel();
    tokio::time::timeout(HANG_TIMEOUT, server.running)
        .await
        .expect("the server shuts down")
        .unwrap();
    drop(stream);
}
