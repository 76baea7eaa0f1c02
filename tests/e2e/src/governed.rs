//! Tests the `config` gate in front of a scripted broker.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource as Changed, AlterableConfig as ChangedConfig,
};
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{
    ApiKey, CreateTopicsRequest, CreateTopicsResponse, DescribeConfigsRequest,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, TopicName,
};
use sizegate_test_support::client::text;
use sizegate_test_support::scripted::{Broker, Step};
use sizegate_test_support::{Connection, Sizegate, lock, scripted};

pub const RULE: &str = "\
rules:
  - name: bounded
    topics: ['gov-*']
    topic_config:
      max_message_bytes: {min: 64KiB, max: 10MiB}
      segment_bytes: {min: 16MiB}
      compression_type: [producer, zstd]
";

/// The error code and error message for one topic or resource.
pub type Told = (i16, String);

pub type Configs<'a> = &'a [(&'a str, Option<&'a str>)];

pub fn create_request(topics: &[(&str, Configs<'_>)], validate_only: bool) -> CreateTopicsRequest {
    let topics = topics.iter().map(|(name, configs)| {
        let configs = configs.iter().map(|(key, value)| {
            CreatableTopicConfig::default()
                .with_name(text(key))
                .with_value(value.map(text))
        });
        CreatableTopic::default()
            .with_name(TopicName(text(name)))
            .with_num_partitions(1)
            .with_replication_factor(1)
            .with_configs(configs.collect())
    });
    CreateTopicsRequest::default()
        .with_topics(topics.collect())
        .with_timeout_ms(30_000)
        .with_validate_only(validate_only)
}

pub fn create(
    connection: &mut Connection,
    version: i16,
    topics: &[(&str, Configs<'_>)],
) -> Vec<Told> {
    let response = connection.ask(&create_request(topics, false), version);
    let told = topics.iter().map(|(name, _)| {
        let found: Vec<_> = response
            .topics
            .iter()
            .filter(|topic| &*topic.name.0 == *name)
            .collect();
        assert_eq!(
            found.len(),
            1,
            "expected one result for {name}: {response:?}"
        );
        let message = found[0].error_message.as_deref().unwrap_or_default();
        (found[0].error_code, message.to_owned())
    });
    let told: Vec<Told> = told.collect();
    assert_eq!(response.topics.len(), topics.len());
    told
}

/// Config changes, each with its operation, key and value.
pub type Ops<'a> = &'a [(i8, &'a str, Option<&'a str>)];

pub fn change(
    connection: &mut Connection,
    version: i16,
    resources: &[(i8, &str, Ops<'_>)],
    validate_only: bool,
) -> Vec<Told> {
    let all = resources.iter().map(|(kind, name, ops)| {
        let configs = ops.iter().map(|(operation, key, value)| {
            ChangedConfig::default()
                .with_name(text(key))
                .with_config_operation(*operation)
                .with_value(value.map(text))
        });
        Changed::default()
            .with_resource_type(*kind)
            .with_resource_name(text(name))
            .with_configs(configs.collect())
    });
    let request = IncrementalAlterConfigsRequest::default()
        .with_resources(all.collect())
        .with_validate_only(validate_only);
    let response = connection.ask(&request, version);
    assert_eq!(response.responses.len(), resources.len(), "{response:?}");
    let told = resources.iter().map(|(kind, name, _)| {
        let mut found = response.responses.iter();
        let found = found.find(|one| one.resource_type == *kind && &*one.resource_name == *name);
        let found = found.unwrap_or_else(|| panic!("no response for {name}: {response:?}"));
        let message = found.error_message.as_deref().unwrap_or_default();
        (found.error_code, message.to_owned())
    });
    told.collect()
}

/// Changes one topic's configs with IncrementalAlterConfigs, and returns the result.
pub fn set(connection: &mut Connection, topic: &str, ops: Ops<'_>) -> Told {
    change(connection, 1, &[(2, topic, ops)], false).remove(0)
}

pub fn is_refused(told: &Told, parts: &[&str]) {
    let (code, text) = told;
    assert_eq!(*code, 44, "{text}");
    for part in parts {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(text.len() <= 1024 && text.ends_with(']'), "{text}");
}

pub const MAX: &str = "max.message.bytes";

pub fn families(main: &str, alignment: &str) -> String {
    format!(
        "families:\n  members:\n    - {{main: '{main}', dead_letter: ['{{main}}-dlt'], retry: ['{{main}}-retry-*'], alignment: {alignment}}}\n"
    )
}

/// A refusal advises raising the dead-letter topic's limit first, and then the main topic's. The
/// second change must succeed even if the broker is slow to report the first.
#[test]
fn the_config_gate_waits_and_rereads_when_a_broker_reports_a_change_late() {
    let readings = Arc::new(Mutex::new(None::<Vec<Instant>>));
    let noted = Arc::clone(&readings);
    let broker = Broker::start_with_control_script(
        &[("late", 1, 100_000), ("late-dlt", 1, 165_536)],
        |request, _| {
            let is_change = request.api_key == ApiKey::IncrementalAlterConfigs as i16;
            let done = AlterConfigsResourceResponse::default()
                .with_resource_type(2)
                .with_resource_name(text("late"));
            let response = IncrementalAlterConfigsResponse::default().with_responses(vec![done]);
            is_change.then(|| vec![Step::Send(request.response(&response))])
        },
        move |request, cluster| {
            (request.api_key == ApiKey::DescribeConfigs as i16).then_some(())?;
            let asked = request.decode::<DescribeConfigsRequest>().resources;
            asked.iter().find(|of| &*of.resource_name == "late-dlt")?;
            let mut readings = lock(&noted);
            let readings = readings.as_mut()?;
            readings.push(Instant::now());
            let mut raised = cluster.clone();
            raised.topics[1].max_message_bytes = Some(265_536);
            let told = if readings.len() > 1 { &raised } else { cluster };
            Some(vec![Step::Send(scripted::default_response(request, told)?)])
        },
    );
    let sizegate = Sizegate::builder(&broker.bootstrap())
        .cluster("admin: {refresh_interval: 1h}")
        .yaml(&families("late", "enforce"))
        .start();
    let c = &mut Connection::open(sizegate.bootstrap());
    let raise = [(0, "max.message.bytes", Some("200000"))];
    is_refused(&set(c, "late", &raise), &["late-dlt"]);
    *lock(&readings) = Some(Vec::new());
    let sent = Instant::now();
    assert_eq!(set(c, "late", &raise), (0, String::new()));
    let first = lock(&readings).as_ref().unwrap()[0];
    assert!(first - sent >= Duration::from_millis(100));
}

/// The broker does not report its own settings, as happens without the DescribeConfigs permission.
#[test]
fn unverifiable_topics_are_refused_and_the_others_are_forwarded_unchanged() {
    let broker = Broker::start(&[], |request, _| {
        let is_create = request.api_key == ApiKey::CreateTopics as i16;
        is_create.then(|| {
            vec![Step::Send(
                request.response(&CreateTopicsResponse::default()),
            )]
        })
    });
    let sizegate = Sizegate::builder(&broker.bootstrap()).yaml(RULE).start();
    let mut connection = Connection::open(sizegate.bootstrap());
    let told = create(&mut connection, 7, &[("gov-a", &[])]);
    is_refused(
        &told[0],
        &[
            "max.message.bytes is not set and its inherited value could not be read, so it cannot be checked against rule \"bounded\".",
            "Set max.message.bytes in the request",
            "reason=unread",
        ],
    );
    assert!(broker.received_with_key(ApiKey::CreateTopics).is_empty());
    // This request sets every restricted config, so the proxy needs no inherited value. It must be
    // forwarded byte for byte in every protocol version.
    let given: Configs<'_> = &[
        (MAX, Some("70000")),
        ("segment.bytes", Some("20000000")),
        ("compression.type", Some("zstd")),
        ("x.y", Some("z")),
    ];
    for version in 2..=7 {
        let request = create_request(&[("gov-b", given), ("free", &[]), ("gov-c", given)], true);
        let sent =
            sizegate_test_support::client::frame(&request, version, 70 + i32::from(version), None);
        connection.send_bytes(&sent);
        connection.read_frame().unwrap();
        let received = broker.received_with_key(ApiKey::CreateTopics);
        assert_eq!(received.last().unwrap().body, sent[4..], "{version}");
    }
    // The second of three topics is refused, and the other two are forwarded unchanged.
    let request = create_request(
        &[
            ("gov-b", given),
            ("gov-bad", &[(MAX, Some("1"))]),
            ("free", given),
        ],
        false,
    );
    let response = connection.ask(&request, 7);
    assert_eq!(
        (response.topics.len(), &*response.topics[0].name.0),
        (1, "gov-bad")
    );
    let received = broker.received_with_key(ApiKey::CreateTopics);
    let kept: CreateTopicsRequest = received.last().unwrap().decode();
    let names: Vec<&str> = kept.topics.iter().map(|topic| &*topic.name.0).collect();
    assert_eq!(names, ["gov-b", "free"]);
    assert_eq!(kept.topics[0], request.topics[0]);
}
