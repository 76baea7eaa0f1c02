//! Tests how `explain` describes why a record is refused or accepted.

mod full_batches;
mod reports;
mod safety;

use std::sync::Arc;

use sizegate_advice::explain::{Answer, BadQuestion, ExplainInputs, Party, Question, answer};
use sizegate_advice::findings::Comparison;
use sizegate_config::{Config, Overrides};
use sizegate_policy::Policy;
use sizegate_policy::facts::{BrokerFacts, ClusterFacts, TopicFacts};
use sizegate_policy::settings::{Setting, SettingSource, Synonym, TopicSettings};
use sizegate_protocol::vocabulary::{CompressionType, Gate};
use sizegate_test_support::command;

const MIB: u64 = 1 << 20;

fn configured(yaml: &str) -> Config {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("sizegate.yaml");
    std::fs::write(
        &file,
        format!("cluster: {{bootstrap_servers: [kafka:9092]}}\n{yaml}\n"),
    )
    .unwrap();
    sizegate_config::load(
        Some(&file),
        &Overrides::default(),
        &Default::default(),
        sizegate_store::option_name,
    )
    .unwrap_or_else(|errors| panic!("{errors}"))
}

/// Returns a topic with Kafka's default settings.
fn topic(name: &str) -> TopicFacts {
    edited(TopicFacts::absent(Arc::from(name), false), |it| {
        it.max_message_bytes = Some(Setting::of(1_048_588, SettingSource::Default));
        it.segment_bytes = Some(Setting::of(1 << 30, SettingSource::Default));
        it.compression_type = Some(Setting::of(
            CompressionType::Producer,
            SettingSource::Default,
        ));
    })
}

fn edited(mut topic: TopicFacts, edit: impl FnOnce(&mut TopicSettings)) -> TopicFacts {
    edit(topic.edit());
    topic
}

/// Returns a topic that overrides `max.message.bytes`.
fn own(name: &str, bytes: u64) -> TopicFacts {
    let chain = vec![
        Synonym {
            value: bytes,
            source: SettingSource::Topic,
        },
        Synonym {
            value: 1_048_588,
            source: SettingSource::Default,
        },
    ];
    edited(topic(name), |it| it.max_message_bytes = Setting::new(chain))
}

fn broker(socket: u64) -> BrokerFacts {
    BrokerFacts {
        node_id: 1,
        socket_request_max_bytes: Some(Setting::of(socket, SettingSource::Static)),
        ..BrokerFacts::default()
    }
}

fn answered(yaml: &str, topics: Vec<TopicFacts>, socket: u64, question: &Question) -> Answer {
    let config = configured(yaml);
    let mut facts = ClusterFacts {
        brokers: vec![broker(socket)],
        topics,
        ..ClusterFacts::default()
    };
    facts.topics.sort_by(|a, b| a.name.cmp(&b.name));
    let comparison = Comparison::new(&config, &facts).unwrap();
    let inputs = ExplainInputs {
        config: &config,
        policy: &comparison.policy,
        topics: &|name| facts.topic(name).cloned(),
        brokers: &facts.brokers,
        lacks_rules: false,
        unseen: Vec::new(),
    };
    answer(question, &inputs).unwrap()
}

/// Returns a question about a record for the topic `orders` with a value of `value_bytes`.
fn ask(value_bytes: u64) -> Question {
    Question {
        topic: "orders".to_owned(),
        value_bytes: Some(value_bytes),
        ..Question::default()
    }
}

fn with(question: Question, change: impl FnOnce(&mut Question)) -> Question {
    let mut question = question;
    change(&mut question);
    question
}

/// Each service in a pipeline encodes the value as base64 again, which makes it a third larger.
#[test]
fn a_value_that_grows_at_each_hop_is_refused_at_the_third() {
    let hop = |bytes: u64| bytes.div_ceil(3) * 4;
    let sizes = [700_000, hop(700_000), hop(hop(700_000))];
    assert_eq!(sizes, [700_000, 933_336, 1_244_448]);
    let told = |bytes, max_request_size| {
        let question = with(ask(bytes), |q| q.max_request_size = max_request_size);
        answered("", vec![topic("orders")], 50_000_000, &question)
    };
    // A producer with default settings refuses the record itself. If its limit is raised, sizegate
    // refuses the record.
    for (max_request_size, by, words) in [
        (
            None,
            Party::Client,
            "1,244,536 bytes for max.request.size, which allows 1,048,576",
        ),
        (
            Some(8 * MIB),
            Party::Sizegate,
            "1,244,522 bytes for gate batch, which allows 1,048,588",
        ),
    ] {
        let found = sizes.map(|bytes| told(bytes, max_request_size));
        let refused_by = found.each_ref().map(|found| found.refused_by);
        assert_eq!(refused_by, [None, None, Some(by)], "{found:?}");
        assert!(found[2].verdict.contains(words), "{found:?}");
    }
}

#[test]
fn each_boundary_is_passed_at_the_limit_and_refused_above_it() {
    let refused =
        |question: &Question| answered("", vec![topic("orders")], 50_000_000, question).refused_by;
    for (question, by) in [
        (ask(1_048_489), None),
        (ask(1_048_490), Some(Party::Client)),
        (
            with(ask(1_048_516), |q| q.max_request_size = Some(8 * MIB)),
            None,
        ),
        (
            with(ask(1_048_517), |q| q.max_request_size = Some(8 * MIB)),
            Some(Party::Sizegate),
        ),
    ] {
        assert_eq!(refused(&question), by, "{question:?}");
    }
}

#[test]
fn the_documented_explain_output_is_current() {
    let families = "families: {members: [{main: orders, dead_letter: [orders-dlt]}]}";
    let topics = vec![own("orders", 2 * MIB), topic("orders-dlt")];
    let question = with(ask(2_000_000), |question| {
        question.client = Some("connect".to_owned())
    });
    command::assert_docs_show(&answered(families, topics, 104_857_600, &question).summary());
}

#[test]
fn without_sizes_only_the_limits_are_explained() {
    let question = Question {
        topic: "orders".to_owned(),
        ..Question::default()
    };
    let answer = answered("", vec![own("orders", 2 * MIB)], 50_000_000, &question);
    let text = answer.details();
    let found = answer;
    assert_eq!(
        (found.passes, found.checks.len(), found.remedy.len()),
        (None, 0, 0)
    );
    assert!(text.contains("in force") && !text.contains("Check these in order"));
}

/// Returns inputs that have no information about the cluster.
fn unseen<'a>(config: &'a Config, policy: &'a Policy) -> ExplainInputs<'a> {
    ExplainInputs {
        config,
        policy,
        topics: &|_| None,
        brokers: &[],
        lacks_rules: false,
        unseen: Vec::new(),
    }
}

#[test]
fn an_unknown_limit_is_reported_as_unknown_and_not_as_a_pass() {
    let config =
        configured("rules: [{name: orders, topics: [orders], limits: {record_bytes: 64KiB}}]");
    let policy = Policy::compile(&config).unwrap();
    let facts = unseen(&config, &policy);
    let found = answer(&ask(1_000), &facts).unwrap();
    assert!(
        found
            .verdict
            .contains("sizegate may still refuse it, because the limit for gate batch is unknown")
            || found.verdict.contains(
                "The broker may still refuse it, because the limit for max.message.bytes is unknown"
            ),
        "{}",
        found.verdict
    );
    assert!(found.details().contains("not known"));
    // The rule's limit still applies, because it does not depend on the cluster.
    assert_eq!(
        answer(&ask(70_000), &facts).unwrap().refused_by,
        Some(Party::Sizegate)
    );
}

#[test]
fn none_in_a_rule_overrides_the_default_limit_and_is_shown_as_lifted() {
    let config = configured(
        "limits: {record_bytes: 64KiB, key_bytes: 100, ratio: 10}\n\
         rules: [{name: bulk, topics: [orders], limits: {batch_bytes: none, record_bytes: none, ratio: none}}]",
    );
    let policy = Policy::compile(&config).unwrap();
    let inside = |topic: &str| {
        let limits = policy.for_topic(topic).inside_limits().to_vec();
        let limits = limits.into_iter().map(|limit| (limit.gate, limit.value));
        limits.collect::<Vec<_>>()
    };
    assert_eq!(inside("orders"), [(Gate::Key, 100)]);
    assert_eq!(policy.for_topic("orders").inside.record_bytes, None);
    assert_eq!(policy.for_topic("orders").inside.ratio, None);
    let others = [(Gate::Record, 65_536), (Gate::Key, 100), (Gate::Ratio, 10)];
    assert_eq!(inside("others"), others);
    let facts = unseen(&config, &policy);
    let found = answer(&ask(70_000), &facts).unwrap();
    let text = found.details();
    assert_ne!(found.refused_by, Some(Party::Sizegate), "{text}");
    let line = |gate: &str| {
        let mut lines = text.lines();
        let line = lines.find(|line| line.starts_with(gate)).unwrap_or(&text);
        line.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    assert_eq!(
        line("record"),
        "record none rule bulk record_bytes in limits = 65,536, lifted"
    );
    assert_eq!(line("batch"), "batch none rule bulk no known value");
    assert_eq!(
        line("key"),
        "key 100 limits key_bytes in limits = 100, in force"
    );
}

#[test]
fn invalid_questions_are_rejected_with_the_reason() {
    let config = configured("");
    let policy = Policy::compile(&config).unwrap();
    let facts = unseen(&config, &policy);
    let bad = |question: Question| answer(&question, &facts).unwrap_err();
    assert_eq!(bad(Question::default()), BadQuestion::NoTopic);
    assert_eq!(bad(ask(1 << 31)), BadQuestion::TooLarge("value_bytes"));
    let impossible = bad(with(ask(1), |q| q.compressed_bytes = Some(60))).to_string();
    assert!(impossible.contains("at least 61"), "{impossible}");
    assert!(
        bad(with(ask(1), |q| q.records = Some(0)))
            .to_string()
            .contains("records must be at least 1")
    );
}

#[test]
fn maximum_sizes_are_explained_without_overflow() {
    let most = i32::MAX.unsigned_abs().into();
    let question = Question {
        topic: "orders".to_owned(),
        value_bytes: Some(most),
        key_bytes: Some(most),
        headers_bytes: Some(most),
        compressed_bytes: Some(most),
        max_request_size: Some(most),
        records: Some(u32::MAX),
        headers: Some(u32::MAX),
        buffer_memory: Some(most),
        ..Question::default()
    };
    let found = answered(
        "limits: {ratio: 10, uncompressed_bytes: 1MiB}",
        vec![topic("orders")],
        50_000_000,
        &question,
    );
    assert_eq!(found.refused_by, Some(Party::Client));
}

#[test]
fn a_refusal_is_predicted_with_the_error_code_that_the_proxy_sends() {
    let codecs = "codecs: {allow: [zstd], above: 1000, unless_incompressible: false}";
    let record = "limits: {record_bytes: 1000}";
    for (setting, error_code, java, librdkafka) in [
        (codecs, "auto", "POLICY_VIOLATION (44)", "Policy violation"),
        (
            codecs,
            "MESSAGE_TOO_LARGE",
            "MESSAGE_TOO_LARGE (10)",
            "Message size too large",
        ),
        (
            record,
            "auto",
            "MESSAGE_TOO_LARGE (10)",
            "Message size too large",
        ),
        (
            record,
            "POLICY_VIOLATION",
            "POLICY_VIOLATION (44)",
            "Policy violation",
        ),
        (
            record,
            "INVALID_RECORD",
            "INVALID_RECORD (87)",
            "failed to validate record",
        ),
    ] {
        let yaml = format!(
            "rules: [{{name: orders, topics: [orders], error_code: {error_code}, {setting}}}]"
        );
        for (client, expected) in [("java", java), ("librdkafka", librdkafka)] {
            let question = with(ask(5_000), |q| q.client = Some(client.to_owned()));
            let found = answered(&yaml, vec![topic("orders")], 50_000_000, &question);
            assert_eq!(found.refused_by, Some(Party::Sizegate), "{found:?}");
            let advice = &found.remedy[0].text;
            assert!(advice.contains(expected), "{yaml}: {advice}");
        }
    }
}

#[test]
fn the_frame_gate_ignores_the_error_code_of_the_rule() {
    let yaml = "listener: {frame_bytes: 100KiB}\n\
                rules: [{name: orders, topics: [orders], error_code: POLICY_VIOLATION}]";
    let found = answered(yaml, vec![topic("orders")], 50_000_000, &ask(200_000));
    let advice = &found.remedy[0].text;
    assert!(
        advice.contains("(gate frame)") && advice.contains("MESSAGE_TOO_LARGE (10)"),
        "{advice}"
    );
}

#[test]
fn diverting_is_advised_and_predicted_only_for_a_producer_without_transactions() {
    let question = with(ask(5_000), |q| q.client = Some("librdkafka".to_owned()));
    for (action, words) in [
        ("reject", r#"use action: divert in rule \"r\""#),
        ("divert", "instead of orders"),
    ] {
        let yaml = format!(
            "rules: [{{name: r, topics: [orders], limits: {{record_bytes: 1000}}, action: {action}}}]"
        );
        let topics = vec![topic("orders"), topic("orders.oversized")];
        let answer = format!("{:?}", answered(&yaml, topics, 50_000_000, &question));
        let sentence = format!("{words}, unless the producer uses transactions");
        assert!(answer.contains(&sentence), "{answer}");
    }
}

#[test]
fn the_records_of_connect_and_mirrormaker_are_diverted() {
    let yaml = "rules: [{name: r, topics: [orders], limits: {record_bytes: 1000}, action: divert}]";
    for (client, is_diverted) in [
        ("connect", true),
        ("mirrormaker2", true),
        ("streams", false),
    ] {
        let question = with(ask(5_000), |q| q.client = Some(client.to_owned()));
        let found = answered(
            yaml,
            vec![topic("orders"), topic("orders.oversized")],
            50_000_000,
            &question,
        );
        assert_eq!(found.verdict.starts_with("sizegate diverts"), is_diverted);
    }
}

#[test]
fn a_codec_is_advised_once_in_the_clients_syntax_and_its_effect_is_called_a_guess() {
    let yaml = "rules: [{name: r, topics: [orders], codecs: {allow: [snappy], above: 1000, unless_incompressible: false}}]";
    let question = with(ask(5_000), |q| q.client = Some("kafkajs".to_owned()));
    let text = answered(yaml, vec![topic("orders")], 50_000_000, &question).details();
    for words in ["CompressionTypes.Snappy", "refuses it first", "guessed"] {
        assert_eq!(text.matches(words).count(), 1, "{words}\n{text}");
    }
}

#[test]
fn a_record_above_kafkas_maximum_gets_no_setting_to_paste() {
    let question = ask(i32::MAX as u64);
    let changes = answered("", vec![topic("orders")], 100 * MIB, &question).changes;
    assert_eq!(changes.len(), 1, "{changes:?}");
    assert!(changes[0].text.starts_with("Send less") && changes[0].paste.is_empty());
}

#[test]
fn a_member_that_is_too_small_is_raised_to_the_value_that_aligns_it() {
    let yaml = "rules: [{name: orders, topics: [orders], limits: {record_bytes: 128KiB}}]";
    let advised = |value_bytes| {
        let topics = vec![topic("orders"), own("orders-dlt", 100_000)];
        let question = with(ask(value_bytes), |it| it.topic = "orders-dlt".to_owned());
        let mut found = answered(yaml, topics, 100 * MIB, &question);
        found.changes.remove(0).paste
    };
    // The main topic's limit, a batch's header and the headroom.
    let aligned = format!("max.message.bytes={}", 131_072 + 61 + 65_536);
    assert!(advised(130_000).contains(&aligned), "{}", advised(130_000));
    assert!(advised(300_000).contains("max.message.bytes=360448"));
}

#[test]
fn a_verdict_says_that_it_assumes_java_for_a_client_id_of_an_unknown_library() {
    let assumes = |change: fn(&mut Question)| {
        let question = with(ask(1_020_000), change);
        let found = answered("", vec![topic("orders")], 100 * MIB, &question);
        found.verdict.contains("the answer assumes Java")
    };
    assert!(assumes(|it| it.client_id = Some("checkout".to_owned())));
    assert!(!assumes(|it| it.client_id = Some("rdkafka".to_owned())));
    assert!(!assumes(|_| {}));
}

#[test]
fn a_size_may_have_thousands_separators() {
    for (text, bytes) in [
        ("1,000 KB", Some(1_000_000)),
        ("1,024.5KiB", Some(1_049_088)),
        ("200,000 bytes", Some(200_000)),
        ("1,5 MiB", None),
        ("1,00 KB", None),
    ] {
        assert_eq!(
            sizegate_advice::explain::parse_size(text).ok(),
            bytes,
            "{text}"
        );
    }
}
