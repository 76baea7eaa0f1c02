//! Runs all kinds of load at once. The process must stay within its memory limit, sockets included,
//! and valid load must succeed.
//!
//! Most requests must be answered within a deadline. Batches that expand as much as decompression
//! bombs have no deadline, but must be answered in approximately the order of their arrival.
//!
//! `SIZEGATE_STRESS_SECONDS` sets the duration, `SIZEGATE_STRESS_SEED` the seed and
//! `SIZEGATE_STRESS_WORKERS` the workers. These tests need exclusive use of the CPU, so
//! `scripts/test.sh` runs them one at a time after all others.

use std::collections::HashMap;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread::{ThreadId, scope, sleep};
use std::time::{Duration, Instant};

use bytes::Bytes;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::client::{frame, produce_request};
use sizegate_test_support::scripted_s3::{Fault, S3};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Part, Random, Record, Sizegate,
    Topic, batch, env_number,
};

use super::batches::{self, MIB};
use super::footprint::Footprint;
use super::{fetch, offloading};

/// The default `request.timeout.ms` of Kafka's clients. `scripts/bench.sh contention` measures the
/// latency.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const ACCEPTED: &[i16] = &[0];
/// The error codes of a refusal. The first is MESSAGE_TOO_LARGE (10). A client that keeps resending
/// gets INVALID_RECORD (87).
const REFUSED: &[i16] = &[10, 87];

/// The numbers of producers that send highly expanding batches. The first group sends decompression
/// bombs, and the second sends valid batches.
const BOMB_PRODUCERS: u64 = 16;
const EXPANDING_PRODUCERS: u64 = 4;
/// The maximum number of requests that may overtake an expanding batch. Each producer of such
/// batches has one request in flight. A request queues three times: for its frame's memory, for its
/// first decode, and for the decode that expands. Each other producer can therefore overtake it
/// three times.
const MAX_OVERTAKING: usize = 3 * (BOMB_PRODUCERS + EXPANDING_PRODUCERS) as usize;
/// The number of producers of 16 MiB values. The large pool admits at most two such requests, so
/// four producers keep it full. More producers could cause a timeout: each request holds its memory
/// for seconds, and a decode that is queued behind all of them waits at most 20 seconds.
const UPLOADING_PRODUCERS: u64 = 4;

/// The limit on how long a producer may wait for a response.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wait {
    Deadline,
    /// The batches from this index on expand so much that they wait in a separate queue. The others
    /// must meet the deadline.
    InTurnFrom(usize),
}

/// The state shared by the clients that generate load. They are stopped by closing their
/// connections.
struct Load {
    address: String,
    is_over: AtomicBool,
    streams: Mutex<Vec<TcpStream>>,
    /// The producers and consumers that have not had a success yet.
    unserved: Mutex<HashMap<ThreadId, String>>,
    /// The number of responses to batches that waited in the queue for expanding batches.
    turns: AtomicUsize,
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
        Connection::from_stream(stream)
    }

    fn end(&self) {
        self.is_over.store(true, Relaxed);
        for stream in self.streams.lock().unwrap().drain(..) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Counts a client as unserved until the returned function is first called.
    fn expect_success(&self, role: &str, topic: &Topic) -> impl Fn() {
        let id = std::thread::current().id();
        self.unserved
            .lock()
            .unwrap()
            .insert(id, format!("{role} of {}", topic.name));
        move || drop(self.unserved.lock().unwrap().remove(&id))
    }

    /// Waits for a response. Panics if the queue stalls, or if more than [`MAX_OVERTAKING`]
    /// requests are answered first.
    fn await_turn(&self, stream: &TcpStream) {
        let first = self.turns.load(Relaxed);
        let mut moved = (0, Instant::now());
        stream
            .set_read_timeout(Some(Duration::from_millis(200)))
            .unwrap();
        while stream.peek(&mut [0]).is_err() && self.runs() {
            let turns = self.turns.load(Relaxed) - first;
            if turns > moved.0 {
                moved = (turns, Instant::now());
            }
            let waited = moved.1.elapsed();
            assert!(
                waited < REQUEST_TIMEOUT,
                "no expanding batch was answered for {waited:?}"
            );
            assert!(
                turns <= MAX_OVERTAKING,
                "{turns} later requests were answered first"
            );
        }
        self.turns.fetch_add(1, Relaxed);
    }

    /// Sends batches one at a time on one connection, and asserts that each response has one of
    /// `codes`.
    fn produce(
        &self,
        topic: &Topic,
        batches: &[Bytes],
        codes: &[i16],
        wait: Wait,
        mut random: Random,
    ) {
        let succeed = self.expect_success("producer", topic);
        let mut connection = self.connect();
        // Wait for the connection to the broker first, as a real client does. The handshake then
        // does not count towards the first Produce request's timeout.
        connection.api_versions("stress", "1");
        while self.runs() {
            let index = random.index(batches.len());
            let request = request(topic, &batches[index]);
            let _ = connection.stream().write_all(&request);
            if matches!(wait, Wait::InTurnFrom(first) if index >= first) {
                self.await_turn(connection.stream());
            }
            match connection.receive_produce(9) {
                Ok((_, responses)) => assert!(codes.contains(&responses[0].code), "{responses:?}"),
                Err(error) => assert!(
                    !self.runs(),
                    "{error:?} after {} bytes for {}",
                    request.len(),
                    topic.name
                ),
            }
            succeed();
        }
    }

    /// Fetches these offsets in turn on one connection. Reads each response slowly, in pieces of
    /// 64 KiB that are `interval` apart.
    fn consume(&self, topic: &Topic, offsets: &[i64], interval: Duration) -> std::io::Result<()> {
        let succeed = self.expect_success("consumer", topic);
        let connection = self.connect();
        let mut delivered = 0;
        let mut stream = connection.stream();
        let mut piece = vec![0; 64 * 1024];
        let mut poll = || -> std::io::Result<()> {
            stream.write_all(&frame(
                &fetch(topic, 8, offsets[delivered % offsets.len()]),
                12,
                1,
                None,
            ))?;
            let mut length = [0; 4];
            stream.read_exact(&mut length)?;
            let mut missing = u32::from_be_bytes(length) as usize;
            delivered += usize::from(missing > piece.len());
            while missing > 0 && self.runs() {
                let bytes = missing.min(piece.len());
                stream.read_exact(&mut piece[..bytes])?;
                missing -= bytes;
                if missing > 0 {
                    succeed();
                }
                sleep(interval);
            }
            Ok(())
        };
        while self.runs() {
            poll().or_else(|error| if self.runs() { Err(error) } else { Ok(()) })?;
        }
        Ok(())
    }
}

/// A guard that ends the load even if the test fails.
struct Ending<'a>(&'a Load);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.end();
    }
}

fn request(topic: &Topic, batch: &Bytes) -> Vec<u8> {
    let parts = [Part::new(topic, batch.clone())];
    frame(&produce_request(None, -1, &parts), 9, 1, None)
}

fn stress(limit_mib: usize, store: Option<S3>) {
    let options = KafkaOptions {
        tls: store.is_some(),
        is_optimized: true,
        ..KafkaOptions::default().apart([1])
    };
    let kafka = Kafka::start(LATEST_KAFKA, options);
    let brief = [("retention.ms", "3600000")];
    // Use LogAppendTime, because the batches have old timestamps. Retention could otherwise delete
    // them before they are consumed.
    let kept = [brief[0], ("message.timestamp.type", "LogAppendTime")];
    let checked = kafka.topic("stress-checked", 1, &brief);
    let values = kafka.topic("stress-values", 1, &kept);
    let backlog = kafka.topic("stress-backlog", 8, &kept);
    let diverted = kafka.topic("stress-diverted", 1, &brief);
    kafka.create_topic(&format!("{}.oversized", diverted.name), 1, 1, &brief);
    // The manual recommends the 128 KiB socket buffer for a shared proxy with many consumers.
    let socket_buffer = if store.is_some() { "128KiB" } else { "auto" };
    let mut yaml = format!(
        "memory: {{limit: {limit_mib}MiB, socket_buffer: {socket_buffer}}}\nrules:\n\
         - {{name: r, topics: [{}], limits: {{record_bytes: 64KiB}}}}\n\
         - {{name: d, topics: [{}], limits: {{record_bytes: 64KiB}}, action: divert}}\n",
        checked.name, diverted.name
    );
    yaml.extend(
        store
            .iter()
            .map(|store| offloading(store, &[&values, &backlog], "256KiB")),
    );
    // The sidecar runs without TLS, so that it also uses pipes for splicing.
    let mut proxy = match store {
        Some(_) => Sizegate::builder(&kafka.tls_bootstrap()).cluster(&format!(
            "tls: {{ca_file: {}}}",
            kafka.certs().ca().display()
        )),
        None => Sizegate::builder(&kafka.bootstrap()),
    }
    .yaml(&yaml);
    let workers = env_number("SIZEGATE_STRESS_WORKERS", 0);
    if workers > 0 {
        proxy = proxy.arg(&format!("--workers={workers}"));
    }
    let mut proxy = proxy.start();
    let load = &Load {
        address: proxy.bootstrap(),
        is_over: AtomicBool::new(false),
        streams: Mutex::default(),
        unserved: Mutex::default(),
        turns: AtomicUsize::new(0),
    };
    let mut client = load.connect();
    let mut send = |topic, partition, batch: &Bytes| {
        let responses = client.produce(9, -1, &[Part::at(topic, partition, batch.clone())]);
        assert_eq!(responses[0].code, 0, "{responses:?}");
    };
    let small = batches::ordinary(Codec::None, 1_000);
    let usual = batches::ordinary(Codec::Lz4, 2_000_000);
    let plain = batches::ordinary(Codec::None, 900_000);
    (0..16).for_each(|index| send(&backlog, index % 8, &plain));
    // In a sidecar, these requests are the largest that can be buffered.
    let budget_bytes = proxy.metrics().sum("memory_budget_bytes", &[]) as usize;
    let large_bytes = (16 * MIB).min(budget_bytes - 1_000);
    let large = |seed| batch([Record::random(large_bytes, seed)]).build();
    let large: Vec<Bytes> = (0..4).map(large).collect();
    if let Some(store) = &store {
        large.iter().for_each(|batch| send(&values, 0, batch));
        store.set_persistent_fault("PUT", Some(Fault::Delayed));
    }
    let valid = batches::valid();
    let expanding = &batches::expanding();
    let mixed = &[Codec::None, Codec::Lz4].map(|codec| {
        batch([Record::filled(100), Record::random(700_000, 1)])
            .codec(codec)
            .build()
    });
    // Divert one record now, so that the proxy opens its connection for the side topic before
    // hundreds of TLS handshakes keep the broker busy.
    send(&diverted, 0, &mixed[0]);
    let diverted = &diverted;
    let pid = proxy.process().pid();
    let expensive = [
        batches::empty_records(MIB),
        batches::empty_records(4 * MIB),
        batches::empty_records(32 * MIB),
        batches::zstd_window(27, 130),
    ];
    let idle = (0..400).map(|_| {
        let mut connection = load.connect();
        connection.produce(9, -1, &[Part::new(&checked, small.clone())]);
        connection
    });
    let _idle: Vec<Connection> = idle.collect();

    let seed = env_number("SIZEGATE_STRESS_SEED", 1);
    let random = |index: u64| Random(seed * 1_000 + index + 1);
    let duration = Duration::from_secs(env_number("SIZEGATE_STRESS_SECONDS", 5));
    let checked = &checked;
    let values = &values;
    let backlog = &backlog;
    let admin = proxy.admin();
    let valid = &valid;
    let expensive = &expensive;
    let large = &large;
    let plain = &plain;
    let mut peak = Footprint::default();
    // All remaining clients connect at once, while the first of them are already sending.
    let slowest = scope(|scope| {
        let _ending = Ending(load);
        scope.spawn(|| {
            while load.runs() {
                peak = std::cmp::max_by_key(peak, Footprint::of(pid), Footprint::total_bytes);
                sleep(Duration::from_millis(50));
            }
        });
        for index in 0..24 {
            scope.spawn(move || {
                load.produce(checked, valid, ACCEPTED, Wait::Deadline, random(index))
            });
        }
        for index in 0..EXPANDING_PRODUCERS {
            scope.spawn(move || {
                load.produce(
                    checked,
                    expanding,
                    ACCEPTED,
                    Wait::InTurnFrom(0),
                    random(50 + index),
                )
            });
        }
        for index in 0..BOMB_PRODUCERS {
            scope.spawn(move || {
                load.produce(
                    checked,
                    expensive,
                    REFUSED,
                    Wait::InTurnFrom(2),
                    random(100 + index),
                )
            });
        }
        for index in 0..4 {
            scope.spawn(move || {
                load.produce(checked, large, REFUSED, Wait::Deadline, random(200 + index))
            });
            scope.spawn(move || {
                load.produce(
                    diverted,
                    mixed,
                    ACCEPTED,
                    Wait::Deadline,
                    random(400 + index),
                )
            });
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
            let interval = Duration::from_millis(random(300 + index).choose(&[100, 300, 2_000]));
            scope.spawn(move || {
                let consumed = load.consume(backlog, &[0], interval);
                assert!(consumed.is_ok(), "{interval:?}: {consumed:?}");
            });
        }
        for index in (0..UPLOADING_PRODUCERS).filter(|_| store.is_some()) {
            scope.spawn(move || {
                load.produce(values, large, ACCEPTED, Wait::Deadline, random(500 + index))
            });
        }
        for index in (0..8).filter(|_| store.is_some()) {
            scope.spawn(move || {
                load.consume(
                    values,
                    &[0, 1, 2, 3].map(|step| (index + step) % 4),
                    Duration::from_millis(10),
                )
                .unwrap()
            });
        }
        let started = Instant::now();
        let mut slowest = Duration::ZERO;
        while started.elapsed() < duration || !load.unserved.lock().unwrap().is_empty() {
            assert!(
                started.elapsed() < duration + HANG_TIMEOUT,
                "never served: {:?}",
                load.unserved
            );
            for batch in [&small, &usual] {
                let sent = Instant::now();
                send(checked, 0, batch);
                slowest = slowest.max(sent.elapsed());
            }
        }
        slowest
    });
    let peak_mib = peak.total_bytes() / MIB;
    println!(
        "seed {seed}: peak {peak_mib} of {limit_mib} MiB ({peak:?}), slowest request {slowest:?}"
    );
    // The manual allows an extra 128 KiB for each worker that is requested explicitly.
    assert!(
        peak_mib < limit_mib + workers as usize / 8,
        "{peak_mib} MiB"
    );
    assert!(slowest < REQUEST_TIMEOUT, "{slowest:?}");
    assert!(proxy.metrics().sum("memory_waits_total", &[]) > 0.0);
    sizegate_test_support::eventually(HANG_TIMEOUT, "all memory is released", || {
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
