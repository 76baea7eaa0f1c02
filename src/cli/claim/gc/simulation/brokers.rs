//! Answers a command's requests as Kafka does, except where a fault applies.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, BrokerId, FetchRequest, FetchResponse, ListOffsetsRequest,
    ListOffsetsResponse, MetadataRequest, MetadataResponse,
};
use parking_lot::Mutex;
use sizegate_protocol::error_code::UNKNOWN_SERVER_ERROR;
use sizegate_test_support::scripted::{Cluster, Request, ScriptedTopic};
use sizegate_test_support::{Random, Topic};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::scenario::{Effect, Fault, Links, Scenario};

pub(super) const CLUSTER_ID: &str = "simulated";
/// The default of `remote.log.reader.max.pending.tasks`. Each lookup by time is such a task.
const MAX_REMOTE_TASKS: usize = 100;
/// `ListOffsetsRequest.LATEST_TIMESTAMP`
const LATEST: i64 = -1;

/// The batches of each partition, by topic. Each batch has one record.
pub(super) type Logs = BTreeMap<String, Vec<Vec<Bytes>>>;

pub(super) fn address(broker: i32) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], 9000 + broker as u16))
}

/// A result that a command needs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Fact {
    Leaders(String),
    Offset,
    /// The topic, the partition and the offset of a batch.
    Batch(String, i32, i64),
}

pub(super) struct Brokers {
    view: Cluster,
    logs: Logs,
    round_trip: Duration,
    state: Mutex<State>,
}

struct State {
    /// Each fault, with the number of requests that it has matched.
    faults: Vec<(Fault, u64)>,
    random: Random,
    first_lookup_at: Option<Instant>,
    delivered: BTreeSet<Fact>,
    progress_at: Instant,
}

/// A response that is being built.
#[derive(Default)]
struct Answer {
    fault: Option<Fault>,
    facts: Vec<Fact>,
    wait: Duration,
}

impl Answer {
    fn effect_on(&self, topic: &str) -> Option<Effect> {
        let fault = self.fault.as_ref()?;
        let applies = fault.topic.as_ref().is_none_or(|it| it == topic);
        applies.then_some(fault.effect)
    }
}

impl Brokers {
    pub(super) fn new(scenario: &Scenario, logs: Logs) -> Arc<Self> {
        let topics = logs.iter().zip(1..).map(|((name, log), id)| ScriptedTopic {
            topic: Topic {
                name: name.clone(),
                id: Uuid::from_u128(id),
            },
            partitions: log.len() as i32,
            max_message_bytes: None,
        });
        let view = Cluster {
            id: Some(CLUSTER_ID.to_owned()),
            address: address(1),
            nodes: (1..=scenario.brokers).map(|id| (id, address(id))).collect(),
            topics: topics.collect(),
            message_max_bytes: Some(8 << 20),
            forbids_configs: false,
            session_lifetime_ms: None,
        };
        let state = State {
            faults: scenario.faults.iter().map(|it| (it.clone(), 0)).collect(),
            random: Random(scenario.seed),
            first_lookup_at: None,
            delivered: BTreeSet::new(),
            progress_at: Instant::now(),
        };
        Arc::new(Self {
            view,
            logs,
            round_trip: scenario.round_trip,
            state: Mutex::new(state),
        })
    }

    /// Returns the latest time at which the command received an offset, or leaders or a batch that
    /// it had not received before.
    pub(super) fn progress_at(&self) -> Instant {
        self.state.lock().progress_at
    }

    /// Serves one connection until either side closes it.
    pub(super) async fn serve(
        self: Arc<Self>,
        address: SocketAddr,
        mut stream: DuplexStream,
    ) -> io::Result<()> {
        let broker = i32::from(address.port() - 9000);
        for nth in 0.. {
            let request = read_request(&mut stream, nth).await?;
            let mut answer = Answer {
                fault: self.fault_of(broker, &request),
                ..Answer::default()
            };
            let mut frame = self.respond(&request, &mut answer);
            sleep(self.round_trip + answer.wait).await;
            match answer.fault.map(|fault| fault.effect) {
                Some(Effect::Delay(delay)) => sleep(delay).await,
                Some(Effect::Close) => break,
                Some(Effect::Cut) => return stream.write_all(&frame[..frame.len() / 2]).await,
                Some(Effect::Withhold) => return stream.read_u8().await.map(drop),
                Some(Effect::Malformed) => {
                    frame = [&8_u32.to_be_bytes(), &frame[4..12]].concat();
                    answer.facts.clear();
                }
                Some(Effect::Error(_) | Effect::Empty | Effect::Throttle(_)) | None => {}
            }
            stream.write_all(&frame).await?;
            let mut state = self.state.lock();
            for fact in answer.facts {
                if fact == Fact::Offset || state.delivered.insert(fact) {
                    state.progress_at = Instant::now();
                }
            }
        }
        Ok(())
    }

    fn fault_of(&self, broker: i32, request: &Request) -> Option<Fault> {
        let state = &mut *self.state.lock();
        if request.api_key == ApiKey::ListOffsets as i16 {
            state.first_lookup_at.get_or_insert_with(Instant::now);
        }
        let time = state.first_lookup_at.map(|at| at.elapsed());
        let is_now = |period: &std::ops::Range<_>| time.is_some_and(|it| period.contains(&it));
        let links = match request.nth {
            0 | 1 => Links::New,
            _ => Links::Reused,
        };
        let topics = topics_of(request);
        let mut found = None;
        for (fault, matched) in &mut state.faults {
            if fault.api as i16 == request.api_key
                && fault.broker.is_none_or(|it| it == broker)
                && fault.topic.as_ref().is_none_or(|it| topics.contains(it))
                && [Links::All, links].contains(&fault.links)
                && fault.period.as_ref().is_none_or(is_now)
            {
                if fault.requests.contains(matched) && state.random.one_in(fault.one_in) {
                    found.get_or_insert_with(|| fault.clone());
                }
                *matched += 1;
            }
        }
        found
    }

    fn respond(&self, request: &Request, answer: &mut Answer) -> Vec<u8> {
        match ApiKey::try_from(request.api_key).unwrap() {
            ApiKey::ApiVersions => request.response(&api_versions()),
            ApiKey::DescribeConfigs => {
                request.response(&self.view.describe_configs(&request.decode()))
            }
            ApiKey::Metadata => request.response(&self.metadata(&request.decode(), answer)),
            ApiKey::ListOffsets => request.response(&self.offsets(&request.decode(), answer)),
            ApiKey::Fetch => request.response(&self.fetch(&request.decode(), answer)),
            other => panic!("unexpected request: {other:?}"),
        }
    }

    /// Spreads the partitions' leaders over the brokers.
    fn metadata(&self, request: &MetadataRequest, answer: &mut Answer) -> MetadataResponse {
        let mut response = self.view.metadata(request);
        for topic in &mut response.topics {
            let name = topic.name.as_ref().unwrap().to_string();
            for partition in &mut topic.partitions {
                let place = topic.topic_id.as_u128() as i32 + partition.partition_index;
                partition.leader_id = BrokerId(1 + place % self.view.nodes.len() as i32);
                if let Some(Effect::Error(code)) = answer.effect_on(&name) {
                    partition.error_code = code;
                    partition.leader_id = BrokerId(-1);
                }
            }
            if request.topics.is_some() {
                answer.facts.push(Fact::Leaders(name));
            }
        }
        response
    }

    /// Finds the first record for every time.
    fn offsets(&self, request: &ListOffsetsRequest, answer: &mut Answer) -> ListOffsetsResponse {
        let mut response = ListOffsetsResponse::default();
        let mut remote_tasks = 0;
        for topic in &request.topics {
            let name = topic.name.to_string();
            let mut part = ListOffsetsTopicResponse::default().with_name(topic.name.clone());
            for asked in &topic.partitions {
                let index = asked.partition_index;
                remote_tasks += usize::from(asked.timestamp >= 0);
                let (error_code, offset) = match (answer.effect_on(&name), asked.timestamp) {
                    (Some(Effect::Error(code)), _) => (code, -1),
                    (_, 0..) if remote_tasks > MAX_REMOTE_TASKS => (UNKNOWN_SERVER_ERROR, -1),
                    (Some(Effect::Empty), LATEST) => (0, -1),
                    (_, LATEST) => (0, self.logs[&name][index as usize].len() as i64),
                    _ => (0, 0),
                };
                if error_code == 0 {
                    answer.facts.push(Fact::Offset);
                }
                let found = ListOffsetsPartitionResponse::default()
                    .with_partition_index(index)
                    .with_error_code(error_code)
                    .with_offset(offset);
                part.partitions.push(found);
            }
            response.topics.push(part);
        }
        response
    }

    /// Fills the response in the order of the request. Only its first batch may exceed the limits,
    /// and a response without records or errors is sent after `max_wait_ms`
    /// (`ReplicaManager.fetchMessages`).
    fn fetch(&self, request: &FetchRequest, answer: &mut Answer) -> FetchResponse {
        let mut response = FetchResponse::default();
        if let Some(Effect::Throttle(time)) = answer.fault.as_ref().map(|it| it.effect) {
            return response.with_throttle_time_ms(time.as_millis() as i32);
        }
        let mut room_bytes = request.max_bytes as usize;
        let mut has_error = false;
        for topic in &request.topics {
            let name = topic.topic.to_string();
            let mut part = FetchableTopicResponse::default().with_topic(topic.topic.clone());
            for asked in &topic.partitions {
                let mut data = PartitionData::default().with_partition_index(asked.partition);
                let mut log = &self.logs[&name][asked.partition as usize][..];
                match answer.effect_on(&name) {
                    Some(Effect::Error(code)) => {
                        data.error_code = code;
                        has_error = true;
                        log = &[];
                    }
                    Some(Effect::Empty) => log = &[],
                    _ => {}
                }
                let max_bytes = room_bytes.min(asked.partition_max_bytes as usize);
                let mut records = Vec::new();
                for (batch, offset) in log.iter().zip(0..).skip(asked.fetch_offset as usize) {
                    if records.len() + batch.len() > max_bytes && !answer.facts.is_empty() {
                        break;
                    }
                    records.extend_from_slice(batch);
                    let fact = Fact::Batch(name.clone(), asked.partition, offset);
                    answer.facts.push(fact);
                }
                room_bytes = room_bytes.saturating_sub(records.len());
                part.partitions
                    .push(data.with_records(Some(records.into())));
            }
            response.responses.push(part);
        }
        if answer.facts.is_empty() && !has_error {
            answer.wait = Duration::from_millis(request.max_wait_ms as u64);
        }
        response
    }
}

async fn read_request(stream: &mut DuplexStream, nth: usize) -> io::Result<Request> {
    let mut body = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut body).await?;
    let mut header = &body[..];
    Ok(Request {
        connection: 0,
        nth,
        api_key: header.read_i16().await?,
        version: header.read_i16().await?,
        correlation_id: header.read_i32().await?,
        body: body.into(),
    })
}

fn topics_of(request: &Request) -> Vec<String> {
    let names = match ApiKey::try_from(request.api_key).unwrap() {
        ApiKey::Metadata => {
            let topics = request.decode::<MetadataRequest>().topics;
            Vec::from_iter(topics.into_iter().flatten().filter_map(|it| it.name))
        }
        ApiKey::ListOffsets => {
            let topics = request.decode::<ListOffsetsRequest>().topics;
            topics.into_iter().map(|it| it.name).collect()
        }
        ApiKey::Fetch => {
            let topics = request.decode::<FetchRequest>().topics;
            topics.into_iter().map(|it| it.topic).collect()
        }
        _ => Vec::new(),
    };
    names.iter().map(|name| name.to_string()).collect()
}

fn api_versions() -> ApiVersionsResponse {
    let apis = [
        (ApiKey::Fetch, 4, 12),
        (ApiKey::ListOffsets, 1, 9),
        (ApiKey::Metadata, 0, 13),
        (ApiKey::ApiVersions, 0, 4),
        (ApiKey::DescribeConfigs, 1, 4),
    ];
    let versions = apis.map(|(api, min, max)| {
        ApiVersion::default()
            .with_api_key(api as i16)
            .with_min_version(min)
            .with_max_version(max)
    });
    ApiVersionsResponse::default().with_api_keys(versions.into())
}
