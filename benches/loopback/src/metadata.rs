//! Measures the cost of a large cluster: forwarding its Metadata responses, and refreshing its
//! topics and limits.

use std::collections::HashMap;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use clap::Args;
use kafka_protocol::messages::metadata_response::{
    MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    ApiKey, BrokerId, MetadataRequest, RequestHeader, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Decodable as _, Encodable as _, StrBytes};
use uuid::Uuid;

use crate::frames::{self, TOPIC};
use crate::load::Client;
use crate::peers::{Kind, More, Peer, Programs};
use crate::process::CpuClock;
use crate::report::Spread;
use crate::sink::control;

const PARTITIONS: i32 = 20_000;
const REQUESTS_PER_ROUND: u32 = 40;
const REFRESHES: u32 = 3;
const TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Args)]
pub struct MetadataArgs {
    /// The HAProxy binary.
    #[arg(long, default_value = "haproxy")]
    haproxy: PathBuf,
    /// The sizegate binary.
    #[arg(long)]
    sizegate: PathBuf,
    /// Another sizegate binary to measure in the same run.
    #[arg(long)]
    before: Option<PathBuf>,
    /// The number of rounds.
    #[arg(long, default_value_t = 9)]
    rounds: usize,
    /// The directory for configurations and logs.
    #[arg(long)]
    directory: PathBuf,
}

/// Runs the benchmark, and prints one row for each number of topics and each proxy.
pub fn run(args: MetadataArgs) -> io::Result<()> {
    fs::create_dir_all(&args.directory)?;
    let programs = Programs {
        haproxy: args.haproxy,
        sizegate: Some(args.sizegate),
        before: args.before,
        threads: thread::available_parallelism()?.get(),
        tls: None,
        directory: args.directory,
    };
    let mut kinds = programs.kinds();
    kinds.retain(|kind| !matches!(kind, Kind::Direct | Kind::Splicing));
    println!("CPU time for {PARTITIONS} partitions with three replicas:\n");
    println!("| Topics | Proxy | One response, ms | Ratio to HAProxy | One refresh, ms |");
    println!("|---|---|---|---|---|");
    for topics in [200, 2_000, 20_000] {
        let broker = Broker::start(topics)?;
        let start = |kind: &Kind| Peer::start(*kind, &programs, broker.address);
        let peers = kinds.iter().map(start).collect::<io::Result<Vec<_>>>()?;
        let mut costs = vec![Vec::new(); peers.len()];
        for round in 0..args.rounds {
            for turn in 0..peers.len() {
                let at = (turn + round) % peers.len();
                costs[at].push(response_ms(&peers[at])?);
            }
        }
        drop(peers);
        for (kind, own) in kinds.iter().zip(&costs) {
            let ratios = own.iter().zip(&costs[0]).map(|(own, copy)| own / copy);
            let refresh = match kind {
                Kind::Haproxy => String::new(),
                _ => format!("{:.1}", refresh_ms(*kind, &programs, &broker)?),
            };
            println!(
                "| {topics} | {} | {:.2} | {} | {refresh} |",
                kind.label(),
                Spread::of(own.iter().copied()).median,
                Spread::of(ratios).text(2),
            );
        }
    }
    Ok(())
}

/// Returns the proxy's CPU time for one response that lists all topics.
fn response_ms(peer: &Peer) -> io::Result<f64> {
    let (mut client, request) = (Client::connect(peer.address)?, frames::all_topics());
    client.hello()?;
    let first = client.ask(&request)?;
    let clock = CpuClock::start(peer.pid())?;
    for _ in 0..REQUESTS_PER_ROUND {
        if client.ask(&request)? != first || first.len() < PARTITIONS as usize {
            return Err(io::Error::other("a response does not list all partitions"));
        }
    }
    Ok((clock.elapsed()? / REQUESTS_PER_ROUND).as_secs_f64() * 1e3)
}

/// Returns the CPU time that one metadata refresh takes in an otherwise idle sizegate, in
/// milliseconds.
fn refresh_ms(kind: Kind, programs: &Programs, broker: &Broker) -> io::Result<f64> {
    let more = More {
        cluster: "admin: {refresh_interval: 200ms}",
        ..More::default()
    };
    let peer = Peer::start_with(kind, programs, broker.address, more)?;
    broker.await_listings(2)?;
    let clock = CpuClock::start(peer.pid())?;
    broker.await_listings(REFRESHES)?;
    let spent = clock.elapsed()?;
    if peer.metric("sizegate_control_plane_up")? < 1.0 {
        return Err(io::Error::other("the refresh failed"));
    }
    Ok((spent / REFRESHES).as_secs_f64() * 1e3)
}

/// A broker with many topics. Its threads end with the process.
struct Broker {
    address: SocketAddr,
    topics: i32,
    /// The number of requests for all topics so far.
    listings: AtomicU32,
}

impl Broker {
    fn start(topics: i32) -> io::Result<Arc<Self>> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let broker = Arc::new(Self {
            address: listener.local_addr()?,
            topics,
            listings: AtomicU32::new(0),
        });
        let serving = Arc::clone(&broker);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let broker = Arc::clone(&serving);
                thread::spawn(move || broker.serve(stream));
            }
        });
        Ok(broker)
    }

    fn await_listings(&self, count: u32) -> io::Result<()> {
        let (start, before) = (Instant::now(), self.listings.load(Ordering::Relaxed));
        while self.listings.load(Ordering::Relaxed) < before + count {
            if start.elapsed() > TIMEOUT {
                return Err(io::Error::other("sizegate does not refresh its topics"));
            }
            thread::sleep(Duration::from_micros(200));
        }
        Ok(())
    }

    /// Answers requests until the connection ends or a request is unsupported.
    fn serve(&self, mut stream: TcpStream) -> Option<()> {
        stream.set_nodelay(true).ok()?;
        let mut listings = HashMap::new();
        loop {
            let mut prefix = [0; 4];
            stream.read_exact(&mut prefix).ok()?;
            let mut request = vec![0; u32::from_be_bytes(prefix) as usize];
            stream.read_exact(&mut request).ok()?;
            if let Some(version) = listing_version(&request) {
                self.listings.fetch_add(1, Ordering::Relaxed);
                let frame = listings
                    .entry(version)
                    .or_insert_with(|| self.listing(version));
                // Copy the request's correlation id.
                frame[4..8].copy_from_slice(&request[4..8]);
                stream.write_all(frame).ok()?;
            } else {
                let mut frame = Vec::new();
                control::response(&request, self.address.port(), &mut frame)?;
                stream.write_all(&frame).ok()?;
            }
        }
    }

    /// Encodes the response that lists all topics.
    fn listing(&self, version: i16) -> Vec<u8> {
        let replicas = [0, 1, 2].map(BrokerId);
        let partition = |index| {
            MetadataResponsePartition::default()
                .with_partition_index(index)
                .with_replica_nodes(replicas.to_vec())
                .with_isr_nodes(replicas.to_vec())
        };
        let topic = |n: i32| {
            let name = StrBytes::from_string(format!("{TOPIC}.orders.events-{n}"));
            MetadataResponseTopic::default()
                .with_name(Some(TopicName(name)))
                .with_topic_id(Uuid::from_u64_pair(1, n as u64))
                .with_partitions((0..PARTITIONS / self.topics).map(partition).collect())
        };
        let response = control::metadata(MetadataRequest::default(), version, self.address.port())
            .with_topics((0..self.topics).map(topic).collect());
        let mut body = Vec::new();
        ResponseHeader::default()
            .encode(&mut body, ApiKey::Metadata.response_header_version(version))
            .and_then(|()| response.encode(&mut body, version))
            .expect("cannot encode the response in the request's version");
        frames::framed(&body)
    }
}

/// Returns the version of a Metadata request for all topics, or `None` for any other request.
fn listing_version(mut request: &[u8]) -> Option<i16> {
    let after_key = request.strip_prefix(&(ApiKey::Metadata as i16).to_be_bytes())?;
    let version = i16::from_be_bytes(*after_key.first_chunk()?);
    RequestHeader::decode(
        &mut request,
        ApiKey::Metadata.request_header_version(version),
    )
    .ok()?;
    let topics = MetadataRequest::decode(&mut request, version).ok()?.topics;
    topics.is_none().then_some(version)
}
