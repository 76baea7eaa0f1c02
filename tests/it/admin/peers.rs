//! Tests requests that collect the data of other replicas.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use serde_json::{Value, json};
use sizegate::admin::{AdminState, Readiness, Replicas};
use sizegate_config::HostPort;
use sizegate_test_support::ports::free_ports;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::{Server, state};

/// Starts a peer that sends this response on every connection.
async fn peer_that_says(answer: Vec<u8>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let answer = answer.clone();
            tokio::spawn(async move {
                let mut request = [0; 1_024];
                let _ = stream.read(&mut request).await;
                // Ignore the error: the client may disconnect before it has read everything.
                let _ = stream.write_all(&answer).await;
            });
        }
    });
    address
}

fn http_response(body: &str) -> Vec<u8> {
    let who = "x-sizegate-instance: 0-0 other\u{202e}pod:9644";
    format!("HTTP/1.0 200 OK\r\n{who}\r\n\r\n{body}").into_bytes()
}

/// Peers are untrusted. A peer may be silent, or may send an invalid or oversized response. A
/// peer's address may also point to this process itself.
#[tokio::test]
async fn failing_peers_are_reported_and_data_from_the_others_is_returned() {
    // The kernel accepts connections into this listener's backlog, but nothing ever responds.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent_at = silent.local_addr().unwrap();
    let endless = peer_that_says(http_response(&" ".repeat(9 << 20))).await;
    let foreign = peer_that_says(b"SSH-2.0-OpenSSH\r\n\r\n".to_vec()).await;
    let wrong = peer_that_says(http_response("[1, {\"groups\": 7}]")).await;
    let hostile = r#"{"groups": [{"topic": {"x": 1}}, {"topic": "orders", "gate": "record", "client_id": "a<b>", "software": "",
        "refused_by": "sizegate", "is_observed": false, "is_diverted": false, "collateral_records": 0,
        "diverted_records": 0, "producer_stops": false, "last_ten_minutes": 3, "last_hour": 3, "by_minute": [3],
        "first_at": "2026-01-01T00:00:00Z", "last_at": "2026-01-01T00:00:00Z", "last_id": "7", "innerHTML": "x"}]}"#;
    let honest = peer_that_says(http_response(hostile)).await;
    let refused = SocketAddr::from(([127, 0, 0, 1], free_ports(1)));
    let own = Arc::new(OnceLock::new());
    let known = Arc::clone(&own);
    let peers = move || {
        let others = [silent_at, endless, foreign, wrong, honest, refused];
        let at = |address: &SocketAddr| HostPort {
            host: address.ip().to_string(),
            port: address.port(),
        };
        let nowhere = HostPort {
            host: "no-such-host.invalid".into(),
            port: 9644,
        };
        others
            .iter()
            .chain(known.get())
            .map(at)
            .chain([nowhere])
            .collect()
    };
    let server = Server::start(AdminState {
        replicas: Replicas::new("pod-1:9644", peers),
        ..state(Readiness::default())
    })
    .await;
    own.set(server.address).unwrap();
    let body = server.json("/api/v1/refusals/recent?peers=1").await;
    let replicas = body["replicas"].as_array().unwrap();
    let error_at = |address: &str| {
        let of = |replica: &&Value| replica["address"] == address;
        let replica = replicas
            .iter()
            .find(of)
            .unwrap_or_else(|| panic!("{address}: {body}"));
        replica["error"].as_str().unwrap_or_default().to_owned()
    };
    assert_eq!(
        replicas.len(),
        8,
        "a replica must not list itself as a peer: {body}"
    );
    for (address, error) in [
        (silent_at, "no response within 3 s"),
        (endless, "the response exceeds 8388608 bytes"),
        (foreign, "the server does not speak HTTP"),
        (wrong, "the response has an unexpected format"),
        (honest, ""),
        (refused, "Connection refused"),
    ] {
        let said = error_at(&address.to_string());
        assert!(
            said.starts_with(error) && said.is_empty() == error.is_empty(),
            "{address}: {said}"
        );
    }
    assert!(error_at("no-such-host.invalid:9644").starts_with("DNS lookup"));
    let groups = body["groups"].as_array().unwrap();
    let theirs = groups
        .iter()
        .find(|group| group["client_id"] == "a<b>")
        .unwrap();
    assert_eq!(
        (&theirs["last_ten_minutes"], theirs.get("innerHTML")),
        (&json!(3), None)
    );
    assert!(
        theirs["replicas"][0]
            .as_str()
            .unwrap()
            .starts_with("other\u{fffd}pod:9644"),
        "{theirs}"
    );
    assert!(groups.iter().all(|group| group["topic"].is_string()));
    assert_eq!(groups.len(), 1);

    // A peer that timed out is skipped for a while, so the next request does not connect to it
    // again.
    let body = server.json("/api/v1/clients?peers=1").await;
    let replicas = body["replicas"].as_array().unwrap();
    let again = replicas
        .iter()
        .find(|replica| replica["address"] == silent_at.to_string().as_str());
    assert_eq!(again.unwrap()["error"], "no response within 3 s");
    let silent = silent.into_std().unwrap();
    silent.set_nonblocking(true).unwrap();
    assert!(silent.accept().is_ok(), "the peer was contacted once");
    assert_eq!(
        silent.accept().unwrap_err().kind(),
        io::ErrorKind::WouldBlock
    );
}
