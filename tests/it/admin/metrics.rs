//! Tests the formats of `/metrics`.

use sizegate::admin::Readiness;
use sizegate_protocol::vocabulary::Codec;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{Server, state};

#[tokio::test]
async fn metrics_have_the_prometheus_content_type() {
    let server = Server::ready().await;
    let response = server.get("/metrics").await;
    assert!(
        response
            .header("content-type")
            .starts_with("text/plain; version=0.0.4")
    );
    assert!(
        response.body.contains("\nsizegate_connections 0\n"),
        "{}",
        response.body
    );
}

#[tokio::test]
async fn metrics_support_openmetrics_and_the_histograms_parameter() {
    let served = state(Readiness::default());
    let topic = served.metrics.topic("orders");
    topic.batch(Codec::None, 5_000, 1);
    topic.estimate_bytes.observe(5_000);
    let server = Server::start(served).await;
    let asked = async |path: &str, accept: &str| {
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nAccept: {accept}\r\n\r\n");
        server.send(&request).await
    };
    let open = asked(
        "/metrics",
        "application/openmetrics-text;version=1.0.0;q=0.8, text/plain;q=0.5",
    )
    .await;
    let kind = open.header("content-type");
    assert_eq!(
        kind,
        "application/openmetrics-text; version=1.0.0; charset=utf-8"
    );
    assert_eq!(open.header("vary"), "accept, accept-encoding");
    assert!(open.body.ends_with("# EOF\n"), "{}", open.body);
    let bound = "sizegate_batch_wire_bytes_bucket{topic=\"orders\",le=\"16384";
    assert!(
        open.body.contains(&format!("{bound}.0\"}} 1\n")),
        "{}",
        open.body
    );
    assert!(
        open.body
            .contains("# TYPE sizegate_records counter\nsizegate_records_total{")
    );

    let few = asked("/metrics", "text/plain").await.body;
    assert!(
        few.contains(&format!("{bound}\"}} 1\n")) && !few.contains("le=\"8192\""),
        "{few}"
    );
    assert!(few.contains("estimate_bytes_bucket") && !few.contains("# EOF"));
    assert!(few.contains("sizegate_largest_bytes{topic=\"orders\",gate=\"estimate\"} 5000\n"));
    let all = asked("/metrics?histograms=all", "*/*").await.body;
    assert!(all.contains("le=\"8192\"") && all.contains("estimate_bytes_bucket"));
    let none = asked("/metrics?histograms=none", "*/*").await.body;
    assert!(!none.contains("_bucket{topic"), "{none}");
    let wrong = asked("/metrics?histograms=some", "*/*").await;
    assert_eq!(
        (wrong.status, wrong.body.contains("none, few, all")),
        (400, true)
    );
}

/// Sends a request on a new connection, and returns the response's lowercased head and its raw
/// body.
async fn bytes_of(server: &Server, request: &str) -> (String, Vec<u8>) {
    let mut stream = server.connect().await;
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).await.unwrap();
    let at = bytes
        .windows(4)
        .position(|four| four == b"\r\n\r\n")
        .unwrap();
    let head = String::from_utf8_lossy(&bytes[..at]).to_lowercase();
    (head, bytes[at + 4..].to_vec())
}

#[expect(clippy::disallowed_types, reason = "what a scraper does")]
#[tokio::test]
async fn metrics_support_gzip_and_include_process_metrics() {
    let server = Server::ready().await;
    let plain = "GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let (head, body) = bytes_of(&server, plain).await;
    assert!(!head.contains("content-encoding"), "{head}");
    let text = String::from_utf8(body).unwrap();
    for name in [
        "sizegate_build_info",
        "process_start_time_seconds",
        "process_resident_memory_bytes",
    ] {
        assert!(text.contains(name), "{name}: {text}");
    }
    let packed =
        "GET /metrics HTTP/1.1\r\nHost: localhost\r\nAccept-Encoding: deflate, gzip;q=0.8\r\n\r\n";
    let (head, body) = bytes_of(&server, packed).await;
    assert!(head.contains("content-encoding: gzip"), "{head}");
    let mut uncompressed = String::new();
    let mut decoder = flate2::read::GzDecoder::new(&body[..]);
    std::io::Read::read_to_string(&mut decoder, &mut uncompressed).unwrap();
    assert!(body.len() < uncompressed.len() / 2, "{}", body.len());
    let families = |text: &str| {
        text.lines()
            .filter(|line| line.starts_with("# TYPE"))
            .count()
    };
    assert_eq!(families(&uncompressed), families(&text));
}
