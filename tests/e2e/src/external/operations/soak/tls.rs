//! A minimal TLS producer, and the check that a proxy uses TLS on both sides.

use std::collections::HashSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::{ApiVersionsRequest, ProduceResponse, ResponseHeader};
use kafka_protocol::protocol::Decodable as _;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use sizegate_test_support::certs::Certs;
use sizegate_test_support::client::{frame, produce_request, responses};
use sizegate_test_support::{Connection, HANG_TIMEOUT, Kafka, Part, Sizegate, unique};

/// Sends a batch on a new connection with a new client id, and returns the error code.
pub(super) fn produce(address: &str, certs: &Certs, part: Part) -> i16 {
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_file(certs.ca()).unwrap())
        .unwrap();
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let tls = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
    let mut stream = StreamOwned::new(tls, TcpStream::connect(address).unwrap());
    stream.sock.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
    let request = produce_request(None, -1, &[part]);
    stream
        .write_all(&frame(&request, 9, 1, Some(&unique("client"))))
        .unwrap();
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut body = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut body).unwrap();
    let mut body = Bytes::from(body);
    ResponseHeader::decode(&mut body, 1).unwrap();
    responses(&ProduceResponse::decode(&mut body, 9).unwrap(), 9)[0].code
}

/// Checks that the proxy rejects a plaintext client and connects to the brokers only over TLS.
/// Returns the violations.
pub(super) fn check(proxy: &mut Sizegate, kafka: &Kafka) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut plaintext = Connection::open(proxy.bootstrap());
    plaintext.send(&ApiVersionsRequest::default(), 0);
    if plaintext.read_frame().is_ok() {
        wrong.push("a plaintext client was served".to_owned());
    }
    let peers = peers(proxy.process().pid());
    let [tls, plain] = [kafka.tls_bootstrap(), kafka.bootstrap()].map(|listeners| {
        let is_listener = |peer: &&String| listeners.split(',').any(|address| address == *peer);
        peers.iter().filter(is_listener).count()
    });
    let text = format!("{tls} broker connections with TLS, {plain} without");
    println!("  {text}");
    if tls == 0 || plain > 0 {
        wrong.push(text);
    }
    wrong
}

/// Returns the remote address of each of a process's TCP sockets, which are all on the loopback
/// interface.
fn peers(pid: u32) -> Vec<String> {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
    let files: HashSet<String> = descriptors
        .filter_map(|entry| Some(fs::read_link(entry.path()).ok()?.display().to_string()))
        .collect();
    let table = fs::read_to_string("/proc/net/tcp").unwrap();
    let peer = |line: &str| {
        let row: Vec<&str> = line.split_whitespace().collect();
        let port = u16::from_str_radix(row[2].split_once(':')?.1, 16).unwrap();
        files
            .contains(&format!("socket:[{}]", row[9]))
            .then(|| format!("127.0.0.1:{port}"))
    };
    table.lines().filter_map(peer).collect()
}
