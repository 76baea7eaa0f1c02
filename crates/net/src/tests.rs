//! Tests of streams over loopback: TLS in both directions, server names, client certificates,
//! shutdown, and errors in PEM files.

use std::assert_matches;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::version::{TLS12, TLS13};
use rustls::{HandshakeKind, SupportedProtocolVersion};
use sizegate_config::{
    ClientTls, Cluster, HostPort, Identity, ServerTls, read_certificates, read_private_key,
};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{AcceptError, Acceptor, Connector, Stream, TlsConfigError};

/// A CA and a leaf certificate for `localhost` and `b1.kafka.test`. The client and the server use
/// the same certificate.
struct Certs(TempDir);

impl Certs {
    fn make() -> Self {
        let dir = TempDir::new().unwrap();
        let ca_key = KeyPair::generate().unwrap();
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        std::fs::write(
            dir.path().join("ca.pem"),
            ca.self_signed(&ca_key).unwrap().pem(),
        )
        .unwrap();
        let issuer = Issuer::new(ca, ca_key);
        let key = KeyPair::generate().unwrap();
        let names = ["localhost", "b1.kafka.test"].map(str::to_owned).to_vec();
        let leaf = CertificateParams::new(names)
            .unwrap()
            .signed_by(&key, &issuer)
            .unwrap();
        std::fs::write(dir.path().join("leaf.crt"), leaf.pem()).unwrap();
        std::fs::write(dir.path().join("leaf.key"), key.serialize_pem()).unwrap();
        Self(dir)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn identity(&self) -> Identity {
        Identity {
            cert_file: self.path("leaf.crt"),
            key_file: self.path("leaf.key"),
        }
    }

    fn acceptor(&self, requires_certificate: bool) -> Acceptor {
        Acceptor::new(Some(&ServerTls {
            identity: self.identity(),
            client_ca_file: requires_certificate.then(|| self.path("ca.pem")),
        }))
        .unwrap()
    }

    fn connector(&self, identity: Option<Identity>, server_name: Option<&str>) -> Connector {
        Connector::new(&cluster(Some(ClientTls {
            ca_file: Some(self.path("ca.pem")),
            identity,
            server_name: server_name.map(str::to_owned),
            ..ClientTls::default()
        })))
        .unwrap()
    }
}

pub(crate) fn cluster(tls: Option<ClientTls>) -> Cluster {
    Cluster {
        broker_addresses: Vec::new(),
        bootstrap_servers: Vec::new(),
        tls,
        admin_sasl: None,
        refresh_interval: Duration::from_secs(30),
    }
}

/// Opens a connection and returns both ends.
async fn pair(
    acceptor: &Acceptor,
    connector: &Connector,
) -> (std::io::Result<Stream>, Result<Stream, AcceptError>) {
    let listener = crate::listen((Ipv4Addr::LOCALHOST, 0).into(), None).unwrap();
    let to = HostPort {
        host: "localhost".to_owned(),
        port: listener.local_addr().unwrap().port(),
    };
    let accept = async {
        let (tcp, _) = listener.accept().await.unwrap();
        acceptor.accept(tcp).await
    };
    tokio::join!(connector.connect(&to), accept)
}

async fn exchange_both_ways(mut client: Stream, mut server: Stream) {
    for stream in [&client, &server] {
        assert!(crate::tcp::kernel(stream.tcp()).unwrap().nodelay().unwrap());
    }
    let sent = vec![7; 300_000];
    let mut received = Vec::new();
    let send = async {
        client.write_all(&sent).await.unwrap();
        client.shutdown().await.unwrap();
    };
    let receive = server.read_to_end(&mut received);
    let (_, got) = tokio::join!(send, receive);
    assert_eq!(got.unwrap(), sent.len());
    // The other direction stays open after a half-close.
    server.write_all(b"answer").await.unwrap();
    server.flush().await.unwrap();
    drop(server);
    let mut response = Vec::new();
    client.read_to_end(&mut response).await.unwrap();
    assert_eq!(response, b"answer");
}

#[tokio::test]
async fn plain_and_tls_streams_behave_alike_even_without_close_notify() {
    let plain = (
        Acceptor::new(None).unwrap(),
        Connector::new(&cluster(None)).unwrap(),
    );
    let certs = Certs::make();
    let tls = (certs.acceptor(false), certs.connector(None, None));
    for (acceptor, connector) in [plain, tls] {
        let (client, server) = pair(&acceptor, &connector).await;
        exchange_both_ways(client.unwrap(), server.unwrap()).await;
    }
}

#[tokio::test]
async fn the_server_sees_the_sni_name_of_the_client_hello() {
    let certs = Certs::make();
    let connector = certs.connector(None, Some("b1.kafka.test"));
    let (client, server) = pair(&certs.acceptor(false), &connector).await;
    assert_eq!(server.unwrap().server_name(), Some("b1.kafka.test"));
    assert_eq!(client.unwrap().server_name(), None);
}

#[tokio::test]
async fn a_client_without_the_required_certificate_is_refused() {
    let certs = Certs::make();
    let acceptor = certs.acceptor(true);
    let (_client, server) = pair(&acceptor, &certs.connector(None, None)).await;
    assert!(server.is_err());
    let connector = certs.connector(Some(certs.identity()), None);
    let (client, server) = pair(&acceptor, &connector).await;
    exchange_both_ways(client.unwrap(), server.unwrap()).await;
}

/// Connects twice with a client that offers the first connection's session, and returns the kind of
/// the second handshake.
async fn second_handshake(
    certs: &Certs,
    acceptor: &Acceptor,
    version: &'static SupportedProtocolVersion,
) -> HandshakeKind {
    let identity = certs.identity();
    let config = rustls::ClientConfig::builder_with_provider(crate::tls::provider())
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(crate::tls::roots("ca", &certs.path("ca.pem")).unwrap())
        .with_client_auth_cert(
            read_certificates(&identity.cert_file).unwrap(),
            read_private_key(&identity.key_file).unwrap(),
        )
        .unwrap();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let listener = crate::listen((Ipv4Addr::LOCALHOST, 0).into(), None).unwrap();
    let serve = async || {
        let (tcp, _) = listener.accept().await.unwrap();
        let mut stream = acceptor.accept(tcp).await.unwrap();
        stream.write_all(b"!").await.unwrap();
        stream.flush().await.unwrap();
        stream
    };
    let connect = async || {
        let tcp = tokio::net::TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let mut stream = connector
            .connect("localhost".try_into().unwrap(), tcp)
            .await
            .unwrap();
        // In TLS 1.3, the tickets arrive after the handshake.
        stream.read_u8().await.unwrap();
        stream.get_ref().1.handshake_kind().unwrap()
    };
    assert_eq!(tokio::join!(connect(), serve()).0, HandshakeKind::Full);
    tokio::join!(connect(), serve()).0
}

#[tokio::test]
async fn a_session_is_resumed_only_if_the_listener_requires_no_certificate() {
    let certs = Certs::make();
    for version in [&TLS12, &TLS13] {
        for (requires_certificate, expected) in
            [(false, HandshakeKind::Resumed), (true, HandshakeKind::Full)]
        {
            let kind =
                second_handshake(&certs, &certs.acceptor(requires_certificate), version).await;
            assert_eq!(
                kind, expected,
                "{version:?}, requires a certificate: {requires_certificate}"
            );
        }
    }
}

#[tokio::test]
async fn a_certificate_for_another_name_is_refused_with_the_address_and_the_reason() {
    let certs = Certs::make();
    let connector = certs.connector(None, Some("b2.kafka.test"));
    let (client, _server) = pair(&certs.acceptor(false), &connector).await;
    let error = client.unwrap_err().to_string();
    assert!(
        error.starts_with("TLS localhost:") && error.contains("b2.kafka.test"),
        "{error}"
    );
}

#[tokio::test]
async fn a_refused_connection_names_the_address() {
    // The socket is bound but not listening, so no other process can take the port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let to = HostPort {
        host: "127.0.0.1".to_owned(),
        port: socket.local_addr().unwrap().port(),
    };
    let connector = Connector::new(&cluster(None)).unwrap();
    let error = connector.connect(&to).await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused);
    assert!(error.to_string().starts_with(&format!("connect {to}: ")));
}

#[test]
fn mistakes_in_pem_files_name_the_key_and_the_file() {
    let certs = Certs::make();
    let client = |ca: &str, cert: &str, key: &str| {
        let tls = ClientTls {
            ca_file: Some(certs.path(ca)),
            identity: Some(Identity {
                cert_file: certs.path(cert),
                key_file: certs.path(key),
            }),
            ..ClientTls::default()
        };
        match Connector::new(&cluster(Some(tls))) {
            Ok(_) => String::new(),
            Err(error) => error.to_string(),
        }
    };
    assert_eq!(client("ca.pem", "leaf.crt", "leaf.key"), "");
    for (ca, cert, key, expected) in [
        (
            "missing.pem",
            "leaf.crt",
            "leaf.key",
            ["cluster.tls.ca_file", "missing.pem"],
        ),
        (
            "leaf.key",
            "leaf.crt",
            "leaf.key",
            ["cluster.tls.ca_file", "holds no certificate"],
        ),
        (
            "ca.pem",
            "leaf.key",
            "leaf.key",
            ["cluster.tls.cert_file", "holds no certificate"],
        ),
        (
            "ca.pem",
            "leaf.crt",
            "leaf.crt",
            ["cluster.tls.key_file", "leaf.crt"],
        ),
    ] {
        let error = client(ca, cert, key);
        assert!(expected.iter().all(|word| error.contains(word)), "{error}");
    }
    let named = ClientTls {
        ca_file: Some(certs.path("ca.pem")),
        identity: None,
        server_name: Some("not a name".to_owned()),
        ..ClientTls::default()
    };
    let error = Connector::new(&cluster(Some(named))).unwrap_err();
    assert_matches!(error, TlsConfigError::ServerName { .. });
}

#[tokio::test]
async fn the_name_that_is_sent_and_the_name_that_is_verified_are_independent() {
    const VALID: &str = "b1.kafka.test";
    const OTHER: &str = "other.test";
    let certs = Certs::make();
    let acceptor = certs.acceptor(false);
    // Each case has the settings `[server_name, sni_name, verify_name]`, followed by the name that
    // the server should see. An expected name of `None` means that the handshake fails.
    for (names, expected) in [
        ([None, Some(OTHER), None], Some(OTHER)),
        ([None, None, Some(VALID)], Some("localhost")),
        ([Some(OTHER), None, Some(VALID)], Some(OTHER)),
        ([Some(VALID), Some(OTHER), None], Some(OTHER)),
        ([None, Some(VALID), Some(OTHER)], None),
        ([None, None, Some(OTHER)], None),
        ([Some(OTHER), Some(VALID), None], None),
    ] {
        let [server_name, sni_name, verify_name] = names.map(|name| name.map(str::to_owned));
        let tls = ClientTls {
            ca_file: Some(certs.path("ca.pem")),
            identity: None,
            server_name,
            sni_name,
            verify_name,
        };
        let connector = Connector::new(&cluster(Some(tls))).unwrap();
        let (client, server) = pair(&acceptor, &connector).await;
        if expected.is_some() {
            assert!(client.is_ok(), "{names:?}");
            assert_eq!(server.unwrap().server_name(), expected, "{names:?}");
        } else {
            let error = client.unwrap_err().to_string();
            assert!(error.contains("cluster.tls.verify_name"), "{error}");
        }
    }
}

#[tokio::test]
async fn a_separate_name_to_verify_still_requires_a_trusted_ca() {
    let tls = Certs::make();
    let connector = Connector::new(&cluster(Some(ClientTls {
        ca_file: Some(tls.path("ca.pem")),
        verify_name: Some("b1.kafka.test".to_owned()),
        ..ClientTls::default()
    })));
    let (client, _) = pair(&Certs::make().acceptor(false), &connector.unwrap()).await;
    let error = client.unwrap_err().to_string();
    assert!(error.contains("is not signed by a CA"), "{error}");
}
