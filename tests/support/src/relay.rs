//! A relay between sizegate and a real broker that holds back one chosen request or response, so
//! that a test can kill a process at exactly that step. It can also delay or fail DescribeConfigs,
//! which a real broker does only under overload.
//!
//! The relay replaces the broker addresses in Metadata and FindCoordinator responses with its own,
//! so both client sessions and the control plane pass through it. It supports only single-broker
//! clusters.

use std::collections::{HashMap, VecDeque};
use std::io::{self, Read};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{
    ApiKey, DescribeConfigsResponse, FindCoordinatorResponse, MetadataResponse, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable};

use super::client::text;
use super::tcp;

/// The sender of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// sizegate's own connections.
    ControlPlane,
    /// A connection that sizegate forwards for a client.
    Session,
}

/// The phase of an exchange at which the relay holds back a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The request is held back before it reaches the broker.
    Request,
    /// The broker has processed the request, and its response is held back.
    Response,
}

/// The point at which a frame is held back.
pub type Step = (Sender, ApiKey, Phase);

/// The way in which the relay treats the responses to DescribeConfigs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Configs {
    /// They are forwarded.
    #[default]
    Healthy,
    /// Each is delayed by this time.
    Slow(Duration),
    /// Every resource gets this error code.
    Failing(i16),
}

#[derive(Default)]
struct State {
    armed: Option<Step>,
    is_caught: bool,
    configs: Configs,
    /// The total size of the responses, by API key.
    response_bytes: HashMap<i16, usize>,
}

#[derive(Default)]
struct Trap {
    state: Mutex<State>,
    caught: Condvar,
}

impl Trap {
    /// Returns whether the trap is armed for this step. If so, disarms the trap and notifies the
    /// waiting test.
    fn catches(&self, step: Step) -> bool {
        let mut state = self.state.lock().unwrap();
        let is_it = state.armed == Some(step);
        if is_it {
            state.armed = None;
            state.is_caught = true;
            self.caught.notify_all();
        }
        is_it
    }
}

/// A running relay. Its threads end with their connections.
pub struct Relay {
    address: SocketAddr,
    trap: Arc<Trap>,
}

impl Relay {
    /// Starts a relay in front of a broker.
    pub fn start(broker: &str) -> Self {
        let trap = Arc::<Trap>::default();
        let shared = Arc::clone(&trap);
        let broker = broker.to_owned();
        let address = tcp::listen(move |client| {
            let link = Link {
                trap: Arc::clone(&shared),
                pending: Mutex::default(),
                address: client.local_addr()?,
            };
            tcp::forward(
                client,
                broker.as_str(),
                |from, to| link.pass(from, to, Phase::Request),
                |from, to| link.pass(from, to, Phase::Response),
            )
        });
        Self { address, trap }
    }

    /// Returns the relay's address in the format of `bootstrap_servers`.
    pub fn bootstrap(&self) -> String {
        self.address.to_string()
    }

    /// Arms the relay to hold back the next frame that matches `step`. That frame is never
    /// forwarded.
    pub fn arm(&self, step: Step) {
        let mut state = self.trap.state.lock().unwrap();
        state.armed = Some(step);
        state.is_caught = false;
    }

    /// Changes the treatment of DescribeConfigs, for open connections too.
    pub fn set_configs(&self, configs: Configs) {
        self.trap.state.lock().unwrap().configs = configs;
    }

    /// Returns the total size of the broker's responses for one API.
    pub fn response_bytes(&self, api: ApiKey) -> usize {
        let state = self.trap.state.lock().unwrap();
        state
            .response_bytes
            .get(&(api as i16))
            .copied()
            .unwrap_or(0)
    }

    /// Waits until the relay has held back a frame.
    pub fn wait(&self, limit: Duration) {
        let start = Instant::now();
        let mut state = self.trap.state.lock().unwrap();
        while !state.is_caught {
            assert!(
                start.elapsed() < limit,
                "{:?}: not within {limit:?}",
                state.armed
            );
            let second = Duration::from_secs(1);
            state = self.trap.caught.wait_timeout(state, second).unwrap().0;
        }
    }
}

/// A request that has no response yet.
#[derive(Clone, Copy)]
struct PendingRequest {
    sender: Sender,
    key: i16,
    version: i16,
}

impl PendingRequest {
    fn read(request: &[u8]) -> Option<Self> {
        let short = |at: usize| {
            Some(i16::from_be_bytes([
                *request.get(at)?,
                *request.get(at + 1)?,
            ]))
        };
        let id = request.get(10..)?;
        let sender = if id.starts_with(b"sizegate") {
            Sender::ControlPlane
        } else {
            Sender::Session
        };
        Some(Self {
            sender,
            key: short(0)?,
            version: short(2)?,
        })
    }

    fn step(self, moment: Phase) -> Option<Step> {
        Some((self.sender, ApiKey::try_from(self.key).ok()?, moment))
    }
}

/// The state of one relayed connection.
struct Link {
    trap: Arc<Trap>,
    pending: Mutex<VecDeque<PendingRequest>>,
    address: SocketAddr,
}

impl Link {
    fn pass(&self, mut from: &TcpStream, to: &TcpStream, moment: Phase) -> io::Result<()> {
        loop {
            let mut body = tcp::read_frame(from)?;
            let pending = match moment {
                Phase::Request => {
                    let pending = PendingRequest::read(&body);
                    self.pending.lock().unwrap().extend(pending);
                    pending
                }
                Phase::Response => self.pending.lock().unwrap().pop_front(),
            };
            let step = pending.and_then(|pending| pending.step(moment));
            if step.is_some_and(|step| self.trap.catches(step)) {
                // Block until the connection closes. The test kills the process that is waiting for
                // this frame.
                return from.read_exact(&mut [0]);
            }
            if let Some(pending) = pending.filter(|_| moment == Phase::Response) {
                body = self.response(body, pending);
            }
            tcp::write_frame(to, &body)?;
        }
    }

    /// Counts a response, and returns what the relay forwards in its place.
    fn response(&self, body: Bytes, PendingRequest { key, version, .. }: PendingRequest) -> Bytes {
        let mut state = self.trap.state.lock().unwrap();
        *state.response_bytes.entry(key).or_default() += body.len();
        let configs = state.configs;
        drop(state);
        match (key.try_into(), configs) {
            (Ok(key @ (ApiKey::Metadata | ApiKey::FindCoordinator)), _) => {
                self.named(body, key, version)
            }
            (Ok(ApiKey::DescribeConfigs), Configs::Failing(code)) => {
                with_config_errors(body, version, code)
            }
            (Ok(ApiKey::DescribeConfigs), Configs::Slow(delay)) => {
                std::thread::sleep(delay);
                body
            }
            _ => body,
        }
    }

    /// Returns the response with every broker's address replaced by the relay's.
    fn named(&self, mut response: Bytes, key: ApiKey, version: i16) -> Bytes {
        let mut out = take_header(&mut response, key, version);
        let address = (
            text(&self.address.ip().to_string()),
            self.address.port().into(),
        );
        if key == ApiKey::Metadata {
            let mut metadata = MetadataResponse::decode(&mut response, version).unwrap();
            for broker in &mut metadata.brokers {
                (broker.host, broker.port) = address.clone();
            }
            metadata.encode(&mut out, version).unwrap();
        } else {
            let mut found = FindCoordinatorResponse::decode(&mut response, version).unwrap();
            for coordinator in &mut found.coordinators {
                (coordinator.host, coordinator.port) = address.clone();
            }
            if found.coordinators.is_empty() {
                (found.host, found.port) = address;
            }
            found.encode(&mut out, version).unwrap();
        }
        out.freeze()
    }
}

/// Moves the header from `response` into a new buffer, and returns that buffer.
fn take_header(response: &mut Bytes, key: ApiKey, version: i16) -> BytesMut {
    let header_version = key.response_header_version(version);
    let mut out = BytesMut::new();
    let header = ResponseHeader::decode(response, header_version).unwrap();
    header.encode(&mut out, header_version).unwrap();
    out
}

/// Returns a DescribeConfigs response in which every resource has this error.
fn with_config_errors(mut response: Bytes, version: i16, error_code: i16) -> Bytes {
    let mut out = take_header(&mut response, ApiKey::DescribeConfigs, version);
    let mut described = DescribeConfigsResponse::decode(&mut response, version).unwrap();
    for result in &mut described.results {
        result.error_code = error_code;
        result.configs = Vec::new();
    }
    described.encode(&mut out, version).unwrap();
    out.freeze()
}
