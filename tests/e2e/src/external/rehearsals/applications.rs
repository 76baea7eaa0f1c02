//! Runs the producers and consumers that must keep working at every step of the manual. Each
//! producer writes to every topic.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use sizegate_test_support::process::new_dir;
use sizegate_test_support::programs::Running;
use sizegate_test_support::{HANG_TIMEOUT, Program, admin, eventually};

use super::backlog::{self, Fate, Sent, Traffic};
use super::clients::{CLIENTS, Client, Endpoint};
use super::verdict::{Harm, Ledger};

/// The maximum time to wait for records sent with `acks=0` after their producer has exited.
const IN_FLIGHT: Duration = Duration::from_mins(1);

/// A topic with its consumer.
struct Topic {
    traffic: Traffic,
    ledger: Ledger,
    consumer: Option<Running>,
    /// The consumer's output file. `read_bytes` and `read_lines` count how much of this file has
    /// been passed to `ledger`.
    out: PathBuf,
    read_bytes: usize,
    read_lines: usize,
}

impl Topic {
    /// Restarts the consumer at the endpoint `to`. The consumer resumes after the last record in
    /// its output file.
    fn connect(&mut self, to: &Endpoint) {
        self.consumer = None;
        let read = fs::read_to_string(&self.out).unwrap_or_default();
        let program = to
            .configure(
                Program::python("ordinary_consumer.py"),
                &to.librdkafka_login(),
            )
            .arg("topic", &self.traffic.topic)
            .arg(
                "format",
                format!("{:?}", self.traffic.format).to_lowercase(),
            )
            .arg("offset", read.lines().count())
            .arg("out", self.out.display());
        self.consumer = Some(program.spawn());
    }

    /// Waits until the consumer has read the whole topic.
    fn catch_up(&mut self, broker: &str) {
        let topic = &self.traffic.topic;
        let consumer = self.consumer.as_ref().unwrap();
        let end = admin::latest_offset(broker, topic, 0) as usize;
        eventually(
            HANG_TIMEOUT,
            &format!("the consumer of {topic} reaches the end"),
            || {
                assert!(
                    consumer.is_running(),
                    "the consumer of {topic} has stopped: {}",
                    consumer.output_tail()
                );
                let text = fs::read_to_string(&self.out).unwrap_or_default();
                let lines = text[self.read_bytes..].split_inclusive('\n');
                for line in lines.filter(|line| line.ends_with('\n')) {
                    self.ledger.receive(line.trim_end());
                    self.read_bytes += line.len();
                    self.read_lines += 1;
                }
                (self.read_lines >= end).then_some(())
            },
        );
    }
}

/// The number of records with an unexpected outcome, by topic, producer and kind of harm.
pub type Harms = BTreeMap<(String, Client, Harm), usize>;

pub struct Applications {
    pub clients: Vec<Client>,
    /// The endpoint that the producers connect to. A consumer uses the value that this field had
    /// when the consumer was last started.
    pub endpoint: Endpoint,
    /// The settings that the manual has changed in each producer.
    pub settings: HashMap<Client, String>,
    /// The topics for which a client uses a separate producer. If a client has such a producer, its
    /// entry in `settings` applies only to that producer.
    pub own_producers: HashMap<Client, Vec<String>>,
    topics: Vec<Topic>,
    /// The broker's plain listener.
    broker: String,
    rounds: usize,
    dir: PathBuf,
}

impl Applications {
    pub fn new(broker: String, endpoint: Endpoint) -> Self {
        Self {
            clients: CLIENTS.into(),
            endpoint,
            settings: HashMap::new(),
            own_producers: HashMap::new(),
            topics: Vec::new(),
            broker,
            rounds: 0,
            dir: new_dir("applications"),
        }
    }

    /// Starts the consumer of an existing topic, and includes the topic in every later backlog.
    pub fn add(&mut self, traffic: Traffic) {
        let mut topic = Topic {
            out: self.dir.join(&traffic.topic),
            traffic,
            ledger: Ledger::default(),
            consumer: None,
            read_bytes: 0,
            read_lines: 0,
        };
        topic.connect(&self.endpoint);
        self.topics.push(topic);
    }

    pub fn traffic(&mut self, name: &str) -> &mut Traffic {
        let mut all = self.topics.iter_mut().map(|topic| &mut topic.traffic);
        all.find(|traffic| traffic.topic == name).unwrap()
    }

    /// Moves the consumers of the topics that `is_moved` selects to the producers' endpoint, by
    /// restarting them.
    pub fn move_consumers(&mut self, is_moved: impl Fn(&str) -> bool) {
        let topics = self.topics.iter_mut();
        for topic in topics.filter(|topic| is_moved(&topic.traffic.topic)) {
            topic.connect(&self.endpoint);
        }
    }

    /// Sends a backlog from every producer. Panics if a consumer stops, or if a record's outcome
    /// differs from what the manual states.
    #[track_caller]
    pub fn send_backlogs(&mut self, step: &str) {
        let sent = self.send();
        let start = Instant::now();
        loop {
            let harms = self.harms(&sent);
            let may_arrive = |(_, client, harm): &(String, Client, Harm)| {
                *harm == Harm::Lost && !client.has_acks()
            };
            if harms.is_empty() {
                break;
            }
            assert!(
                harms.keys().all(may_arrive) && start.elapsed() < IN_FLIGHT,
                "{step}: {harms:?}"
            );
            std::thread::sleep(Duration::from_millis(200));
        }
        for Topic {
            traffic, ledger, ..
        } in &mut self.topics
        {
            let diverted = sent.iter().filter(|(client, record)| {
                record.is_oversized
                    && record.topic == traffic.topic
                    && (traffic.fate)(*client) == Fate::Diverted
            });
            ledger
                .waiting
                .extend(diverted.map(|(_, record)| record.line.clone()));
        }
    }

    /// Sends a backlog from every producer, without checking the outcome.
    pub fn send(&mut self) -> Vec<(Client, Sent)> {
        self.rounds += 1;
        let producers = self.clients.iter().flat_map(|client| {
            let settings = self.settings.get(client).map_or("", String::as_str);
            let own_topics = self.own_producers.get(client);
            let (changed, others): (Vec<_>, Vec<_>) = self
                .topics
                .iter()
                .map(|topic| &topic.traffic)
                .partition(|traffic| own_topics.is_none_or(|own| own.contains(&traffic.topic)));
            [(*client, settings, changed), (*client, "", others)]
        });
        let round = self.rounds;
        let endpoint = &self.endpoint;
        let dir = &self.dir;
        std::thread::scope(|scope| {
            let start = |(client, settings, topics): (Client, _, Vec<&Traffic>)| {
                let (text, records) = backlog::build(round, client, &topics);
                let file = dir.join(format!("{client:?}-{}.backlog", topics[0].topic));
                fs::write(&file, text).unwrap();
                (
                    client,
                    records,
                    scope.spawn(move || client.send(endpoint, settings, &file)),
                )
            };
            let running = Vec::from_iter(
                producers
                    .filter(|(.., topics)| !topics.is_empty())
                    .map(start),
            );
            let mut sent = Vec::new();
            for (client, records, producer) in running {
                let failed = producer.join().unwrap();
                for mut record in records {
                    record.has_failed = failed.contains(&record.number);
                    sent.push((client, record));
                }
            }
            sent
        })
    }

    /// Waits until the consumers have read their topics, and counts the records in `sent` that have
    /// an unexpected outcome.
    pub fn harms(&mut self, sent: &[(Client, Sent)]) -> Harms {
        let mut harms = Harms::new();
        for topic in &mut self.topics {
            topic.catch_up(&self.broker);
            let Topic {
                traffic, ledger, ..
            } = topic;
            let own = sent
                .iter()
                .filter(|(_, record)| record.topic == traffic.topic);
            let judged = own.filter_map(|(client, record)| {
                Some((
                    *client,
                    ledger.judge(*client, (traffic.fate)(*client), record)?,
                ))
            });
            let disordered = ledger
                .out_of_sequence
                .iter()
                .map(|client| (*client, Harm::OutOfSequence));
            for (client, harm) in judged.chain(disordered) {
                *harms
                    .entry((traffic.topic.clone(), client, harm))
                    .or_default() += 1;
            }
        }
        harms
    }

    /// Returns the number of diverted records that no consumer has received.
    #[track_caller]
    pub fn waiting(&mut self) -> usize {
        assert_eq!(self.harms(&[]), Harms::new());
        self.topics
            .iter()
            .map(|topic| topic.ledger.waiting.len())
            .sum()
    }
}
