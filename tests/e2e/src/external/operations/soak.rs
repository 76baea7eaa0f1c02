//! The soak test (`make soak`, run manually): three brokers, two proxies, and producers and
//! consumers from five client libraries. The proxies refuse, divert and replace records, use TLS on
//! both sides and have a sidecar's memory limit. [`faults`] disrupts the cluster,
//! [`crate::soak::oracle`] checks the records, and [`resources`] checks the proxies.
//! `SIZEGATE_SOAK_SECONDS` sets the duration (default 3600) and `SIZEGATE_SOAK_SEED` the random
//! seed.
//!
//! A producer (`role=produce`) writes one line per record to the file `out`. The line has the
//! record's number, value size, partition, send time, result time, offset and result. Times are in
//! ms since 1970. The result is `ok`, `size` (refused for its size) or another error. Each value
//! begins with the producer's name and the record's number, as `NAME NUMBER `.
//!
//! One record in `every` has a size from `specials`. By default, only those records are sent in a
//! batch of their own. With `single`, all records are sent that way. With `mixed` (Java and
//! librdkafka only), none are. `ca` is the file of the certificate authority. The producer exits
//! when the file `stop` exists.
//!
//! A consumer (`role=consume`) writes each record's topic, partition, offset, name, number and size
//! until it reaches the offsets in the file `ends`. The reader (`role=read`) writes the same
//! fields, but uses neither a group nor a proxy.
//!
//! The second proxy is never killed, so its memory and file descriptor use cover the whole run.

mod faults;
mod progress;
mod resources;
mod tls;

use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use sizegate_test_support::programs::Running;
use sizegate_test_support::{
    HANG_TIMEOUT, Kafka, KafkaOptions, LATEST_KAFKA, Program, Random, Sizegate, env_number, lock,
};

use self::faults::Counts;
use self::progress::Progress;
use self::resources::{MEMORY_LIMIT_BYTES, Usage};
use crate::soak::clients::{Client, READERS, WRITERS, Writer};
use crate::soak::oracle::{Evidence, Window, verdicts};
use crate::soak::{DIVERTING, LEARNED, LIMITS, PLACEHOLDER, REPLACING, RULED, SIDE, TOPICS};

const BROKERS: i32 = 3;
const PARTITIONS: i32 = 6;

/// Returns the size of an uncompressed batch with one value of this size. A broker compares the
/// result with `max.message.bytes`.
fn batch_bytes(value: usize) -> usize {
    let varint = |value: usize| match value * 2 {
        ..0x80 => 1,
        0x80..0x4000 => 2,
        0x4000..0x20_0000 => 3,
        _ => unreachable!("values are small"),
    };
    // The fields are the attributes, the timestamp and offset deltas, a null key, the value with
    // its length, and the header count.
    let record = 1 + 1 + 1 + 1 + varint(value) + value + 1;
    61 + varint(record) + record
}

/// Returns the milliseconds since 1970, as the clients log them.
fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    since.as_millis() as u64
}

struct World {
    kafka: Kafka,
    proxies: [Mutex<Sizegate>; 2],
    /// The directory with the configuration and the clients' files. It is kept after a failed run.
    dir: PathBuf,
    duration: Duration,
    /// The history of each limit: first the rules' limit, then the learned limit.
    windows: [Mutex<Vec<Window>>; 2],
    /// The periods without a fault.
    healthy: Mutex<Vec<std::ops::Range<u64>>>,
    /// The times at which a proxy began to drain.
    drains: Mutex<Vec<u64>>,
    is_over: AtomicBool,
    counts: Counts,
}

#[test]
#[ignore = "make soak: an hour"]
fn an_hour_of_faults_causes_no_loss_duplicate_wrong_verdict_or_resource_leak() {
    let seconds = env_number("SIZEGATE_SOAK_SECONDS", 3_600);
    let seed = env_number("SIZEGATE_SOAK_SEED", now_ms());
    println!("{seconds} s, SIZEGATE_SOAK_SEED={seed}");
    let world = World::new(Duration::from_secs(seconds));
    println!("the clients' files are in {}", world.dir.display());
    let mut random = Random(seed);
    let writers: Vec<Running> = (0..)
        .zip(&WRITERS)
        .map(|(n, writer)| world.start_writer(n, writer, random.below(1 << 31)))
        .collect();
    let readers: Vec<Running> = (0..)
        .zip(READERS)
        .map(|(n, (name, client))| world.start_reader(n, name, client))
        .collect();
    let names = WRITERS
        .iter()
        .map(|writer| writer.name)
        .chain(READERS.map(|(name, _)| name));
    let mut progress: Vec<Progress<'_>> = names
        .zip(writers.iter().chain(&readers))
        .map(|(name, client)| Progress::new(client, world.path(name)))
        .collect();
    let mut wrong = Vec::new();
    let usage = std::thread::scope(|scope| {
        let faults = scope.spawn(|| world.inject_faults(&mut random));
        let watch = scope.spawn(|| world.watch());
        while !watch.is_finished() && !faults.is_finished() && wrong.is_empty() {
            std::thread::sleep(Duration::from_millis(500));
            wrong.extend(progress.iter_mut().filter_map(Progress::failure));
        }
        world.is_over.store(true, Ordering::Relaxed);
        if faults.join().is_err() {
            wrong.push("the run ended early, because of the panic above".to_owned());
        }
        watch.join().expect("the proxies can be measured")
    });
    // Print the results so far. If a client has stalled, the wait for it panics and the final
    // report is never printed.
    println!("{}\n{:?}", wrong.join("\n"), world.counts);
    for (n, (proxy, usage)) in (1..).zip(world.proxies.iter().zip(&usage)) {
        let mut proxy = lock(proxy);
        fs::write(world.path(&format!("proxy-{n}.log")), proxy.log()).unwrap();
        println!("proxy {n}:");
        let found = [
            usage.check(world.duration),
            tls::check(&mut proxy, &world.kafka),
        ]
        .concat();
        wrong.extend(found.iter().map(|text| format!("proxy {n}: {text}")));
    }
    let metrics = lock(&world.proxies[1]).metrics();
    for name in [
        "connections_total",
        "records_total",
        "refused_records_total",
        "diverted_records_total",
    ] {
        let total = metrics.sum(name, &[]);
        println!("proxy 2: {name} {total}");
        if total == 0.0 {
            wrong.push(format!("proxy 2: {name} is 0"));
        }
    }
    fs::write(world.path("stop"), "").unwrap();
    wrong.extend(finish(writers));
    world.write_ends();
    world.read_stored();
    wrong.extend(finish(readers));
    wrong.extend(verdicts(&world.evidence()));
    assert!(
        wrong.is_empty(),
        "SIZEGATE_SOAK_SEED={seed}: {} wrong:\n{}",
        wrong.len(),
        wrong[..wrong.len().min(40)].join("\n")
    );
    fs::remove_dir_all(&world.dir).unwrap();
}

/// Waits for the clients to exit, and returns the errors of those that failed.
fn finish(clients: Vec<Running>) -> impl Iterator<Item = String> {
    let outputs = clients.into_iter().map(Running::finish);
    outputs
        .filter(|output| output.code != 0)
        .map(|output| format!("a client failed\n{}", output.stderr))
}

impl World {
    fn new(duration: Duration) -> Self {
        // About half of the injected pauses exceed the session timeout below, so the controller
        // fences the paused broker.
        let options = KafkaOptions {
            tls: true,
            ..KafkaOptions::nodes(BROKERS)
        }
        .apart(1..=BROKERS)
        .property("broker.session.timeout.ms", "6000")
        // Only the injected faults may change a leader, because a change of leader loses records
        // that are sent with `acks=0`.
        .property("auto.leader.rebalance.enable", "false");
        let kafka = Kafka::start(LATEST_KAFKA, options);
        let limit = batch_bytes(LIMITS[1]).to_string();
        for topic in TOPICS {
            let mut configs = vec![("min.insync.replicas", "2")];
            configs.extend((topic == LEARNED).then_some(("max.message.bytes", &*limit)));
            kafka.create_topic(topic, PARTITIONS, 3, &configs);
        }
        let dir = tempfile::TempDir::with_prefix("sizegate-soak-")
            .unwrap()
            .keep();
        let file = dir.join("sizegate.yaml");
        fs::write(&file, config(&kafka, LIMITS[1])).unwrap();
        let start = || {
            let file = file.to_str().unwrap();
            Mutex::new(Sizegate::builder(&kafka.tls_bootstrap()).file(file).start())
        };
        let first = || Mutex::new(vec![Window::from(now_ms(), LIMITS[1])]);
        Self {
            proxies: [start(), start()],
            dir,
            duration,
            windows: [first(), first()],
            healthy: Mutex::default(),
            drains: Mutex::default(),
            is_over: AtomicBool::new(false),
            counts: Counts::default(),
            kafka,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    fn evidence(&self) -> Evidence {
        Evidence {
            dir: self.dir.clone(),
            healthy: lock(&self.healthy).clone(),
            drains: lock(&self.drains).clone(),
            windows: self.windows.each_ref().map(|windows| lock(windows).clone()),
        }
    }

    /// Prepares the `n`th client. Clients are assigned to the proxies alternately and never move,
    /// so each proxy's load is constant.
    fn program(&self, n: usize, name: &str, client: Client) -> Program {
        let ca = self.kafka.certs().ca();
        let program = client
            .program()
            .arg("bootstrap", lock(&self.proxies[n % 2]).bootstrap())
            .arg("name", name)
            .arg("out", self.path(name).display())
            .limit(HANG_TIMEOUT);
        match client {
            Client::Java => program
                .arg("p.security.protocol", "SSL")
                .arg("p.ssl.truststore.type", "PEM")
                .arg("p.ssl.truststore.location", ca.display()),
            _ => program.arg("ca", ca.display()),
        }
    }

    fn start_writer(&self, n: usize, writer: &Writer, seed: u64) -> Running {
        let specials: Vec<String> = writer.specials.iter().map(usize::to_string).collect();
        // Producers with `acks=0` use the first proxy, because a drain is their hardest case and
        // only that proxy is drained.
        let place = if writer.is_unawaited() { 0 } else { n };
        let mut program = self
            .program(place, writer.name, writer.client)
            .arg("role", "produce")
            .arg("topic", writer.topic)
            .arg("partitions", PARTITIONS)
            .arg("stop", self.path("stop").display())
            .arg("seed", seed)
            .arg("specials", specials.join(","))
            .arg("every", 20)
            // Producers that batch their records cost the brokers less, so they can send more.
            .arg(
                "period_ms",
                if [DIVERTING, REPLACING].contains(&writer.topic) {
                    20
                } else {
                    200
                },
            );
        // A later argument overrides an earlier one.
        for (key, value) in [("single", "false"), ("mixed", "false")]
            .iter()
            .chain(writer.args)
        {
            program = program.arg(key, value);
        }
        program.spawn()
    }

    fn start_reader(&self, n: usize, name: &str, client: Client) -> Running {
        let program = self
            .program(n, name, client)
            .arg("role", "consume")
            .arg("topics", client.topics().join(","))
            .arg("ends", self.path("ends").display());
        let program = match client {
            Client::Java => program
                .arg("p.group.protocol", "consumer")
                .arg("p.fetch.min.bytes", 16_384),
            _ => program,
        };
        program.spawn()
    }

    /// Sleeps for `ms` milliseconds, or until the run is over.
    fn pause(&self, ms: u64) {
        let until = Instant::now() + Duration::from_millis(ms);
        while Instant::now() < until && !self.is_over() {
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Measures the proxies for the duration of the run, and prints the progress every minute.
    fn watch(&self) -> [Usage; 2] {
        let mut usage = [Usage::default(), Usage::default()];
        let started = Instant::now();
        let mut minutes = 0;
        while started.elapsed() < self.duration && !self.is_over() {
            for (proxy, usage) in self.proxies.iter().zip(&mut usage) {
                usage.sample(lock(proxy).process());
            }
            if started.elapsed().as_secs() / 60 > minutes {
                minutes += 1;
                let [first, second] = usage.each_ref().map(Usage::latest);
                let results = WRITERS.map(|writer| {
                    let lines = fs::read(self.path(writer.name)).unwrap_or_default();
                    memchr::memchr_iter(b'\n', &lines).count()
                });
                println!(
                    "{minutes:>3} min; proxy 1: {first}; proxy 2: {second}; results {results:?}"
                );
            }
            self.pause(2_000);
        }
        usage
    }

    /// Writes the end offset of every partition to `ends`. The file is created atomically, because
    /// the consumers poll for it.
    fn write_ends(&self) {
        let ends = || {
            let mut text = String::new();
            for topic in TOPICS {
                for partition in 0..PARTITIONS {
                    let end = self.kafka.latest_offset(topic, partition);
                    let _ = writeln!(text, "{topic} {partition} {end}");
                }
            }
            text
        };
        // Wait until the offsets stop changing, because a producer with `acks=0` exits before its
        // last records are stored.
        let mut earlier = String::new();
        let mut text = ends();
        while text != earlier {
            std::thread::sleep(Duration::from_secs(3));
            earlier = std::mem::replace(&mut text, ends());
        }
        fs::write(self.path("ends.tmp"), text).unwrap();
        fs::rename(self.path("ends.tmp"), self.path("ends")).unwrap();
    }

    /// Reads every record directly from the brokers.
    fn read_stored(&self) {
        Client::Java
            .program()
            .arg("role", "read")
            .arg("bootstrap", self.kafka.bootstrap())
            .arg("out", self.path("stored").display())
            .arg("ends", self.path("ends").display())
            .run();
    }
}

/// Returns the configuration with this limit for values. The addresses come from the environment.
fn config(kafka: &Kafka, limit: usize) -> String {
    let certs = kafka.certs();
    format!(
        "cluster: {{bootstrap_servers: [overridden:9092], tls: {{ca_file: {}}}}}\n\
         listener: {{tls: {{cert_file: {}, key_file: {}}}}}\n\
         memory: {{limit: {MEMORY_LIMIT_BYTES}}}\n\
         rules:\n\
         - {{name: refuse, topics: [{RULED}, 'temporary-*'], limits: {{value_bytes: {limit}}}}}\n\
         - {{name: divert, topics: [{DIVERTING}], limits: {{value_bytes: {limit}}}, action: divert}}\n\
         - {{name: replace, topics: [{REPLACING}], limits: {{value_bytes: {limit}}}, action: divert, \
         divert: {{topic: {SIDE}, placeholder: '{PLACEHOLDER}'}}}}\n",
        certs.ca().display(),
        certs.cert("server").display(),
        certs.key("server").display(),
    )
}
