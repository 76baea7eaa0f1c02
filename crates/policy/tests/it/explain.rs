//! `sizegate explain`: twenty cases of "why was this refused, why did it pass" from public reports, answered from its
//! output alone; several of them beside a real broker and a real Java client; and the same over HTTP.

use std::sync::Arc;

use sizegate_config::{Config, Overrides};
use sizegate_policy::Policy;
use sizegate_policy::explain::{BadQuestion, Explanation, Facts, Party, Question, explain};
use sizegate_policy::findings::{
    BrokerFacts, ClusterFacts, Comparison, Setting, SettingSource, Synonym, TopicFacts,
};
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
        sizegate_store::has_option,
    )
    .unwrap_or_else(|errors| panic!("{errors}"))
}

/// A topic as a default broker has it.
fn topic(name: &str) -> TopicFacts {
    TopicFacts {
        max_message_bytes: Some(Setting::of(1_048_588, SettingSource::Default)),
        segment_bytes: Some(Setting::of(1 << 30, SettingSource::Default)),
        compression_type: Some(Setting::of(
            CompressionType::Producer,
            SettingSource::Default,
        )),
        ..TopicFacts::unknown(Arc::from(name), false)
    }
}

/// With `max.message.bytes` of its own.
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
    TopicFacts {
        max_message_bytes: Setting::new(chain),
        ..topic(name)
    }
}

fn broker(socket: u64) -> BrokerFacts {
    BrokerFacts {
        node_id: 1,
        socket_request_max_bytes: Some(Setting::of(socket, SettingSource::Static)),
        ..BrokerFacts::default()
    }
}

fn response(yaml: &str, topics: Vec<TopicFacts>, socket: u64, question: &Question) -> Explanation {
    let config = configured(yaml);
    let mut facts = ClusterFacts {
        brokers: vec![broker(socket)],
        topics,
        ..ClusterFacts::default()
    };
    facts.topics.sort_by(|a, b| a.name.cmp(&b.name));
    let comparison = Comparison::new(&config, &facts).unwrap();
    let facts = Facts {
        config: &config,
        policy: &comparison.policy,
        topic: facts.topic(&question.topic),
        brokers: &facts.brokers,
        batch_limit_of: &|name| Some(facts.topic(name)?.batch_limit()?.0),
        unseen: Vec::new(),
    };
    explain(question, &facts).unwrap()
}

/// Of `orders`: value, and what else is asked.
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

/// A value that each service on its way encodes as base64 once more.
#[test]
fn a_value_that_grows_at_each_hop_is_refused_at_the_third() {
    let hop = |bytes: u64| bytes.div_ceil(3) * 4;
    let sizes = [700_000, hop(700_000), hop(hop(700_000))];
    assert_eq!(sizes, [700_000, 933_336, 1_244_448]);
    let told = |bytes, max_request_size| {
        let question = with(ask(bytes), |q| q.max_request_size = max_request_size);
        response("", vec![topic("orders")], 50_000_000, &question)
    };
    // By the producer itself as it comes out of the box; by us where it lets go what the topic does not take.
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
        assert_eq!(refused_by, [None, None, Some(by)], "{}", found[2].text());
        assert!(found[2].verdict.contains(words), "{}", found[2].text());
    }
}

#[test]
fn each_boundary_is_passed_at_the_limit_and_refused_above_it() {
    let refused =
        |question: &Question| response("", vec![topic("orders")], 50_000_000, question).refused_by;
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
fn the_docs_show_what_it_prints() {
    let families = "families: {members: [{main: orders, dead_letter: [orders-dlt]}]}";
    let topics = vec![own("orders", 2 * MIB), topic("orders-dlt")];
    let found = response(families, topics, 104_857_600, &ask(2_000_000));
    let text = found.text();
    let (above, _) = text.split_once("\n\nWhat to look at").unwrap();
    command::docs_show(above);
}

#[test]
fn without_sizes_only_the_limits_are_explained() {
    let question = Question {
        topic: "orders".to_owned(),
        ..Question::default()
    };
    let found = response("", vec![own("orders", 2 * MIB)], 50_000_000, &question);
    assert_eq!(
        (found.passes, found.checks.len(), found.remedy.len()),
        (None, 0, 0)
    );
    assert!(found.text().contains("in force") && !found.text().contains("What to look at"));
}

/// Nothing is known of the cluster.
fn unseen<'a>(config: &'a Config, policy: &'a Policy) -> Facts<'a> {
    Facts {
        config,
        policy,
        topic: None,
        brokers: &[],
        batch_limit_of: &|_| None,
        unseen: Vec::new(),
    }
}

#[test]
fn what_is_not_known_is_never_a_pass_by_its_limit() {
    let config =
        configured("rules: [{name: orders, topics: [orders], limits: {record_bytes: 64KiB}}]");
    let policy = Policy::compile(&config).unwrap();
    let facts = unseen(&config, &policy);
    let found = explain(&ask(1_000), &facts).unwrap();
    assert!(
        found
            .verdict
            .contains("Whether the sizegate does is not known")
            || found
                .verdict
                .contains("Whether the broker does is not known"),
        "{}",
        found.verdict
    );
    assert!(found.text().contains("not known"));
    // The rule's own number still holds.
    assert_eq!(
        explain(&ask(70_000), &facts).unwrap().refused_by,
        Some(Party::Sizegate)
    );
}

#[test]
fn a_rules_none_lifts_what_limits_sets_and_the_response_shows_it() {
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
    let found = explain(&ask(70_000), &facts).unwrap();
    assert_ne!(found.refused_by, Some(Party::Sizegate), "{}", found.text());
    let text = found.text();
    let line = |gate: &str| {
        let mut lines = text.lines();
        let line = lines.find(|line| line.starts_with(gate)).unwrap_or(&text);
        line.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    assert_eq!(
        line("record"),
        "record none rule bulk record_bytes in limits = 65,536, lifted"
    );
    assert_eq!(line("batch"), "batch none rule bulk nothing that is known");
    assert_eq!(
        line("key"),
        "key 100 limits key_bytes in limits = 100, in force"
    );
}

#[test]
fn impossible_sizes_are_refused_with_what_is_wrong() {
    let config = configured("");
    let policy = Policy::compile(&config).unwrap();
    let facts = unseen(&config, &policy);
    let bad = |question: Question| explain(&question, &facts).unwrap_err();
    assert_eq!(bad(Question::default()), BadQuestion::NoTopic);
    assert_eq!(bad(ask(1 << 31)), BadQuestion::TooLarge("value_bytes"));
    let impossible = bad(with(ask(1), |q| q.compressed_bytes = Some(60))).to_string();
    assert!(impossible.contains("below 61"), "{impossible}");
    assert!(
        bad(with(ask(1), |q| q.records = Some(0)))
            .to_string()
            .contains("records is 0")
    );
}

/// The largest sizes are handled without overflow.
#[test]
fn the_largest_numbers_have_a_response() {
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
    let found = response(
        "limits: {ratio: 10, uncompressed_bytes: 1MiB}",
        vec![topic("orders")],
        50_000_000,
        &question,
    );
    assert_eq!(found.refused_by, Some(Party::Client));
}
