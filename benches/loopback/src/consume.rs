//! Measures the cost of reading a topic that has an offloading rule, compared with the same topic
//! without the rule.

use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use bytes::Bytes;
use clap::Args;
use kafka_protocol::messages::{FetchResponse, ResponseHeader};
use kafka_protocol::protocol::Decodable as _;

use crate::claims::broker::Broker;
use crate::frames::{self, CLAIMS_TOPIC, CLAIMS_TOPIC_ID, Codec, Content, FETCH_VERSION, Version};
use crate::load::{Client, check_produce};
use crate::peers::{Kind, More, Peer, Programs};
use crate::process::CpuClock;
use crate::reference::Libraries;
use crate::report::Spread;
use crate::tls::Certificate;

/// The default `max.partition.fetch.bytes`.
const PARTITION_MAX_BYTES: i32 = 1 << 20;

/// The uncompressed size of an ordinary batch.
const BATCH_BYTES: usize = 16 << 10;
const DISTINCT_BATCHES: u64 = 128;

/// The number of batches in the mixed topic. Each has 200 records, one of which is offloaded.
const MIXED_BATCHES: u64 = 20;
const MIXED_RECORDS: usize = 200;
const MIXED_LARGE_BYTES: usize = 300_000;

/// The timeout for a proxy's first offload, and for reading a partition.
const DEADLINE: Duration = Duration::from_mins(1);

#[derive(Args)]
pub struct ConsumeArgs {
    /// The HAProxy binary, which provides TLS for the client and the broker.
    #[arg(long, default_value = "haproxy")]
    haproxy: PathBuf,
    /// The sizegate binary.
    #[arg(long)]
    sizegate: PathBuf,
    /// The number of rounds.
    #[arg(long, default_value_t = 7)]
    rounds: i32,
    /// The number of ordinary batches that are read per round.
    #[arg(long, default_value_t = 4000)]
    batches: usize,
    /// Measure only the topics whose names contain this text, such as `lz4` or `one record`.
    #[arg(long, default_value = "")]
    only: String,
    /// The directory for configurations, logs and objects.
    #[arg(long)]
    directory: PathBuf,
}

/// The cost of reading a partition to its end.
#[derive(Clone, Copy, Default)]
struct Reading {
    requests: f64,
    bytes: f64,
    cpu_seconds: f64,
}

/// The results of one round: the cost of reading with the rule, the cost without it, and the CPU
/// seconds needed to decode every batch once.
type Round = (Reading, Reading, f64);

/// A broker and two proxies. The first proxy offloads [`CLAIMS_TOPIC`], and the second offloads an
/// unrelated topic.
struct Rig {
    broker: Broker,
    peers: [Peer; 2],
    /// The `partition_max_bytes` of each Fetch request.
    fetch_bytes: i32,
}

/// Runs the benchmark, and prints a table.
pub fn run(args: &ConsumeArgs) -> io::Result<()> {
    fs::create_dir_all(&args.directory)?;
    let programs = Programs {
        haproxy: args.haproxy.clone(),
        sizegate: Some(args.sizegate.clone()),
        before: None,
        threads: thread::available_parallelism()?.get(),
        tls: None,
        directory: args.directory.clone(),
    };
    let with_tls = Programs {
        tls: Some(Certificate::make(&args.directory)?),
        ..programs.clone()
    };
    println!("Reading a topic with an offloading rule / without it:\n");
    println!(
        "| Topic | Fetch requests | Ratio | MB | Ratio | Proxy CPU, ms | Ratio | Ratio to without + one decode |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    // The last field of each case is the response size, as a multiple of `PARTITION_MAX_BYTES`.
    for (name, codec, tickets, programs, partitions) in [
        ("uncompressed", Codec::None, 0, &programs, 1),
        (
            "uncompressed, after one ticket",
            Codec::None,
            1,
            &programs,
            1,
        ),
        (
            "uncompressed, 6 MiB responses",
            Codec::None,
            0,
            &programs,
            6,
        ),
        ("uncompressed, TLS", Codec::None, 0, &with_tls, 1),
        ("lz4", Codec::Lz4, 0, &programs, 1),
        ("lz4, TLS", Codec::Lz4, 0, &with_tls, 1),
        ("zstd", Codec::Zstd, 0, &programs, 1),
    ] {
        if !name.contains(&args.only) {
            continue;
        }
        let rig = Rig::start(programs, partitions * PARTITION_MAX_BYTES)?;
        let [first, again] = rig.ordinary(args, codec, tickets)?;
        if codec == Codec::None {
            print_row(&format!("Ordinary, {name}"), &first);
            continue;
        }
        print_row(&format!("Ordinary, {name}, first consumer"), &first);
        print_row(&format!("Ordinary, {name}, later consumers"), &again);
        let produced = rig.produced_here(args, codec)?;
        print_row(&format!("Ordinary, {name}, produced here"), &produced);
    }
    let name = "zstd, one record in 200 offloaded / stored inline";
    if name.contains(&args.only) {
        let rig = Rig::start(&programs, PARTITION_MAX_BYTES)?;
        print_row(name, &rig.mixed(args)?);
    }
    Ok(())
}

fn print_row(name: &str, rounds: &[Round]) {
    let column = |value: fn(&Reading) -> f64, digits: usize| {
        let with = Spread::of(rounds.iter().map(|round| value(&round.0))).median;
        let without = Spread::of(rounds.iter().map(|round| value(&round.1))).median;
        let ratios = rounds.iter().map(|round| value(&round.0) / value(&round.1));
        let ratio = Spread::of(ratios).median;
        format!("{with:.digits$} / {without:.digits$} | {ratio:.2}")
    };
    let decoded = rounds.iter().filter(|round| round.2 > 0.0);
    let ratios =
        decoded.map(|(with, without, decode)| with.cpu_seconds / (without.cpu_seconds + decode));
    println!(
        "| {name} | {} | {} | {} | {} |",
        column(|reading| reading.requests, 0),
        column(|reading| reading.bytes / 1e6, 2),
        column(|reading| reading.cpu_seconds * 1e3, 1),
        Spread::of(ratios).text(2),
    );
}

impl Rig {
    fn start(programs: &Programs, fetch_bytes: i32) -> io::Result<Self> {
        let broker = Broker::start()?;
        let start = |topic: &str| {
            let store = fs::canonicalize(&programs.directory)?.join(format!("consume-{topic}"));
            if store.exists() {
                fs::remove_dir_all(&store)?;
            }
            fs::create_dir(&store)?;
            let rules = format!(
                "  - {{name: large, topics: [{topic}], limits: {{record_bytes: 64KiB}}, action: offload}}\n"
            );
            let sections = format!(
                "claim_check: {{store: 'file://{}', keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]}}",
                store.display()
            );
            let more = More {
                rules: &rules,
                sections: &sections,
                ..More::default()
            };
            Peer::start_with(Kind::Sizegate, programs, broker.address(), more)
        };
        let peers = [start(CLAIMS_TOPIC)?, start("elsewhere")?];
        // Wait until the proxies have listed the store. Before that, they do not know which topics
        // have tickets, so they search every topic.
        thread::sleep(Duration::from_millis(500));
        Ok(Self {
            broker,
            peers,
            fetch_bytes,
        })
    }

    /// Fills a partition with `tickets` offloaded records followed by ordinary batches, and reads
    /// it twice. Returns the results of the first and the second read. Round 0 is a warm-up and is
    /// discarded.
    fn ordinary(
        &self,
        args: &ConsumeArgs,
        codec: Codec,
        tickets: u64,
    ) -> io::Result<[Vec<Round>; 2]> {
        let distinct = distinct_batches(codec);
        let mut libraries = Libraries::new(BATCH_BYTES)?;
        let (mut first, mut again) = (Vec::new(), Vec::new());
        for partition in 0..=args.rounds {
            self.broker.clear();
            for seed in 0..tickets {
                self.offload(partition, frames::batch_of_values(&[100_000], codec, seed))?;
            }
            for batch in distinct.iter().cycle().take(args.batches) {
                self.broker.append(partition, batch);
            }
            let decode = match codec {
                Codec::None => 0.0,
                _ => libraries.seconds_per_batch(codec, &distinct, Duration::from_millis(30))?,
            };
            let (with, without) = self.read_both([partition; 2], partition)?;
            first.push((with, without, decode * args.batches as f64));
            let (with, without) = self.read_both([partition; 2], partition)?;
            again.push((with, without, 0.0));
        }
        Ok([first.split_off(1), again.split_off(1)])
    }

    /// Produces batches through the proxy that has the offloading rule, and measures the first read
    /// of those batches. Round 0 is a warm-up and is discarded.
    fn produced_here(&self, args: &ConsumeArgs, codec: Codec) -> io::Result<Vec<Round>> {
        let distinct = distinct_batches(codec);
        let mut client = Client::connect(self.peers[0].address)?;
        client.hello()?;
        let mut rounds = Vec::new();
        // Use new partitions. `ordinary` has read the lower-numbered ones, so the proxy has already
        // inspected them.
        for partition in args.rounds + 1..=2 * args.rounds + 1 {
            self.broker.clear();
            for batch in distinct.iter().cycle().take(args.batches) {
                let response = client.ask(&produce_request(partition, batch.clone()))?;
                check_produce(&response, 0, Version::V13)?;
            }
            let (with, without) = self.read_both([partition; 2], partition)?;
            rounds.push((with, without, 0.0));
        }
        Ok(rounds.split_off(1))
    }

    /// Writes the same batches to two partitions, and measures reading each. The first partition is
    /// written through the offloading proxy, and the second directly.
    fn mixed(&self, args: &ConsumeArgs) -> io::Result<Vec<Round>> {
        let mut sizes = [1000; MIXED_RECORDS];
        sizes[MIXED_RECORDS - 1] = MIXED_LARGE_BYTES;
        let mut rounds = Vec::new();
        for round in 0..args.rounds {
            let partitions = [2 * round, 2 * round + 1];
            for n in 0..MIXED_BATCHES {
                let seed = round as u64 * MIXED_BATCHES + n;
                let batch = frames::batch_of_values(&sizes, Codec::Zstd, seed);
                self.broker.append(partitions[1], &batch);
                self.offload(partitions[0], batch)?;
            }
            let (with, without) = self.read_both(partitions, round)?;
            rounds.push((with, without, 0.0));
        }
        Ok(rounds)
    }

    /// Produces a batch through the offloading proxy, and retries while the proxy is not ready.
    fn offload(&self, partition: i32, batch: Vec<u8>) -> io::Result<()> {
        let frame = produce_request(partition, batch);
        let start = Instant::now();
        loop {
            let mut client = Client::connect(self.peers[0].address)?;
            client.hello()?;
            match check_produce(&client.ask(&frame)?, 0, Version::V13) {
                Err(_) if start.elapsed() < DEADLINE => thread::sleep(Duration::from_millis(100)),
                result => return result,
            }
        }
    }

    /// Reads `partitions[0]` through the first proxy and `partitions[1]` through the second. The
    /// order alternates between rounds.
    fn read_both(&self, partitions: [i32; 2], round: i32) -> io::Result<(Reading, Reading)> {
        let mut readings = [Reading::default(); 2];
        for turn in 0..2 {
            let at = (turn + round as usize) % 2;
            readings[at] = self.read(&self.peers[at], partitions[at])?;
        }
        Ok(readings.into())
    }

    fn read(&self, peer: &Peer, partition: i32) -> io::Result<Reading> {
        let end = self.broker.end_offset(partition);
        let mut client = Client::connect(peer.address)?;
        client.hello()?;
        let (clock, start) = (CpuClock::start(peer.pid())?, Instant::now());
        let (mut reading, mut offset) = (Reading::default(), 0);
        while offset < end {
            if start.elapsed() > DEADLINE {
                return Err(io::Error::other(format!(
                    "stuck at offset {offset} of {end}"
                )));
            }
            let request = frames::fetch_large(0, partition, offset, self.fetch_bytes);
            let response = client.ask(&request)?;
            reading.requests += 1.0;
            reading.bytes += response.len() as f64;
            offset = next_offset(response.into())?.unwrap_or(offset);
        }
        reading.cpu_seconds = clock.elapsed()?.as_secs_f64();
        Ok(reading)
    }
}

fn distinct_batches(codec: Codec) -> Vec<Vec<u8>> {
    (0..DISTINCT_BATCHES)
        .map(|seed| frames::compressed_batch(BATCH_BYTES, codec, Content::Json, seed << 32))
        .collect()
}

fn produce_request(partition: i32, batch: Vec<u8>) -> Vec<u8> {
    frames::produce_to(
        CLAIMS_TOPIC,
        CLAIMS_TOPIC_ID,
        0,
        Version::V13,
        &[(partition, batch)],
    )
}

/// Returns the offset after the last complete batch in a single-partition Fetch response.
fn next_offset(mut response: Bytes) -> io::Result<Option<i64>> {
    ResponseHeader::decode(&mut response, 1).map_err(io::Error::other)?;
    let response = FetchResponse::decode(&mut response, FETCH_VERSION).map_err(io::Error::other)?;
    let mut next = None;
    for partition in response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions)
    {
        if partition.error_code != 0 {
            return Err(io::Error::other(format!(
                "Fetch error {}",
                partition.error_code
            )));
        }
        let mut rest = partition.records.as_deref().unwrap_or_default();
        while let Some(length) = rest.get(8..).and_then(<[u8]>::first_chunk)
            && let Some((batch, after)) =
                rest.split_at_checked(12 + u32::from_be_bytes(*length) as usize)
        {
            (next, rest) = (Some(frames::next_offset(batch)), after);
        }
    }
    Ok(next)
}
