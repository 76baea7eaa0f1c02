//! Tests raising a producer's size limit as `explain` and the refusal messages advise. In the
//! clients tested here, that limit also sets the batch size.

use std::collections::HashMap;
use std::fs;

use serde_json::{Value, json};
use sizegate_test_support::command::{self, kafka_tool};
use sizegate_test_support::process::new_dir;
use sizegate_test_support::store_link::Condition;
use sizegate_test_support::stores::{Bucket, Server, Store};
use sizegate_test_support::{HANG_TIMEOUT, Kafka, LATEST_KAFKA, Sizegate, eventually};

use super::applications::Applications;
use super::backlog::{Format, OVERSIZED_RECORDS, Traffic};
use super::clients::{Client, Endpoint, GO_CLIENTS, Security};
use super::pages::claim_check::guide;
use crate::external::advice::explain::changes::merge;
use crate::trust::claim_check;

const LARGE_BYTES: usize = 5_000_000;
/// The length into which sizegate fits the text of a refusal.
const MAX_MESSAGE_TEXT_BYTES: usize = 1024;

/// A producer that writes to two topics: `topic`, which has the large values, and `other_topic`.
/// Both topics share one rule.
struct Setup {
    kafka: &'static Kafka,
    store: Store,
    topic: String,
    rules: Vec<Value>,
    other_topic: String,
    client: Client,
}

fn endpoint(sizegate: &Sizegate) -> Endpoint {
    Endpoint {
        bootstrap: sizegate.bootstrap(),
        security: Security::None,
    }
}

impl Setup {
    fn new(client: Client) -> Self {
        let kafka = Kafka::shared(LATEST_KAFKA);
        let create = |stem| kafka.topic(stem, 1, &[("retention.ms", "604800000")]).name;
        let topic = create("large");
        let other_topic = create("other");
        let rule = json!({
            "name": "shared", "topics": [topic, other_topic], "limits": {"uncompressed_bytes": "1MiB"},
            "action": "offload", "offload": {"above": "64KiB"},
        });
        Self {
            kafka,
            store: Store::folder(),
            topic,
            rules: vec![rule],
            other_topic,
            client,
        }
    }

    fn yaml(&self) -> String {
        format!("{}rules: {}\n", claim_check(&self.store), json!(self.rules))
    }

    /// Starts sizegate and the applications. The applications' small values are smaller than a
    /// ticket, so offloading cannot shrink a batch of such values.
    fn start(&self, settings: &str) -> (Sizegate, Applications) {
        let sizegate = Sizegate::start(self.kafka, &self.yaml());
        let mut applications = Applications::new(self.kafka.bootstrap(), endpoint(&sizegate));
        applications.clients = vec![self.client];
        applications.settings = HashMap::from([(self.client, settings.to_owned())]);
        for (topic, oversized_bytes) in [(&self.topic, LARGE_BYTES), (&self.other_topic, 300_000)] {
            applications.add(Traffic {
                burst_records: 21_000,
                small_bytes: 100,
                oversized_bytes,
                ..Traffic::new(topic, Format::Text)
            });
        }
        (sizegate, applications)
    }

    /// Asserts that every record arrives when the topic has its own producer, and that only the
    /// large values are offloaded.
    fn assert_harmless(&self, settings: &str) {
        let (sizegate, mut applications) = self.start(settings);
        applications
            .own_producers
            .insert(self.client, vec![self.topic.clone()]);
        applications.send_backlogs(&format!(
            "{:?} with {settings} and {}",
            self.client,
            json!(self.rules)
        ));
        let offloaded = sizegate.metrics().sum("claim_offloaded_records_total", &[]);
        assert_eq!(
            offloaded as usize,
            2 * OVERSIZED_RECORDS,
            "{:?}",
            self.client
        );
    }
}

#[test]
fn the_changes_that_explain_lists_deliver_large_values_and_every_small_record() {
    for (client, name) in GO_CLIENTS {
        let mut setup = Setup::new(client);
        let yaml = format!(
            "cluster: {{bootstrap_servers: ['{}']}}\n{}",
            setup.kafka.bootstrap(),
            setup.yaml()
        );
        let bytes = LARGE_BYTES.to_string();
        let arguments = [
            "explain",
            &setup.topic,
            "--client",
            name,
            "--value-bytes",
            &bytes,
            "--output=json",
        ];
        let answer = command::sizegate(&arguments, &yaml).json();
        assert!(
            !answer["verdict"].to_string().contains("No later check"),
            "{answer:#}"
        );
        let (producer, earlier) = answer["changes"].as_array().unwrap().split_last().unwrap();
        for change in earlier {
            let paste = change["paste"].as_str().unwrap();
            match change["kind"].as_str().unwrap() {
                "rule_copy" => {
                    setup.rules.insert(0, setup.rules[0].clone());
                    merge(&mut setup.rules[0], paste);
                }
                "topic" => drop(kafka_tool(paste)),
                _ => panic!("{change}"),
            }
        }
        let own_producer = format!("give {} a producer of its own", setup.topic);
        assert!(
            producer["text"].to_string().contains(&own_producer),
            "{producer}"
        );
        setup.assert_harmless(producer["paste"].as_str().unwrap());
    }
}

#[test]
fn the_rule_in_a_refusal_delivers_large_values_and_every_small_record() {
    for (client, setting, subject) in [
        (Client::FranzGo, "kgo.", "ProducerBatchMaxBytes"),
        (
            Client::Sarama,
            "config.Producer",
            "Producer.MaxMessageBytes",
        ),
        (
            Client::KafkaGo,
            "writer.",
            "kafka-go, the limit for a record",
        ),
    ] {
        // Only the producer's limit is raised. The other topic has no rule, so its oversized
        // batches cannot be offloaded.
        let block = guide().block(setting);
        let settings = block.lines().next().unwrap();
        let mut setup = Setup::new(client);
        setup.rules[0]["topics"] = json!([setup.topic]);
        let (sizegate, mut applications) = setup.start(settings);
        applications.send();
        let refusals = eventually(HANG_TIMEOUT, "a batch is refused", || {
            let refusals = sizegate.json("/api/v1/refusals")["refusals"].take();
            refusals.as_array().filter(|all| !all.is_empty()).cloned()
        });
        for refusal in refusals {
            let text = refusal["text"].as_str().unwrap();
            if client == Client::FranzGo {
                let warning = "franz-go also fails the records that wait behind this batch";
                assert!(text.contains(warning), "{refusal:#}");
            }
            let rule = format!(
                "{subject} also sizes batches, so give the topic with large records a producer of its own. \
                 Raise that topic's max.message.bytes to the same size, after its family's members. \
                 Raise any batch_bytes or uncompressed_bytes too, in a copy of the rule for that topic alone."
            );
            if text.contains(&rule) {
                continue;
            }
            // The warning about franz-go's other records can leave no room for the rule, which
            // `explain` then states. The room depends on the records that the batch holds.
            assert_eq!(client, Client::FranzGo, "{refusal:#}");
            let lead = if refusal["topic"] == setup.topic {
                "Offloading cannot shrink small records. For the remedy,"
            } else if text.contains("Not all records were measured.") {
                // A fast machine fills the batch beyond what sizegate decodes for a refusal.
                "(ProducerBatchMaxBytesFn) if it has no large records, and shrink any record that is too large on its own. Otherwise,"
            } else {
                "(ProducerBatchMaxBytesFn) if it has no large records. Otherwise,"
            };
            let reference = "run sizegate explain --error with this message.";
            let words = format!("{lead} {reference}");
            assert!(text.contains(&words), "{words}: {refusal:#}");
            let bytes_with_rule = text.len() - reference.len() + rule.len();
            assert!(bytes_with_rule > MAX_MESSAGE_TEXT_BYTES, "{refusal:#}");
        }

        let mut setup = Setup::new(client);
        let size = settings.matches(char::is_numeric).collect::<String>();
        setup
            .kafka
            .alter_topic_config(&setup.topic, &[("max.message.bytes", Some(&size))]);
        let mut alone = setup.rules[0].clone();
        merge(
            &mut alone,
            &format!(
                "name: alone\ntopics: {}\nlimits:\n  uncompressed_bytes: {size}",
                json!([setup.topic])
            ),
        );
        setup.rules.insert(0, alone);
        setup.assert_harmless(settings);
    }
}

#[test]
fn a_producer_of_several_topics_loses_nothing_if_each_of_them_is_raised() {
    let steps = guide().part("Enabling offloading").steps();
    let text = String::from_iter(steps.into_iter().map(|step| {
        let text = step.text.clone();
        step.skip();
        text
    }));
    assert!(
        text.contains(
            "If you cannot, repeat the rest of this step for each of the producer's topics"
        )
    );
    let mut setup = Setup::new(Client::Sarama);
    for topic in [&setup.topic, &setup.other_topic] {
        let raise = guide().block("kafka-configs.sh").replace("scans", topic);
        kafka_tool(&raise.replace("localhost:9092", &setup.kafka.bootstrap()));
    }
    merge(
        &mut setup.rules[0],
        "limits:\n  uncompressed_bytes: 10000000",
    );
    let (_sizegate, mut applications) = setup.start(&guide().block("config.Producer"));
    applications.send_backlogs("with one producer");
}

#[test]
fn the_guides_timeouts_outlast_an_upload_that_the_clients_defaults_do_not() {
    /// A size for which sizegate's own stall timeout is 24 seconds. That of a much smaller value
    /// would end the upload early.
    const VALUE_BYTES: usize = LARGE_BYTES;
    /// The upload duration. It exceeds the clients' default timeouts, which are at most ten
    /// seconds.
    const UPLOAD_SECONDS: usize = 13;
    let kafka = Kafka::shared(LATEST_KAFKA);
    let bucket = Bucket::new(Server::S3sFs);
    let topic = kafka
        .topic("slow", 1, &[("retention.ms", "604800000")])
        .name;
    let (link, store) = bucket.behind_link();
    let yaml = format!(
        "claim_check:\n{store}  keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]\n\
         rules: [{{name: slow, topics: [{topic}], action: offload}}]"
    );
    let sizegate = Sizegate::start(kafka, &yaml);
    let dir = new_dir("slow");
    link.set(Condition::Throttled(
        (GO_CLIENTS.len() * VALUE_BYTES / UPLOAD_SECONDS) as u64,
    ));
    for (seed, (_, name)) in (0..).zip(GO_CLIENTS) {
        // The value is incompressible binary data, so it goes into the hexadecimal `PREFIX` field
        // of the backlog line.
        let value = sizegate_test_support::batch::random(VALUE_BYTES, seed);
        let prefix = data_encoding::HEXLOWER.encode(&value);
        fs::write(dir.join(name), format!("{topic} 0 {prefix} {name}:\n")).unwrap();
    }
    // The clients start together, because an upload takes the full time only while it shares the
    // link with the others.
    let failed = std::thread::scope(|scope| {
        let clients = GO_CLIENTS
            .into_iter()
            .zip(["kgo.", "config.Producer", "writer."]);
        let running = Vec::from_iter(clients.map(|((client, name), words)| {
            let file = dir.join(name);
            let to = endpoint(&sizegate);
            scope.spawn(move || {
                (!client.send(&to, &guide().block(words), &file).is_empty()).then_some(name)
            })
        }));
        Vec::from_iter(
            running
                .into_iter()
                .filter_map(|client| client.join().unwrap()),
        )
    });
    assert!(failed.is_empty(), "{failed:?}\n{}", sizegate.log());
    assert_eq!(kafka.latest_offset(&topic, 0), 3);
    let uploads = link.traffic_bytes().0 as usize / VALUE_BYTES;
    assert_eq!(uploads, GO_CLIENTS.len(), "{}", sizegate.log());
    let refused = sizegate
        .metrics()
        .sum("produce_batches_total", &[("verdict", "refused")]);
    assert_eq!(refused, 0.0, "{}", sizegate.log());
}
