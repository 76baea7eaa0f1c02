//! Tests TLS key updates by relaying real clients to a real broker, with TLS on both sides. The
//! per-key limits of Java and sizegate are reduced by the same factor.

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::{fs, io};

use sizegate_config::HostPort;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::{Kafka, KafkaOptions, LATEST_KAFKA, Program};
use tokio::io::copy_bidirectional_with_sizes;
use tokio::runtime::Builder;

use super::super::RECORDS_PER_KEY;
use super::{JAVA_BYTES_PER_KEY, REDUCED_RECORDS_PER_KEY, client_tls, server_tls};
use crate::tests::cluster;
use crate::{Acceptor, Connector, TcpListener};

/// The factor by which both per-key limits are reduced. Java's limit becomes 4 MiB.
const SCALE: u64 = 1 << 15;
/// The number of records that each producer sends. Their total size is nearly three times Java's
/// reduced limit.
const RECORDS: usize = 12;
const VALUE_BYTES: usize = 990_000;

/// The errors of the relayed connections.
type Errors = Arc<Mutex<Vec<String>>>;

async fn relay(
    listener: TcpListener,
    acceptor: Acceptor,
    connector: Connector,
    broker: HostPort,
    errors: Errors,
) {
    loop {
        let (tcp, _) = listener.accept().await.unwrap();
        let acceptor = acceptor.clone();
        let connector = connector.clone();
        let broker = broker.clone();
        let errors = Arc::clone(&errors);
        tokio::spawn(async move {
            // A client may abandon a connection that it no longer needs.
            let Ok(mut client) = acceptor.accept(tcp).await else {
                return;
            };
            let mut broker = connector.connect(&broker).await.unwrap();
            let result =
                copy_bidirectional_with_sizes(&mut client, &mut broker, 1 << 18, 1 << 18).await;
            // Record only TLS errors, which rustls reports as `InvalidData`. A reset is expected
            // when a client exits.
            if let Err(error) = result
                && error.kind() == io::ErrorKind::InvalidData
            {
                errors.lock().unwrap().push(error.to_string());
            }
        });
    }
}

#[test]
fn java_librdkafka_and_franz_go_keep_their_connections_beyond_javas_limit() {
    let security = new_dir("java").join("java.security");
    let limit = format!("KeyUpdate {}", JAVA_BYTES_PER_KEY / SCALE);
    let limits =
        format!("jdk.tls.keyLimits=AES/GCM/NoPadding {limit}, ChaCha20-Poly1305 {limit}\n");
    fs::write(&security, limits).unwrap();
    let jvm_option = format!("-Djava.security.properties={}", security.display());

    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let listener = runtime.block_on(async { crate::listen((Ipv4Addr::LOCALHOST, 0).into(), None) });
    let listener = listener.unwrap();
    let bootstrap = listener.local_addr().unwrap().to_string();
    let options = KafkaOptions {
        tls: true,
        advertised_tls: Some(bootstrap.clone()),
        jvm_options: vec![jvm_option.clone()],
        is_optimized: true,
        ..KafkaOptions::default().apart([1])
    };
    let kafka = Kafka::start(LATEST_KAFKA, options);
    let topic = kafka.topic("keys", 1, &[]);
    let ca = kafka.certs().ca();

    REDUCED_RECORDS_PER_KEY.set(Some(RECORDS_PER_KEY / SCALE));
    let acceptor = Acceptor::new(Some(&server_tls(kafka.certs()))).unwrap();
    let connector = Connector::new(&cluster(Some(client_tls(kafka.certs())))).unwrap();
    let address: std::net::SocketAddr = kafka.tls_bootstrap().parse().unwrap();
    let broker = HostPort {
        host: address.ip().to_string(),
        port: address.port(),
    };
    let errors = Errors::default();
    let relaying = relay(listener, acceptor, connector, broker, Arc::clone(&errors));
    let (_running, stopped) = tokio::sync::oneshot::channel::<()>();
    runtime.spawn(relaying);
    std::thread::spawn(move || runtime.block_on(stopped));

    let connected = |program: Program| {
        let program = program.arg("bootstrap", &bootstrap);
        program.arg("topic", &topic.name)
    };
    let java = |class| {
        connected(Program::java(class, LATEST_KAFKA))
            .env("JAVA_TOOL_OPTIONS", &jvm_option)
            .arg("p.security.protocol", "SSL")
            .arg("p.ssl.truststore.type", "PEM")
            .arg("p.ssl.truststore.location", ca.display())
    };
    let librdkafka = |file| {
        connected(Program::python(file))
            .arg("client", "confluent")
            .arg("c.security.protocol", "SSL")
            .arg("c.ssl.ca.location", ca.display())
    };
    let franz = connected(Program::go("originals")).arg("ca", ca.display());
    let no_errors: [String; 0] = [];

    // librdkafka is not idempotent, so a broken connection would duplicate its records.
    let values = vec![VALUE_BYTES.to_string(); RECORDS].join(",");
    for producer in [librdkafka("produce.py"), java("SendSizes")] {
        let output = producer.arg("values", &values).run();
        assert_eq!(*errors.lock().unwrap(), no_errors, "producing");
        assert_eq!(output.lines_where("ok", true).len(), RECORDS, "{output:?}");
    }
    assert_eq!(kafka.latest_offset(&topic.name, 0), 2 * RECORDS as i64);

    // Java keeps requesting a key update after every TLS record until the update arrives. Large
    // responses have the most records in flight, so they cause the most requests.
    let java_consumer = java("Originals").arg("p.max.partition.fetch.bytes", 32 << 20);
    for consumer in [java_consumer, librdkafka("originals.py"), franz] {
        let output = consumer.arg("records", 2 * RECORDS).run();
        assert_eq!(*errors.lock().unwrap(), no_errors, "consuming");
        assert_eq!(output.lines_where("bytes", VALUE_BYTES).len(), 2 * RECORDS);
    }
}
