//! A fake broker for tests. It serves topics and limits like a small Kafka, and misbehaves on request.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, BrokerId, DescribeConfigsRequest, DescribeConfigsResponse,
    MetadataRequest, MetadataResponse, SaslAuthenticateResponse, SaslHandshakeResponse, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes, decode_request_header_from_buffer};
use sizegate_config::{Config, ENV_PREFIX, HostPort, Overrides};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use uuid::Uuid;

/// The broker's reaction to one request.
pub(crate) enum Reply {
    /// A complete response with this body.
    Body(Bytes),
    /// These bytes, without framing.
    Raw(Vec<u8>),
    /// These bytes, after which the connection closes.
    Last(Vec<u8>),
    /// No response at all.
    Silence,
    /// Closes the connection.
    Close,
}

/// A request that the broker received.
pub(crate) struct ReceivedRequest {
    pub(crate) api: ApiKey,
    pub(crate) correlation_id: i32,
}

type Script = Box<dyn Fn(&ReceivedRequest) -> Option<Reply> + Send + Sync>;

/// The broker's view of the cluster.
#[derive(Default)]
pub(crate) struct FakeCluster {
    pub(crate) nodes: Vec<(i32, HostPort)>,
    pub(crate) topics: HashMap<String, FakeTopic>,
    /// `message.max.bytes` of this broker.
    pub(crate) default_bytes: u64,
    /// Whether DescribeConfigs fails with `TOPIC_AUTHORIZATION_FAILED`.
    pub(crate) is_forbidden: bool,
    pub(crate) session_lifetime_ms: i64,
}

/// One topic.
#[derive(Clone, Copy)]
pub(crate) struct FakeTopic {
    pub(crate) id: Uuid,
    /// `max.message.bytes`, if the topic overrides it.
    pub(crate) max_message_bytes: Option<u64>,
}

/// A running fake broker, which stops when it is dropped.
pub(crate) struct FakeBroker {
    pub(crate) address: HostPort,
    pub(crate) state: Arc<Mutex<FakeCluster>>,
    received: Arc<Mutex<Vec<ApiKey>>>,
    task: JoinHandle<()>,
}

impl Drop for FakeBroker {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl FakeBroker {
    /// Starts a broker that behaves normally.
    pub(crate) async fn start() -> Self {
        Self::with_script(|_| None).await
    }

    /// Starts a broker that replies as `script` says, and normally when it returns `None`.
    pub(crate) async fn with_script(
        script: impl Fn(&ReceivedRequest) -> Option<Reply> + Send + Sync + 'static,
    ) -> Self {
        Self::at(0, script).await
    }

    pub(crate) async fn at(
        port: u16,
        script: impl Fn(&ReceivedRequest) -> Option<Reply> + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))
            .await
            .unwrap();
        let address = HostPort {
            host: "127.0.0.1".to_owned(),
            port: listener.local_addr().unwrap().port(),
        };
        let state = Arc::new(Mutex::new(FakeCluster {
            nodes: vec![(1, address.clone())],
            default_bytes: 1_048_588,
            ..FakeCluster::default()
        }));
        let received = Arc::new(Mutex::new(Vec::new()));
        let shared = (Arc::clone(&state), Arc::clone(&received));
        let script: Arc<Script> = Arc::new(Box::new(script));
        let task = tokio::spawn(async move {
            // Dropping the set closes the connections when the broker stops.
            let mut connections = tokio::task::JoinSet::new();
            loop {
                let (tcp, _) = listener.accept().await.unwrap();
                connections.spawn(serve(
                    tcp,
                    Arc::clone(&shared.0),
                    Arc::clone(&shared.1),
                    Arc::clone(&script),
                ));
            }
        });
        Self {
            address,
            state,
            received,
            task,
        }
    }

    pub(crate) fn put(&self, topic: &str, id: u128, max_message_bytes: Option<u64>) {
        let topic = (
            topic.to_owned(),
            FakeTopic {
                id: Uuid::from_u128(id),
                max_message_bytes,
            },
        );
        self.state.lock().unwrap().topics.extend([topic]);
    }

    pub(crate) fn count(&self, api: ApiKey) -> usize {
        let received = self.received.lock().unwrap();
        received.iter().filter(|known| **known == api).count()
    }

    /// Returns a configuration for this broker, with node ids 0 to 9 and a refresh every hour.
    pub(crate) fn config(&self) -> Config {
        config(std::slice::from_ref(&self.address))
    }
}

/// Returns a configuration like [`FakeBroker::config`], with these bootstrap servers.
pub(crate) fn config(bootstrap_servers: &[HostPort]) -> Config {
    let servers: Vec<String> = bootstrap_servers.iter().map(HostPort::to_string).collect();
    let env = [
        ("CLUSTER__BOOTSTRAP_SERVERS", servers.join(",")),
        ("CLUSTER__ADMIN__REFRESH_INTERVAL", "1h".to_owned()),
        ("LISTENER__NODE_PORTS__FIRST", "19093".to_owned()),
        ("LISTENER__NODE_PORTS__NODE_IDS", "0-9".to_owned()),
    ];
    let env = env
        .into_iter()
        .map(|(key, value)| (format!("{ENV_PREFIX}{key}"), value))
        .collect();
    sizegate_config::load(None, &Overrides::default(), &env, |_, _| true).unwrap()
}

async fn serve(
    mut tcp: TcpStream,
    state: Arc<Mutex<FakeCluster>>,
    log: Arc<Mutex<Vec<ApiKey>>>,
    script: Arc<Script>,
) {
    while let Ok(length) = tcp.read_u32().await {
        let mut frame = vec![0; length as usize];
        tcp.read_exact(&mut frame).await.unwrap();
        let mut frame = Bytes::from(frame);
        let header = decode_request_header_from_buffer(&mut frame).unwrap();
        let api = ApiKey::try_from(header.request_api_key).unwrap();
        let version = header.request_api_version;
        let received = ReceivedRequest {
            api,
            correlation_id: header.correlation_id,
        };
        log.lock().unwrap().push(api);
        let reply = script(&received)
            .unwrap_or_else(|| Reply::Body(state.lock().unwrap().response(api, version, frame)));
        let bytes = match reply {
            Reply::Body(body) => framed(api, version, header.correlation_id, &body),
            Reply::Raw(bytes) => bytes,
            Reply::Last(bytes) => {
                tcp.write_all(&bytes).await.unwrap();
                return;
            }
            Reply::Silence => {
                std::future::pending::<()>().await;
                return;
            }
            Reply::Close => return,
        };
        tcp.write_all(&bytes).await.unwrap();
    }
}

/// Encodes a valid DescribeConfigs response for one topic with one override.
pub(crate) fn describe_configs_response(version: i16) -> Bytes {
    let topic = FakeTopic {
        id: Uuid::nil(),
        max_message_bytes: Some(100),
    };
    let result = DescribeConfigsResult::default()
        .with_resource_name(text("orders"))
        .with_configs(vec![FakeCluster::default().max_message_bytes(&topic)]);
    let response = DescribeConfigsResponse::default().with_results(vec![result]);
    encoded(&response, version)
}

/// Encodes a valid Metadata response with one broker and one topic.
pub(crate) fn metadata_response(version: i16) -> Bytes {
    let broker = MetadataResponseBroker::default().with_host(text("b1"));
    let response = MetadataResponse::default()
        .with_brokers(vec![broker])
        .with_topics(vec![entry(Some("orders"), Uuid::from_u128(1), 0)]);
    encoded(&response, version)
}

/// Adds the length prefix and the response header to a body.
fn framed(api: ApiKey, version: i16, correlation_id: i32, body: &[u8]) -> Vec<u8> {
    let tags: &[u8] = match api.response_header_version(version) {
        0 => &[],
        _ => &[0],
    };
    let mut frame = Vec::new();
    frame.put_u32(u32::try_from(4 + tags.len() + body.len()).unwrap());
    frame.put_i32(correlation_id);
    frame.put_slice(tags);
    frame.put_slice(body);
    frame
}

fn encoded(message: &impl Encodable, version: i16) -> Bytes {
    let mut body = BytesMut::new();
    message.encode(&mut body, version).unwrap();
    body.freeze()
}

fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}

impl FakeCluster {
    fn response(&self, api: ApiKey, version: i16, body: Bytes) -> Bytes {
        match api {
            ApiKey::ApiVersions => encoded(&versions(), version),
            ApiKey::Metadata => encoded(&self.metadata(version, body), version),
            ApiKey::DescribeConfigs => encoded(&self.configs(version, body), version),
            ApiKey::SaslHandshake => encoded(
                &SaslHandshakeResponse::default().with_mechanisms(vec![text("PLAIN")]),
                version,
            ),
            ApiKey::SaslAuthenticate => encoded(
                &SaslAuthenticateResponse::default()
                    .with_session_lifetime_ms(self.session_lifetime_ms),
                version,
            ),
            other => panic!("the script has no response for {other:?}"),
        }
    }

    fn metadata(&self, version: i16, mut body: Bytes) -> MetadataResponse {
        let request = MetadataRequest::decode(&mut body, version).unwrap();
        assert!(!body.has_remaining());
        assert!(!request.allow_auto_topic_creation);
        let topics = match request.topics {
            None => self
                .topics
                .iter()
                .map(|(name, topic)| entry(Some(name), topic.id, 0))
                .collect(),
            Some(received) => received
                .iter()
                .map(|received| {
                    let found = self.topics.iter().find(|(name, topic)| {
                        received.name.as_ref().is_some_and(|n| n.as_str() == *name)
                            || topic.id == received.topic_id
                    });
                    let name = received.name.as_ref().map(|name| name.as_str());
                    match (found, name) {
                        (Some((name, topic)), _) => entry(Some(name), topic.id, 0),
                        (None, Some(name)) => entry(Some(name), Uuid::nil(), 3),
                        (None, None) => entry(None, received.topic_id, 100),
                    }
                })
                .collect(),
        };
        let brokers = self.nodes.iter().map(|(id, address)| {
            MetadataResponseBroker::default()
                .with_node_id(BrokerId(*id))
                .with_host(text(&address.host))
                .with_port(address.port.into())
        });
        MetadataResponse::default()
            .with_brokers(brokers.collect())
            .with_topics(topics)
    }

    fn configs(&self, version: i16, mut body: Bytes) -> DescribeConfigsResponse {
        let request = DescribeConfigsRequest::decode(&mut body, version).unwrap();
        let results = request.resources.iter().map(|resource| {
            let name = resource.resource_name.as_str();
            let result = DescribeConfigsResult::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(text(name));
            match self.topics.get(name) {
                _ if self.is_forbidden => result.with_error_code(29),
                None => result.with_error_code(3),
                Some(topic) => result.with_configs(vec![self.max_message_bytes(topic)]),
            }
        });
        DescribeConfigsResponse::default().with_results(results.collect())
    }

    fn max_message_bytes(&self, topic: &FakeTopic) -> DescribeConfigsResourceResult {
        let synonym = |name: &str, value: u64, source| {
            DescribeConfigsSynonym::default()
                .with_name(text(name))
                .with_value(Some(text(&value.to_string())))
                .with_source(source)
        };
        let own = topic
            .max_message_bytes
            .map(|value| synonym("max.message.bytes", value, 1));
        let (value, source) = match topic.max_message_bytes {
            Some(value) => (value, 1),
            None => (self.default_bytes, 4),
        };
        DescribeConfigsResourceResult::default()
            .with_name(text("max.message.bytes"))
            .with_value(Some(text(&value.to_string())))
            .with_config_source(source)
            .with_synonyms(
                own.into_iter()
                    .chain([synonym("message.max.bytes", self.default_bytes, 4)])
                    .collect(),
            )
    }
}

fn entry(name: Option<&str>, id: Uuid, error_code: i16) -> MetadataResponseTopic {
    let partitions = match error_code {
        0 => vec![MetadataResponsePartition::default(); 3],
        _ => Vec::new(),
    };
    MetadataResponseTopic::default()
        .with_error_code(error_code)
        .with_name(name.map(|name| TopicName(text(name))))
        .with_topic_id(id)
        .with_partitions(partitions)
}

fn versions() -> ApiVersionsResponse {
    let range = |api: ApiKey, min, max| {
        ApiVersion::default()
            .with_api_key(api as i16)
            .with_min_version(min)
            .with_max_version(max)
    };
    ApiVersionsResponse::default().with_api_keys(vec![
        range(ApiKey::ApiVersions, 0, 4),
        range(ApiKey::Metadata, 0, 13),
        range(ApiKey::DescribeConfigs, 1, 4),
        range(ApiKey::SaslHandshake, 0, 1),
        range(ApiKey::SaslAuthenticate, 0, 2),
    ])
}
