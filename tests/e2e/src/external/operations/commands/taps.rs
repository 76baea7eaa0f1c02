//! Relays a command's connections to real brokers, counts them and their requests, and imitates
//! the behaviour of other broker implementations and versions.
//!
//! Each command comes from an address of its own, so that the brokers' limits on connections apply
//! neither to the test nor to the sum of several commands.

use std::collections::HashMap;
use std::io;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, ApiKey, FetchResponse, ListOffsetsRequest, ListOffsetsResponse,
    OffsetForLeaderEpochResponse, RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable};
use sizegate_protocol::error_code::TOPIC_AUTHORIZATION_FAILED;
use sizegate_test_support::admin::wait_for_changes;
use sizegate_test_support::tcp::{self, read_frame, write_frame};
use sizegate_test_support::{Connection, Kafka};

/// The last octets of the commands' source addresses.
const HOSTS: RangeInclusive<u8> = 2..=101;

/// A behaviour that the tests' brokers do not have.
#[derive(Clone, Copy, Default)]
pub enum Imitation {
    #[default]
    Nothing,
    /// Fetch responses have records and a throttle time, as Redpanda's do.
    ThrottledRecords,
    /// ListOffsets with replica id -2 is refused, as by Kafka 4.5 without ClusterAction.
    RefusedReplica(EpochEnds),
    /// The response to a request of this API that names this topic is cut short.
    Malformed(ApiKey, &'static str),
    /// The connection is closed once, instead of answering a request of this API.
    ClosedOnce(ApiKey),
}

/// The way in which OffsetForLeaderEpoch is answered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum EpochEnds {
    Real,
    Denied,
    /// The first answer has neither an error nor an offset.
    UndefinedOnce,
}

/// The traffic of one command.
#[derive(Debug, Clone, Default)]
pub struct Counts {
    pub connections: usize,
    requests: HashMap<i16, usize>,
}

impl Counts {
    pub fn requests(&self, api: ApiKey) -> usize {
        self.requests.get(&(api as i16)).copied().unwrap_or(0)
    }
}

#[derive(Default)]
struct State {
    imitation: Imitation,
    commands: usize,
    counts: Counts,
}

/// The relays of one cluster.
#[derive(Clone, Default)]
pub struct Taps(Arc<Mutex<State>>);

impl Taps {
    /// Starts the relay to one broker.
    pub fn relay(&self, broker: &str) -> SocketAddr {
        let taps = self.clone();
        let broker = broker.to_owned();
        tcp::listen(move |client| taps.serve(client, &broker))
    }

    /// Starts a relay to each broker, and returns the `cluster` section that uses them.
    pub fn cluster(&self, brokers: &[String]) -> String {
        let relays = Vec::from_iter(brokers.iter().map(|broker| self.relay(broker)));
        let addresses = brokers.iter().zip(&relays);
        let addresses =
            addresses.map(|(from, to)| format!("{{advertised: '{from}', connect: '{to}'}}"));
        format!(
            "cluster: {{bootstrap_servers: ['{}'], broker_addresses: [{}]}}\n",
            relays[0],
            Vec::from_iter(addresses).join(", ")
        )
    }

    pub fn imitate(&self, imitation: Imitation) {
        self.0.lock().unwrap().imitation = imitation;
    }

    /// Gives later connections the next address, and counts from zero.
    pub fn next_command(&self) {
        let mut state = self.0.lock().unwrap();
        state.commands += 1;
        state.counts = Counts::default();
    }

    pub fn counts(&self) -> Counts {
        self.0.lock().unwrap().counts.clone()
    }

    fn serve(&self, client: &TcpStream, broker: &str) -> io::Result<()> {
        let mut state = self.0.lock().unwrap();
        state.counts.connections += 1;
        let source = addresses().cycle().nth(state.commands).unwrap();
        drop(state);
        let broker = tcp::connect_from(&source, broker);
        client.set_nodelay(true)?;
        // sizegate's own connections have one request in flight.
        loop {
            let request = read_frame(client)?;
            write_frame(&broker, &request)?;
            match self.answer(request, read_frame(&broker)?) {
                Some(response) => write_frame(client, &response)?,
                None => return client.shutdown(Shutdown::Both),
            }
        }
    }

    /// Returns the response to forward, or `None` to close the connection.
    fn answer(&self, mut request: Bytes, response: Bytes) -> Option<Bytes> {
        let key = i16::from_be_bytes([request[0], request[1]]);
        let version = i16::from_be_bytes([request[2], request[3]]);
        let api = ApiKey::try_from(key).unwrap();
        RequestHeader::decode(&mut request, api.request_header_version(version)).unwrap();
        let mut state = self.0.lock().unwrap();
        *state.counts.requests.entry(key).or_default() += 1;
        let edit = Edit {
            api,
            version,
            response,
        };
        Some(match (state.imitation, api) {
            (Imitation::ThrottledRecords, ApiKey::Fetch) => {
                edit.apply(|it: &mut FetchResponse| it.throttle_time_ms = 1)
            }
            (Imitation::RefusedReplica(_), ApiKey::ListOffsets)
                if ListOffsetsRequest::decode(&mut request, version)
                    .unwrap()
                    .replica_id
                    == -2 =>
            {
                edit.apply(|it: &mut ListOffsetsResponse| {
                    for partition in it.topics.iter_mut().flat_map(|it| &mut it.partitions) {
                        partition.error_code = TOPIC_AUTHORIZATION_FAILED;
                        partition.offset = -1;
                    }
                })
            }
            (Imitation::RefusedReplica(ends), ApiKey::OffsetForLeaderEpoch)
                if ends != EpochEnds::Real =>
            {
                if ends == EpochEnds::UndefinedOnce {
                    state.imitation = Imitation::RefusedReplica(EpochEnds::Real);
                }
                edit.apply(|it: &mut OffsetForLeaderEpochResponse| {
                    for partition in it.topics.iter_mut().flat_map(|it| &mut it.partitions) {
                        partition.leader_epoch = -1;
                        partition.end_offset = -1;
                        if ends == EpochEnds::Denied {
                            partition.error_code = TOPIC_AUTHORIZATION_FAILED;
                        }
                    }
                })
            }
            (Imitation::Malformed(faulty, topic), _)
                if faulty == api
                    && request
                        .windows(topic.len())
                        .any(|it| it == topic.as_bytes()) =>
            {
                edit.response.slice(..12)
            }
            (Imitation::ClosedOnce(faulty), _) if faulty == api => {
                state.imitation = Imitation::Nothing;
                return None;
            }
            _ => edit.response,
        })
    }
}

struct Edit {
    api: ApiKey,
    version: i16,
    response: Bytes,
}

impl Edit {
    fn apply<R: Decodable + Encodable>(mut self, change: impl FnOnce(&mut R)) -> Bytes {
        let header_version = self.api.response_header_version(self.version);
        let header = ResponseHeader::decode(&mut self.response, header_version).unwrap();
        let mut body = R::decode(&mut self.response, self.version).unwrap();
        change(&mut body);
        let mut frame = BytesMut::new();
        header.encode(&mut frame, header_version).unwrap();
        body.encode(&mut frame, self.version).unwrap();
        frame.freeze()
    }
}

fn addresses() -> impl Iterator<Item = String> + Clone {
    HOSTS.map(|host| format!("127.0.0.{host}"))
}

/// Makes each broker close a command's connections above this number.
pub fn limit_connections(kafka: &Kafka, connections: usize) {
    let limits = Vec::from_iter(addresses().map(|address| format!("{address}:{connections}")));
    let limits = limits.join(",");
    kafka.alter_broker_config("", &[("max.connections.per.ip.overrides", Some(&limits))]);
    wait_for_changes(&kafka.bootstrap());
}

/// Makes each broker close the connections that a command opens above this rate.
pub fn limit_connection_rate(kafka: &Kafka, per_second: f64) {
    let entries = addresses().map(|address| {
        let entity = EntityData::default()
            .with_entity_type("ip".into())
            .with_entity_name(Some(address.into()));
        let rate = OpData::default()
            .with_key("connection_creation_rate".into())
            .with_value(per_second);
        EntryData::default()
            .with_entity(vec![entity])
            .with_ops(vec![rate])
    });
    let request = AlterClientQuotasRequest::default().with_entries(entries.collect());
    let response = Connection::open(kafka.node(1).as_str()).ask(&request, 1);
    assert!(response.entries.iter().all(|entry| entry.error_code == 0));
    wait_for_changes(&kafka.bootstrap());
}
