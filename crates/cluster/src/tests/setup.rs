//! Provides scripted brokers and the configurations that connect the control plane to them.

use kafka_protocol::messages::{ApiKey, MetadataRequest};
use kafka_protocol::protocol::{Decodable, decode_request_header_from_buffer};
use sizegate_config::{Config, ENV_PREFIX, HostPort, Overrides};
use sizegate_test_support::Topic;
use sizegate_test_support::scripted::{Broker, Cluster, Request, ScriptedTopic, Step};
use uuid::Uuid;

/// Starts a broker that behaves normally.
pub(super) fn start_broker() -> Broker {
    start_scripted(|_| None)
}

/// Starts a broker that follows `script`. If the script returns `None` for a request, the broker
/// answers normally.
pub(super) fn start_scripted(
    script: impl Fn(&Request) -> Option<Vec<Step>> + Send + Sync + 'static,
) -> Broker {
    start_serving(cluster_with(&[]), script)
}

/// Returns a cluster that has Kafka's default limit and accepts logins.
pub(super) fn cluster_with(topics: &[(&str, i32, u64)]) -> Cluster {
    Cluster {
        message_max_bytes: Some(1_048_588),
        session_lifetime_ms: Some(0),
        ..Cluster::new(topics)
    }
}

/// Starts a broker for `cluster`. An unexpected request causes a panic, which closes the
/// connection.
pub(super) fn start_serving(
    cluster: Cluster,
    script: impl Fn(&Request) -> Option<Vec<Step>> + Send + Sync + 'static,
) -> Broker {
    Broker::start_with_cluster(
        cluster,
        |request, _| panic!("not from the control plane: {request:?}"),
        move |request, _| {
            check_request(request);
            script(request)
        },
    )
}

fn check_request(request: &Request) {
    let mut body = request.body.clone();
    decode_request_header_from_buffer(&mut body).unwrap();
    match ApiKey::try_from(request.api_key).unwrap() {
        ApiKey::Metadata => {
            let metadata = MetadataRequest::decode(&mut body, request.version).unwrap();
            assert!(body.is_empty());
            assert!(!metadata.allow_auto_topic_creation);
        }
        ApiKey::ApiVersions
        | ApiKey::DescribeConfigs
        | ApiKey::SaslHandshake
        | ApiKey::SaslAuthenticate => {}
        other => panic!("unexpected request: {other:?}"),
    }
}

/// Returns a script that answers every request of one API with `steps`.
pub(super) fn when(api: ApiKey, steps: Vec<Step>) -> impl Fn(&Request) -> Option<Vec<Step>> {
    move |request| (request.api_key == api as i16).then(|| steps.clone())
}

/// Creates or replaces a topic with three partitions.
pub(super) fn put_topic(broker: &Broker, name: &str, id: u128, max_message_bytes: Option<u64>) {
    let topic = Topic {
        name: name.to_owned(),
        id: Uuid::from_u128(id),
    };
    broker.update(|cluster| {
        cluster.topics.retain(|known| known.topic.name != name);
        cluster.topics.push(ScriptedTopic {
            topic,
            partitions: 3,
            max_message_bytes,
        });
    });
}

pub(super) fn address_of(broker: &Broker) -> HostPort {
    let address = broker.cluster.address;
    HostPort {
        host: address.ip().to_string(),
        port: address.port(),
    }
}

/// Returns a configuration whose only bootstrap server is this broker.
pub(super) fn config_for(broker: &Broker) -> Config {
    config_with(&[address_of(broker)])
}

/// Returns a configuration with node ids 0 to 9 and a refresh every hour.
pub(crate) fn config_with(bootstrap_servers: &[HostPort]) -> Config {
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
    sizegate_config::load(None, &Overrides::default(), &env, |_, key| {
        Some(key.to_owned())
    })
    .unwrap()
}
