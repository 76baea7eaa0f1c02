//! Tests `sizegate probe` against a scripted broker.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::{
    ApiKey, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsResponse,
};
use sizegate_test_support::scripted::{Broker, Cluster, Request, Step};
use sizegate_test_support::{command, lock, scripted};

/// A cluster acknowledges CreateTopics before its brokers know the topic and its configs.
#[test]
fn probe_finds_the_limit_of_its_temporary_topic_despite_lagging_metadata() {
    let created = Mutex::new(None);
    let looks = AtomicUsize::new(0);
    let script = move |request: &Request, cluster: &Cluster| {
        let mut cluster = cluster.clone();
        let response = match ApiKey::try_from(request.api_key).ok()? {
            ApiKey::CreateTopics => {
                let name = request.decode::<CreateTopicsRequest>().topics[0]
                    .name
                    .to_string();
                *lock(&created) = Some(name);
                let done = vec![CreatableTopicResult::default()];
                request.response(&CreateTopicsResponse::default().with_topics(done))
            }
            ApiKey::DeleteTopics => request.response(&DeleteTopicsResponse::default()),
            ApiKey::Metadata | ApiKey::DescribeConfigs => {
                let name = lock(&created).clone()?;
                // The topic is missing from the first and third lookups, and present in all others.
                if ![0, 2].contains(&looks.fetch_add(1, Ordering::SeqCst)) {
                    cluster.topics[0].topic.name = name;
                }
                scripted::default_response(request, &cluster)?
            }
            _ => return None,
        };
        Some(vec![Step::Send(response)])
    };
    let broker = Broker::start_with_control_script(&[("before", 1, 7_000)], |_, _| None, script);
    let yaml = format!("cluster: {{bootstrap_servers: ['{}']}}", broker.bootstrap());
    let arguments = ["probe", "--output=json", "--through", &broker.bootstrap()];
    let ran = command::sizegate(&arguments, &yaml);
    assert_eq!(ran.code, 0, "{ran:?}");
    let rung = &ran.json()["rungs"][0];
    assert_eq!(rung["gate"], "batch", "{ran:?}");
    assert_eq!(rung["limit_bytes"], 7_000, "{ran:?}");
}
