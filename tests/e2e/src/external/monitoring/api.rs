//! Tests that the admin server accepts only local host names when it is bound to loopback.

/// Checks the protection against DNS rebinding.
#[test]
fn an_admin_server_on_loopback_rejects_foreign_host_names() {
    use std::io::{Read, Write};
    let kafka = sizegate_test_support::Kafka::shared(sizegate_test_support::LATEST_KAFKA);
    let sizegate = sizegate_test_support::Sizegate::start(kafka, "");
    let ask = |path: &str, host: Option<&str>| {
        let mut stream = std::net::TcpStream::connect(sizegate.admin()).unwrap();
        let host = host.map_or_default(|host| format!("Host: {host}\r\n"));
        let version = if host.is_empty() { "1.0" } else { "1.1" };
        write!(stream, "GET {path} HTTP/{version}\r\n{host}\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response.split(' ').nth(1).unwrap().parse::<u16>().unwrap()
    };
    for host in [
        "localhost",
        "LOCALHOST:9644",
        "sizegate.localhost",
        "127.0.0.1:9644",
        "[::1]:9644",
        "192.168.1.7",
    ] {
        assert_eq!(ask("/api/v1/status", Some(host)), 200, "{host}");
    }
    assert_eq!(ask("/api/v1/status", None), 200);
    for host in [
        "evil.example",
        "evil.example:9644",
        "localhost.evil.example",
        "127.0.0.1.evil.example",
        "",
    ] {
        for path in ["/", "/metrics", "/api/v1/refusals", "/page/main.js"] {
            assert_eq!(ask(path, Some(host)), 421, "{host} {path}");
        }
        assert_eq!(ask("/livez", Some(host)), 200);
        assert_eq!(ask("/readyz", Some(host)), 200);
    }
}
