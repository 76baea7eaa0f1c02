//! Tests TLS on both sides of the proxy: mutual TLS with real clients, SNI routing, certificate
//! reloads and handshake errors.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    ApiKey, BrokerId, FetchRequest, ProduceResponse, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::Decodable as _;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use sizegate_test_support::certs::Certs;
use sizegate_test_support::client::{frame, produce_request, text};
use sizegate_test_support::process::new_dir;
use sizegate_test_support::programs::Output;
use sizegate_test_support::scripted::Broker;
use sizegate_test_support::sizegate::Builder;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Program, Sizegate, Topic,
    admin, batch_of_bytes, eventually, http,
};

/// Returns two brokers whose TLS listeners require a client certificate.
fn guarded() -> &'static Kafka {
    static SECURED: OnceLock<Kafka> = OnceLock::new();
    SECURED.get_or_init(|| {
        let options = KafkaOptions {
            tls: true,
            ..KafkaOptions::nodes(2)
        }
        .property("listener.name.tls.ssl.client.auth", "required");
        Kafka::start(LATEST_KAFKA, options)
    })
}

fn certs() -> &'static Certs {
    guarded().certs()
}

/// Returns a builder for a proxy that connects to the brokers over TLS with a client certificate.
fn behind_tls() -> Builder {
    Sizegate::builder(&guarded().tls_bootstrap()).cluster(&format!(
        "tls: {{ca_file: {}, cert_file: {}, key_file: {}}}",
        certs().ca().display(),
        certs().cert("client").display(),
        certs().key("client").display(),
    ))
}

fn listener_tls(leaf: &str, more: &str) -> String {
    format!(
        "tls: {{cert_file: {}, key_file: {}{more}}}",
        certs().cert(leaf).display(),
        certs().key(leaf).display(),
    )
}

fn asks_for_certificates() -> String {
    format!(", client_ca_file: {}", certs().ca().display())
}

/// Returns a shared proxy that uses mutual TLS with both clients and brokers.
fn both_sides() -> &'static Sizegate {
    static BOTH: OnceLock<Sizegate> = OnceLock::new();
    BOTH.get_or_init(|| {
        behind_tls()
            .listener(&listener_tls("server", &asks_for_certificates()))
            .start()
    })
}

fn topic() -> &'static Topic {
    static TOPIC: OnceLock<Topic> = OnceLock::new();
    TOPIC.get_or_init(|| guarded().topic("tls", 1, &[("max.message.bytes", "5000")]))
}

fn java(bootstrap: &str, certificate: Option<&str>) -> Program {
    let program = Program::java("SendSizes", LATEST_KAFKA)
        .arg("bootstrap", bootstrap)
        .arg("topic", &topic().name)
        .arg("values", "100,6000,100")
        .arg("p.security.protocol", "SSL")
        .arg("p.ssl.truststore.type", "PEM")
        .arg("p.ssl.truststore.location", certs().ca().display());
    match certificate {
        None => program,
        Some(leaf) => program
            .arg("p.ssl.keystore.type", "PEM")
            .arg("p.ssl.keystore.location", certs().store(leaf).display()),
    }
}

fn python(client: &str, bootstrap: &str) -> Program {
    Program::python("produce.py")
        .arg("client", client)
        .arg("bootstrap", bootstrap)
        .arg("topic", &topic().name)
        .arg("values", "100,6000,100")
}

fn kafka_python(bootstrap: &str) -> Program {
    python("kafka-python", bootstrap)
        .arg("c.security_protocol", "SSL")
        .arg("c.ssl_cafile", certs().ca().display())
        .arg("c.ssl_certfile", certs().cert("client").display())
        .arg("c.ssl_keyfile", certs().key("client").display())
}

fn librdkafka(bootstrap: &str) -> Program {
    python("confluent", bootstrap)
        .arg("c.security.protocol", "SSL")
        .arg("c.ssl.ca.location", certs().ca().display())
        .arg(
            "c.ssl.certificate.location",
            certs().cert("client").display(),
        )
        .arg("c.ssl.key.location", certs().key("client").display())
}

/// Compiles an `LD_PRELOAD` library that resolves `*.kafka.test` to 127.0.0.1, and returns its
/// path.
fn resolver(dir: &Path) -> String {
    let library = dir.join("hosts.so");
    let source = sizegate_test_support::programs::repo().join("tests/clients/c/hosts.c");
    let made = Command::new("cc")
        .args(["-shared", "-fPIC", "-O1", "-o"])
        .args([&library, &source])
        .arg("-ldl")
        .output()
        .expect("cc is installed, because Rust needs it for linking");
    assert!(made.status.success(), "{made:?}");
    library.display().to_string()
}

/// Asserts that only the second of three records failed, which is the one that exceeds the topic's
/// limit.
fn assert_served(output: &Output) {
    let fates: Vec<_> = output.lines[..3].iter().map(|line| &line["ok"]).collect();
    assert_eq!(fates, [true, false, true], "{output:?}");
}

/// Waits until the control plane is connected to the topic's leader. The TLS handshake with a newly
/// started broker takes longer than sizegate waits for a learned limit. Until it completes, an
/// oversized batch is refused by the broker, not by sizegate.
fn wait_until_limits_are_confirmed(sizegate: &Sizegate) {
    let topic = topic();
    let known = admin::metadata(&mut Connection::open(guarded().node(1)), &[&topic.name]);
    let leader = sizegate.node(known.topics[0].partitions[0].leader_id.0);
    let part = Part::new(topic, batch_of_bytes(6_000).build());
    let request = frame(&produce_request(None, -1, &[part]), 9, 1, None);
    eventually(HANG_TIMEOUT, "sizegate refuses the batch", || {
        let mut tls = Tls::open(&leader, "localhost", Some("client"));
        let response = ask(&mut tls.stream, &request, || ());
        let said = String::from_utf8_lossy(&response);
        said.contains("sizegate refused ").then_some(())
    });
}

#[test]
fn java_is_served_over_mutual_tls_1_2_and_1_3_on_both_sides() {
    let sizegate = both_sides();
    wait_until_limits_are_confirmed(sizegate);
    for version in ["TLSv1.2", "TLSv1.3"] {
        let output = java(&sizegate.bootstrap(), Some("client"))
            .arg("p.ssl.protocol", version)
            .arg("p.ssl.enabled.protocols", version)
            .run();
        assert_served(&output);
        let text = output.only("ok", false)["text"].as_str().unwrap();
        assert!(text.starts_with("sizegate refused "), "{text}");
    }
}

#[test]
fn librdkafka_is_served_over_mutual_tls_on_both_sides() {
    let output = librdkafka(&both_sides().bootstrap()).run();
    assert_served(&output);
}

#[test]
fn kafka_python_is_served_over_mutual_tls_on_both_sides() {
    assert_served(&kafka_python(&both_sides().bootstrap()).run());
}

/// Resolves the host names to 127.0.0.1 only in the client's process, and leaves the system
/// resolver unchanged.
#[test]
fn one_port_serves_all_brokers_by_sni() {
    let sizegate = behind_tls()
        .listener(&listener_tls("server", &asks_for_certificates()))
        .sni("kafka.test", "b{node_id}.kafka.test")
        .start();
    let port = sizegate.bootstrap().rsplit(':').next().unwrap().to_owned();
    let bootstrap = format!("kafka.test:{port}");
    // Each broker leads one partition, so a client that is routed to the wrong broker retries until
    // it fails.
    let topic = guarded().topic("named", 2, &[("max.message.bytes", "5000")]);
    for partition in 0..2 {
        let on = |program: Program| {
            program
                .arg("topic", &topic.name)
                .arg("partition", partition)
        };
        let program = on(java(&bootstrap, Some("client")));
        let hosts = program.dir().join("hosts");
        fs::write(&hosts, "127.0.0.1 kafka.test b1.kafka.test b2.kafka.test\n").unwrap();
        let option = format!("-Djdk.net.hosts.file={}", hosts.display());
        assert_served(&program.env("JDK_JAVA_OPTIONS", &option).run());
        let program = on(kafka_python(&bootstrap));
        let names = "kafka.test,b1.kafka.test,b2.kafka.test";
        assert_served(&program.arg("hosts", names).run());
        let program = on(librdkafka(&bootstrap));
        let library = resolver(program.dir());
        assert_served(&program.env("LD_PRELOAD", &library).run());
        let stored = guarded().latest_offset(&topic.name, partition);
        assert_eq!(stored, 6, "each client stores two records");
    }

    let address = sizegate.bootstrap();
    Tls::open(&address, "b1.kafka.test", Some("client")).api_versions();
    // The log distinguishes two cases: a name with an unknown broker id, and a name that matches no
    // pattern.
    Tls::open(&address, "b7.kafka.test", Some("client")).fails();
    sizegate.log_line(&["broker 7 is unreachable", "the cluster has no broker 7"]);
    Tls::open(&address, "b01.kafka.test", Some("client")).fails();
    sizegate.log_line(&["b01.kafka.test", "does not match any name in listener.sni"]);
}

#[test]
fn changed_certificates_are_reloaded_and_open_connections_survive() {
    let dir = new_dir("certificates");
    let put = |name: &str, from: &Path| {
        // Write a temporary file and rename it over the old one, as certificate renewal tools do.
        fs::copy(from, dir.join("new")).unwrap();
        fs::rename(dir.join("new"), dir.join(name)).unwrap();
    };
    put("tls.crt", &certs().cert("server"));
    put("tls.key", &certs().key("server"));
    let sizegate = behind_tls()
        .listener(&format!(
            "tls: {{cert_file: {0}/tls.crt, key_file: {0}/tls.key}}",
            dir.display()
        ))
        .start();
    let address = sizegate.bootstrap();
    let mut before = Tls::open(&address, "localhost", None);
    before.api_versions();

    // A certificate that does not match its key means an incomplete update or a mistake, so the old
    // certificate stays in use.
    put("tls.crt", &certs().cert("expired"));
    sizegate.log_line(&["the changed certificates are invalid", "listener.tls"]);
    assert_eq!(
        sizegate.metrics().sum("config_last_reload_success", &[]),
        0.0
    );
    let mut meanwhile = Tls::open(&address, "localhost", None);
    meanwhile.api_versions();
    assert_eq!(meanwhile.certificate(), before.certificate());

    let renewed = Certs::generate(&dir.join("renewed"));
    put("tls.crt", &renewed.cert("server"));
    put("tls.key", &renewed.key("server"));
    sizegate.log_line(&["certificates reloaded"]);
    assert_eq!(
        sizegate.metrics().sum("config_last_reload_success", &[]),
        1.0
    );
    let mut after = Tls::open_trusting(&renewed.ca(), &address, "localhost", None);
    after.api_versions();
    assert_ne!(after.certificate(), before.certificate());
    before.api_versions();
    fs::remove_dir_all(dir).unwrap();
}

#[test]
fn a_plaintext_client_on_a_tls_port_is_logged_with_its_protocol() {
    let sizegate = both_sides();
    let mut kafka = Connection::open(sizegate.bootstrap());
    kafka.send_bytes(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff]);
    assert!(kafka.is_closed_within(HANG_TIMEOUT));
    sizegate.log_line(&[
        "does not use TLS",
        "protocol=kafka",
        "security.protocol=SSL",
    ]);
    let mut http = Connection::open(sizegate.bootstrap());
    http.send_bytes(b"GET / HTTP/1.1\r\n\r\n");
    assert!(http.is_closed_within(HANG_TIMEOUT));
    sizegate.log_line(&["does not use TLS", "protocol=http"]);
}

#[test]
fn missing_expired_and_untrusted_client_certificates_are_distinguished_in_the_log() {
    let sizegate = both_sides();
    let address = sizegate.bootstrap();
    Tls::open(&address, "localhost", None).fails();
    sizegate.log_line(&[
        "the client presented no certificate, but listener.tls.client_ca_file requires one",
    ]);
    Tls::open(&address, "localhost", Some("expired")).fails();
    sizegate.log_line(&["the client's certificate expired", "days ago"]);
    let dir = new_dir("stranger");
    let stranger = Certs::generate(&dir);
    Tls::open_as(
        &stranger,
        &certs().ca(),
        &address,
        "localhost",
        Some("client"),
    )
    .fails();
    sizegate.log_line(&[
        "the client's certificate is not signed by a CA in listener.tls.client_ca_file",
    ]);
    fs::remove_dir_all(dir).unwrap();
}

#[test]
fn a_client_that_does_not_accept_our_certificate_is_named_in_the_log() {
    let sizegate = behind_tls().listener(&listener_tls("expired", "")).start();
    let output = java(&sizegate.bootstrap(), None)
        .arg("p.max.block.ms", "60000")
        .run_unchecked();
    assert_ne!(output.code, 0, "{output:?}");
    sizegate.log_line(&["sizegate's certificate", "listener.tls.cert_file"]);
}

#[test]
fn a_tls_mismatch_with_the_broker_fails_readiness_with_an_explanation() {
    let why_not = |sizegate: &Sizegate, words: &[&str]| {
        let began = Instant::now();
        let mut said = String::new();
        while !words.iter().all(|word| said.contains(word)) {
            assert!(began.elapsed() < HANG_TIMEOUT, "no {words:?} in {said}");
            std::thread::sleep(Duration::from_millis(20));
            if let Ok((503, body)) = http::get(sizegate.admin(), "/readyz") {
                said = body;
            }
        }
    };
    let ca = certs().ca();
    let tls = |more: &str| format!("tls: {{ca_file: {}{more}}}", ca.display());
    let plaintext_port = Sizegate::builder(&guarded().bootstrap())
        .cluster(&tls(""))
        .start_unready();
    why_not(
        &plaintext_port,
        &["TLS 127.0.0.1", "is it the plaintext port?"],
    );
    let tls_port = Sizegate::builder(&guarded().tls_bootstrap()).start_unready();
    why_not(&tls_port, &["is cluster.tls missing?"]);
    let without_certificate = Sizegate::builder(&guarded().tls_bootstrap())
        .cluster(&tls(""))
        .start_unready();
    why_not(
        &without_certificate,
        &[
            "the broker requires a client certificate",
            "cluster.tls.cert_file",
        ],
    );
    let other_name = Sizegate::builder(&guarded().tls_bootstrap())
        .cluster(&tls(", server_name: elsewhere.test"))
        .start_unready();
    why_not(
        &other_name,
        &["the broker's certificate is for another name"],
    );
}

/// Sends a request in two pieces, calls `between` after the first, and returns the response.
fn ask(stream: &mut (impl Read + Write), request: &[u8], between: impl FnOnce()) -> Vec<u8> {
    let (first, last) = request.split_at(request.len() / 2);
    stream.write_all(first).unwrap();
    between();
    stream.write_all(last).unwrap();
    let mut prefix = [0; 4];
    stream.read_exact(&mut prefix).unwrap();
    let mut response = vec![0; u32::from_be_bytes(prefix) as usize];
    stream.read_exact(&mut response).unwrap();
    response
}

/// Produces a batch of 2 MiB to the topic's leader, and asserts that fetches return it unchanged.
fn assert_carries_large_batches(stream: &mut (impl Read + Write), topic: &Topic) {
    let records = batch_of_bytes(2 << 20).build();
    // Compare from the checksum onwards, because the broker changes only fields that precede it.
    let kept = records.slice(17..);
    let produce = produce_request(None, -1, &[Part::new(topic, records)]);
    let response = ask(stream, &frame(&produce, 9, 1, None), || ());
    let mut rest = bytes::Bytes::from(response);
    ResponseHeader::decode(&mut rest, 1).unwrap();
    let produced = ProduceResponse::decode(&mut rest, 9).unwrap();
    let partition = &produced.responses[0].partition_responses[0];
    assert_eq!(partition.error_code, 0, "{:?}", partition.error_message);
    let partition = FetchPartition::default().with_partition_max_bytes(8 << 20);
    let fetch = FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_wait_ms(1_000)
        .with_min_bytes(1)
        .with_max_bytes(8 << 20)
        .with_session_epoch(-1)
        .with_topics(vec![
            FetchTopic::default()
                .with_topic(TopicName(text(&topic.name)))
                .with_partitions(vec![partition]),
        ]);
    for _ in 0..3 {
        let response = ask(stream, &frame(&fetch, 12, 2, None), || ());
        let at = response.windows(64).position(|found| *found == kept[..64]);
        let at = at.expect("the response contains the batch");
        assert!(response[at..at + kept.len()] == kept[..]);
    }
}

#[test]
fn large_batches_pass_in_both_directions_with_tls_on_either_side_and_on_both() {
    let topic = guarded().topic("large", 1, &[("max.message.bytes", "4194304")]);
    let plain_to_brokers = Sizegate::builder(&guarded().bootstrap())
        .listener(&listener_tls("server", ""))
        .start();
    let plain_from_clients = behind_tls().start();
    let mut connection = Connection::open(guarded().node(1));
    let known = admin::metadata(&mut connection, &[&topic.name]);
    let leader = known.topics[0].partitions[0].leader_id.0;
    for sizegate in [&plain_to_brokers, both_sides()] {
        let mut tls = Tls::open(&sizegate.node(leader), "localhost", Some("client"));
        assert_carries_large_batches(&mut tls.stream, &topic);
    }
    let mut plain = TcpStream::connect(plain_from_clients.node(leader)).unwrap();
    plain.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
    assert_carries_large_batches(&mut plain, &topic);
}

#[test]
fn a_large_request_over_tls_is_streamed_to_the_broker_before_it_is_complete() {
    let broker = Broker::healthy(&[("orders", 1, 4 << 20)]);
    let sizegate = Sizegate::builder(&broker.bootstrap())
        .listener(&listener_tls("server", ""))
        .start();
    let topic = broker.topic("orders");
    let path = "/api/v1/topics?topic=orders";
    eventually(HANG_TIMEOUT, "the topic is known", || {
        let topics = sizegate.json(path);
        (!topics["topics"].as_array()?.is_empty()).then_some(())
    });
    let batch = batch_of_bytes(2 << 20).build();
    let request = produce_request(None, -1, &[Part::new(&topic, batch)]);
    let request = frame(&request, 9, 1, None);
    let mut tls = Tls::open(&sizegate.bootstrap(), "localhost", None);
    ask(&mut tls.stream, &request, || {
        eventually(HANG_TIMEOUT, "the broker receives the first half", || {
            (broker.partial_request_bytes() >= request.len() / 2 - 4).then_some(())
        });
    });
    assert!(broker.received_with_key(ApiKey::Produce)[0].body == request[4..]);
}

/// A minimal TLS client. Unlike real clients, it exposes the server's certificate, sends any SNI
/// name and stays connected.
struct Tls {
    stream: StreamOwned<ClientConnection, TcpStream>,
    address: SocketAddr,
}

impl Tls {
    fn open(address: &str, name: &str, certificate: Option<&str>) -> Self {
        Self::open_trusting(&certs().ca(), address, name, certificate)
    }

    fn open_trusting(ca: &Path, address: &str, name: &str, certificate: Option<&str>) -> Self {
        Self::open_as(certs(), ca, address, name, certificate)
    }

    fn open_as(
        own: &Certs,
        ca: &Path,
        address: &str,
        name: &str,
        certificate: Option<&str>,
    ) -> Self {
        let mut roots = RootCertStore::empty();
        roots
            .add(CertificateDer::from_pem_file(ca).unwrap())
            .unwrap();
        #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
        let builder =
            ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_root_certificates(roots);
        let config = match certificate {
            None => builder.with_no_client_auth(),
            Some(leaf) => builder
                .with_client_auth_cert(
                    vec![CertificateDer::from_pem_file(own.cert(leaf)).unwrap()],
                    PrivateKeyDer::from_pem_file(own.key(leaf)).unwrap(),
                )
                .unwrap(),
        };
        let name = ServerName::try_from(name.to_owned()).unwrap();
        let tls = ClientConnection::new(Arc::new(config), name).unwrap();
        let address: SocketAddr = address.parse().unwrap();
        let tcp = TcpStream::connect(address).unwrap();
        tcp.set_read_timeout(Some(HANG_TIMEOUT)).unwrap();
        Self {
            stream: StreamOwned::new(tls, tcp),
            address,
        }
    }

    /// Sends an ApiVersions v0 request, and checks the response.
    fn try_api_versions(&mut self) -> std::io::Result<()> {
        self.stream
            .write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff])?;
        let mut prefix = [0; 4];
        self.stream.read_exact(&mut prefix)?;
        let mut response = vec![0; u32::from_be_bytes(prefix) as usize];
        self.stream.read_exact(&mut response)?;
        assert_eq!(
            response[..6],
            [0, 0, 0, 1, 0, 0],
            "correlation id, error code"
        );
        Ok(())
    }

    fn api_versions(&mut self) {
        self.try_api_versions()
            .unwrap_or_else(|error| panic!("{}: {error}", self.address));
    }

    fn fails(mut self) {
        self.try_api_versions()
            .expect_err("the connection is closed");
    }

    fn certificate(&self) -> Vec<u8> {
        self.stream.conn.peer_certificates().unwrap()[0].to_vec()
    }
}
