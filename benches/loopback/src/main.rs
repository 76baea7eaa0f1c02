//! Compares sizegate with HAProxy and a direct connection, on one machine and in one run.
//!
//! [`frames`] builds the requests, [`load`] sends them through one of the [`peers`], and [`sink`]
//! responds. [`cases`] lists the loads, [`rounds`] measures them, [`idle`] measures the memory of
//! idle connections, and [`report`] writes the results.
//!
//! [`count`], [`bombs`], [`inside`], [`decode`], [`consume`], [`contention`], [`metadata`] and
//! [`claims`] are separate benchmarks. `benches/README.md` explains the figures.

mod bombs;
mod cases;
mod claims;
mod consume;
mod contention;
mod count;
mod decode;
mod frames;
mod idle;
mod inside;
mod load;
mod metadata;
mod peers;
mod process;
mod reference;
mod report;
mod rounds;
mod sink;
mod tls;

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io, thread};

use bombs::Bomb;
use cases::Group;
use clap::{Args, Parser, Subcommand, ValueEnum};
use frames::{Content, Ring, Version};
use load::Clients;
use peers::{Kind, Peer, Programs};
use report::{Environment, Report};
use rounds::Plan;
use sink::Sink;
use tls::Certificate;

#[derive(Parser)]
#[command(about, version, args_override_self = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Compares sizegate's latency, throughput, CPU and memory with HAProxy and a direct
    /// connection.
    Run(RunArgs),
    /// Counts the instructions per request with Callgrind.
    Count(CountArgs),
    /// Measures other clients' latency while 64 connections send bombs.
    Bombs(BombsArgs),
    /// Measures the cost of a limit on a batch's contents, by codec.
    Inside(InsideArgs),
    /// Measures the cost of the claim check, compared with plain PUTs and GETs of the same bytes.
    Claims(claims::ClaimsArgs),
    /// Measures the cost of a record limit on compressed batches, compared with HAProxy plus one
    /// decode.
    Decode(decode::DecodeArgs),
    /// Measures the cost of reading a topic with an offloading rule, compared with one without.
    Consume(consume::ConsumeArgs),
    /// Measures a sidecar proxy while other clients stall, cause long decodes, reconnect or stop
    /// reading.
    Contention(contention::ContentionArgs),
    /// Measures the cost of forwarding and refreshing the metadata of a large cluster.
    Metadata(metadata::MetadataArgs),
    /// Runs the baseline process for `claims`. Only `claims` starts this command.
    #[command(hide = true)]
    Plain(claims::plain::PlainArgs),
    /// Runs only the fake broker until it is killed, for manual experiments.
    Sink {
        /// The address to listen on.
        #[arg(long, default_value = "127.0.0.1:0")]
        bind: SocketAddr,
    },
    /// Runs only the load generator against an address, for manual profiling.
    Load(LoadArgs),
}

/// The requests that the load generator sends.
#[derive(Args)]
struct FrameArgs {
    /// The version of Produce requests: 9 identifies the topic by name, and 13 by id.
    #[arg(long, value_enum, default_value = "13")]
    version: Version,
    /// The content of the records.
    #[arg(long, value_enum, default_value = "json")]
    content: Content,
}

#[derive(Args)]
struct RunArgs {
    /// The HAProxy binary.
    #[arg(long, default_value = "haproxy")]
    haproxy: PathBuf,
    /// The sizegate binary. Without it, sizegate is omitted from the comparison.
    #[arg(long)]
    sizegate: Option<PathBuf>,
    /// Another sizegate binary to measure in the same run.
    #[arg(long)]
    before: Option<PathBuf>,
    /// The groups of cases to measure. The default is all groups.
    #[arg(long, value_enum)]
    group: Vec<Group>,
    /// Measure only the cases whose names contain this text.
    #[arg(long, default_value = "")]
    only: String,
    /// The number of threads in each proxy. The default is the number of CPUs.
    #[arg(long)]
    threads: Option<usize>,
    /// The number of rounds.
    #[arg(long, default_value_t = 9)]
    rounds: usize,
    /// The milliseconds measured per peer, case, load and round.
    #[arg(long, default_value_t = 1000)]
    measure_ms: u64,
    /// Run only 3 rounds of 400 ms.
    #[arg(long)]
    quick: bool,
    /// The number of idle connections whose memory is measured. 0 skips that measurement.
    #[arg(long, default_value_t = 2000)]
    idle_connections: usize,
    /// Use TLS on both sides of the proxies, and skip the measurement of idle connections.
    #[arg(long)]
    tls: bool,
    #[command(flatten)]
    frames: FrameArgs,
    /// The directory for configurations, logs, report.json and report.md.
    #[arg(long)]
    directory: PathBuf,
}

#[derive(Args)]
struct CountArgs {
    /// The sizegate binary.
    #[arg(long)]
    sizegate: PathBuf,
    /// The number of times that each case is counted. The median is reported.
    #[arg(long, default_value = "3")]
    runs: NonZeroUsize,
    /// Count only batches of this size, such as `1 KiB`.
    #[arg(long, default_value = "")]
    size: String,
    /// The directory for the configuration, the log and the last profile.
    #[arg(long)]
    directory: PathBuf,
    /// A file with earlier counts. Count only its cases, and fail if a median is more than 3% above
    /// the earlier count.
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// Write the medians to this file as a new baseline, instead of checking them.
    #[arg(long)]
    record: Option<PathBuf>,
}

#[derive(Args)]
struct BombsArgs {
    #[arg(long, default_value = "haproxy")]
    haproxy: PathBuf,
    #[arg(long)]
    sizegate: Option<PathBuf>,
    /// The kinds of bomb to send. The default is all kinds.
    #[arg(long, value_enum)]
    bomb: Vec<Bomb>,
    #[arg(long, value_enum, default_value = "13")]
    version: Version,
    #[arg(long)]
    directory: PathBuf,
}

#[derive(Args)]
struct InsideArgs {
    /// The sizegate binary.
    #[arg(long)]
    sizegate: PathBuf,
    /// The number of rounds.
    #[arg(long, default_value_t = 7)]
    rounds: usize,
    /// The milliseconds measured per proxy, case and round.
    #[arg(long, default_value_t = 500)]
    measure_ms: u64,
    #[command(flatten)]
    frames: FrameArgs,
    /// The directory for configurations and logs.
    #[arg(long)]
    directory: PathBuf,
}

#[derive(Args)]
struct LoadArgs {
    /// The address that receives the load.
    address: SocketAddr,
    #[arg(long, default_value_t = 4)]
    connections: usize,
    #[arg(long, default_value_t = 8)]
    depth: usize,
    /// The wire size of a batch.
    #[arg(long, default_value_t = 16384)]
    batch_bytes: usize,
    /// Instead of producing, fetch this many bytes of records per request, in batches of
    /// `--batch-bytes`.
    #[arg(long)]
    fetch_bytes: Option<usize>,
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    #[arg(long, default_value_t = u64::MAX)]
    max_requests: u64,
    #[command(flatten)]
    frames: FrameArgs,
}

fn main() -> ExitCode {
    match start() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("loopback: {error}");
            ExitCode::from(2)
        }
    }
}

fn start() -> io::Result<()> {
    match Cli::parse().command {
        Command::Run(args) => run(args),
        Command::Count(args) => count(args),
        Command::Bombs(args) => bombs(args),
        Command::Inside(args) => inside(args),
        Command::Claims(args) => claims::run(args),
        Command::Decode(args) => decode::run(&args, &start_sink()?),
        Command::Consume(args) => consume::run(&args),
        Command::Contention(args) => contention::run(args, &start_sink()?),
        Command::Metadata(args) => metadata::run(args),
        Command::Plain(args) => claims::plain::run(&args),
        Command::Sink { bind } => {
            let sink = Sink::start(bind, sink_workers()?)?;
            println!("{}", sink.address());
            loop {
                thread::park();
            }
        }
        Command::Load(args) => load(&args),
    }
}

fn run(args: RunArgs) -> io::Result<()> {
    fs::create_dir_all(&args.directory)?;
    let programs = Programs {
        haproxy: args.haproxy,
        sizegate: args.sizegate,
        before: args.before,
        threads: match args.threads {
            Some(threads) => threads,
            None => thread::available_parallelism()?.get(),
        },
        tls: if args.tls {
            Some(Certificate::make(&args.directory)?)
        } else {
            None
        },
        directory: args.directory,
    };
    let plan = Plan {
        rounds: if args.quick { 3 } else { args.rounds },
        measure: Duration::from_millis(if args.quick { 400 } else { args.measure_ms }),
        warm_up: Duration::from_millis(100),
        version: args.frames.version,
        content: args.frames.content,
    };
    let environment = Environment::of(&programs, &plan);
    let kinds = programs.kinds();
    let sink = start_sink()?;

    let peers = kinds
        .iter()
        .map(|kind| Peer::start(*kind, &programs, sink.address()))
        .collect::<io::Result<Vec<_>>>()?;
    for peer in &peers {
        let Some(pid) = peer.pid() else { continue };
        eprintln!(
            "{} listens on {}: process {pid}, {} threads",
            peer.kind.label(),
            peer.address,
            process::threads(pid)?
        );
    }
    let groups = if args.group.is_empty() {
        Group::value_variants()
    } else {
        &args.group
    };
    let cases = cases::cases(groups, &args.only, plan.version, plan.content);
    let samples = rounds::run(&plan, &cases, &peers, &sink, |round| {
        eprintln!("round {} of {}", round + 1, plan.rounds);
    })?;
    drop(peers);

    let mut idle = Vec::new();
    let is_weighed = |kind: &&Kind| !matches!(kind, Kind::Direct | Kind::Splicing);
    for kind in kinds.iter().filter(is_weighed) {
        if args.idle_connections > 0 && programs.tls.is_none() {
            idle.push(idle::measure(
                *kind,
                &programs,
                &sink,
                plan.version,
                args.idle_connections,
            )?);
        }
    }
    let report = Report::new(environment, &kinds, &cases, samples, idle);
    let markdown = report.markdown();
    fs::write(programs.directory.join("report.md"), &markdown)?;
    let json = serde_json::to_vec_pretty(&report)?;
    fs::write(programs.directory.join("report.json"), json)?;
    print!("{markdown}");
    Ok(())
}

fn count(args: CountArgs) -> io::Result<()> {
    use count::{Request, Rule};
    const CASES: [(Request, Rule); 9] = [
        (Request::Produce(Version::V9), Rule::Plain),
        (Request::Produce(Version::V13), Rule::Plain),
        (Request::Produce(Version::V13), Rule::Governed),
        (Request::Produce(Version::V13), Rule::Decoding),
        (Request::Produce(Version::V13), Rule::ClaimsElsewhere),
        (Request::ProduceToMany, Rule::Plain),
        (Request::ProduceLz4, Rule::RecordLimit),
        (Request::Fetch, Rule::Decoding),
        (Request::Fetch, Rule::ClaimsElsewhere),
    ];
    if !count::is_possible() {
        return Err(io::Error::other(
            "valgrind is missing: install it from your system's packages",
        ));
    }
    fs::create_dir_all(&args.directory)?;
    let programs = Programs {
        haproxy: PathBuf::new(),
        sizegate: Some(args.sizegate),
        before: None,
        threads: 1,
        tls: None,
        directory: args.directory,
    };
    let sink = start_sink()?;
    let baseline = args
        .baseline
        .as_deref()
        .map(count::read_figures)
        .transpose()?;
    let mut figures = count::Figures::new();
    println!("| Case | Instructions per request | Median | Change |\n|---|---|---|---|");
    for size in cases::SIZES {
        if !args.size.is_empty() && size.0 != args.size {
            continue;
        }
        for (request, rule) in CASES {
            let name = count::name(size.0, request, rule);
            let figure = baseline.as_ref().map(|figures| figures.get(&name).copied());
            let is_too_long = request == Request::ProduceToMany && size.1 > 16 << 10;
            if figure == Some(None) || is_too_long {
                continue;
            }
            let counts = count::count(&programs, &sink, size.1, request, rule, args.runs)?;
            let median = counts[counts.len() / 2];
            let change = figure
                .flatten()
                .map(|figure| format!("{:+.1}%", (median as f64 / figure as f64 - 1.0) * 100.0));
            println!(
                "| {name} | {counts:?} | {median} | {} |",
                change.unwrap_or_default()
            );
            figures.insert(name, median);
        }
    }
    match &args.record {
        Some(file) => count::write_figures(file, &figures),
        None => count::check(&figures, &baseline.unwrap_or_default()),
    }
}

fn bombs(args: BombsArgs) -> io::Result<()> {
    fs::create_dir_all(&args.directory)?;
    let programs = Programs {
        haproxy: args.haproxy,
        sizegate: args.sizegate,
        before: None,
        threads: thread::available_parallelism()?.get(),
        tls: None,
        directory: args.directory,
    };
    let kinds = if args.bomb.is_empty() {
        Bomb::value_variants()
    } else {
        &args.bomb
    };
    let sink = start_sink()?;
    println!(
        "| peer | bomb | bombs | calm p50 / p99 µs | bombed p50 / p99 / max µs | peak memory KiB |"
    );
    println!("|---|---|---|---|---|---|");
    for bomb in kinds {
        for kind in programs
            .kinds()
            .into_iter()
            .filter(|kind| matches!(kind, Kind::Haproxy | Kind::Sizegate))
        {
            let b = bombs::measure(kind, &programs, &sink, *bomb, args.version)?;
            println!(
                "| {} | {} | {} | {:.0} / {:.0} | {:.0} / {:.0} / {:.0} | {} |",
                b.peer,
                b.bomb,
                b.bombs,
                b.calm_p50_us,
                b.calm_p99_us,
                b.bombed_p50_us,
                b.bombed_p99_us,
                b.bombed_max_us,
                b.peak_kib
            );
        }
    }
    Ok(())
}

fn inside(args: InsideArgs) -> io::Result<()> {
    fs::create_dir_all(&args.directory)?;
    let programs = Programs {
        haproxy: PathBuf::new(),
        sizegate: Some(args.sizegate),
        before: None,
        threads: thread::available_parallelism()?.get(),
        tls: None,
        directory: args.directory,
    };
    let plan = Plan {
        rounds: args.rounds,
        measure: Duration::from_millis(args.measure_ms),
        warm_up: Duration::from_millis(100),
        version: args.frames.version,
        content: args.frames.content,
    };
    println!(
        "| batch | codec | frame | batch gate only, CPU µs/request | and 4 MiB uncompressed | ratio | used by others |"
    );
    println!("|---|---|---|---|---|---|---|");
    inside::run(&plan, &programs, &start_sink()?, |cost| {
        println!(
            "| {} | {} | {} | {} | {} | {} | {:.0} % |",
            cost.batch,
            cost.codec.label(),
            cost.frame_bytes,
            cost.without_us.text(1),
            cost.with_us.text(1),
            cost.ratio.text(2),
            cost.foreign_share.median * 100.0
        );
    })
}

fn start_sink() -> io::Result<Sink> {
    Sink::start(SocketAddr::from(([127, 0, 0, 1], 0)), sink_workers()?)
}

fn load(args: &LoadArgs) -> io::Result<()> {
    let count = ((2 << 20) / args.batch_bytes).clamp(8, 64);
    let ring = Arc::new(match args.fetch_bytes {
        Some(bytes) => Ring::fetch(count, 1, bytes, args.batch_bytes),
        None => Ring::produce(
            count,
            args.batch_bytes,
            args.frames.version,
            args.frames.content,
        ),
    });
    let mut clients = Clients::connect(args.address, args.connections)?;
    let time = Duration::from_secs(args.seconds);
    let outcome = clients.run(&ring, args.depth, time, args.max_requests)?;
    let seconds = outcome.elapsed.as_secs_f64();
    println!(
        "{} requests, {:.3} GB/s, {:.0} req/s, p50 {:.1} µs, p99 {:.1} µs",
        outcome.requests,
        outcome.bytes as f64 / 1e9 / seconds,
        outcome.requests as f64 / seconds,
        outcome.latency_us(0.5),
        outcome.latency_us(0.99),
    );
    Ok(())
}

/// Returns the number of sink workers: one, plus one for every four CPUs. Fewer could make the sink
/// the bottleneck, and more would take CPU time from the proxy.
fn sink_workers() -> io::Result<usize> {
    Ok(1 + thread::available_parallelism()?.get() / 4)
}
