//! A mock broker whose responses a script controls. It can respond normally, twice, out of order,
//! with garbage, in pieces, or never.
//!
//! Requests from the control plane bypass the script and get normal responses, so a test scripts
//! only its own connections. The control plane is recognised by its client id, which is `sizegate`
//! or starts with `sizegate-`. To script its requests too, for example to simulate stale metadata,
//! use [`Broker::start_with_control_script`].

mod cluster;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    ApiKey, CreateTopicsRequest, CreateTopicsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, ProduceRequest, ProduceResponse, RequestHeader,
    ResponseHeader, SaslAuthenticateResponse, SaslHandshakeResponse, ShareFetchResponse,
    share_fetch_response as share,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

pub use self::cluster::{Cluster, ScriptedTopic};
use super::client::{Topic, text};

/// A request that the broker has received.
#[derive(Debug, Clone)]
pub struct Request {
    /// The zero-based index of the connection, counting the control plane's connections too.
    pub connection: usize,
    /// The zero-based index of the request on its connection.
    pub nth: usize,
    /// The API key, or −1 if the frame is too short to be a request.
    pub api_key: i16,
    pub version: i16,
    pub correlation_id: i32,
    /// The frame without its length prefix.
    pub body: Bytes,
}

/// One action of the broker.
#[derive(Debug, Clone)]
pub enum Step {
    /// Writes these bytes.
    Send(Vec<u8>),
    /// Sleeps for this duration.
    Wait(Duration),
    /// Waits until the test cancels the token.
    WaitFor(CancellationToken),
    /// Increments the counter, so that the test can observe the script's progress.
    Increment(Arc<AtomicUsize>),
    /// Closes the connection.
    Close,
    /// Keeps the connection open and never reads again.
    Hang,
}

/// A function that returns the steps for one request, or `None` for the default response.
pub type Script = dyn Fn(&Request, &Cluster) -> Option<Vec<Step>> + Send + Sync;

/// A running scripted broker. By default, it is node 1 and the only node.
pub struct Broker {
    /// The broker's initial view of the cluster. [`Self::update`] changes the view that scripts
    /// receive, but not this field.
    pub cluster: Cluster,
    current: Arc<Mutex<Arc<Cluster>>>,
    control_counts: Arc<Mutex<HashMap<i16, usize>>>,
    received: Arc<Mutex<Vec<Request>>>,
    open: Arc<AtomicUsize>,
    arriving: Arc<PartialRequests>,
    peers: Arc<Mutex<Vec<SocketAddr>>>,
    /// The token that must be cancelled before the broker responds to the control plane.
    held: Arc<Mutex<CancellationToken>>,
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl Broker {
    /// Starts a broker with `topics` (name, partitions, `max.message.bytes`) and a script for
    /// client requests.
    pub fn start(
        topics: &[(&str, i32, u64)],
        script: impl Fn(&Request, &Cluster) -> Option<Vec<Step>> + Send + Sync + 'static,
    ) -> Self {
        Self::start_with_control_script(topics, script, |_, _| None)
    }

    /// Starts a broker like [`Self::start`], with a second script for the control plane's requests.
    pub fn start_with_control_script(
        topics: &[(&str, i32, u64)],
        script: impl Fn(&Request, &Cluster) -> Option<Vec<Step>> + Send + Sync + 'static,
        control: impl Fn(&Request, &Cluster) -> Option<Vec<Step>> + Send + Sync + 'static,
    ) -> Self {
        Self::start_with_cluster(Cluster::new(topics), script, control)
    }

    /// Starts a broker at `cluster.address`, which may be the address of a broker that has stopped.
    pub fn start_with_cluster(
        cluster: Cluster,
        script: impl Fn(&Request, &Cluster) -> Option<Vec<Step>> + Send + Sync + 'static,
        control: impl Fn(&Request, &Cluster) -> Option<Vec<Step>> + Send + Sync + 'static,
    ) -> Self {
        // The broker that had this address may still be closing its socket.
        let listener = super::eventually(Duration::from_mins(1), "the port is free", || {
            std::net::TcpListener::bind(cluster.address).ok()
        });
        listener.set_nonblocking(true).unwrap();
        let current = Arc::new(Mutex::new(Arc::new(cluster.clone())));
        let control_counts = Arc::default();
        let received = Arc::default();
        let open = Arc::default();
        let stop = CancellationToken::new();
        let peers = Arc::default();
        let arriving = Arc::<PartialRequests>::default();
        let free = CancellationToken::new();
        free.cancel();
        let held = Arc::new(Mutex::new(free));
        let serving = ServerState {
            current: Arc::clone(&current),
            control_counts: Arc::clone(&control_counts),
            script: Box::new(script),
            control: Box::new(control),
            received: Arc::clone(&received),
            open: Arc::clone(&open),
            arriving: Arc::clone(&arriving),
            peers: Arc::clone(&peers),
            held: Arc::clone(&held),
        };
        let stopped = stop.clone();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            runtime.block_on(async {
                let listener = TcpListener::from_std(listener).unwrap();
                tokio::select! {
                    () = serve(listener, Arc::new(serving)) => {}
                    () = stopped.cancelled() => {}
                }
            });
        });
        Self {
            cluster,
            current,
            control_counts,
            received,
            open,
            arriving,
            peers,
            held,
            stop,
            thread: Some(thread),
        }
    }

    /// Starts a broker that gives the default response to every request.
    pub fn healthy(topics: &[(&str, i32, u64)]) -> Self {
        Self::start(topics, |_, _| None)
    }

    /// Returns the broker's address in the format of `bootstrap_servers`.
    pub fn bootstrap(&self) -> String {
        self.cluster.address.to_string()
    }

    /// Returns the topic with this name.
    pub fn topic(&self, name: &str) -> Topic {
        self.cluster
            .topics
            .iter()
            .find(|topic| topic.topic.name == name)
            .unwrap()
            .topic
            .clone()
    }

    /// Changes the cluster for all later requests.
    pub fn update(&self, change: impl FnOnce(&mut Cluster)) {
        change(Arc::make_mut(&mut *self.current.lock().unwrap()));
    }

    /// Returns the number of requests with this key that the control plane has sent.
    pub fn control_requests(&self, api_key: ApiKey) -> usize {
        let counts = self.control_counts.lock().unwrap();
        counts.get(&(api_key as i16)).copied().unwrap_or(0)
    }

    /// Withholds all responses to the control plane until the returned token is cancelled.
    pub fn hold_control_plane(&self) -> CancellationToken {
        let token = CancellationToken::new();
        *self.held.lock().unwrap() = token.clone();
        token
    }

    /// Returns the client requests received so far, excluding those of the control plane.
    pub fn received(&self) -> Vec<Request> {
        self.received.lock().unwrap().clone()
    }

    /// Returns the client requests with this API key that have been received so far.
    pub fn received_with_key(&self, api_key: ApiKey) -> Vec<Request> {
        self.received()
            .into_iter()
            .filter(|request| request.api_key == api_key as i16)
            .collect()
    }

    /// Returns the source address of every connection accepted so far.
    pub fn peers(&self) -> Vec<SocketAddr> {
        self.peers.lock().unwrap().clone()
    }

    /// Returns the number of bytes received for requests that are still incomplete, excluding their
    /// length prefixes.
    pub fn partial_request_bytes(&self) -> usize {
        self.arriving.bytes.load(Ordering::SeqCst)
    }

    /// Returns the number of requests that were only partly received when their connection closed.
    pub fn truncated_requests(&self) -> usize {
        self.arriving.cut_off.load(Ordering::SeqCst)
    }

    /// Returns the number of open connections.
    pub fn open_connections(&self) -> usize {
        self.open.load(Ordering::SeqCst)
    }
}

/// Dropping the broker closes its listener. The port stays reserved, so no other test will listen
/// on it.
impl Drop for Broker {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Some(thread) = self.thread.take() {
            // Ignore the result: if a script panicked, its test has already seen the failure.
            let _ = thread.join();
        }
    }
}

struct ServerState {
    current: Arc<Mutex<Arc<Cluster>>>,
    control_counts: Arc<Mutex<HashMap<i16, usize>>>,
    script: Box<Script>,
    control: Box<Script>,
    received: Arc<Mutex<Vec<Request>>>,
    open: Arc<AtomicUsize>,
    arriving: Arc<PartialRequests>,
    peers: Arc<Mutex<Vec<SocketAddr>>>,
    held: Arc<Mutex<CancellationToken>>,
}

/// Counters for partly received requests.
#[derive(Default)]
struct PartialRequests {
    bytes: AtomicUsize,
    cut_off: AtomicUsize,
}

impl PartialRequests {
    async fn read(&self, stream: &mut TcpStream, body: &mut [u8]) -> std::io::Result<()> {
        let mut here = 0;
        while here < body.len() {
            let read = stream.read(&mut body[here..]).await.unwrap_or(0);
            here += read;
            self.bytes.fetch_add(read, Ordering::SeqCst);
            if read == 0 {
                self.bytes.fetch_sub(here, Ordering::SeqCst);
                self.cut_off.fetch_add(1, Ordering::SeqCst);
                return Err(std::io::ErrorKind::UnexpectedEof.into());
            }
        }
        self.bytes.fetch_sub(here, Ordering::SeqCst);
        Ok(())
    }
}

async fn serve(listener: TcpListener, serving: Arc<ServerState>) {
    let mut connections = 0;
    loop {
        let (stream, peer) = listener.accept().await.unwrap();
        serving.peers.lock().unwrap().push(peer);
        stream.set_nodelay(true).unwrap();
        let serving = Arc::clone(&serving);
        let connection = connections;
        connections += 1;
        serving.open.fetch_add(1, Ordering::SeqCst);
        tokio::spawn(async move {
            // Ignore I/O errors: these tests expect the peer to disconnect at any time.
            let _ = serve_connection(stream, &serving, connection).await;
            serving.open.fetch_sub(1, Ordering::SeqCst);
        });
    }
}

async fn serve_connection(
    mut stream: TcpStream,
    serving: &ServerState,
    connection: usize,
) -> std::io::Result<()> {
    for nth in 0.. {
        let length = stream.read_i32().await?;
        let mut body = vec![0; usize::try_from(length).map_err(std::io::Error::other)?];
        serving.arriving.read(&mut stream, &mut body).await?;
        let body = Bytes::from(body);
        let short = |at: usize| {
            body.get(at..at + 2)
                .map_or(-1, |b| i16::from_be_bytes(b.try_into().unwrap()))
        };
        let request = Request {
            connection,
            nth,
            api_key: if body.len() >= 8 { short(0) } else { -1 },
            version: short(2),
            correlation_id: body
                .get(4..8)
                .map_or(-1, |b| i32::from_be_bytes(b.try_into().unwrap())),
            body,
        };
        let cluster = Arc::clone(&serving.current.lock().unwrap());
        let steps = if request.is_from_control_plane() {
            *serving
                .control_counts
                .lock()
                .unwrap()
                .entry(request.api_key)
                .or_default() += 1;
            let held = serving.held.lock().unwrap().clone();
            held.cancelled().await;
            (serving.control)(&request, &cluster)
        } else {
            serving.received.lock().unwrap().push(request.clone());
            (serving.script)(&request, &cluster)
        };
        let steps = match steps {
            Some(steps) => steps,
            None => match default_response(&request, &cluster) {
                Some(bytes) => vec![Step::Send(bytes)],
                None => vec![],
            },
        };
        for step in steps {
            match step {
                Step::Send(bytes) => stream.write_all(&bytes).await?,
                Step::Wait(time) => tokio::time::sleep(time).await,
                Step::WaitFor(told) => told.cancelled().await,
                Step::Increment(count) => {
                    count.fetch_add(1, Ordering::SeqCst);
                }
                Step::Close => return Ok(()),
                Step::Hang => std::future::pending().await,
            }
        }
    }
    Ok(())
}

impl Request {
    /// Returns whether the control plane sent the request. Its client id is `sizegate-…` for the
    /// first request of a connection, and `sizegate` afterwards.
    fn is_from_control_plane(&self) -> bool {
        let is_named = |id: &[u8]| id == b"sizegate" || id.starts_with(b"sizegate-");
        self.client_id().is_some_and(is_named)
    }

    /// Returns the client id in the header.
    pub fn client_id(&self) -> Option<&[u8]> {
        let length =
            usize::try_from(i16::from_be_bytes(self.body.get(8..10)?.try_into().ok()?)).ok()?;
        self.body.get(10..10 + length)
    }

    /// Encodes a complete response frame for this request.
    pub fn response<R: Encodable + HeaderVersion>(&self, response: &R) -> Vec<u8> {
        let mut body = BytesMut::new();
        response.encode(&mut body, self.version).unwrap();
        self.frame(R::header_version(self.version), &body)
    }

    /// Returns a response frame with a valid header and any body.
    pub fn raw_response(&self, body: &[u8]) -> Vec<u8> {
        let api_key = ApiKey::try_from(self.api_key).unwrap();
        self.frame(api_key.response_header_version(self.version), body)
    }

    fn frame(&self, header_version: i16, body: &[u8]) -> Vec<u8> {
        let mut frame = BytesMut::new();
        frame.put_u32(0);
        let header = ResponseHeader::default().with_correlation_id(self.correlation_id);
        header.encode(&mut frame, header_version).unwrap();
        frame.put_slice(body);
        let length = frame.len() as u32 - 4;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        frame.to_vec()
    }

    /// Decodes the request as type `R`.
    pub fn decode<R: kafka_protocol::protocol::Request>(&self) -> R {
        let mut body = self.body.clone();
        RequestHeader::decode(&mut body, R::header_version(self.version)).unwrap();
        R::decode(&mut body, self.version).unwrap()
    }
}

/// Returns a ShareFetch response that acquires the first record of partition 0 for 30 seconds.
pub fn share_fetch_response(
    topic: &Topic,
    records: Bytes,
    delivery_count: i16,
) -> ShareFetchResponse {
    let range = share::AcquiredRecords::default().with_delivery_count(delivery_count);
    let partition = share::PartitionData::default()
        .with_records(Some(records))
        .with_acquired_records(vec![range]);
    let topic = share::ShareFetchableTopicResponse::default()
        .with_topic_id(topic.id)
        .with_partitions(vec![partition]);
    ShareFetchResponse::default()
        .with_acquisition_lock_timeout_ms(30_000)
        .with_responses(vec![topic])
}

/// Returns the response that a normal broker would send, or `None` for `acks=0` or a request that
/// this mock does not support.
pub fn default_response(request: &Request, cluster: &Cluster) -> Option<Vec<u8>> {
    match ApiKey::try_from(request.api_key).ok()? {
        ApiKey::ApiVersions if request.version > 4 || request.version < 0 => {
            let refused = Request {
                version: 0,
                ..request.clone()
            };
            Some(refused.response(&cluster.api_versions().with_error_code(35)))
        }
        ApiKey::ApiVersions => Some(request.response(&cluster.api_versions())),
        ApiKey::Metadata => Some(request.response(&cluster.metadata(&request.decode()))),
        ApiKey::DescribeConfigs => {
            Some(request.response(&cluster.describe_configs(&request.decode())))
        }
        // sizegate's checks of a client's permissions, as a broker answers an authorized client.
        ApiKey::CreateTopics if request.is_from_control_plane() => {
            let topics = request.decode::<CreateTopicsRequest>().topics.into_iter();
            let invalid = topics.map(|topic| {
                CreatableTopicResult::default()
                    .with_name(topic.name)
                    .with_error_code(37)
            });
            Some(request.response(&CreateTopicsResponse::default().with_topics(invalid.collect())))
        }
        ApiKey::IncrementalAlterConfigs if request.is_from_control_plane() => {
            let resources = request
                .decode::<IncrementalAlterConfigsRequest>()
                .resources
                .into_iter();
            let valid = resources.map(|resource| {
                AlterConfigsResourceResponse::default()
                    .with_resource_type(resource.resource_type)
                    .with_resource_name(resource.resource_name)
            });
            Some(request.response(
                &IncrementalAlterConfigsResponse::default().with_responses(valid.collect()),
            ))
        }
        ApiKey::SaslHandshake if cluster.session_lifetime_ms.is_some() => {
            let response = SaslHandshakeResponse::default().with_mechanisms(vec![text("PLAIN")]);
            Some(request.response(&response))
        }
        ApiKey::SaslAuthenticate => {
            let response = SaslAuthenticateResponse::default()
                .with_session_lifetime_ms(cluster.session_lifetime_ms?);
            Some(request.response(&response))
        }
        ApiKey::Produce => {
            let asked: ProduceRequest = request.decode();
            (asked.acks != 0).then(|| request.response(&produce_response(&asked, request.version)))
        }
        _ => None,
    }
}

/// Returns a Produce response that reports success for every partition in the request.
pub fn produce_response(asked: &ProduceRequest, version: i16) -> ProduceResponse {
    let topics = asked.topic_data.iter().map(|topic| {
        let partitions = topic.partition_data.iter().map(|partition| {
            let response = PartitionProduceResponse::default()
                .with_index(partition.index)
                .with_base_offset(7);
            if version >= 5 {
                response.with_log_start_offset(0)
            } else {
                response
            }
        });
        let response =
            TopicProduceResponse::default().with_partition_responses(partitions.collect());
        if version >= 13 {
            response.with_topic_id(topic.topic_id)
        } else {
            response.with_name(topic.name.clone())
        }
    });
    ProduceResponse::default().with_responses(topics.collect())
}
