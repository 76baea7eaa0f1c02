//! Tests that only a user who may make a config request learns why sizegate refuses it.

use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::{
    AlterConfigsRequest, ApiKey, CreateTopicsRequest, CreateTopicsResponse,
    IncrementalAlterConfigsRequest, TopicName, alter_configs_request as replace,
    create_topics_request as create, incremental_alter_configs_request as change,
};
use sizegate_test_support::client::text;
use sizegate_test_support::scripted::{Broker, Cluster, Request, Step};
use sizegate_test_support::{Connection, Sizegate, admin, unique};

use super::{PROXY_LOGIN, grant, guarded, logged_in};
use crate::external::security::trust::config_changes::streams_heartbeat;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const TOO_LARGE: &str = "9000000";
const RULES: &str = "rules: [{name: secret-rule, topics: ['*'], topic_config: {brokers: true, max_message_bytes: {max: 2MiB}}}]";

#[derive(Debug, Clone, Copy)]
enum Api {
    Create,
    Replace(i8),
    Change(i8),
}

/// Sets a size limit that the rule forbids, and returns the error code and message.
fn raise(connection: &mut Connection, api: Api, name: &str) -> (i16, String) {
    let is_broker = matches!(api, Api::Replace(BROKER) | Api::Change(BROKER));
    let key = text(if is_broker {
        "message.max.bytes"
    } else {
        "max.message.bytes"
    });
    let name = text(name);
    let value = Some(text(TOO_LARGE));
    let (code, message) = match api {
        Api::Create => {
            let config = create::CreatableTopicConfig::default()
                .with_name(key)
                .with_value(value);
            let topic = create::CreatableTopic::default()
                .with_name(TopicName(name))
                .with_num_partitions(1)
                .with_replication_factor(1)
                .with_configs(vec![config]);
            let result = connection
                .ask(&CreateTopicsRequest::default().with_topics(vec![topic]), 7)
                .topics
                .remove(0);
            (result.error_code, result.error_message)
        }
        Api::Replace(kind) => {
            let config = replace::AlterableConfig::default()
                .with_name(key)
                .with_value(value);
            let resource = replace::AlterConfigsResource::default()
                .with_resource_type(kind)
                .with_resource_name(name)
                .with_configs(vec![config]);
            let request = AlterConfigsRequest::default().with_resources(vec![resource]);
            let result = connection.ask(&request, 2).responses.remove(0);
            (result.error_code, result.error_message)
        }
        Api::Change(kind) => {
            let config = change::AlterableConfig::default()
                .with_name(key)
                .with_value(value);
            let resource = change::AlterConfigsResource::default()
                .with_resource_type(kind)
                .with_resource_name(name)
                .with_configs(vec![config]);
            let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
            let result = connection.ask(&request, 1).responses.remove(0);
            (result.error_code, result.error_message)
        }
    };
    (code, message.unwrap_or_default().to_string())
}

fn governing_proxy() -> Sizegate {
    Sizegate::builder(&guarded().sasl_bootstrap())
        .cluster(&format!("admin: {{{PROXY_LOGIN}}}"))
        .yaml(RULES)
        .start()
}

#[test]
fn a_user_without_acls_gets_the_answers_of_a_direct_connection() {
    let kafka = guarded();
    let proxy = governing_proxy();
    let existing = kafka.topic("governed", 1, &[]).name;
    let absent = unique("absent");
    let [mut direct, mut proxied] = [kafka.sasl_bootstrap(), proxy.node(1)]
        .map(|address| logged_in(Connection::open(address), "stranger"));
    let mut cases = vec![(Api::Create, "__cluster_metadata")];
    for name in [&existing, &absent] {
        cases.extend(
            [Api::Create, Api::Replace(TOPIC), Api::Change(TOPIC)].map(|api| (api, name.as_str())),
        );
    }
    for id in ["", "1", "2"] {
        cases.extend([Api::Replace(BROKER), Api::Change(BROKER)].map(|api| (api, id)));
    }
    for (api, name) in cases {
        let expected = raise(&mut direct, api, name);
        assert_ne!(expected.0, 0);
        assert_eq!(raise(&mut proxied, api, name), expected, "{api:?} {name}");
    }
    let [of_existing, of_absent] = [&existing, &absent].map(|changelog| {
        proxied.send_bytes(&streams_heartbeat(changelog, TOO_LARGE));
        proxied.read_frame().unwrap()
    });
    assert_eq!(of_existing, of_absent);
    assert!(!String::from_utf8_lossy(&of_absent).contains("secret-rule"));
    assert_eq!(
        proxy.json("/api/v1/refusals")["refusals"],
        serde_json::json!([])
    );
}

#[test]
fn a_user_who_may_alter_or_create_but_not_describe_gets_the_explanation_and_nothing_changes() {
    let kafka = guarded();
    let proxy = governing_proxy();
    let existing = kafka
        .topic("governed", 1, &[("retention.ms", "123456789")])
        .name;
    let absent = unique("absent");
    grant(
        "ann",
        &format!("AlterConfigs on `{existing}`, Create on `{absent}`, AlterConfigs on the cluster"),
    );
    kafka.alter_broker_config("", &[("log.retention.ms", Some("987654321"))]);
    let mut ann = logged_in(Connection::open(proxy.node(1)), "ann");
    assert_eq!(
        admin::metadata(&mut ann, &[&existing]).topics[0].error_code,
        29
    );
    for (api, name) in [
        (Api::Create, &*absent),
        (Api::Replace(TOPIC), &existing),
        (Api::Change(TOPIC), &existing),
        (Api::Replace(BROKER), ""),
        (Api::Change(BROKER), ""),
    ] {
        let (code, message) = raise(&mut ann, api, name);
        assert!(
            code == 44 && message.contains("secret-rule"),
            "{api:?}: {code} {message}"
        );
    }
    admin::wait_for_changes(&kafka.bootstrap());
    let retention = |topic: &str| admin::topic_config(&kafka.bootstrap(), topic, "retention.ms").0;
    assert_eq!(retention(&existing), "123456789");
    assert_eq!(
        retention(&kafka.topic("inheriting", 1, &[]).name),
        "987654321"
    );
    assert_eq!(
        admin::metadata(&mut Connection::open(kafka.bootstrap()), &[&absent]).topics[0].error_code,
        3
    );
}

/// Uses a scripted broker, because Apache Kafka offers version 2. Like Kafka, it closes the
/// connection for a version that it lacks.
#[test]
fn a_service_without_create_topics_version_2_still_gives_the_refusal() {
    let script = |request: &Request, _: &Cluster| {
        (request.api_key == ApiKey::CreateTopics as i16).then(|| {
            if request.version < 3 {
                return vec![Step::Close];
            }
            let topics = request.decode::<CreateTopicsRequest>().topics.into_iter();
            let valid = topics.map(|topic| CreatableTopicResult::default().with_name(topic.name));
            vec![Step::Send(request.response(
                &CreateTopicsResponse::default().with_topics(valid.collect()),
            ))]
        })
    };
    // sizegate asks for the client's permission under a client id of its own.
    let broker = Broker::start_with_control_script(&[], script, script);
    let proxy = Sizegate::builder(&broker.bootstrap()).yaml(RULES).start();
    let (code, message) = raise(&mut Connection::open(proxy.node(1)), Api::Create, "orders");
    assert!(
        code == 44 && message.contains("secret-rule"),
        "{code} {message}"
    );
}
