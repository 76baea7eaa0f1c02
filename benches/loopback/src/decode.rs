//! Measures the cost of a record limit for each codec, and how well long decodes use the available
//! cores.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io, thread};

use clap::Args;

use crate::frames::{self, Codec, Content, Ring, Version};
use crate::load::{Clients, Outcome};
use crate::peers::{Kind, More, Peer, Programs};
use crate::process::{self, CpuClock, Others};
use crate::reference::Libraries;
use crate::report::Spread;
use crate::sink::Sink;

/// The limits of the README's rule.
const LIMITS: &str = "record_bytes: 64KiB, uncompressed_bytes: 4MiB";

const CODECS: [Codec; 4] = [Codec::Lz4, Codec::Snappy, Codec::Zstd, Codec::Gzip];

/// The uncompressed sizes of the batches.
const SIZES: [(&str, usize); 4] = [
    ("16 KiB", 16 << 10),
    ("256 KiB", 256 << 10),
    ("900 KiB", 900 << 10),
    ("4 MiB", 4 << 20),
];

/// The sink's `max.message.bytes`, above which sizegate refuses a batch.
const MAX_MESSAGE_BYTES: usize = 1_048_588;

/// The uncompressed size of the batches that cause long decodes.
const LONG_BYTES: usize = 900 << 10;

/// The total uncompressed size of the distinct batches in a load. Repeating one small batch would
/// train the branch predictor and make decoding look too fast.
const DISTINCT_BYTES: usize = 2 << 20;

const CONNECTIONS: usize = 4;
const DEPTH: usize = 5;
const WARM_UP: Duration = Duration::from_millis(100);

/// The number of small requests per second in the latency measurement.
const SMALL_RATE: u32 = 1000;

#[derive(Args)]
pub struct DecodeArgs {
    /// The HAProxy binary.
    #[arg(long, default_value = "haproxy")]
    haproxy: PathBuf,
    /// The sizegate binary.
    #[arg(long)]
    sizegate: PathBuf,
    /// Another sizegate binary to measure in the same run.
    #[arg(long)]
    before: Option<PathBuf>,
    /// Measure only the cases whose names contain this text, such as `900 KiB lz4` or `workers`.
    #[arg(long, default_value = "")]
    only: String,
    /// The number of rounds.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// The milliseconds measured per proxy, case and round.
    #[arg(long, default_value_t = 300)]
    measure_ms: u64,
    /// The directory for configurations and logs.
    #[arg(long)]
    directory: PathBuf,
}

/// Batches and the requests that carry them.
struct Traffic {
    batches: Vec<Vec<u8>>,
    ring: Arc<Ring>,
}

impl Traffic {
    fn new(codec: Codec, batch_bytes: usize) -> Self {
        // Consecutive seeds would give overlapping content.
        let batches: Vec<_> = (0..DISTINCT_BYTES.div_ceil(batch_bytes) as u64)
            .map(|seed| frames::compressed_batch(batch_bytes, codec, Content::Json, seed << 32))
            .collect();
        let count = batches.len().max(2 * DEPTH);
        let ring = Ring::of(count, Version::V13, |n| batches[n % batches.len()].clone());
        Self {
            batches,
            ring: Arc::new(ring),
        }
    }

    /// Sends the requests through `peer` for `time`. Also returns the proxy's CPU time.
    fn send(&self, peer: &Peer, time: Duration) -> io::Result<(Outcome, Duration)> {
        let mut clients = Clients::connect(peer.address, CONNECTIONS)?;
        clients.run(&self.ring, DEPTH, WARM_UP, u64::MAX)?;
        let clock = CpuClock::start(peer.pid())?;
        let outcome = clients.run(&self.ring, DEPTH, time, u64::MAX)?;
        Ok((outcome, clock.elapsed()?))
    }
}

/// Runs the benchmark, and prints one table for the cost and one for the scaling.
pub fn run(args: &DecodeArgs, sink: &Sink) -> io::Result<()> {
    fs::create_dir_all(&args.directory)?;
    let programs = Programs {
        haproxy: args.haproxy.clone(),
        sizegate: Some(args.sizegate.clone()),
        before: args.before.clone(),
        threads: thread::available_parallelism()?.get(),
        tls: None,
        directory: args.directory.clone(),
    };
    cost(args, &programs, sink)?;
    scaling(args, &programs, sink)
}

fn start_sizegate(
    kind: Kind,
    sections: &str,
    programs: &Programs,
    sink: &Sink,
) -> io::Result<Peer> {
    let more = More {
        limits: LIMITS,
        sections,
        ..More::default()
    };
    Peer::start_with(kind, programs, sink.address(), more)
}

/// The indexes into one round's costs. The proxies come first, in the order in which they are
/// started.
const HAPROXY: usize = 0;
const UNLIMITED: usize = 1;
const SIDECAR: usize = 2;
const BEFORE: usize = 3;
const DECODE: usize = 4;

fn cost(args: &DecodeArgs, programs: &Programs, sink: &Sink) -> io::Result<()> {
    let mut peers = vec![
        Peer::start(Kind::Haproxy, programs, sink.address())?,
        start_sizegate(Kind::Sizegate, "", programs, sink)?,
        start_sizegate(Kind::Sizegate, "memory: {limit: 128MiB}", programs, sink)?,
    ];
    if programs.before.is_some() {
        peers.push(start_sizegate(Kind::Before, "", programs, sink)?);
    }
    let time = Duration::from_millis(args.measure_ms);
    println!("CPU seconds per GB on the wire with `{LIMITS}`:\n");
    println!(
        "| Uncompressed batch | Codec | sizegate | HAProxy | One decode | sizegate / (HAProxy + one decode) \
         | The same for `--before` | Sidecar / no limit | Used by others |"
    );
    println!("|---|---|---|---|---|---|---|---|---|");
    for (size, batch_bytes) in SIZES {
        let mut libraries = Libraries::new(batch_bytes)?;
        let uncompressed = (batch_bytes < MAX_MESSAGE_BYTES).then_some(Codec::None);
        for codec in uncompressed.into_iter().chain(CODECS) {
            if !format!("{size} {}", codec.label()).contains(&args.only) {
                continue;
            }
            let traffic = Traffic::new(codec, batch_bytes);
            let mut rounds = Vec::new();
            let mut foreign = Vec::new();
            for round in 0..args.rounds {
                let mut costs = [f64::NAN; DECODE + 1];
                for turn in 0..peers.len() {
                    let at = (turn + round) % peers.len();
                    let (others, whole) = (Others::watch()?, CpuClock::start(peers[at].pid())?);
                    let (outcome, cpu) = traffic.send(&peers[at], time)?;
                    costs[at] = cpu.as_secs_f64() * 1e9 / outcome.bytes as f64;
                    let spent = others.spent(whole.elapsed()?)?;
                    foreign.push(process::share_of_machine(spent, WARM_UP + outcome.elapsed)?);
                }
                let seconds = libraries.seconds_per_batch(codec, &traffic.batches, time / 3)?;
                costs[DECODE] = seconds * 1e9 / traffic.ring.frame_bytes() as f64;
                rounds.push(costs);
            }
            let median = |at: usize| Spread::of(rounds.iter().map(|costs| costs[at])).median;
            let ratio = |at: usize| {
                Spread::of(
                    rounds
                        .iter()
                        .map(|costs| costs[at] / (costs[HAPROXY] + costs[DECODE])),
                )
            };
            println!(
                "| {size} | {} | {:.2} | {:.2} | {:.2} | {} | {} | {} | {:.0}% |",
                codec.label(),
                median(UNLIMITED),
                median(HAPROXY),
                median(DECODE),
                ratio(UNLIMITED).text(2),
                ratio(BEFORE).text(2),
                Spread::of(rounds.iter().map(|costs| costs[SIDECAR] / costs[UNLIMITED])).text(2),
                Spread::of(foreign).median * 100.0,
            );
        }
    }
    Ok(())
}

fn scaling(args: &DecodeArgs, programs: &Programs, sink: &Sink) -> io::Result<()> {
    let small = Ring::produce(64, 1 << 10, Version::V13, Content::Json);
    let time = Duration::from_millis(2 * args.measure_ms);
    println!(
        "\nLong decodes (900 KiB batches), and the latency of 1 KiB requests on other connections:\n"
    );
    println!(
        "| Codec | Workers | Uncompressed GB/s | Cores used | Idle p50 / p99, µs | Meanwhile p50 / p99, µs |"
    );
    println!("|---|---|---|---|---|---|");
    for codec in CODECS {
        if !format!("workers {}", codec.label()).contains(&args.only) {
            continue;
        }
        let traffic = Traffic::new(codec, LONG_BYTES);
        for threads in [1, 2] {
            let programs = Programs {
                threads,
                ..programs.clone()
            };
            let peer = start_sizegate(Kind::Sizegate, "", &programs, sink)?;
            // Open two connections, so that each worker serves one.
            let mut neighbours = Clients::connect(peer.address, 2)?;
            neighbours.run_in_turn(&small, WARM_UP, SMALL_RATE)?;
            let idle = neighbours.run_in_turn(&small, time, SMALL_RATE)?;
            let (mut rates, mut cores) = (Vec::new(), Vec::new());
            let mut meanwhile = Outcome::default();
            for _ in 0..args.rounds {
                let (load, latency) = thread::scope(|scope| {
                    let load = scope.spawn(|| traffic.send(&peer, time));
                    thread::sleep(WARM_UP);
                    let latency = neighbours.run_in_turn(&small, time, SMALL_RATE);
                    (load.join(), latency)
                });
                let (load, cpu) = load.map_err(|_| io::Error::other("the load panicked"))??;
                let seconds = load.elapsed.as_secs_f64();
                rates.push(load.requests as f64 * LONG_BYTES as f64 / 1e9 / seconds);
                cores.push(cpu.as_secs_f64() / seconds);
                meanwhile.latencies_ns.extend(latency?.latencies_ns);
            }
            meanwhile.latencies_ns.sort_unstable();
            println!(
                "| {} | {threads} | {:.2} | {:.1} | {:.0} / {:.0} | {:.0} / {:.0} |",
                codec.label(),
                Spread::of(rates).median,
                Spread::of(cores).median,
                idle.latency_us(0.5),
                idle.latency_us(0.99),
                meanwhile.latency_us(0.5),
                meanwhile.latency_us(0.99),
            );
        }
    }
    Ok(())
}
