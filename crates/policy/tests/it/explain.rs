//! Tests how `explain` describes why a record is refused or accepted. At least twenty of the cases come from public reports.

mod full_batches;
mod safety;

use std::sync::Arc;

use sizegate_config::{Config, Overrides};
use sizegate_policy::Policy;
use sizegate_policy::explain::{
    AdviceState, Answer, BadQuestion, ExplainInputs, Explanation, Party, Question, answer, explain,
};
use sizegate_policy::findings::{
    BrokerFacts, ClusterFacts, Comparison, Setting, SettingSource, Synonym, TopicFacts,
};
use sizegate_protocol::vocabulary::{Codec, CompressionType, Gate};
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

/// Returns a topic with Kafka's default settings.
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
    answered(yaml, topics, socket, question).explanation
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
        topic: facts.topic(&question.topic),
        brokers: &facts.brokers,
        batch_limit_of: &|name| Some(facts.topic(name)?.batch_limit()?.0),
        unseen: Vec::new(),
    };
    answer(question, &inputs, &|name| facts.topic(name).cloned()).unwrap()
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

struct Case {
    /// A description of the reported problem, with its source if known. It appears in failure messages.
    report: &'static str,
    yaml: &'static str,
    topics: Vec<TopicFacts>,
    question: Question,
    refused_by: Option<Party>,
    /// Phrases that the verdict must contain.
    verdict: &'static [&'static str],
    /// The expected state of each triage step: client, topic, broker, compression and side topics.
    triage: [AdviceState; 5],
    /// Phrases that the explanation's text or notes must contain.
    words: &'static [&'static str],
}

fn cases() -> Vec<Case> {
    use AdviceState::{Change, Fine, Look};
    use Party::{Broker, Client, Sizegate as Us};
    let none = || vec![topic("orders")];
    vec![
        Case {
            report: "\"The message is 2097243 bytes when serialized which is larger than 1048576\": only the producer refuses",
            yaml: "",
            topics: vec![own("orders", 10 * MIB)],
            question: with(ask(2_097_155), |q| q.max_request_size = None),
            refused_by: Some(Client),
            verdict: &[
                "The client refuses it first",
                "2,097,243 bytes for max.request.size, which allows 1,048,576",
                "Nothing reaches sizegate",
                "No later check would refuse it",
            ],
            triage: [Change, Fine, Fine, Fine, Look],
            words: &[
                "The message is 2097243 bytes when serialized which is larger than 1048576",
                "max.request.size=2359296",
            ],
        },
        Case {
            report: "confluent-kafka-dotnet 1092: 1.88 MB, gzip, all defaults: the client checks before compression",
            yaml: "",
            topics: none(),
            question: with(ask(1_880_000), |q| q.compressed_bytes = Some(513_774)),
            refused_by: Some(Client),
            verdict: &[
                "The client refuses it first",
                "No later check would refuse it",
            ],
            triage: [Change, Fine, Fine, Fine, Look],
            words: &[
                "max.request.size is checked before compression",
                "or name another client",
            ],
        },
        Case {
            report: "1.88 MB, gzip, a larger client limit: the record passes, because the broker checks the compressed batch",
            yaml: "",
            topics: none(),
            question: with(ask(1_880_000), |q| {
                q.compressed_bytes = Some(513_774);
                q.max_request_size = Some(8 * MIB);
            }),
            refused_by: None,
            verdict: &["No limit is exceeded"],
            triage: [Look, Fine, Fine, Fine, Look],
            words: &["513,774 bytes compressed, 1,880,074 uncompressed"],
        },
        Case {
            report: "confluent-kafka-dotnet 1232: topic limit 2 MiB, 2.052 MB, \"Broker: Message size too large\"",
            yaml: "",
            topics: vec![own("orders", 2 * MIB)],
            question: with(ask(2_151_677), |q| q.max_request_size = Some(8 * MIB)),
            refused_by: Some(Us),
            verdict: &[
                "sizegate refuses it first",
                "2,151,751 bytes for gate batch, which allows 2,097,152 (topic)",
                "later checks would also refuse it: broker (max.message.bytes)",
            ],
            triage: [Fine, Change, Fine, Look, Look],
            words: &[
                "--entity-name orders --add-config max.message.bytes=2621440",
                "at a ratio of 1.1:1 or better",
            ],
        },
        Case {
            report: "message.max.bytes lowered on the broker, \"but my topic takes 8 MB\": the override wins",
            yaml: "",
            topics: vec![own("orders", 8_000_000)],
            question: with(ask(5_000_000), |q| q.max_request_size = Some(8_000_000)),
            refused_by: None,
            verdict: &[
                "No limit is exceeded",
                "Consumers need memory for 5,000,074 bytes",
            ],
            triage: [Look, Fine, Fine, Fine, Look],
            words: &[
                "message.max.bytes (Kafka's default) = 1,048,588, overridden",
                "max.message.bytes (topic override) = 8,000,000, in force",
            ],
        },
        Case {
            report: "broker message.max.bytes raised, topic created earlier with an override of its own: still refused",
            yaml: "",
            topics: vec![TopicFacts {
                max_message_bytes: Setting::new(vec![
                    Synonym {
                        value: 1_000_012,
                        source: SettingSource::Topic,
                    },
                    Synonym {
                        value: 10 * MIB,
                        source: SettingSource::Static,
                    },
                ]),
                ..topic("orders")
            }],
            question: ask(1_000_000),
            refused_by: Some(Us),
            verdict: &["which allows 1,000,012 (topic)"],
            triage: [Fine, Change, Fine, Look, Look],
            words: &[
                "message.max.bytes (server.properties) = 10,485,760, overridden",
                "does not apply: the topic's max.message.bytes overrides it",
            ],
        },
        Case {
            report: "a 1,048,500-byte value: the broker allows it, but a default Java producer's estimate is 87 bytes larger",
            yaml: "",
            topics: none(),
            question: ask(1_048_500),
            refused_by: Some(Client),
            verdict: &[
                "1,048,587 bytes for max.request.size",
                "No later check would refuse it",
            ],
            triage: [Change, Fine, Fine, Fine, Look],
            words: &["max.request.size=1179648"],
        },
        Case {
            report: "franz-go 1129: 120 MB that zstd compresses to 7 MB: refused before compression",
            yaml: "",
            topics: vec![own("orders", 100_000_000)],
            question: with(ask(120_000_000), |q| {
                q.compressed_bytes = Some(7_000_000);
                q.max_request_size = Some(100_000_000);
                q.client = Some("franz-go".to_owned());
            }),
            refused_by: Some(Client),
            verdict: &[
                "The client refuses it first",
                "batches of small records that these checks would refuse",
            ],
            // The topic and the brokers must accept the batches of small records that the raised limit allows.
            triage: [Change, Change, Change, Fine, Look],
            words: &[
                "The request included a message",
                "kgo.ProducerBatchMaxBytes(134217728),",
            ],
        },
        Case {
            report: "sarama 2797: records of 6.5 kB refused with \"Message was too large\": their batch is too large",
            yaml: "",
            topics: vec![own("orders", 65_536)],
            question: with(ask(6_546), |q| q.records = Some(15)),
            refused_by: Some(Us),
            verdict: &[
                "the batch of 15 records counts as 98,",
                "No single record is too large (6,555 bytes each), but their batch is",
            ],
            triage: [Change, Fine, Fine, Look, Look],
            words: &["a batch of 15 is 98,", "batch.size=58983"],
        },
        Case {
            report: "sarama 1045: the headers exceed their limit, although the value alone would fit",
            yaml: "rules: [{name: orders, topics: [orders], limits: {headers_bytes: 16KiB}}]",
            topics: none(),
            question: with(ask(1_000), |q| q.headers_bytes = Some(20_000)),
            refused_by: Some(Us),
            verdict: &["20,000 bytes for gate headers, which allows 16,384 (rule orders)"],
            triage: [Fine, Change, Fine, Fine, Look],
            words: &["headers_bytes of rule \"orders\" = 16,384"],
        },
        Case {
            report: "spring-kafka 1994: the fifth stack trace makes the dead letter too large for a default topic",
            yaml: "",
            topics: vec![topic("orders"), topic("orders-dlt")],
            question: with(ask(1_000_000), |q| {
                q.topic = "orders-dlt".to_owned();
                q.key_bytes = Some(12);
                q.headers_bytes = Some(5 * 9_831);
                q.max_request_size = Some(8 * MIB);
            }),
            refused_by: Some(Us),
            verdict: &["for gate batch, which allows 1,048,588 (broker)"],
            triage: [Fine, Change, Fine, Look, Look],
            words: &[
                "orders-dlt is a retry or dead-letter topic of orders",
                "--entity-name orders-dlt --add-config max.message.bytes=1179648",
            ],
        },
        Case {
            report: "spring-kafka 1994: with four stack traces, the dead letter still fits",
            yaml: "",
            topics: vec![topic("orders"), topic("orders-dlt")],
            question: with(ask(1_000_000), |q| {
                q.topic = "orders-dlt".to_owned();
                q.key_bytes = Some(12);
                q.headers_bytes = Some(4 * 9_831);
                q.max_request_size = Some(8 * MIB);
            }),
            refused_by: None,
            verdict: &["No limit is exceeded"],
            triage: [Look, Fine, Fine, Fine, Look],
            words: &[
                "from a separate producer that has its own max.request.size and compression settings",
            ],
        },
        Case {
            report: "kafkaflow-retry-extensions 73: compressed on the main topic, uncompressed to the retry topic",
            yaml: "",
            topics: vec![topic("orders"), topic("orders-retry")],
            question: with(ask(1_880_000), |q| {
                q.topic = "orders-retry".to_owned();
                q.max_request_size = Some(8 * MIB);
            }),
            refused_by: Some(Us),
            verdict: &["1,880,074 bytes for gate batch, which allows 1,048,588"],
            triage: [Fine, Change, Fine, Look, Look],
            words: &[
                "the setting does not reach this producer",
                "orders-retry is a retry or dead-letter topic of orders",
            ],
        },
        Case {
            report: "main topic and dead-letter topic at 10 MB, the dead-letter producer at its default: the client refuses",
            yaml: "",
            topics: vec![own("orders", 10_000_000), own("orders-dlt", 10_000_000)],
            question: with(ask(2_000_000), |q| {
                q.topic = "orders-dlt".to_owned();
                q.max_request_size = Some(1_000_000);
            }),
            refused_by: Some(Client),
            verdict: &[
                "The client refuses it first",
                "Nothing reaches sizegate or the broker",
                "No later check would refuse it",
            ],
            triage: [Change, Fine, Fine, Fine, Look],
            words: &["Dead-letter and Streams producers are configured separately"],
        },
        Case {
            report: "main topic at 10 MB, dead-letter topic unset: the record passes, its dead letter would not",
            yaml: "",
            topics: vec![own("orders", 10_000_000), topic("orders-dlt")],
            question: with(ask(2_000_000), |q| q.max_request_size = Some(10_000_000)),
            refused_by: None,
            verdict: &["No limit is exceeded"],
            triage: [Look, Fine, Fine, Fine, Change],
            words: &[
                "As a dead letter, the record is 2,065,610 bytes including headroom and would not fit orders-dlt (1,048,588)",
                "writes to orders-dlt refuses the record if its max.request.size is below 2,065,624 (assumed to be 1,048,576",
                "sizegate align",
                "--detected --apply",
            ],
        },
        Case {
            report: "the record and its dead letter fit if compressed, but dead letters are usually written uncompressed",
            yaml: "",
            topics: vec![topic("orders"), topic("orders-dlt")],
            question: with(ask(1_880_000), |q| {
                q.max_request_size = Some(8 * MIB);
                q.compressed_bytes = Some(474_705);
            }),
            refused_by: None,
            verdict: &["No limit is exceeded"],
            triage: [Look, Fine, Fine, Fine, Look],
            words: &[
                "Dead letters are usually written uncompressed",
                "1,945,610 bytes including headroom and would not fit orders-dlt (1,048,588)",
            ],
        },
        Case {
            report: "the topics are aligned, but a dead-letter producer with default settings would refuse the record",
            yaml: "families: {members: [{main: orders, dead_letter: [orders-dlt]}]}",
            topics: vec![topic("orders"), own("orders-dlt", 1_114_124)],
            question: with(ask(1_048_300), |q| q.max_request_size = Some(8 * MIB)),
            refused_by: Some(Us),
            verdict: &["for gate estimate, which allows 983,040 (family orders-dlt)"],
            triage: [Fine, Fine, Fine, Fine, Change],
            words: &[
                "max.request.size of the producer that writes to family member orders-dlt, minus headroom = 983,040",
                "max.request.size=1310720",
                "writer_max_request_size: 1280KiB",
            ],
        },
        Case {
            report: "a rule limits the dead-letter topic: the explanation names the rule, because align cannot fix it",
            yaml: "rules: [{name: dead, topics: [orders-dlt], limits: {record_bytes: 100KiB}}]\n\
                   families: {members: [{main: orders, dead_letter: [orders-dlt]}]}",
            topics: vec![topic("orders"), own("orders-dlt", 1_114_124)],
            question: ask(50_000),
            refused_by: Some(Us),
            verdict: &["for gate record, which allows 36,864 (family orders-dlt)"],
            triage: [Fine, Change, Fine, Fine, Fine],
            words: &[
                "record_bytes of rule \"dead\" for family member orders-dlt, minus headroom = 36,864",
                "Set this in sizegate's rule \"dead\"",
                "record_bytes: 128KiB",
            ],
        },
        Case {
            report: "main topic at 10 MB, dead-letter topic unset, alignment enforced: the first send is refused",
            yaml: "families: {members: [{main: orders, dead_letter: [orders-dlt], writer_max_request_size: none}]}",
            topics: vec![own("orders", 10_000_000), topic("orders-dlt")],
            question: with(ask(2_000_000), |q| q.max_request_size = Some(10_000_000)),
            refused_by: Some(Us),
            verdict: &[
                "for gate batch, which allows 983,052 (family orders-dlt)",
                "No later check would refuse it",
            ],
            triage: [Fine, Fine, Fine, Look, Change],
            words: &[
                "orders-dlt, a member of the family of orders: 1,048,588 minus 65,536 of headroom = 983,052, in force",
                "--entity-name orders-dlt --add-config max.message.bytes=2359296",
            ],
        },
        Case {
            report: "redpanda 31362, KAFKA: gzip to a topic with compression.type=uncompressed is checked as stored",
            yaml: "",
            topics: vec![TopicFacts {
                compression_type: Some(Setting::of(
                    CompressionType::Stored(Codec::None),
                    SettingSource::Topic,
                )),
                ..topic("orders")
            }],
            question: with(ask(1_880_000), |q| {
                q.compressed_bytes = Some(513_774);
                q.max_request_size = Some(8 * MIB);
            }),
            refused_by: Some(Broker),
            verdict: &[
                "The broker refuses it first",
                "1,880,074 bytes for max.message.bytes, as stored, which allows 1,048,588 (compression.type=uncompressed)",
            ],
            triage: [Fine, Change, Fine, Fine, Look],
            words: &["sizegate forwarded a batch for …, but the broker refused it"],
        },
        Case {
            report: "RECORD_LIST_TOO_LARGE although max.message.bytes was raised: the cause is segment.bytes",
            yaml: "",
            topics: vec![TopicFacts {
                segment_bytes: Some(Setting::of(MIB, SettingSource::Topic)),
                ..own("orders", 2 * MIB)
            }],
            question: with(ask(1_500_000), |q| q.max_request_size = Some(8 * MIB)),
            refused_by: Some(Us),
            verdict: &["which allows 1,048,576 (segment)", "broker (segment.bytes)"],
            triage: [Fine, Change, Fine, Look, Look],
            words: &[
                "--add-config segment.bytes=1703936",
                "segment.bytes (topic override) = 1,048,576, in force",
            ],
        },
        Case {
            report: "TimeoutException after two minutes that mentions no size: the cause is socket.request.max.bytes",
            yaml: "",
            topics: vec![own("orders", 200_000_000)],
            question: with(ask(60_000_000), |q| {
                q.max_request_size = Some(200_000_000);
                q.buffer_memory = Some(200_000_000);
            }),
            refused_by: Some(Us),
            verdict: &[
                "sizegate refuses it first",
                "for gate frame, which allows 50,000,000 (socket.request.max.bytes)",
                "later checks would also refuse it: broker (socket.request.max.bytes)",
            ],
            triage: [Fine, Fine, Change, Look, Look],
            words: &[
                "socket.request.max.bytes=67108864",
                "above this limit, the broker closes the connection without a response",
            ],
        },
        Case {
            report: "a rule's remedy: 70,000 bytes to a topic with record_bytes 64 KiB",
            yaml: "rules: [{name: orders, topics: [orders], limits: {record_bytes: 64KiB}, remedy: 'Put the note elsewhere.'}]",
            topics: none(),
            question: ask(70_000),
            refused_by: Some(Us),
            verdict: &[
                "70,011 bytes for gate record, which allows 65,536 (rule orders)",
                "No later check would refuse it",
            ],
            triage: [Fine, Change, Fine, Fine, Look],
            words: &[
                "The remedy of rule \"orders\": Put the note elsewhere.",
                "a limit that applies to the uncompressed size",
            ],
        },
        Case {
            report: "in observe mode, the violation is counted and the record passes",
            yaml: "mode: observe\nrules: [{name: orders, topics: [orders], limits: {record_bytes: 64KiB}}]",
            topics: none(),
            question: ask(70_000),
            refused_by: None,
            verdict: &[
                "orders accepts the record",
                "counts a violation of gate record but forwards the record",
            ],
            triage: [Look, Look, Fine, Fine, Look],
            words: &["action observe"],
        },
        Case {
            report: "consumers crash after the limit was raised: no limit is exceeded, but they need more memory",
            yaml: "",
            topics: vec![own("orders", 200_000_000)],
            question: with(ask(40_000_000), |q| {
                q.compressed_bytes = Some(4_000_000);
                q.max_request_size = Some(200_000_000);
                q.buffer_memory = Some(200_000_000);
            }),
            refused_by: None,
            verdict: &[
                "Consumers need memory for 40,000,074 bytes at once",
                "a soft limit since KIP-74",
            ],
            triage: [Look, Fine, Fine, Fine, Look],
            words: &["max.partition.fetch.bytes"],
        },
    ]
}

#[test]
fn explain_diagnoses_the_cases_from_public_reports() {
    let cases = cases();
    assert!(cases.len() >= 20);
    for case in cases {
        let answer = answered(case.yaml, case.topics, 50_000_000, &case.question);
        let found = answer.explanation;
        let text = found.text() + &answer.notes.join(" ");
        assert_eq!(found.refused_by, case.refused_by, "{}\n{text}", case.report);
        assert_eq!(
            found.passes,
            Some(case.refused_by.is_none()),
            "{}",
            case.report
        );
        for words in case.verdict {
            assert!(
                found.verdict.contains(words),
                "{}: {words}\n{text}",
                case.report
            );
        }
        let states: Vec<AdviceState> = found.remedy.iter().map(|advice| advice.state).collect();
        assert_eq!(states, case.triage, "{}\n{text}", case.report);
        for words in case.words {
            assert!(text.contains(words), "{}: {words}\n{text}", case.report);
        }
    }
}

/// Each service in a pipeline encodes the value as base64 again, which makes it a third larger.
#[test]
fn a_value_that_grows_at_each_hop_is_refused_at_the_third() {
    let hop = |bytes: u64| bytes.div_ceil(3) * 4;
    let sizes = [700_000, hop(700_000), hop(hop(700_000))];
    assert_eq!(sizes, [700_000, 933_336, 1_244_448]);
    let told = |bytes, max_request_size| {
        let question = with(ask(bytes), |q| q.max_request_size = max_request_size);
        response("", vec![topic("orders")], 50_000_000, &question)
    };
    // A producer with default settings refuses the record itself. If its limit is raised, sizegate refuses the record.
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
    let found = response("", vec![own("orders", 2 * MIB)], 50_000_000, &question);
    assert_eq!(
        (found.passes, found.checks.len(), found.remedy.len()),
        (None, 0, 0)
    );
    assert!(found.text().contains("in force") && !found.text().contains("Check these in order"));
}

/// Returns inputs that have no information about the cluster.
fn unseen<'a>(config: &'a Config, policy: &'a Policy) -> ExplainInputs<'a> {
    ExplainInputs {
        config,
        policy,
        topic: None,
        brokers: &[],
        batch_limit_of: &|_| None,
        unseen: Vec::new(),
    }
}

#[test]
fn an_unknown_limit_is_reported_as_unknown_and_not_as_a_pass() {
    let config =
        configured("rules: [{name: orders, topics: [orders], limits: {record_bytes: 64KiB}}]");
    let policy = Policy::compile(&config).unwrap();
    let facts = unseen(&config, &policy);
    let found = explain(&ask(1_000), &facts).unwrap();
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
    assert!(found.text().contains("not known"));
    // The rule's limit still applies, because it does not depend on the cluster.
    assert_eq!(
        explain(&ask(70_000), &facts).unwrap().refused_by,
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
    let bad = |question: Question| explain(&question, &facts).unwrap_err();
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
    let found = response(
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
            let found = response(&yaml, vec![topic("orders")], 50_000_000, &question);
            assert_eq!(found.refused_by, Some(Party::Sizegate), "{}", found.text());
            let advice = &found.remedy[0].text;
            assert!(advice.contains(expected), "{yaml}: {advice}");
        }
    }
}

#[test]
fn the_frame_gate_ignores_the_error_code_of_the_rule() {
    let yaml = "listener: {frame_bytes: 100KiB}\n\
                rules: [{name: orders, topics: [orders], error_code: POLICY_VIOLATION}]";
    let found = response(yaml, vec![topic("orders")], 50_000_000, &ask(200_000));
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
        assert_eq!(
            found.explanation.verdict.starts_with("sizegate diverts"),
            is_diverted
        );
        assert_eq!(
            found.notes.concat().contains("offset syncs"),
            client == "mirrormaker2"
        );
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
