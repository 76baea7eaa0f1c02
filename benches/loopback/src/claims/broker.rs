//! A fake broker that responds immediately and stores the batches of [`CLAIMS_TOPIC`] for later
//! fetches.
//!
//! sizegate redeems only signed tickets, so the benchmarks must fetch the tickets that sizegate
//! itself wrote. The sink cannot return them, because it stores nothing. This broker changes only
//! the base offset of each batch that it stores.
//!
//! One thread per connection is enough, because the benchmarks send either a few large requests or
//! one small request at a time.

use std::collections::HashMap;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    ApiKey, FetchRequest, FetchResponse, ProduceRequest, ProduceResponse, RequestHeader,
    ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable};

use crate::frames::{CLAIMS_TOPIC_ID, next_offset};
use crate::sink::control;

/// The maximum size of a request, which equals sizegate's default.
const MAX_BYTES: usize = 100 << 20;

/// The batches of each partition, in offset order.
type Logs = Arc<Mutex<HashMap<i32, Vec<Bytes>>>>;

/// A running broker. Its threads end with the process.
pub struct Broker {
    address: SocketAddr,
    logs: Logs,
}

impl Broker {
    pub fn start() -> io::Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0))?;
        let address = listener.local_addr()?;
        let logs = Logs::default();
        let theirs = Arc::clone(&logs);
        thread::Builder::new()
            .name("broker-accept".into())
            .spawn(move || {
                for stream in listener.incoming().flatten() {
                    let logs = Arc::clone(&theirs);
                    let serve = move || {
                        // An error is expected: the client disconnects when it has finished.
                        let _ = serve(stream, address.port(), &logs);
                    };
                    if let Err(error) = thread::Builder::new().name("broker".into()).spawn(serve) {
                        eprintln!("broker: {error}");
                    }
                }
            })?;
        Ok(Self { address, logs })
    }

    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stores a batch without a Produce request.
    pub fn append(&self, partition: i32, batch: &[u8]) {
        append(&self.logs, partition, batch);
    }

    /// Returns the offset after a partition's last record.
    pub fn end_offset(&self, partition: i32) -> i64 {
        let logs = self.logs.lock().unwrap_or_else(PoisonError::into_inner);
        logs.get(&partition).map_or(0, |log| end_offset(log))
    }

    /// Deletes all stored batches.
    pub fn clear(&self) {
        self.logs
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clear();
    }
}

fn end_offset(log: &[Bytes]) -> i64 {
    log.last().map_or(0, |batch| next_offset(batch))
}

/// Stores a batch and returns its base offset.
fn append(logs: &Logs, partition: i32, batch: &[u8]) -> i64 {
    let mut logs = logs.lock().unwrap_or_else(PoisonError::into_inner);
    let log = logs.entry(partition).or_default();
    let offset = end_offset(log);
    log.push([&offset.to_be_bytes(), &batch[8..]].concat().into());
    offset
}

fn serve(mut stream: TcpStream, port: u16, logs: &Logs) -> io::Result<()> {
    stream.set_nodelay(true)?;
    loop {
        let mut prefix = [0; 4];
        stream.read_exact(&mut prefix)?;
        let length = u32::from_be_bytes(prefix) as usize;
        if !(8..=MAX_BYTES).contains(&length) {
            return Err(io::Error::other("no request"));
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body)?;
        let response =
            answer(body.into(), port, logs).ok_or_else(|| io::Error::other("unsupported request"));
        stream.write_all(&response?)?;
    }
}

/// Returns the response frame, or `None` if the request is unsupported. The frame is empty for a
/// request with `acks=0`.
fn answer(request: Bytes, port: u16, logs: &Logs) -> Option<Vec<u8>> {
    let key = i16::from_be_bytes(request.get(..2)?.try_into().ok()?);
    let version = i16::from_be_bytes(request.get(2..4)?.try_into().ok()?);
    match ApiKey::try_from(key) {
        Ok(ApiKey::Produce) => {
            let (header, asked) = decode::<ProduceRequest>(request, ApiKey::Produce, version)?;
            if asked.acks == 0 {
                return Some(Vec::new());
            }
            encode(
                &produce(asked, version, logs),
                &header,
                ApiKey::Produce,
                version,
            )
        }
        Ok(ApiKey::Fetch) => {
            let (header, asked) = decode::<FetchRequest>(request, ApiKey::Fetch, version)?;
            encode(&fetch(&asked, logs), &header, ApiKey::Fetch, version)
        }
        _ => {
            let mut out = Vec::new();
            control::response(&request, port, &mut out)?;
            Some(out)
        }
    }
}

fn decode<R: Decodable>(
    mut request: Bytes,
    api: ApiKey,
    version: i16,
) -> Option<(RequestHeader, R)> {
    let header = RequestHeader::decode(&mut request, api.request_header_version(version)).ok()?;
    Some((header, R::decode(&mut request, version).ok()?))
}

fn encode<R: Encodable>(
    response: &R,
    header: &RequestHeader,
    api: ApiKey,
    version: i16,
) -> Option<Vec<u8>> {
    let mut out = BytesMut::zeroed(4);
    ResponseHeader::default()
        .with_correlation_id(header.correlation_id)
        .encode(&mut out, api.response_header_version(version))
        .ok()?;
    response.encode(&mut out, version).ok()?;
    let length = (out.len() - 4) as u32;
    out[..4].copy_from_slice(&length.to_be_bytes());
    Some(out.to_vec())
}

fn produce(asked: ProduceRequest, version: i16, logs: &Logs) -> ProduceResponse {
    let topics = asked.topic_data.into_iter().map(|topic| {
        let is_kept = version >= 13 && topic.topic_id == CLAIMS_TOPIC_ID;
        let partitions = topic.partition_data.into_iter().map(|partition| {
            let records = partition.records.filter(|_| is_kept);
            let offset = records.map_or(0, |batch| append(logs, partition.index, &batch));
            PartitionProduceResponse::default()
                .with_index(partition.index)
                .with_base_offset(offset)
        });
        TopicProduceResponse::default()
            .with_name(topic.name)
            .with_topic_id(topic.topic_id)
            .with_partition_responses(partitions.collect())
    });
    ProduceResponse::default().with_responses(topics.collect())
}

/// Returns each partition's batches from the fetch offset up to `partition_max_bytes`. The first
/// batch may exceed that limit.
fn fetch(asked: &FetchRequest, logs: &Logs) -> FetchResponse {
    let logs = logs.lock().unwrap_or_else(PoisonError::into_inner);
    let topics = asked.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|of| {
            let log = logs.get(&of.partition).map_or(&[][..], Vec::as_slice);
            let from = log.partition_point(|batch| next_offset(batch) <= of.fetch_offset);
            let mut records = BytesMut::new();
            for batch in &log[from..] {
                let most = usize::try_from(of.partition_max_bytes).unwrap_or(0);
                if !records.is_empty() && records.len() + batch.len() > most {
                    break;
                }
                records.extend_from_slice(batch);
            }
            PartitionData::default()
                .with_partition_index(of.partition)
                .with_high_watermark(end_offset(log))
                .with_last_stable_offset(end_offset(log))
                .with_log_start_offset(0)
                .with_aborted_transactions(None)
                .with_records(Some(records.freeze()))
        });
        FetchableTopicResponse::default()
            .with_topic_id(topic.topic_id)
            .with_partitions(partitions.collect())
    });
    FetchResponse::default().with_responses(topics.collect())
}
