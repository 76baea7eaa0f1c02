//! Tests which addresses may read the page and the API.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use sizegate_test_support::{Connection, HANG_TIMEOUT, Sizegate, command, eventually, http, tcp};

use super::{ConfigFile, guarded, write};

const PROTECTED: [&str; 5] = [
    "/",
    "/page/main.js",
    "/api/v1/config",
    "/api/v1/topics?peers=1",
    "/unknown",
];

fn get_from(source: &str, server: SocketAddr, path: &str, token: Option<&str>) -> (u16, String) {
    let header = token.map(|token| format!("Authorization: Bearer {token}\r\n"));
    http::exchange(
        tcp::connect_from(source, server),
        "GET",
        path,
        &header.unwrap_or_default(),
        "",
    )
    .unwrap()
}

fn status_from(source: &str, proxy: &Sizegate, token: Option<&str>) -> u16 {
    get_from(source, proxy.admin(), "/api/v1/config", token).0
}

#[test]
fn another_address_is_refused_until_either_advised_key_admits_it() {
    let file = ConfigFile::new("{}");
    let mut proxy = file.builder(&guarded().bootstrap()).start();
    for path in PROTECTED {
        let (status, body) = get_from("127.0.0.6", proxy.admin(), path, None);
        assert_eq!(status, 403, "{path}");
        for word in ["127.0.0.6", "admin.token_file", "admin.trusted_networks"] {
            assert!(body.contains(word), "{body}");
        }
    }
    for path in ["/livez", "/readyz", "/metrics"] {
        assert_eq!(
            get_from("127.0.0.6", proxy.admin(), path, None).0,
            200,
            "{path}"
        );
    }
    assert_eq!(status_from("127.0.0.1", &proxy, None), 200);

    file.reload(&mut proxy, "admin: {trusted_networks: [127.0.0.4/30]}");
    let statuses = ["127.0.0.3", "127.0.0.4", "127.0.0.7", "127.0.0.8"]
        .map(|source| status_from(source, &proxy, None));
    assert_eq!(statuses, [403, 200, 200, 403]);

    let token_file = file.0.with_file_name("token");
    std::fs::write(&token_file, "0123456789abcdef0123456789abcdef").unwrap();
    file.reload(
        &mut proxy,
        &format!(
            "admin: {{trusted_networks: [127.0.0.4/30], token_file: {}}}",
            token_file.display()
        ),
    );
    for source in ["127.0.0.1", "127.0.0.4", "127.0.0.8"] {
        let tokens = [
            None,
            Some("wrong"),
            Some("0123456789abcdef0123456789abcdef"),
        ];
        assert_eq!(
            tokens.map(|token| status_from(source, &proxy, token)),
            [401, 401, 200],
            "{source}"
        );
    }
}

/// Requests a path from 127.0.0.1 under this host name.
fn status_as(host: &str, proxy: &Sizegate, path: &str, token: &str) -> u16 {
    let mut stream = TcpStream::connect(("127.0.0.1", proxy.admin().port())).unwrap();
    let request =
        format!("GET {path} HTTP/1.0\r\nHost: {host}\r\nAuthorization: Bearer {token}\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response.split(' ').nth(1).unwrap().parse().unwrap()
}

#[test]
fn a_local_request_needs_a_local_host_name_until_either_advised_key_admits_it() {
    const TOKEN: &str = "0123456789abcdef0123456789abcdef";
    const FOREIGN: &str = "rebound.example:9644";
    for is_public in [true, false] {
        // Listing a peer on this host must not admit a browser that has the same address.
        let file = ConfigFile::new("admin: {peers: ['127.0.0.1:1']}");
        let builder = file.builder(&guarded().bootstrap());
        let mut proxy = if is_public {
            builder.on_all_interfaces()
        } else {
            builder
        }
        .start();
        for path in PROTECTED {
            assert_eq!(
                status_as(FOREIGN, &proxy, path, ""),
                421,
                "{path} {is_public}"
            );
        }
        for host in ["localhost:9644", "127.0.0.1:9644", "[::1]:9644"] {
            assert_eq!(status_as(host, &proxy, "/", ""), 200, "{host} {is_public}");
        }
        assert_eq!(
            ["/livez", "/readyz", "/metrics"].map(|path| status_as(FOREIGN, &proxy, path, "")),
            [200, 200, if is_public { 200 } else { 421 }]
        );

        file.reload(&mut proxy, "admin: {trusted_networks: [127.0.0.1/32]}");
        assert_eq!(status_as(FOREIGN, &proxy, "/", ""), 200);

        let token_file = file.0.with_file_name("token");
        std::fs::write(&token_file, TOKEN).unwrap();
        file.reload(
            &mut proxy,
            &format!("admin: {{token_file: {}}}", token_file.display()),
        );
        assert_eq!(
            ["", TOKEN].map(|token| status_as(FOREIGN, &proxy, "/", token)),
            [401, 200]
        );
    }
}

#[test]
fn another_replica_is_admitted_but_this_replicas_own_address_is_not() {
    let file = ConfigFile::new("{}");
    let mut proxy = file
        .builder(&guarded().bootstrap())
        .on_all_interfaces()
        .start();
    let port = proxy.admin().port();
    let own = SocketAddr::from(([127, 0, 0, 2], port));
    let status = |source: &str| get_from(source, own, "/api/v1/status", None).0;
    file.reload(
        &mut proxy,
        &format!("admin: {{peers: ['{own}', '127.0.0.3:{port}', 'absent.invalid:{port}']}}"),
    );
    eventually(HANG_TIMEOUT, "the peer is admitted", || {
        (status("127.0.0.3") == 200).then_some(())
    });
    assert_eq!([status("127.0.0.2"), status("127.0.0.4")], [403, 403]);

    file.reload(&mut proxy, "admin: {peers: []}");
    eventually(HANG_TIMEOUT, "the former peer is refused", || {
        (status("127.0.0.3") == 403).then_some(())
    });
}

#[test]
fn commands_and_peers_on_another_host_say_why_they_are_refused() {
    let kafka = guarded();
    let proxy = Sizegate::start(kafka, "");
    let topic = kafka.topic("remote", 1, &[]);
    assert_eq!(write(&mut Connection::open(proxy.node(1)), &topic), Some(0));
    let admin = proxy.admin();
    let remote = tcp::listen(move |client| {
        let server = tcp::connect_from("127.0.0.2", admin);
        std::thread::scope(|scope| {
            scope.spawn(|| std::io::copy(&mut &*client, &mut &server));
            std::io::copy(&mut &server, &mut &*client)?;
            client.shutdown(std::net::Shutdown::Both)
        })
    });
    let url = format!("http://{remote}");

    let suggested = command::sizegate_without_config(&["suggest", "--from", &url]);
    assert_eq!(suggested.code, 0, "{}", suggested.err);
    assert!(
        suggested.err.contains("brokers' addresses")
            && suggested.err.contains("admin.trusted_networks"),
        "{}",
        suggested.err
    );
    let explained = command::sizegate_without_config(&["explain", &topic.name, "--proxy", &url]);
    assert!(
        explained.code == 2 && explained.err.contains("127.0.0.2 may not read"),
        "{}",
        explained.err
    );

    let file = ConfigFile::new(&format!("admin: {{peers: ['{remote}']}}"));
    let replicas = file
        .builder(&kafka.bootstrap())
        .start()
        .json("/api/v1/status?peers=1")["replicas"]
        .to_string();
    assert!(
        replicas.contains("403 Forbidden") && replicas.contains("admin.token_file"),
        "{replicas}"
    );
}
