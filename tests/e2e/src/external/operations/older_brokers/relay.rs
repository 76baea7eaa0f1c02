//! A relay that makes real brokers look like a service with older protocol versions and a request
//! size limit.

use std::io;
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, mpsc};
use std::time::Duration;

use bytes::BytesMut;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, DescribeConfigsResponse, FetchResponse, MetadataResponse,
};
use kafka_protocol::protocol::{Decodable, Encodable};
use sizegate_test_support::fixtures::batches::batches;
use sizegate_test_support::tcp::{self, read_frame, write_frame};

/// The maximum request size of Azure Event Hubs, which closes the connection if a request is
/// larger.
pub const MAX_REQUEST_BYTES: usize = 1_046_528;

/// The APIs that a relay offers, each with its newest version.
pub type Versions = &'static [(ApiKey, i16)];

/// A relay with one port for each broker. It closes the connection on a request that is unsupported
/// or too large.
pub struct OldBrokers {
    versions: Versions,
    /// The relay's port for each broker, starting with broker 1.
    ports: Mutex<Vec<u16>>,
    rejected: Mutex<Vec<String>>,
    /// The cluster id to report instead of the brokers' own.
    pub cluster_id: OnceLock<&'static str>,
    /// The configs to report with another value, or to omit.
    pub configs: OnceLock<&'static [(&'static str, Option<&'static str>)]>,
    /// A topic of which only the batches at offset 0 are returned, as if compaction had removed the
    /// rest.
    pub compacted: OnceLock<String>,
    /// The total size of the Fetch responses.
    pub fetched_bytes: AtomicUsize,
}

impl OldBrokers {
    /// Starts relaying to `brokers`, whose ids count from 1.
    pub fn start(brokers: &[String], versions: Versions) -> Arc<Self> {
        let relay = Arc::new(Self {
            versions,
            ports: Mutex::default(),
            rejected: Mutex::default(),
            cluster_id: OnceLock::new(),
            configs: OnceLock::new(),
            compacted: OnceLock::new(),
            fetched_bytes: AtomicUsize::new(0),
        });
        for broker in brokers {
            let shared = Arc::clone(&relay);
            let broker = broker.clone();
            let address = tcp::listen(move |client| shared.serve(client, &broker));
            relay.ports.lock().unwrap().push(address.port());
        }
        relay
    }

    pub fn address(&self, node_id: i32) -> String {
        format!("127.0.0.1:{}", self.port(node_id))
    }

    fn port(&self, node_id: i32) -> u16 {
        self.ports.lock().unwrap()[node_id as usize - 1]
    }

    /// Advertises this port for a broker in later Metadata responses, and returns the previous
    /// port.
    pub fn advertise(&self, node_id: i32, port: u16) -> u16 {
        std::mem::replace(&mut self.ports.lock().unwrap()[node_id as usize - 1], port)
    }

    /// Returns a description of each request that made the relay close a connection.
    pub fn rejected(&self) -> Vec<String> {
        self.rejected.lock().unwrap().clone()
    }

    fn serve(&self, client: &TcpStream, broker: &str) -> io::Result<()> {
        let (sender, requests) = mpsc::channel();
        tcp::forward(
            client,
            broker,
            move |from, to| self.forward_requests(from, to, &sender),
            move |from, to| self.forward_responses(from, to, &requests),
        )
    }

    fn newest(&self, api_key: i16) -> Option<i16> {
        let offered = self.versions.iter().find(|(api, _)| *api as i16 == api_key);
        offered.map(|(_, version)| *version)
    }

    fn forward_requests(
        &self,
        client: &TcpStream,
        broker: &TcpStream,
        requests: &mpsc::Sender<(i16, i16)>,
    ) -> io::Result<()> {
        loop {
            let frame = read_frame(client)?;
            let [api_key, version] =
                [0, 2].map(|at| i16::from_be_bytes([frame[at], frame[at + 1]]));
            let is_offered =
                api_key == ApiKey::ApiVersions as i16 || self.newest(api_key) >= Some(version);
            if !is_offered || frame.len() > MAX_REQUEST_BYTES {
                let request = format!("API {api_key} v{version}, {} bytes", frame.len());
                self.rejected.lock().unwrap().push(request);
                return Ok(());
            }
            let _ = requests.send((api_key, version));
            write_frame(broker, &frame)?;
        }
    }

    fn forward_responses(
        &self,
        broker: &TcpStream,
        client: &TcpStream,
        requests: &mpsc::Receiver<(i16, i16)>,
    ) -> io::Result<()> {
        loop {
            let mut body = read_frame(broker)?;
            let mut frame = BytesMut::from(body.split_to(4));
            let (api_key, version) = requests.recv().unwrap();
            if api_key == ApiKey::ApiVersions as i16 {
                let mut response = ApiVersionsResponse::decode(&mut body, version).unwrap();
                response.api_keys.retain_mut(|api| {
                    self.newest(api.api_key)
                        .map(|newest| api.max_version = newest)
                        .is_some()
                });
                response.encode(&mut frame, version).unwrap();
            } else if api_key == ApiKey::Metadata as i16 {
                let mut response = MetadataResponse::decode(&mut body, version).unwrap();
                for broker in &mut response.brokers {
                    broker.port = self.port(broker.node_id.0).into();
                }
                response.cluster_id = self
                    .cluster_id
                    .get()
                    .map(|id| (*id).into())
                    .or(response.cluster_id);
                response.encode(&mut frame, version).unwrap();
            } else if api_key == ApiKey::Fetch as i16 {
                self.fetched_bytes.fetch_add(body.len(), Relaxed);
                let mut response = FetchResponse::decode(&mut body, version).unwrap();
                let topics = response.responses.iter_mut();
                let compacted = topics.filter(|it| {
                    self.compacted
                        .get()
                        .is_some_and(|name| **name == **it.topic)
                });
                for records in compacted
                    .flat_map(|it| &mut it.partitions)
                    .flat_map(|it| &mut it.records)
                {
                    let kept = batches(records)
                        .into_iter()
                        .find(|batch| batch[..8] == [0; 8]);
                    *records = records.slice(..kept.map_or(0, |batch| batch.len()));
                    // A broker waits before it sends an empty response.
                    std::thread::sleep(Duration::from_millis(200));
                }
                response.encode(&mut frame, version).unwrap();
            } else if let Some(configs) = self
                .configs
                .get()
                .filter(|_| api_key == ApiKey::DescribeConfigs as i16)
            {
                let mut response = DescribeConfigsResponse::decode(&mut body, version).unwrap();
                for result in &mut response.results {
                    result.configs.retain_mut(|config| {
                        let other = configs
                            .iter()
                            .find(|(name, _)| config.name.as_str() == *name);
                        other.is_none_or(|(_, value)| {
                            config.value = value.map(Into::into);
                            config
                                .synonyms
                                .iter_mut()
                                .for_each(|it| it.value = value.map(Into::into));
                            value.is_some()
                        })
                    });
                }
                response.encode(&mut frame, version).unwrap();
            }
            frame.extend_from_slice(&body);
            write_frame(client, &frame)?;
        }
    }
}
