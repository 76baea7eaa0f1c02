//! Provides the baseline: a separate process that puts and gets objects with the library that
//! sizegate uses, and does nothing else.
//!
//! In *bare* mode, it writes objects from memory, or reads and discards them. *Whole* mode adds the
//! work that every claim check needs: it receives or sends each value on a client's socket, and
//! computes the value's SHA-256.
//!
//! The library has the same settings as in sizegate. Files are written under a temporary name,
//! synced and renamed. S3 requests have SHA-256 checksums and are not retried.

use std::io::{self, BufRead as _, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use bytes::Bytes;
use clap::{Args, ValueEnum};
use futures_util::TryStreamExt as _;
use futures_util::future::try_join_all;
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    ObjectStore, ObjectStoreExt as _, PutMode, PutOptions, PutPayload, RetryConfig,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::stores::{BUCKET, KEY, SECRET};
use crate::frames::Large;
use crate::process;

/// The operation that is performed on the objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Way {
    Put,
    Get,
}

/// The amount of work that the baseline does. `Bare` only accesses the store. `Whole` also
/// transfers each value over a client socket and computes its SHA-256.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum How {
    Bare,
    Whole,
}

#[derive(Args)]
pub struct PlainArgs {
    /// A folder, or the endpoint of an S3 server.
    store: String,
    #[arg(long, value_enum)]
    way: Way,
    #[arg(long, value_enum)]
    how: How,
    /// The number of objects.
    #[arg(long)]
    count: usize,
    /// The size of each object.
    #[arg(long)]
    value_bytes: usize,
    /// The number of concurrent requests.
    #[arg(long)]
    connections: usize,
    /// A number that makes the values differ from those of other runs.
    #[arg(long)]
    seed: u64,
}

/// The bytes transferred in one measurement, and the elapsed time and CPU time that it took.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Told {
    pub bytes: u64,
    pub seconds: f64,
    pub cpu_user_seconds: f64,
    pub cpu_system_seconds: f64,
}

/// Opens the store with the same settings as sizegate.
pub fn open(store: &str) -> io::Result<Arc<dyn ObjectStore>> {
    if !store.starts_with("http") {
        let folder = LocalFileSystem::new_with_prefix(store)?.with_fsync(true);
        return Ok(Arc::new(folder));
    }
    // The HTTP client needs a crypto provider even though it does not use TLS.
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let bucket = AmazonS3Builder::new()
        .with_endpoint(store)
        .with_allow_http(true)
        .with_region("us-east-1")
        .with_bucket_name(BUCKET)
        .with_access_key_id(KEY)
        .with_secret_access_key(SECRET)
        .with_checksum_algorithm(Checksum::SHA256)
        .with_retry(RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        });
    Ok(Arc::new(bucket.build()?))
}

/// Runs the baseline: prints its port, waits for a line on standard input, transfers the objects
/// and prints the time used.
pub fn run(args: &PlainArgs) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(work(args))
}

async fn work(args: &PlainArgs) -> io::Result<()> {
    let store = open(&args.store)?;
    let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
    let paths = match args.way {
        Way::Put => Vec::new(),
        Way::Get => objects(&*store, args).await?,
    };
    println!("{}", listener.local_addr()?.port());
    io::stdout().flush()?;
    let mut clients = Vec::new();
    if args.how == How::Whole {
        for _ in 0..args.connections {
            let (stream, _) = listener.accept().await?;
            stream.set_nodelay(true)?;
            clients.push(stream);
        }
    }
    let own = match (args.way, args.how) {
        (Way::Put, How::Bare) => values(args),
        _ => Vec::new(),
    };
    io::stdin().lock().read_line(&mut String::new())?;
    let (began, before) = (Instant::now(), process::cpu(std::process::id())?);
    let next = AtomicUsize::new(0);
    let share = |at: usize| (at..args.count).step_by(args.connections).len();
    match (args.way, args.how) {
        (Way::Put, How::Bare) => {
            let lanes = (0..args.connections).map(|_| put_own(&*store, args, &own, &next));
            try_join_all(lanes).await?;
        }
        (Way::Put, How::Whole) => {
            let lanes = clients.into_iter().enumerate();
            let lanes =
                lanes.map(|(at, client)| put_theirs(&*store, args, client, share(at), &next));
            try_join_all(lanes).await?;
        }
        (Way::Get, How::Bare) => {
            let lanes = (0..args.connections).map(|_| get(&*store, args, &paths, &next, None));
            try_join_all(lanes).await?;
        }
        (Way::Get, How::Whole) => {
            let lanes = clients.into_iter();
            let lanes = lanes.map(|client| get(&*store, args, &paths, &next, Some(client)));
            try_join_all(lanes).await?;
        }
    }
    let cpu = process::cpu(std::process::id())?.since(before);
    let told = Told {
        bytes: (args.count * args.value_bytes) as u64,
        seconds: began.elapsed().as_secs_f64(),
        cpu_user_seconds: cpu.user.as_secs_f64(),
        cpu_system_seconds: cpu.system.as_secs_f64(),
    };
    println!("{}", serde_json::to_string(&told)?);
    Ok(())
}

/// Lists the store's objects of size `value_bytes`. Fails if there are fewer than `count`.
async fn objects(store: &dyn ObjectStore, args: &PlainArgs) -> io::Result<Vec<Path>> {
    let all: Vec<_> = store.list(None).try_collect().await?;
    let all = all
        .into_iter()
        .filter(|object| object.size == args.value_bytes as u64);
    let paths: Vec<Path> = all.map(|object| object.location).collect();
    if paths.len() < args.count {
        return Err(io::Error::other(format!(
            "{} objects, not {}",
            paths.len(),
            args.count
        )));
    }
    Ok(paths)
}

fn values(args: &PlainArgs) -> Vec<Bytes> {
    let mut large = Large::new(args.value_bytes, 0);
    let number = |n: usize| u128::from(args.seed) << 64 | n as u128;
    let value = |n| Bytes::from(large.value(number(n)).concat());
    (0..args.count).map(value).collect()
}

async fn put(store: &dyn ObjectStore, args: &PlainArgs, n: usize, value: Bytes) -> io::Result<()> {
    let path = Path::from(format!("plain/{}/{n}", args.seed));
    let options = PutOptions {
        mode: PutMode::Create,
        ..PutOptions::default()
    };
    store
        .put_opts(&path, PutPayload::from(value), options)
        .await?;
    Ok(())
}

async fn put_own(
    store: &dyn ObjectStore,
    args: &PlainArgs,
    own: &[Bytes],
    next: &AtomicUsize,
) -> io::Result<()> {
    loop {
        let n = next.fetch_add(1, Ordering::Relaxed);
        let Some(value) = own.get(n) else {
            return Ok(());
        };
        put(store, args, n, value.clone()).await?;
    }
}

/// Stores `count` values from one client, and acknowledges each with one byte.
async fn put_theirs(
    store: &dyn ObjectStore,
    args: &PlainArgs,
    mut client: TcpStream,
    count: usize,
    next: &AtomicUsize,
) -> io::Result<()> {
    for _ in 0..count {
        let mut value = Vec::with_capacity(args.value_bytes);
        let read = (&mut client)
            .take(args.value_bytes as u64)
            .read_to_end(&mut value)
            .await?;
        if read < args.value_bytes {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let value = digested(value.into()).await?;
        let n = next.fetch_add(1, Ordering::Relaxed);
        put(store, args, n, value).await?;
        client.write_all(&[1]).await?;
    }
    Ok(())
}

/// Reads objects until none are left, and sends each to `client` if there is one. Concurrent calls
/// share the counter `next`, so each object is read once.
async fn get(
    store: &dyn ObjectStore,
    args: &PlainArgs,
    paths: &[Path],
    next: &AtomicUsize,
    mut client: Option<TcpStream>,
) -> io::Result<()> {
    while let Some(path) = paths.get(next.fetch_add(1, Ordering::Relaxed)) {
        let value = store.get(path).await?.bytes().await?;
        if value.len() != args.value_bytes {
            return Err(io::Error::other("the store returned a different object"));
        }
        if let Some(client) = &mut client {
            let value = digested(value).await?;
            client.write_all(&value).await?;
        }
    }
    Ok(())
}

/// Computes a value's SHA-256 on a blocking thread. Hashing takes milliseconds, which would stall
/// the runtime's only thread.
async fn digested(value: Bytes) -> io::Result<Bytes> {
    let digested = tokio::task::spawn_blocking(move || {
        std::hint::black_box(Sha256::digest(&value));
        value
    });
    digested.await.map_err(io::Error::other)
}
