//! All kinds of load at once: the process stays within its memory limit, and a well-behaved client is served throughout.
//!
//! `SIZEGATE_STRESS_SECONDS` sets the duration, `SIZEGATE_STRESS_SEED` the seed and `SIZEGATE_STRESS_WORKERS` the workers.
//! These tests need the CPU for themselves, so `scripts/test.sh` runs them one at a time after all others.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use bytes::Bytes;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::client::{frame, produce_request};
use sizegate_test_support::scripted_s3::{Fault, S3};
use sizegate_test_support::{
    Connection, Kafka, Part, Random, Record, Sizegate, Topic, batch, number_from,
};

use super::batches::{self, MIB};
use super::{PATIENCE, fetch, offloading};

/// The default `request.timeout.ms` of Kafka's clients.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

const ACCEPTED: [i16; 1] = [0];
/// MESSAGE_TOO_LARGE (10), and INVALID_RECORD (87) for a client that keeps resending a refused batch.
const REFUSED: [i16; 2] = [10, 87];

/// A running load, which ends by closing its connections.
struct Load {
    address: String,
    is_over: AtomicBool,
    streams: Mutex<Vec<TcpStream>>,
    /// The size of the largest request that has been answered.
    max_answered_bytes: AtomicUsize,
}

impl Load {
    fn runs(&self) -> bool {
        !self.is_over.load(Relaxed)
    }

    fn connect(&self) -> Connection {
        let stream = TcpStream::connect(&self.address).unwrap();
        let mut streams = self.streams.lock().unwrap();
        if !self.runs() {
            stream.shutdown(Shutdown::Both).unwrap();
        }
        streams.push(stream.try_clone().unwrap());
        Connection::over(stream)
    }

    fn end(&self) {
        self.is_over.store(true, Relaxed);
        for stream in self.streams.lock().unwrap().drain(..) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Sends batches one at a time, each of which must get one of the error codes.
    fn produce(&self, topic: &Topic, batches: &[Bytes], codes: &[i16], mut random: Random) {
        let mut connection = self.connect();
        while self.runs() {
            let request = request(topic, &batches[random.place(batches.len())]);
            let _ = connection.stream().write_all(&request);
            match connection.receive_produce(9) {
                Ok((_, responses)) => {
                    assert!(codes.contains(&responses[0].code), "{responses:?}");
                    self.max_answered_bytes.fetch_max(request.len(), Relaxed);
                }
                // Valid traffic never fails. Expensive requests are served last and can time out, and a large one that has
                // waited for memory can be disconnected as stalled while TCP backs off.
                Err(_) if codes != ACCEPTED => {
                    let _ = connection.stream().shutdown(Shutdown::Both);
                    connection = self.connect();
                }
                Err(error) => assert!(!self.runs(), "{error:?}"),
            }
        }
    }

    /// Asks for a backlog again and again, and reads a piece of 64 KiB at each interval.
    fn consume(&self, topic: &Topic, offset: i64, interval: Duration) {
        while self.runs() {
            let connection = self.connect();
            let request = frame(&fetch(topic, 8, offset), 12, 1, None);
            let _ = connection.stream().write_all(&request.repeat(50));
            let mut piece = vec![0; 64 * 1024];
            while self.runs()
                && connection
                    .stream()
                    .read(&mut piece)
                    .is_ok_and(|bytes| bytes > 0)
            {
                sleep(interval);
            }
        }
    }
}

/// Ends the load even if the test fails.
struct Ending<'a>(&'a Load);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.end();
    }
}

fn request(topic: &Topic, batch: &Bytes) -> Vec<u8> {
    let parts = [Part::new(topic, batch.clone())];
    frame(&produce_request(None, -1, &parts), 9, 1, None).to_vec()
}

fn stress(limit_mib: usize, store: Option<S3>) {
    let kafka = Kafka::shared("4.4.0");
    let brief = [("retention.ms", "3600000")];
    let [checked, values] =
        ["stress-checked", "stress-values"].map(|stem| kafka.topic(stem, 1, &brief));
    let backlog = kafka.topic("stress-backlog", 8, &brief);
    let mut yaml = format!(
        "memory: {{limit: {limit_mib}MiB}}\nrules:\n- {{name: r, topics: [{}], limits: {{record_bytes: 64KiB}}}}\n",
        checked.name
    );
    yaml.extend(
        store
            .iter()
            .map(|store| offloading(store, &[&values, &backlog], "256KiB")),
    );
    let mut proxy = Sizegate::before(&kafka.bootstrap()).yaml(&yaml);
    let workers = number_from("SIZEGATE_STRESS_WORKERS", 0);
    if workers > 0 {
        proxy = proxy.arg(&format!("--workers={workers}"));
    }
    let mut proxy = proxy.start();
    let load = &Load {
        address: proxy.bootstrap(),
        is_over: AtomicBool::new(false),
        streams: Mutex::default(),
        max_answered_bytes: AtomicUsize::new(0),
    };
    let mut client = load.connect();
    let mut send = |topic, partition, batch: &Bytes| {
        let responses = client.produce(9, -1, &[Part::at(topic, partition, batch.clone())]);
        assert_eq!(responses[0].code, 0, "{responses:?}");
    };
    let (small, usual) = (
        batches::ordinary(Codec::None, 1_000),
        batches::ordinary(Codec::Lz4, 2_000_000),
    );
    let plain = batches::ordinary(Codec::None, 900_000);
    (0..16).for_each(|index| send(&backlog, index % 8, &plain));
    // In a sidecar, these requests are the largest that can be buffered.
    let budget_bytes = proxy.metrics().sum("memory_budget_bytes", &[]) as usize;
    let large_bytes = (16 * MIB).min(budget_bytes - 1_000);
    let large = |seed| batch([Record::of_random(large_bytes, seed)]).build();
    let large: Vec<Bytes> = (0..4).map(large).collect();
    if let Some(store) = &store {
        large.iter().for_each(|batch| send(&values, 0, batch));
        store.always("PUT", Some(Fault::Late));
    }
    let valid = batches::valid();
    let expensive = [
        batches::empty_records(MIB),
        batches::empty_records(4 * MIB),
        batches::empty_records(32 * MIB),
        batches::zstd_window(27, 130),
    ];
    let idle: Vec<Connection> = (0..400).map(|_| load.connect()).collect();
    for mut connection in idle {
        connection.produce(9, -1, &[Part::new(&checked, small.clone())]);
    }

    let seed = number_from("SIZEGATE_STRESS_SEED", 1);
    let random = |index: u64| Random(seed * 1_000 + index + 1);
    let duration = Duration::from_secs(number_from("SIZEGATE_STRESS_SECONDS", 5));
    let (checked, values, backlog, admin) = (&checked, &values, &backlog, proxy.admin());
    let (valid, expensive, large, plain) = (&valid, &expensive, &large, &plain);
    let slowest = scope(|scope| {
        let _ending = Ending(load);
        for index in 0..24 {
            scope.spawn(move || load.produce(checked, valid, &ACCEPTED, random(index)));
        }
        for index in 0..16 {
            scope.spawn(move || load.produce(checked, expensive, &REFUSED, random(100 + index)));
        }
        for index in 0..4 {
            scope.spawn(move || load.produce(checked, large, &REFUSED, random(200 + index)));
            scope.spawn(move || {
                load.connect()
                    .stream()
                    .write_all(&request(checked, plain)[..800_000])
            });
            scope.spawn(move || {
                while load.runs() {
                    let path =
                        ["/metrics", "/api/v1/topics", "/api/v1/refusals"][index as usize % 3];
                    assert_eq!(
                        sizegate_test_support::http::get(admin, path).unwrap().0,
                        200
                    );
                    sleep(Duration::from_millis(100));
                }
            });
        }
        for index in 0..if store.is_some() { 200 } else { 50 } {
            let interval = Duration::from_millis(random(300 + index).of(&[100, 300, 2_000]));
            scope.spawn(move || load.consume(backlog, 0, interval));
        }
        for index in (0..8).filter(|_| store.is_some()) {
            // A client retries NOT_ENOUGH_REPLICAS (19).
            scope.spawn(move || load.produce(values, large, &[0, 19], random(500 + index)));
            scope.spawn(move || load.consume(values, index as i64 % 4, Duration::from_millis(10)));
        }
        let (started, mut slowest) = (Instant::now(), Duration::ZERO);
        while started.elapsed() < duration || load.max_answered_bytes.load(Relaxed) < large_bytes {
            assert!(
                started.elapsed() < duration + PATIENCE,
                "no large request was answered"
            );
            for batch in [&small, &usual] {
                let sent = Instant::now();
                send(checked, 0, batch);
                slowest = slowest.max(sent.elapsed());
            }
        }
        slowest
    });
    let peak_mib = proxy.process().peak_rss_bytes() as usize / MIB;
    println!("seed {seed}: peak RSS {peak_mib} of {limit_mib} MiB, slowest request {slowest:?}");
    // The manual adds 128 KiB for each worker that is requested explicitly.
    assert!(
        peak_mib < limit_mib + workers as usize / 8,
        "{peak_mib} MiB"
    );
    assert!(slowest < REQUEST_TIMEOUT, "{slowest:?}");
    assert!(proxy.metrics().sum("memory_waits_total", &[]) > 0.0);
    sizegate_test_support::eventually(PATIENCE, "all memory is released", || {
        (proxy.metrics().sum("held_bytes", &[]) == 0.0).then_some(())
    });
}

#[test]
fn a_sidecar_stays_within_64_mib() {
    stress(64, None);
}

#[test]
fn a_claim_check_with_values_of_16_mib_stays_within_256_mib() {
    stress(256, Some(S3::start()));
}
