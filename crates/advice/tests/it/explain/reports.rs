//! Tests `explain` with at least twenty cases from public reports.

use sizegate_advice::explain::{AdviceState, Party, Question};
use sizegate_policy::facts::TopicFacts;
use sizegate_policy::settings::{Setting, SettingSource, Synonym};
use sizegate_protocol::vocabulary::{Codec, CompressionType};

use super::{MIB, answered, ask, own, topic, with};

struct Case {
    /// A description of the reported problem, with its source if known. It appears in failure
    /// messages.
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
            topics: vec![super::edited(topic("orders"), |it| {
                it.max_message_bytes = Setting::new(vec![
                    Synonym {
                        value: 1_000_012,
                        source: SettingSource::Topic,
                    },
                    Synonym {
                        value: 10 * MIB,
                        source: SettingSource::Static,
                    },
                ])
            })],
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
            // The topic and the brokers must accept the batches of small records that the raised
            // limit allows.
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
                "--entity-name orders-dlt --add-config max.message.bytes=1114124",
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
            topics: vec![super::edited(topic("orders"), |it| {
                it.compression_type = Some(Setting::of(
                    CompressionType::Stored(Codec::None),
                    SettingSource::Topic,
                ))
            })],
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
            topics: vec![super::edited(own("orders", 2 * MIB), |it| {
                it.segment_bytes = Some(Setting::of(MIB, SettingSource::Topic))
            })],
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
        let mut text = Vec::from_iter(answer.details().split_whitespace()).join(" ");
        let found = answer;
        // The page and the JSON output also show the advice that the changes replace in the text.
        for advice in &found.remedy {
            text += &format!(
                "\n{} {}",
                advice.text,
                advice.command.as_deref().unwrap_or_default()
            );
        }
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
