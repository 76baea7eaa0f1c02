//! Tests that a real client is no more disrupted through sizegate than on a direct connection. The
//! disruptions are other clients' slow uploads, a throttled tenant and a restart.

use std::io::Write as _;
use std::net::Shutdown;
use std::sync::Barrier;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use sizegate_test_support::client::{frame, produce_request};
use sizegate_test_support::process::new_dir;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Program, Sizegate, Topic, batch_of_bytes,
    eventually, unique,
};

const NEIGHBOURS: usize = 10;

/// Runs a scenario three times: directly against the broker, through a sidecar without rules, and
/// through a sidecar that must buffer every request. The scenario returns the time that the
/// well-behaved client took. Its last argument is a callback that checks the proxy's metrics. The
/// scenario must call it while the other clients are still active.
fn compare(name: &str, scenario: impl Fn(&Kafka, &str, &dyn Fn()) -> u64) {
    let kafka = Kafka::shared(LATEST_KAFKA);
    println!(
        "{name}, direct: {} ms",
        scenario(kafka, &kafka.node(1), &|| ())
    );
    for rules in ["", "limits: {record_bytes: 240000}"] {
        let proxy = Sizegate::start(kafka, &format!("memory: {{limit: 128MiB}}\n{rules}"));
        let millis = scenario(kafka, &proxy.node(1), &|| {
            let metrics = proxy.metrics();
            assert_eq!(metrics.sum("memory_waits_total", &[]), 0.0);
            for reason in ["stalled", "broker_stalled", "backlogged"] {
                let closed = metrics.sum("connections_closed_total", &[("reason", reason)]);
                assert_eq!(closed, 0.0, "{reason}");
            }
        });
        println!("{name}, sizegate with {rules:?}: {millis} ms");
    }
}

/// Sends 800 kB with kafka-python, and returns the milliseconds that this took.
fn send_as_bystander(address: &str, topic: &Topic) -> u64 {
    let program = Program::python("neighbours.py").arg("mode", "once");
    let output = program
        .arg("bootstrap", address)
        .arg("topic", &topic.name)
        .run();
    output.only("acknowledged", 4)["millis"].as_u64().unwrap()
}

/// Returns a request of 1 MB.
fn request(topic: &Topic, partitions: i32, client_id: &str) -> Vec<u8> {
    let records = batch_of_bytes(1_000_000 / partitions as usize).build();
    let parts = (0..partitions).map(|index| Part::at(topic, index, records.clone()));
    let request = produce_request(None, -1, &parts.collect::<Vec<_>>());
    frame(&request, 9, 1, Some(client_id))
}

/// Sets a client id's `producer_byte_rate`.
fn set_quota(kafka: &Kafka, client_id: &str, bytes_per_second: f64) {
    sizegate_test_support::admin::set_quota(
        &kafka.node(1),
        client_id,
        "producer_byte_rate",
        bytes_per_second,
    );
}

#[test]
fn slow_uploads_do_not_delay_a_local_producer() {
    compare("slow uploads", |kafka, address, check| {
        let slow = kafka.topic("slow", 60, &[]);
        let own = kafka.topic("own", 4, &[]);
        let request = request(&slow, 60, "slow");
        let mut uploads: Vec<_> = (0..NEIGHBOURS).map(|_| Connection::open(address)).collect();
        let (start, rest) = request.split_at(100_000);
        uploads
            .iter_mut()
            .for_each(|upload| upload.send_bytes(start));
        let millis = scope(|scope| {
            let bystander = scope.spawn(|| send_as_bystander(address, &own));
            // Each upload would take 12 seconds, but speeds up once the bystander is done.
            for piece in rest.chunks(7_500) {
                uploads
                    .iter_mut()
                    .for_each(|upload| upload.send_bytes(piece));
                if !bystander.is_finished() {
                    sleep(Duration::from_millis(100));
                }
            }
            bystander.join().unwrap()
        });
        for upload in &mut uploads {
            let results = upload.receive_produce(9).unwrap().1;
            assert!(results.iter().all(|result| result.code == 0), "{results:?}");
        }
        check();
        millis
    });
}

#[test]
fn a_throttled_tenant_delays_nobody_else_and_is_not_disconnected() {
    compare("throttled tenant", |kafka, address, check| {
        let topic = kafka.topic("tenant", 5, &[]);
        let own = kafka.topic("own", 4, &[]);
        let client_id = unique("tenant");
        set_quota(kafka, &client_id, 100_000.0);
        let request = request(&topic, 5, &client_id);
        eventually(HANG_TIMEOUT, "the quota is in force", || {
            let mut connection = Connection::open(kafka.node(1));
            connection.send_bytes(&request);
            let (_, response) = connection.receive::<kafka_protocol::messages::ProduceResponse>(9);
            (response.throttle_time_ms > 0).then_some(())
        });
        let mut tenants: Vec<_> = (0..NEIGHBOURS).map(|_| Connection::open(address)).collect();
        let started = Barrier::new(NEIGHBOURS + 1);
        scope(|scope| {
            for tenant in &tenants {
                let mut stream = tenant.stream().try_clone().unwrap();
                stream.set_write_timeout(Some(HANG_TIMEOUT)).unwrap();
                let request = &request;
                let started = &started;
                scope.spawn(move || {
                    let sent = stream.write_all(request);
                    started.wait();
                    sent.and_then(|()| stream.write_all(&request.repeat(2)))
                });
            }
            started.wait();
            for tenant in &mut tenants {
                assert_eq!(tenant.receive_produce(9).unwrap().1[0].code, 0);
            }
            let millis = send_as_bystander(address, &own);
            check();
            for tenant in &tenants {
                tenant.stream().shutdown(Shutdown::Both).unwrap();
            }
            millis
        })
    });
}

#[test]
fn a_restart_duplicates_no_record_of_a_pipelining_producer() {
    const RECORDS: u64 = 2_500;
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("restart", 1, &[]);
    let client_id = unique("pipelining");
    set_quota(kafka, &client_id, 1_000_000.0);
    let file = new_dir("restart").join("sizegate.yaml");
    std::fs::write(&file, "memory: {limit: none}\n").unwrap();
    let mut proxy = Sizegate::builder(&kafka.bootstrap())
        .file(file.to_str().unwrap())
        .start();
    let producer = Program::python("neighbours.py")
        .arg("mode", "pipeline")
        .arg("bootstrap", proxy.bootstrap())
        .arg("topic", &topic.name)
        .arg("client_id", &client_id)
        .arg("records", RECORDS)
        .spawn();
    // The broker allows a burst of about ten seconds before it throttles.
    producer.line("the producer is throttled", |line| line["progress"] == 700);
    let started = Instant::now();
    proxy.stop_with_signal("TERM");
    let stored = kafka.latest_offset(&topic.name, 0) as u64;
    println!(
        "the drain took {:?}, and ended at record {stored}",
        started.elapsed()
    );
    assert!(stored < RECORDS && !proxy.log().contains("the drain timeout expired"));
    set_quota(kafka, &client_id, 1e9);
    proxy.restart();
    producer.finish().only("acknowledged", RECORDS);
    assert_eq!(kafka.latest_offset(&topic.name, 0) as u64, RECORDS);
}
