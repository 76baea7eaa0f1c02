//! Tests the admin server over a real socket: responses, rejected requests, timeouts and shutdown.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use serde_json::{Value, json};
use sizegate::admin;
use sizegate::admin::{
    AdminState, ControlPlaneView, FamilyView, FixView, GapView, LimitView, MemberView, Readiness,
    ReloadView, Replicas, StatusView, TopicView,
};
use sizegate_config::HostPort;
use sizegate_config::families::{Alignment, MemberKind, Membership};
use sizegate_policy::explain::BadQuestion;
use sizegate_policy::families::LimitOwner;
use sizegate_protocol::vocabulary::{Action, Codec, Gate, Histograms, LimitSource};
use sizegate_telemetry::{LastSizes, Metrics, RefusalRecord, Refusals};
use sizegate_test_support::clock::StoppedClock;
use sizegate_test_support::ports::free_ports;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// A timeout that only keeps a test from hanging.
const HANG_TIMEOUT: Duration = Duration::from_secs(60);
/// Text that a browser would run if it were not escaped.
const HOSTILE: &str = "<script>alert(1)</script>\"'&\r\nX-Injected: 1";

fn view(topic: &str) -> TopicView {
    TopicView {
        topic: topic.into(),
        rule: Some("orders".into()),
        action: Action::Reject,
        limits: vec![LimitView {
            gate: Gate::Batch,
            limit_bytes: 1_048_588,
            source: LimitSource::Broker,
            name: None,
        }],
        topic_config: Some(json!({"segment_bytes": {"min": "16MiB"}, "brokers": false})),
        codecs: None,
        batches: None,
        last: Some(LastSizes {
            batch_bytes: Some(5_000),
            ..LastSizes::default()
        }),
        largest: None,
        gates: Vec::new(),
    }
}

fn status() -> StatusView {
    StatusView {
        version: "0.0.0",
        instance: "pod-1:9644".into(),
        mode: "enforce",
        near_limit: 0.8,
        why_not_ready: Vec::new(),
        control_plane: ControlPlaneView {
            is_up: true,
            error: None,
            missing_rights: None,
            brokers_outside: vec!["broker 7 is outside listener.node_ports.node_ids".into()],
            limits_age_seconds: Some(3),
            brokers: 1,
            topics: 2,
        },
        reload: Some(ReloadView {
            at: SystemTime::UNIX_EPOCH,
            error: Some("sizegate.yaml:3: mode: enforce or observe".into()),
            needs_restart: Vec::new(),
        }),
        connections: 0,
        held_bytes: 0,
        memory_budget_bytes: 512 << 20,
        memory_waits: 0,
    }
}

fn family() -> FamilyView {
    FamilyView {
        main: "orders".into(),
        alignment: Alignment::Enforce,
        members: vec![MemberView {
            topic: "orders-dlt".into(),
            kind: MemberKind::DeadLetter,
            membership: Membership::Configured,
            aligned: Some(false),
            gap_bytes: Some(5),
            gates: vec![GapView {
                gate: Gate::Batch,
                holder: LimitOwner::Member,
                main_bytes: Some(100),
                member_bytes: 105,
                headroom_bytes: 10,
                gap_bytes: Some(5),
                fix: Some(FixView {
                    text: "raise orders-dlt's max.message.bytes to 110".into(),
                    command: Some("sizegate align --apply".into()),
                }),
            }],
            warnings: vec!["its compression.type is gzip, its main topic's is producer".into()],
        }],
        absent: vec!["orders-retry".into()],
        writer_max_request_size: Some(1_048_576),
    }
}

fn refusal(id: &str, topic: &str, gate: Gate) -> RefusalRecord {
    RefusalRecord {
        id: id.into(),
        at: SystemTime::UNIX_EPOCH,
        text: format!("sizegate refused {topic}-0: too large [gate={gate} id={id}]"),
        topic: topic.into(),
        partition: 0,
        gate,
        size_bytes: 70_112,
        at_least: false,
        limit_bytes: 65_536,
        source: LimitSource::Rule,
        rule: Some("orders".into()),
        member: None,
        action: Action::Reject,
        error_code: 10,
        is_loop: false,
        client_id: HOSTILE.into(),
        software: "apache-kafka-java/4.3.0".into(),
        address: "10.0.0.7:51234".into(),
        principal: None,
        batch_bytes: Some(71_240),
        uncompressed_bytes: None,
        codec: Some(Codec::Lz4),
        records: Some(12),
        record: Some(3),
        record_key: None,
    }
}

fn state(readiness: Readiness) -> AdminState {
    let refusals = Arc::new(Refusals::default());
    for (id, topic, gate) in [
        ("1", "orders", Gate::Record),
        ("2", "payments", Gate::Batch),
        ("3", "orders", Gate::Batch),
    ] {
        refusals.record(Arc::new(refusal(id, topic, gate)));
    }
    AdminState {
        metrics: Metrics::new(10),
        histograms: Arc::new(|| Histograms::Few),
        refusals,
        observed: Arc::default(),
        ready: Arc::new(move || readiness.clone()),
        status: Arc::new(status),
        topics: Arc::new(|| vec![view("payments"), view("orders")]),
        notes: Arc::new(Vec::new),
        explain: Arc::new(|_| Err(BadQuestion::NoTopic)),
        families: Arc::new(|| vec![family()]),
        replicas: Replicas::new("pod-1:9644", Vec::new),
        config: Arc::new(|| json!({"mode": "enforce"})),
    }
}

struct Server {
    address: SocketAddr,
    shutdown: CancellationToken,
    running: JoinHandle<()>,
}

impl Server {
    async fn start(state: AdminState) -> Self {
        Self::start_at(([127, 0, 0, 1], 0).into(), state).await
    }

    async fn start_at(bind: SocketAddr, state: AdminState) -> Self {
        let shutdown = CancellationToken::new();
        let (address, serving) = admin::serve(bind, state, shutdown.clone()).await.unwrap();
        Self {
            address,
            shutdown,
            running: tokio::spawn(serving),
        }
    }

    async fn ready() -> Self {
        Self::start(state(Readiness::default())).await
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    async fn get(&self, path: &str) -> Response {
        self.request("GET", path).await
    }

    async fn request(&self, method: &str, path: &str) -> Response {
        self.send(&format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\n\r\n"
        ))
        .await
    }

    async fn send(&self, request: &str) -> Response {
        let mut stream = self.connect().await;
        stream.write_all(request.as_bytes()).await.unwrap();
        Response::read(&mut stream).await.unwrap()
    }

    async fn json(&self, path: &str) -> Value {
        let response = self.get(path).await;
        assert_eq!(
            (response.status, response.header("content-type")),
            (200, "application/json"),
            "{path}"
        );
        serde_json::from_str(&response.body).unwrap()
    }
}

#[derive(Debug)]
struct Response {
    status: u16,
    head: String,
    body: String,
}

impl Response {
    /// Reads a response until the server closes the connection.
    async fn read(stream: &mut TcpStream) -> io::Result<Self> {
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).await?;
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let (head, body) = text
            .split_once("\r\n\r\n")
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        let status = head
            .split(' ')
            .nth(1)
            .and_then(|status| status.parse().ok());
        Ok(Self {
            status: status.ok_or(io::ErrorKind::InvalidData)?,
            head: head.to_lowercase(),
            body: body.to_owned(),
        })
    }

    fn header(&self, name: &str) -> &str {
        let name = format!("{name}: ");
        self.head
            .lines()
            .find_map(|line| line.strip_prefix(&name))
            .unwrap_or_default()
    }
}

/// An explain request is slow if there are ten thousand rules. It must not block the admin server's thread, because that
/// thread also accepts client connections.
#[tokio::test]
async fn a_slow_explain_request_does_not_block_other_requests() {
    let (resume, wait) = std::sync::mpsc::channel();
    let wait = std::sync::Mutex::new(wait);
    let server = Server::start(AdminState {
        explain: Arc::new(move |_| {
            let waited = wait.lock().unwrap().recv_timeout(Duration::from_secs(60));
            waited.expect("the other request was blocked");
            Err(BadQuestion::NoTopic)
        }),
        ..state(Readiness::default())
    })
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

const PATHS: [&str; 17] = [
    "/",
    "/page/main.js",
    "/page/page.css",
    "/metrics",
    "/livez",
    "/readyz",
    "/api/v1/status",
    "/api/v1/topics",
    "/api/v1/sizes?topic=orders",
    "/api/v1/refusals",
    "/api/v1/clients",
    "/api/v1/families",
    "/api/v1/lingering",
    "/api/v1/fetch",
    "/api/v1/claims",
    "/api/v1/config",
    "/nothing-here",
];

#[tokio::test]
async fn every_response_has_the_browser_security_headers() {
    let server = Server::ready().await;
    for path in PATHS {
        let response = server.get(path).await;
        assert_eq!(
            response.status,
            if path == "/nothing-here" { 404 } else { 200 },
            "{path}"
        );
        let policy = response.header("content-security-policy");
        assert!(
            policy.starts_with("default-src 'none';") && policy.contains("frame-ancestors 'none'"),
            "{path}"
        );
        assert!(!policy.contains("unsafe"), "{path}");
        assert_eq!(
            response.header("x-content-type-options"),
            "nosniff",
            "{path}"
        );
        assert_eq!(response.header("cache-control"), "no-store", "{path}");
        assert_eq!(response.header("access-control-allow-origin"), "", "{path}");
    }
}

#[tokio::test]
async fn read_only_endpoints_reject_write_methods() {
    let server = Server::ready().await;
    for path in PATHS {
        for method in ["POST", "PUT", "DELETE", "PATCH"] {
            let status = server.request(method, path).await.status;
            let expected = if path == "/nothing-here" { 404 } else { 405 };
            assert_eq!(status, expected, "{method} {path}");
        }
    }
}

#[tokio::test]
async fn readyz_reports_why_the_proxy_is_not_ready() {
    let server = Server::ready().await;
    let response = server.get("/readyz").await;
    assert_eq!((response.status, response.body.as_str()), (200, "ready\n"));

    let why_not = vec!["no broker is reached".to_owned(), HOSTILE.to_owned()];
    let server = Server::start(state(Readiness { why_not })).await;
    let response = server.get("/readyz").await;
    assert_eq!(response.status, 503);
    assert!(
        response
            .body
            .starts_with("not ready: no broker is reached; "),
        "{}",
        response.body
    );
    assert!(response.header("content-type").starts_with("text/plain"));
    assert_eq!(server.get("/livez").await.status, 200);

    let page = server.get("/").await;
    assert!(page.header("content-type").starts_with("text/html"));
    assert!(
        page.body.contains("no broker is reached") && !page.body.contains("<script>"),
        "{}",
        page.body
    );
}

#[tokio::test]
async fn the_page_links_to_every_endpoint() {
    let server = Server::ready().await;
    let page = server.get("/").await.body;
    for path in PATHS
        .iter()
        .filter(|path| !matches!(**path, "/" | "/nothing-here") && !path.starts_with("/page/"))
    {
        let path = path.trim_end_matches("orders");
        assert!(page.contains(&format!("href=\"{path}\"")), "{path}");
    }
}

#[tokio::test]
async fn the_page_may_load_only_its_own_assets() {
    let server = Server::ready().await;
    let page = server.get("/").await;
    let policy = page.header("content-security-policy");
    for words in [
        "script-src 'self';",
        "style-src 'self';",
        "connect-src 'self';",
        "trusted-types 'none'",
    ] {
        assert!(policy.contains(words), "{words}: {policy}");
    }
    for (file, media_type) in [
        ("main.js", "text/javascript; charset=utf-8"),
        ("page.css", "text/css; charset=utf-8"),
        ("icon.svg", "image/svg+xml"),
    ] {
        let response = server.get(&format!("/page/{file}")).await;
        assert_eq!(
            (response.status, response.header("content-type")),
            (200, media_type)
        );
    }
    for path in ["/page/", "/page/none.js", "/page/..%2fpage.rs"] {
        assert_eq!(server.get(path).await.status, 404, "{path}");
    }
}

#[tokio::test]
async fn the_status_includes_the_error_of_the_last_reload() {
    let server = Server::ready().await;
    let status = server.json("/api/v1/status").await;
    assert_eq!(
        status["reload"],
        json!({
            "at": "1970-01-01T00:00:00.000Z",
            "error": "sizegate.yaml:3: mode: enforce or observe",
            "needs_restart": [],
        })
    );
    assert_eq!(status["control_plane"]["is_up"], true);
}

#[tokio::test]
async fn the_sizes_endpoint_returns_histograms_by_gate_or_null_for_an_unseen_topic() {
    let state = state(Readiness::default());
    let topic = state.metrics.topic("orders");
    topic.batch(Codec::None, 1_048_588, 1);
    topic.batch(Codec::None, 300, 1);
    let server = Server::start(state).await;
    let sizes = server.json("/api/v1/sizes?topic=orders").await;
    let batch = &sizes["sizes"]["batch"];
    assert_eq!(
        (
            &batch["count"],
            &batch["largest_bytes"],
            &batch["last_bytes"]
        ),
        (&json!(2), &json!(1_048_588), &json!(300))
    );
    let buckets = batch["buckets"].as_array().unwrap();
    assert!(buckets.contains(&json!({"le_bytes": 1_048_588, "count": 1})));
    assert_eq!(buckets.last(), Some(&json!({"le_bytes": null, "count": 0})));
    assert_eq!(sizes["sizes"]["record"]["count"], 0);
    assert_eq!(
        server.json("/api/v1/sizes?topic=none").await,
        json!({"topic": "none", "sizes": null})
    );
    assert_eq!(server.get("/api/v1/sizes").await.status, 400);
}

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

#[tokio::test]
async fn topics_are_listed_by_name_with_their_limits_and_sources() {
    let server = Server::ready().await;
    let topics = server.json("/api/v1/topics").await;
    let names: Vec<_> = topics["topics"]
        .as_array()
        .unwrap()
        .iter()
        .map(|topic| &topic["topic"])
        .collect();
    assert_eq!(names, ["orders", "payments"]);
    assert_eq!(
        server.json("/api/v1/topics?topic=orders").await["topics"],
        json!([{
            "topic": "orders", "rule": "orders", "action": "reject",
            "limits": [{"gate": "batch", "limit_bytes": 1_048_588, "source": "broker", "name": null}],
            "topic_config": {"segment_bytes": {"min": "16MiB"}, "brokers": false}, "codecs": null,
            "batches": null,
            "last": {"batch_bytes": 5_000, "uncompressed_bytes": null, "record_bytes": null, "estimate_bytes": null},
            "largest": null, "gates": [],
        }])
    );
    assert_eq!(
        server.json("/api/v1/topics?topic=none").await["topics"],
        json!([])
    );
}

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

/// Peers are untrusted. A peer may be silent, or may send an invalid or oversized response. A peer's address may also point
/// to this process itself.
#[tokio::test]
async fn failing_peers_are_reported_and_data_from_the_others_is_returned() {
    // The kernel accepts connections into this listener's backlog, but nothing ever responds.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent_at = silent.local_addr().unwrap();
    let endless = peer_that_says(http_response(&" ".repeat(9 << 20))).await;
    let foreign = peer_that_says(b"SSH-2.0-OpenSSH\r\n\r\n".to_vec()).await;
    let wrong = peer_that_says(http_response("[1, {\"groups\": 7}]")).await;
    let hostile = r#"{"groups": [{"topic": {"x": 1}}, {"topic": "orders", "gate": "record", "client_id": "a<b>", "software": "",
        "refused_by": "sizegate", "is_observed": false, "last_ten_minutes": 3, "last_hour": 3, "by_minute": [3],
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

    // A peer that timed out is skipped for a while, so the next request does not connect to it again.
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

#[tokio::test]
async fn families_are_listed_with_the_gaps_of_each_member() {
    let server = Server::ready().await;
    assert_eq!(
        server.json("/api/v1/families").await,
        json!({"families": [{
            "main": "orders", "alignment": "enforce",
            "members": [{
                "topic": "orders-dlt", "kind": "dead_letter", "membership": "configured",
                "aligned": false, "gap_bytes": 5,
                "gates": [{"gate": "batch", "holder": "member", "main_bytes": 100, "member_bytes": 105, "headroom_bytes": 10, "gap_bytes": 5,
                    "fix": {"text": "raise orders-dlt's max.message.bytes to 110", "command": "sizegate align --apply"}}],
                "warnings": ["its compression.type is gzip, its main topic's is producer"],
            }],
            "absent": ["orders-retry"],
            "writer_max_request_size": 1_048_576,
        }]})
    );
}

#[tokio::test]
async fn refusals_are_listed_newest_first_and_can_be_filtered() {
    let server = Server::ready().await;
    for (query, expected) in [
        ("", "3 2 1"),
        ("?topic=&gate=&limit=", "3 2 1"),
        ("?topic=orders", "3 1"),
        ("?gate=batch", "3 2"),
        ("?topic=orders&gate=record", "1"),
        ("?limit=1", "3"),
        ("?id=2", "2"),
        ("?id=4", ""),
        ("?limit=0", ""),
        ("?topic=none", ""),
    ] {
        let refusals = server.json(&format!("/api/v1/refusals{query}")).await;
        let ids: Vec<_> = refusals["refusals"]
            .as_array()
            .unwrap()
            .iter()
            .map(|r| r["id"].as_str().unwrap())
            .collect();
        assert_eq!(ids.join(" "), expected, "{query}");
    }
}

#[tokio::test]
async fn an_invalid_query_returns_400_with_a_json_error() {
    let server = Server::ready().await;
    let response = server.get("/api/v1/refusals?gate=batches").await;
    assert_eq!(response.status, 400);
    assert!(
        response
            .body
            .contains("gate must be one of batch, uncompressed, record"),
        "{}",
        response.body
    );
    for query in ["?limit=many", "?limit=-1", "?topics=orders"] {
        assert_eq!(
            server.get(&format!("/api/v1/refusals{query}")).await.status,
            400,
            "{query}"
        );
    }
    // An invalid query gets a JSON error on every API path.
    for path in ["topics?name=orders", "sizes", "refusals?topics=orders"] {
        let response = server.get(&format!("/api/v1/{path}")).await;
        let body: Value = serde_json::from_str(&response.body).unwrap();
        assert_eq!((response.status, body["error"].is_string()), (400, true));
    }
}

#[tokio::test]
async fn hostile_client_names_cannot_inject_headers_or_markup() {
    let state = state(Readiness::default());
    let _connection = state.metrics.client_software(HOSTILE, "1.0", HOSTILE);
    let server = Server::start(state).await;
    let refusals = server.get("/api/v1/refusals").await;
    assert_eq!(refusals.header("content-type"), "application/json");
    assert_eq!(refusals.header("x-injected"), "");
    let refusals: Value = serde_json::from_str(&refusals.body).unwrap();
    assert_eq!(refusals["refusals"][0]["client_id"], HOSTILE);
    let clients = server.json("/api/v1/clients").await;
    assert_eq!(clients["clients"][0]["client_ids"][0], HOSTILE);
    assert_eq!(clients["clients"][0]["connections"], 1);
    assert!(
        !clients["clients"][0]["software"]
            .as_str()
            .unwrap()
            .contains('<')
    );
}

#[tokio::test]
async fn the_config_endpoint_returns_the_proxys_configuration() {
    let server = Server::ready().await;
    assert_eq!(
        server.json("/api/v1/config").await,
        json!({"mode": "enforce"})
    );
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
    // The server closes the connection long before it has read a megabyte, so the write fails or the response is 431.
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
    let mut state = state(Readiness::default());
    // The response must exceed the socket buffers, so that sending it stalls.
    state.config = Arc::new(|| json!("x".repeat(3 << 20)));
    let server = Server::start(state).await;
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
    // A request other than a health check waits for a permit, and gets one when a stalled peer disconnects.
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
    let mut state = state(Readiness::default());
    let (started, mut begun) = tokio::sync::mpsc::channel(1);
    let (release, released) = std::sync::mpsc::channel::<()>();
    let released = std::sync::Mutex::new(released);
    state.topics = Arc::new(move || {
        started.blocking_send(()).unwrap();
        released.lock().unwrap().recv_timeout(HANG_TIMEOUT).unwrap();
        vec![view("orders")]
    });
    // No other test can take this port after the server has released it.
    let address = SocketAddr::from(([127, 0, 0, 1], free_ports(1)));
    let server = Server::start_at(address, state).await;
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
    // Poll, because a child process that another test is spawning holds a copy of every socket until it calls exec.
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

/// Sends a request on a new connection, and returns the response's lowercased head and its raw body.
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

#[tokio::test]
async fn not_found_is_json_for_api_paths_and_text_for_others() {
    let server = Server::ready().await;
    for path in ["/api/v1/nothing", "/api", "/api/v2/topics"] {
        let response = server.get(path).await;
        assert_eq!(
            (response.status, response.header("content-type")),
            (404, "application/json")
        );
        let body: Value = serde_json::from_str(&response.body).unwrap();
        assert!(
            body["error"].as_str().unwrap().contains("not found"),
            "{body}"
        );
    }
    let response = server.get("/nothing-here").await;
    assert_eq!(response.status, 404);
    assert!(response.body.starts_with("not found"), "{}", response.body);
}
