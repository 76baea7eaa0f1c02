//! A broker with four producers and two consumers, and the operator's means to follow a guide.
//!
//! The producers write to the guide's topic and to one that no rule matches. One of the two holds text, and the other Avro.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use sizegate_test_support::command::kafka_tool;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::programs::Running;
use sizegate_test_support::relay::Relay;
use sizegate_test_support::sizegate::program;
use sizegate_test_support::{Kafka, KafkaOptions, LATEST_KAFKA, Program, Sizegate, eventually};

use super::backlog::{self, CLIENTS, Client, Format, OVERSIZED_BYTES, Traffic};

const PATIENCE: Duration = Duration::from_secs(180);
const UNMATCHED: &str = "unmatched";

/// The small records that a step may cost.
#[derive(Debug, Clone, Copy)]
pub enum Loss {
    None,
    /// These clients fail the records around a refused one in the guide's topic, which the step states.
    Neighbours(&'static [Client]),
}

struct Consumer {
    traffic: Traffic,
    out: PathBuf,
    program: Running,
}

impl Consumer {
    /// Starts a consumer, which continues after the records in `out`.
    fn start(traffic: Traffic, out: PathBuf, bootstrap: &str) -> Self {
        let read = fs::read_to_string(&out).unwrap_or_default();
        let program = Program::python("ordinary_consumer.py")
            .arg("bootstrap", bootstrap)
            .arg("topic", traffic.topic)
            .arg("format", format!("{:?}", traffic.format).to_lowercase())
            .arg("offset", read.lines().count())
            .arg("out", out.display())
            .spawn();
        Self {
            traffic,
            out,
            program,
        }
    }

    /// Waits until the consumer has read its whole topic, and returns its lines.
    fn read(&self, kafka: &Kafka) -> HashSet<String> {
        let topic = self.traffic.topic;
        let end = kafka.latest_offset(topic, 0) as usize;
        let what = format!("the consumer of {topic} reaches the end");
        let read = eventually(PATIENCE, &what, || {
            let is_running = self.program.is_running();
            assert!(
                is_running,
                "the consumer of {topic} has stopped: {}",
                self.program.last_words()
            );
            let read = fs::read(&self.out).unwrap_or_default();
            (memchr::memchr_iter(b'\n', &read).count() >= end).then_some(read)
        });
        String::from_utf8(read)
            .unwrap()
            .lines()
            .map(str::to_owned)
            .collect()
    }
}

pub struct Stage {
    /// The traffic of the guide's topic.
    pub traffic: Traffic,
    /// The settings that the guide has changed in each producer.
    pub settings: HashMap<Client, String>,
    pub dir: PathBuf,
    /// The consumers of the guide's topic and of the other one.
    consumers: Vec<Consumer>,
    producers_bootstrap: String,
    /// The oversized records that a producer was told are delivered, and the number that it was told have failed.
    acknowledged: Vec<String>,
    pub failed_oversized: usize,
    steps: usize,
    pub sizegate: Option<Sizegate>,
    /// The clients' direct path to the broker, which stands in for a firewall.
    pub direct: Relay,
    pub kafka: Kafka,
}

impl Stage {
    /// Starts the applications directly at the broker, where they must lose nothing.
    pub fn new(topic: &'static str, format: Format, configs: &[(&str, &str)]) -> Self {
        let options = KafkaOptions::default()
            .property("log.retention.ms", "604800000")
            .property("log.retention.check.interval.ms", "500")
            .property("log.initial.task.delay.ms", "0");
        let kafka = Kafka::start(LATEST_KAFKA, options);
        kafka.create_topic(topic, 1, 1, configs);
        kafka.create_topic(UNMATCHED, 1, 1, &[]);
        let (dir, direct) = (new_dir("rehearsal"), Relay::before(&kafka.bootstrap()));
        let traffic = Traffic {
            topic,
            format,
            oversized_bytes: OVERSIZED_BYTES,
            oversized_age_ms: 0,
        };
        let unmatched = Traffic {
            topic: UNMATCHED,
            format: if format == Format::Text {
                Format::Avro
            } else {
                Format::Text
            },
            ..traffic
        };
        let consumers = [traffic, unmatched]
            .map(|traffic| Consumer::start(traffic, dir.join(traffic.topic), &direct.bootstrap()));
        let mut stage = Self {
            traffic,
            settings: HashMap::new(),
            dir,
            consumers: consumers.into(),
            producers_bootstrap: direct.bootstrap(),
            acknowledged: Vec::new(),
            failed_oversized: 0,
            steps: 0,
            sizegate: None,
            direct,
            kafka,
        };
        stage.send_backlogs("without sizegate", Loss::None);
        stage
    }

    /// Replaces the manual's addresses with those of this run.
    fn local(&self, text: &str) -> String {
        text.replace("localhost:9092", &self.kafka.bootstrap())
    }

    /// Writes `sizegate.yaml`, and waits until a running sizegate has applied it.
    pub fn configure(&self, yaml: &str) {
        let reloads = |sizegate: &Sizegate| {
            sizegate
                .metrics()
                .sum("config_reloads_total", &[("result", "success")])
        };
        let before = self.sizegate.as_ref().map(reloads);
        fs::write(self.dir.join("next.yaml"), self.local(yaml)).unwrap();
        fs::rename(self.dir.join("next.yaml"), self.dir.join("sizegate.yaml")).unwrap();
        eventually(PATIENCE, "the file is reloaded", || {
            (before.is_none() || self.sizegate.as_ref().map(reloads) > before).then_some(())
        });
    }

    /// Starts sizegate with `sizegate.yaml`, and points the producers at it.
    pub fn start_sizegate(&mut self) {
        let file = self.dir.join("sizegate.yaml");
        let builder = Sizegate::before(&self.kafka.bootstrap()).file(file.to_str().unwrap());
        self.producers_bootstrap = self.sizegate.insert(builder.start()).bootstrap();
    }

    /// Points the producers at the broker again.
    pub fn move_producers_back(&mut self) {
        self.producers_bootstrap = self.direct.bootstrap();
    }

    /// Restarts the first `count` consumers where the producers connect.
    pub fn move_consumers(&mut self, count: usize) {
        let rest = self.consumers.split_off(count);
        for Consumer {
            traffic,
            out,
            program,
        } in std::mem::take(&mut self.consumers)
        {
            drop(program);
            self.consumers
                .push(Consumer::start(traffic, out, &self.producers_bootstrap));
        }
        self.consumers.extend(rest);
    }

    /// Runs a block of a guide's commands, and returns the exit code of the last and the output.
    pub fn run(&self, script: &str) -> (i32, String) {
        let script = self.local(script);
        if script.trim_start().starts_with("kafka-") {
            return (0, kafka_tool(&script).out);
        }
        let script = format!("sizegate() {{ \"$0\" \"$@\"; }}\nexec 2>&1\n{script}");
        let mut shell = Command::new("sh");
        let output = shell
            .args(["-c", &script, program()])
            .current_dir(&self.dir)
            .output()
            .unwrap();
        (
            output.status.code().unwrap(),
            String::from_utf8(output.stdout).unwrap(),
        )
    }

    /// Lets every producer send a backlog. Fails if a consumer stops, or if a small record is lost beyond `loss`.
    pub fn send_backlogs(&mut self, step: &str, loss: Loss) {
        self.steps += 1;
        let (topics, place) = (
            [self.traffic, self.consumers[1].traffic],
            (self.steps, &*self.dir),
        );
        let sent = std::thread::scope(|scope| {
            let running = CLIENTS.map(|client| {
                let settings = self.settings.get(&client).map_or("", String::as_str);
                let (bootstrap, topics) = (&*self.producers_bootstrap, &topics);
                scope.spawn(move || backlog::send(client, (bootstrap, settings), topics, place))
            });
            running.map(|producer| producer.join().unwrap())
        });
        let read = |consumer: &Consumer| (consumer.traffic.topic, consumer.read(&self.kafka));
        let read: HashMap<_, _> = self.consumers.iter().map(read).collect();
        let mut lost = HashMap::<_, usize>::new();
        for (client, records) in CLIENTS.into_iter().zip(sent) {
            let loses_neighbours =
                matches!(loss, Loss::Neighbours(clients) if clients.contains(&client));
            for record in records {
                let is_ruled = record.topic == self.traffic.topic;
                if is_ruled && record.is_oversized {
                    self.failed_oversized += usize::from(record.has_failed);
                    self.acknowledged
                        .extend((!record.has_failed).then_some(record.line));
                    continue;
                }
                let is_stated =
                    loses_neighbours && is_ruled && record.is_near_oversized && record.has_failed;
                if !is_stated && !read[record.topic].contains(&record.line) {
                    *lost.entry((client, record.topic)).or_default() += 1;
                }
            }
        }
        assert!(lost.is_empty(), "{step}: good records were lost: {lost:?}");
    }

    /// Returns the number of acknowledged oversized records that the consumer has not received whole.
    pub fn waiting(&self) -> usize {
        let read = self.consumers[0].read(&self.kafka);
        self.acknowledged
            .iter()
            .filter(|line| !read.contains(*line))
            .count()
    }
}
