//! Measures the latency, throughput and memory of a sidecar proxy under competing load. The
//! competing clients stall during a request, send batches that must be decoded, reconnect or stop
//! reading.

use std::io::{self, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use std::{fs, thread};

use clap::Args;

use crate::frames::{self, Codec, Content, Ring, Version};
use crate::load::{Client, Clients};
use crate::peers::{Kind, More, Peer, Programs};
use crate::sink::Sink;

/// The time that competing clients get to reach a steady state.
const SETTLE: Duration = Duration::from_millis(100);
const MEASURE: Duration = Duration::from_secs(4);

#[derive(Args)]
pub struct ContentionArgs {
    /// The HAProxy binary.
    #[arg(long, default_value = "haproxy")]
    haproxy: PathBuf,
    /// The sizegate binary.
    #[arg(long)]
    sizegate: PathBuf,
    /// Measure only the latency of small requests during decodes.
    #[arg(long)]
    only_decoding: bool,
    /// The directory for configurations and logs.
    #[arg(long)]
    directory: PathBuf,
}

/// Measures each load with a fresh proxy, and prints a table.
pub fn run(args: ContentionArgs, sink: &Sink) -> io::Result<()> {
    fs::create_dir_all(&args.directory)?;
    let programs = Programs {
        haproxy: args.haproxy,
        sizegate: Some(args.sizegate),
        before: None,
        threads: 2,
        tls: None,
        directory: args.directory,
    };
    let more = More {
        limits: "record_bytes: 64KiB",
        sections: "memory: {limit: 64MiB}",
        ..More::default()
    };
    let start = || Peer::start_with(Kind::Sizegate, &programs, sink.address(), more);
    println!("| Measure | Alone | With competitors |\n|---|---|---|");
    let haproxy = Peer::start(Kind::Haproxy, &programs, sink.address())?;
    for codec in [Codec::Gzip, Codec::Zstd] {
        decoding(&start()?, codec)?;
        decoding(&haproxy, codec)?;
    }
    if args.only_decoding {
        return Ok(());
    }
    stalled(&start()?, 200, 12)?;
    stalled(&start()?, 12, 512 << 10)?;
    reconnecting(&start()?)?;
    backlogged(&start()?)
}

fn requests(batch_bytes: usize, codec: Codec) -> Arc<Ring> {
    let batch = frames::compressed_batch(batch_bytes, codec, Content::Json, 1);
    Arc::new(Ring::of(2, Version::V13, |_| batch.clone()))
}

/// Opens connections that send these bytes, and then neither send nor read.
fn silent(peer: &Peer, count: usize, bytes: &[u8]) -> io::Result<Vec<TcpStream>> {
    let connect = |_| {
        let stream = TcpStream::connect(peer.address)?;
        let (mut writer, bytes) = (stream.try_clone()?, bytes.to_vec());
        thread::spawn(move || writer.write_all(&bytes));
        Ok(stream)
    };
    (0..count).map(connect).collect()
}

/// Runs `measure` while `count` competing clients send requests continuously.
fn with_competitors<T>(
    peer: &Peer,
    count: usize,
    ring: &Ring,
    reconnects: bool,
    measure: impl FnOnce() -> io::Result<T>,
) -> io::Result<T> {
    let is_over = AtomicBool::new(false);
    let compete = || -> io::Result<()> {
        let mut client = Client::connect(peer.address)?;
        while !is_over.load(Relaxed) {
            client.ask(ring.frames(0, 1))?;
            if reconnects {
                client = Client::connect(peer.address)?;
            }
        }
        Ok(())
    };
    thread::scope(|scope| {
        let competitors: Vec<_> = (0..count).map(|_| scope.spawn(compete)).collect();
        thread::sleep(SETTLE);
        let result = measure();
        is_over.store(true, Relaxed);
        for competitor in competitors {
            competitor
                .join()
                .map_err(|_| io::Error::other("a competitor panicked"))??;
        }
        result
    })
}

fn stalled(peer: &Peer, count: usize, sent_bytes: usize) -> io::Result<()> {
    let (ring, mut client) = (
        requests(1 << 20, Codec::None),
        Clients::connect(peer.address, 1)?,
    );
    let alone = client.run(&ring, 1, MEASURE, 9)?.latency_us(0.5) / 1e3;
    let _stalled = silent(peer, count, &ring.frames(0, 1)[..sent_bytes])?;
    thread::sleep(SETTLE);
    let meanwhile = client.run(&ring, 1, MEASURE, 1)?.latency_us(1.0) / 1e3;
    println!(
        "| A request of 1 MiB, and {count} that stop after {sent_bytes} bytes | {alone:.1} ms | {meanwhile:.1} ms |"
    );
    Ok(())
}

fn decoding(peer: &Peer, codec: Codec) -> io::Result<()> {
    let (small, mut clients) = (
        requests(1 << 10, Codec::None),
        Clients::connect(peer.address, 2)?,
    );
    let mut p99 = || -> io::Result<f64> {
        Ok(clients
            .run_on_schedule(&small, MEASURE, 500)?
            .latency_us(0.99)
            / 1e3)
    };
    let alone = p99()?;
    let meanwhile = with_competitors(peer, 16, &requests(900 << 10, codec), false, p99)?;
    println!(
        "| p99 of 1 KiB requests through {}, and 16 producers of 900 KiB {} batches | {alone:.1} ms | {meanwhile:.1} ms |",
        peer.kind.label(),
        codec.label(),
    );
    Ok(())
}

fn reconnecting(peer: &Peer) -> io::Result<()> {
    let (own, others) = (
        requests(2_000_000, Codec::Gzip),
        requests(4 << 20, Codec::Gzip),
    );
    let mut client = Clients::connect(peer.address, 1)?;
    let mut rate = || -> io::Result<f64> {
        let outcome = client.run(&own, 1, MEASURE, u64::MAX)?;
        Ok(outcome.requests as f64 / outcome.elapsed.as_secs_f64())
    };
    let alone = rate()?;
    let steady = with_competitors(peer, 6, &others, false, &mut rate)?;
    let ratio = with_competitors(peer, 6, &others, true, &mut rate)? / steady;
    println!(
        "| Batches of 2 MB, and six producers of 4 MiB | {alone:.0}/s | {steady:.0}/s; {ratio:.2} times that if they reconnect |"
    );
    Ok(())
}

fn backlogged(peer: &Peer) -> io::Result<()> {
    let alone = memory_mib(peer)?;
    let _consumers = silent(peer, 32, Ring::fetch(16, 1, 1 << 20, 1 << 20).frames(0, 16))?;
    thread::sleep(MEASURE);
    println!(
        "| Heap, sockets and pipes, and 32 consumers that do not read | {alone:.1} MiB | {:.1} MiB |",
        memory_mib(peer)?
    );
    Ok(())
}

/// Returns the proxy's memory use in MiB. It is the sum of the anonymous pages, the kernel memory
/// of the sockets and the metric `sizegate_held_bytes`, which includes the pipes.
fn memory_mib(peer: &Peer) -> io::Result<f64> {
    let pid = peer.pid().unwrap_or_default();
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let heap = status
        .split_whitespace()
        .skip_while(|word| *word != "RssAnon:")
        .nth(1);
    let heap_kib: f64 = heap.unwrap_or_default().parse().map_err(io::Error::other)?;
    let table = Command::new("ss").arg("-tmpnO").output()?.stdout;
    let table = String::from_utf8_lossy(&table);
    let own = table
        .lines()
        .filter(|line| line.contains(&format!("pid={pid},")));
    // In the output of `ss`, `r` is the receive queue, `w` is the write queue and `f` is the
    // forward-allocated memory.
    let fields = own
        .flat_map(|line| line.split(['(', ',']))
        .filter_map(|field| field.strip_prefix(['r', 'w', 'f'])?.parse::<f64>().ok());
    Ok(
        (heap_kib * 1024.0 + fields.sum::<f64>() + peer.metric("sizegate_held_bytes")?)
            / f64::from(1 << 20),
    )
}
