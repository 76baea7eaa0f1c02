//! Simulates the brokers' connections and the faults that a scenario injects.
//!
//! Like Kafka, a broker handles one request at a time on each connection. It reads the next request
//! only after it has sent the response and any throttle time has passed.

mod configs;
mod data;
mod fetch;
mod log;
mod metadata;
mod producers;
mod share;
mod share_partition;
mod tickets;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{
    ApiKey, InitProducerIdResponse, JoinGroupRequest, JoinGroupResponse, ProducerId, RequestHeader,
    ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};
use parking_lot::Mutex;
use sizegate_protocol::codec::Decoders;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::fetch::FetchSessions;
use self::log::Logs;
pub(super) use self::metadata::{BACKLOG_TOPIC, side_topic, topic_id};
use self::producers::Producers;
use self::share::ShareSessions;
use self::share_partition::Locks;
use super::network::{Block, Endpoint, Exchange, Host, Listener};
use super::scenario::{FAULTS_END, Fault, FaultKind, Service};
use super::time::{seconds, sleep};
use super::world::{World, broker_address};

/// The maximum time that a slow broker takes to handle one request. It is below the clients'
/// request timeout.
const MAX_HANDLING_MS: u64 = 20_000;
/// The maximum throttle time. A client extends its request timeout by the announced throttle time.
const MAX_THROTTLE_MS: u64 = 45_000;
/// The rate at which all brokers together send Fetch responses: 1 GB/s.
const UPLINK_BYTES_PER_US: u64 = 1000;

/// The state that all brokers share, as if replication were instant.
pub(super) struct Cluster {
    world: Arc<World>,
    /// The leader of each group of partitions.
    leaders: Mutex<Vec<usize>>,
    /// One token per broker. Cancelling it closes that broker's current connections.
    processes: Mutex<Vec<CancellationToken>>,
    /// The name and `max.message.bytes` of every topic.
    topics: Vec<(String, usize)>,
    logs: Mutex<Logs>,
    /// Wakes the waiting requests when records become available or a leader changes.
    changed: Notify,
    producers: Mutex<Producers>,
    /// The fetch sessions of each broker.
    fetch_sessions: Mutex<Vec<FetchSessions>>,
    share_sessions: Mutex<ShareSessions>,
    locks: Mutex<Locks>,
    decoders: Mutex<Decoders>,
    /// The earliest time, in microseconds, at which the network can carry another Fetch response.
    uplink_free_at_us: Mutex<u64>,
}

/// A request and the broker that has read it.
struct Received {
    broker: usize,
    header: RequestHeader,
    body: Bytes,
    frame_bytes: usize,
    /// The client that sent the request, or `None` for the proxy's own requests.
    client: Option<usize>,
    /// The address from which the proxy has opened the connection.
    connection: SocketAddr,
    exchange: Exchange,
}

impl Received {
    /// Returns the index of the client attempt that this request belongs to, or `None` if the
    /// history does not track the request.
    fn attempt(&self) -> Option<usize> {
        let api = ApiKey::try_from(self.header.request_api_key).unwrap();
        let is_attempt = matches!(
            api,
            ApiKey::Produce | ApiKey::Fetch | ApiKey::ShareFetch | ApiKey::JoinGroup
        );
        self.client
            .filter(|_| is_attempt)
            .map(|_| self.header.correlation_id as usize)
    }

    fn decode<T: Decodable>(&self) -> T {
        let mut body = self.body.clone();
        let request = T::decode(&mut body, self.header.request_api_version);
        assert!(
            body.is_empty(),
            "a broker received bytes after the end of a request"
        );
        request.expect("a broker received a malformed request")
    }

    fn respond<T: Encodable + HeaderVersion>(&self, response: &T) -> Vec<u8> {
        let version = self.header.request_api_version;
        let mut frame = vec![0; 4];
        let header = ResponseHeader::default().with_correlation_id(self.header.correlation_id);
        header
            .encode(&mut frame, T::header_version(version))
            .unwrap();
        response.encode(&mut frame, version).unwrap();
        let length = frame.len() as u32 - 4;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        frame
    }
}

impl Cluster {
    pub(super) fn start(world: &Arc<World>) {
        let brokers = 0..world.scenario.brokers;
        let cluster = Arc::new(Self {
            world: Arc::clone(world),
            leaders: Mutex::new(brokers.clone().collect()),
            processes: Mutex::new(brokers.clone().map(|_| CancellationToken::new()).collect()),
            topics: metadata::topics(&world.scenario),
            logs: Mutex::default(),
            changed: Notify::new(),
            producers: Mutex::default(),
            fetch_sessions: Mutex::new(brokers.clone().map(|_| FetchSessions::default()).collect()),
            share_sessions: Mutex::default(),
            locks: Mutex::default(),
            decoders: Mutex::default(),
            uplink_free_at_us: Mutex::default(),
        });
        for broker in brokers {
            let listener = world.network.listen(broker_address(broker), Host::PEER);
            world.spawn(Arc::clone(&cluster).accept(broker, listener));
        }
        for fault in &world.scenario.faults {
            world.spawn(Arc::clone(&cluster).inject(fault.clone()));
        }
    }

    async fn accept(self: Arc<Self>, broker: usize, listener: Listener) {
        loop {
            let socket = listener.accept().await;
            let (cluster, process) = (Arc::clone(&self), self.processes.lock()[broker].clone());
            self.world.spawn(async move {
                let connection = socket.connection().origin();
                process
                    .run_until_cancelled(cluster.serve(broker, socket))
                    .await;
                cluster.end_share_session(connection);
            });
        }
    }

    async fn inject(
        self: Arc<Self>,
        Fault {
            broker,
            kind,
            period,
        }: Fault,
    ) {
        let world = &self.world;
        let address = broker_address(broker);
        world.clock.sleep_until(*period.start()).await;
        world.note(
            None,
            format!("broker {broker}: {kind:?} until {}", seconds(*period.end())),
        );
        let end_process = || {
            self.forget_locks(broker);
            self.fetch_sessions.lock()[broker].clear();
            std::mem::take(&mut self.processes.lock()[broker]).cancel();
        };
        let block = match kind {
            FaultKind::Slow { .. }
            | FaultKind::Errors
            | FaultKind::ErrorsAfterAppend { .. }
            | FaultKind::NoConfigs
            | FaultKind::SlowConfigs { .. } => {
                return;
            }
            FaultKind::MoveLeaders => {
                for leader in self
                    .leaders
                    .lock()
                    .iter_mut()
                    .filter(|leader| **leader == broker)
                {
                    *leader = (broker + 1) % world.scenario.brokers;
                }
                self.forget_locks(broker);
                self.changed.notify_waiters();
                return;
            }
            FaultKind::Refuse => Block::Refuse,
            FaultKind::Kill => {
                end_process();
                Block::Refuse
            }
            FaultKind::Silence => {
                let connections = world.network.connections();
                for connection in connections
                    .iter()
                    .filter(|connection| connection.server() == address)
                {
                    connection.cut();
                }
                end_process();
                Block::Ignore
            }
        };
        world
            .network
            .block(address, block, period.end() - period.start())
            .await;
    }

    /// Returns a broker's active faults.
    fn faults(&self, broker: usize) -> impl Iterator<Item = FaultKind> {
        let now = self.world.now();
        let faults = self.world.scenario.faults.iter();
        let current =
            faults.filter(move |fault| fault.broker == broker && fault.period.contains(&now));
        current.map(|fault| fault.kind)
    }

    async fn serve(self: &Arc<Self>, broker: usize, socket: Endpoint) {
        let why = loop {
            let frame = match socket
                .receive_frame(self.world.scenario.max_request_bytes)
                .await
            {
                Ok(frame) => frame,
                Err(error) if error.kind() == ErrorKind::FileTooLarge => {
                    break "a request is too large";
                }
                Err(_) => return,
            };
            let request = self.receive(broker, frame, &socket);
            let (delay_ms, throttle_ms) = self.delays(&request);
            if let Some(attempt) = request.attempt() {
                let attempt = &mut self.world.history.lock().attempts[attempt];
                attempt.throttle_ms = attempt.throttle_ms.max(throttle_ms);
            }
            sleep(delay_ms).await;
            let Some(response) = self.handle(&request, throttle_ms).await else {
                break "a request with acks=0 failed";
            };
            if request.header.request_api_key == ApiKey::Fetch as i16 {
                sleep(self.reserve_uplink(response.len())).await;
            }
            if let Some(attempt) = request.attempt()
                && let Some(poll) = self.world.history.lock().claims.polls.get_mut(&attempt)
            {
                poll.released_at = self.world.now();
            }
            // Like Kafka, the broker reads no further request while it cannot write the response.
            if socket.send_all(&response).await.is_err() {
                return;
            }
            sleep(throttle_ms).await;
        };
        let world = &self.world;
        let client = socket.connection().client();
        world.note(
            client,
            format!("broker {broker} closes the connection: {why}"),
        );
        if let Some(client) = client {
            world.history.lock().clients[client]
                .closed_by_broker_at
                .push(world.now());
        }
    }

    /// Holds a request until it `is_ready`, for at most `max_wait_ms`.
    async fn wait_until(&self, max_wait_ms: i32, is_ready: impl Fn() -> bool) {
        let ready = async {
            while !is_ready() {
                self.changed.notified().await;
            }
        };
        let _ = tokio::time::timeout(Duration::from_millis(max_wait_ms as u64), ready).await;
    }

    /// Reserves bandwidth for a Fetch response, and returns the delay in milliseconds before it may
    /// be sent. This prevents hundreds of responses from arriving in the same millisecond.
    fn reserve_uplink(&self, bytes: usize) -> u64 {
        let (now_us, mut free_at_us) = (self.world.now() * 1000, self.uplink_free_at_us.lock());
        let starts_at_us = now_us.max(*free_at_us);
        *free_at_us = starts_at_us + bytes as u64 / UPLINK_BYTES_PER_US;
        (starts_at_us - now_us) / 1000
    }

    /// Reads a request's header, and records the arrival of a client's attempt.
    fn receive(&self, broker: usize, mut body: Bytes, socket: &Endpoint) -> Received {
        let frame_bytes = body.len() + 4;
        let api = ApiKey::try_from(i16::from_be_bytes([body[0], body[1]])).unwrap();
        let header_version = api.request_header_version(i16::from_be_bytes([body[2], body[3]]));
        let header = RequestHeader::decode(&mut body, header_version).unwrap();
        let client = header
            .client_id
            .as_ref()
            .and_then(|id| id.strip_prefix("client-")?.parse().ok());
        if let Some(client) = client {
            socket.connection().set_client(client);
        }
        let request = Received {
            broker,
            header,
            body,
            frame_bytes,
            client,
            connection: socket.connection().origin(),
            exchange: socket.exchange(frame_bytes),
        };
        if let Some(id) = request.attempt() {
            self.world.note(
                client,
                format!("broker {broker} has read {frame_bytes} bytes of #{id}"),
            );
            let attempt = &mut self.world.history.lock().attempts[id];
            attempt.forwarded_bytes += frame_bytes;
            attempt.forwarded_at = self.world.now();
        }
        request
    }

    /// Returns the delay before a request is handled and the throttle time after its response, both
    /// in milliseconds.
    fn delays(&self, request: &Received) -> (u64, u64) {
        let api = ApiKey::try_from(request.header.request_api_key).unwrap();
        if api == ApiKey::JoinGroup {
            return (
                request.decode::<JoinGroupRequest>().rebalance_timeout_ms as u64,
                0,
            );
        }
        let has_records = matches!(api, ApiKey::Produce | ApiKey::Fetch | ApiKey::ShareFetch);
        let delays = self.faults(request.broker).map(|fault| match fault {
            FaultKind::Slow { delay_ms } if has_records => delay_ms,
            FaultKind::SlowConfigs { delay_ms } if api == ApiKey::DescribeConfigs => delay_ms,
            _ => 0,
        });
        let delay_ms = delays.max().unwrap_or(0);
        if !has_records {
            return (delay_ms, 0);
        }
        let left_ms = FAULTS_END.saturating_sub(self.world.now());
        let time_at = |rate: usize| left_ms.min((request.frame_bytes * 1000 / rate) as u64);
        match request
            .client
            .map(|client| self.world.scenario.clients[client].service)
        {
            None | Some(Service::Normal) => (delay_ms, 0),
            Some(Service::Slow { bytes_per_second }) => {
                (delay_ms + time_at(bytes_per_second).min(MAX_HANDLING_MS), 0)
            }
            Some(Service::Quota { bytes_per_second }) => {
                (delay_ms, time_at(bytes_per_second).min(MAX_THROTTLE_MS))
            }
        }
    }

    /// Returns the bytes of the response, or `None` if the broker closes the connection instead.
    async fn handle(self: &Arc<Self>, request: &Received, throttle_ms: u64) -> Option<Vec<u8>> {
        Some(
            match ApiKey::try_from(request.header.request_api_key).unwrap() {
                ApiKey::Produce => return self.produce(request, throttle_ms),
                ApiKey::Fetch if self.world.scenario.claims.is_some() => {
                    request.respond(&self.fetch(request).await)
                }
                ApiKey::Fetch => {
                    request.respond(&self.fetch_backlog(request.broker, &request.decode()))
                }
                ApiKey::ListOffsets => {
                    request.respond(&self.list_offsets(request.broker, &request.decode()))
                }
                ApiKey::ShareFetch => request.respond(&self.share_fetch(request).await),
                ApiKey::ShareAcknowledge => request.respond(&self.share_acknowledge(request)),
                ApiKey::JoinGroup => request.respond(&JoinGroupResponse::default()),
                ApiKey::ApiVersions => request.respond(&metadata::api_versions()),
                ApiKey::Metadata => request.respond(&self.metadata(&request.decode())),
                ApiKey::DescribeConfigs => request.respond(&self.describe_configs(request)),
                ApiKey::InitProducerId => {
                    let id = ProducerId(self.producers.lock().next_id());
                    request.respond(&InitProducerIdResponse::default().with_producer_id(id))
                }
                other => panic!("a broker received {other:?}, which it does not advertise"),
            },
        )
    }
}
