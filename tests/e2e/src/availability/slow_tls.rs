//! Tests that a TLS client that uploads slowly is not mistaken for a silent one.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use sizegate_test_support::certs::Certs;
use sizegate_test_support::client::{frame, produce_request};
use sizegate_test_support::scripted::Broker;
use sizegate_test_support::{HANG_TIMEOUT, Part, Record, Sizegate, batch, eventually};

fn connect(address: &str, certs: &Certs) -> StreamOwned<ClientConnection, TcpStream> {
    let mut roots = RootCertStore::empty();
    let authority = CertificateDer::from_pem_file(certs.ca()).unwrap();
    roots.add(authority).unwrap();
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let tls = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
    let socket = TcpStream::connect(address).unwrap();
    socket.set_nodelay(true).unwrap();
    socket.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
    StreamOwned::new(tls, socket)
}

#[test]
fn the_bytes_of_an_incomplete_tls_record_count_as_progress() {
    let broker = Broker::healthy(&[("orders", 1, 100_000_000)]);
    let dir = tempfile::tempdir().unwrap();
    let certs = Certs::generate(&dir.path().join("certs"));
    let cert = certs.cert("server");
    let key = certs.key("server");
    let tls = format!(
        "tls: {{cert_file: {}, key_file: {}}}",
        cert.display(),
        key.display()
    );
    let sizegate = Sizegate::builder(&broker.bootstrap())
        .listener(&tls)
        .yaml("memory: {limit: 64MiB}\nlimits: {record_bytes: 64KiB}")
        .start();
    let records = batch(vec![Record::filled(50_000); 160]).build();
    let parts = [Part::new(&broker.topic("orders"), records)];
    let request = frame(&produce_request(None, -1, &parts), 9, 1, None);
    let metric = |name| sizegate.metrics().sum(name, &[]);
    let [mut slow, mut waiting] = [(); 2].map(|()| connect(&sizegate.node(1), &certs));
    slow.write_all(&request[..100_000]).unwrap();
    eventually(HANG_TIMEOUT, "memory is reserved for the request", || {
        (metric("held_bytes") >= 8e6).then_some(())
    });
    slow.conn
        .writer()
        .write_all(&request[100_000..132_000])
        .unwrap();
    let mut encrypted = Vec::new();
    while slow.conn.write_tls(&mut encrypted).unwrap() > 0 {}
    waiting.write_all(&request[..100_000]).unwrap();
    // Send at 10 kB/s. Each of the two TLS records then takes twice as long to arrive as the
    // timeout for a silent client.
    for piece in encrypted.chunks(500) {
        slow.sock.write_all(piece).unwrap();
        std::thread::sleep(Duration::from_millis(50));
    }
    assert_eq!(metric("memory_waits_total"), 1.0);
    slow.write_all(&request[132_000..]).unwrap();
    slow.read_exact(&mut [0; 8]).unwrap();
}
