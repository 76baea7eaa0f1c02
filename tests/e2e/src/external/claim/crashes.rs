//! Tests a crash of the proxy at each step of producing and consuming. No ticket may be left
//! without its object, and a record may be skipped only if it is in the fallback topic.
//!
//! Each test blocks the proxy at the chosen step and then sends SIGKILL, so the proxy needs no test
//! hook. The test blocks it with either an unresponsive store or a relay in front of a real broker.
//! `CLAIM_KILLS=100` kills the proxy 100 times at each step. The tests in the `offload` and
//! `redeem` modules kill it at arbitrary moments instead.

use std::collections::BTreeMap;
use std::fs;

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, FetchRequest, FetchResponse};
use kafka_protocol::records::RecordBatchDecoder;
use sizegate_protocol::batch::BatchHeader;
use sizegate_test_support::admin::init_producer_id;
use sizegate_test_support::fixtures::batches::batches;
use sizegate_test_support::relay::{Phase, Relay, Sender};
use sizegate_test_support::scripted_s3::{Fault, S3};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Record, Sizegate, Topic, batch,
    env_number, eventually,
};

use crate::external::claim::redeem::{Ask, Folder, consume, fallen, sha256, value, with_fallback};

const SECRET: &str = "a secret of thirty-two bytes, yes";

/// Returns the number of times that the proxy is killed at each step.
fn rounds() -> u64 {
    env_number("CLAIM_KILLS", 2)
}

fn kill(mut sizegate: Sizegate) {
    sizegate.process().signal("KILL");
    sizegate.process().wait(HANG_TIMEOUT);
}

/// A step of producing a batch with two values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Producing {
    /// The store has written both objects, but has not acknowledged them.
    ObjectWritten,
    /// The store has acknowledged one object. The other is not written yet, so the proxy has not
    /// sent the tickets.
    ObjectAcknowledged,
    /// The proxy has sent the Produce request with the tickets, but the broker has not received it.
    TicketsSent,
    /// The broker has appended the tickets, but the proxy has not received the response.
    TicketsTaken,
}

impl Producing {
    /// Returns two counts after a crash at this step: the objects in the store, and the batches on
    /// the broker.
    const fn leaves(self) -> (usize, i64) {
        match self {
            Self::ObjectAcknowledged => (1, 0),
            Self::ObjectWritten | Self::TicketsSent => (2, 0),
            Self::TicketsTaken => (2, 1),
        }
    }
}

struct Producer {
    kafka: &'static Kafka,
    relay: Relay,
    s3: S3,
    topic: Topic,
    /// The values that were produced to the topic, in order.
    sent: Vec<Vec<u8>>,
}

impl Producer {
    fn start(&self) -> Sizegate {
        let yaml = format!(
            "claim_check:\n{}  keys: [{{id: k1, secret: '{SECRET}'}}]\nrules:\n- name: large\n  topics: ['claims*']\n  \
             limits: {{record_bytes: 64KiB}}\n  action: offload\n",
            self.s3.yaml()
        );
        Sizegate::builder(&self.relay.bootstrap())
            .yaml(&yaml)
            .start()
    }

    fn end(&self) -> i64 {
        self.kafka.latest_offset(&self.topic.name, 0)
    }

    /// Sends a batch, and waits until the proxy is blocked at `step`.
    fn stop_at(&self, step: Producing, sizegate: &Sizegate, sent: &Part) {
        let before = self.s3.objects();
        let puts_before = self.s3.request_count("PUT");
        let labels = [("operation", "put"), ("outcome", "created")];
        let acknowledged = || {
            let metrics = sizegate.metrics();
            metrics.sum("claim_store_requests_total", &labels)
        };
        let acknowledged_before = acknowledged();
        let produce = |moment| (Sender::Session, ApiKey::Produce, moment);
        match step {
            Producing::ObjectWritten => self
                .s3
                .set_persistent_fault("PUT", Some(Fault::HangAfterProcessing)),
            Producing::ObjectAcknowledged => {
                // The first upload succeeds. The second gets no response, however often it is
                // retried.
                self.s3.set_persistent_fault("PUT", Some(Fault::Silence));
                self.s3.script("PUT", [Fault::NoFault]);
            }
            Producing::TicketsSent => self.relay.arm(produce(Phase::Request)),
            Producing::TicketsTaken => self.relay.arm(produce(Phase::Response)),
        }
        let mut connection = Connection::open(sizegate.bootstrap());
        connection.send_produce(9, -1, std::slice::from_ref(sent));
        match step {
            Producing::ObjectWritten | Producing::ObjectAcknowledged => {
                let created = if step == Producing::ObjectWritten {
                    0.0
                } else {
                    1.0
                };
                eventually(
                    HANG_TIMEOUT,
                    "the store has the expected number of objects",
                    || {
                        let there = self.s3.objects() - before;
                        let acknowledged = acknowledged() - acknowledged_before;
                        // Wait until both uploads have reached the store. The fault is cleared
                        // after the kill, so an upload that arrived later would succeed.
                        let are_seen = self.s3.request_count("PUT") - puts_before >= 2;
                        (are_seen && there == step.leaves().0 && acknowledged == created)
                            .then_some(())
                    },
                );
            }
            Producing::TicketsSent | Producing::TicketsTaken => self.relay.wait(HANG_TIMEOUT),
        }
        assert_eq!(self.s3.objects() - before, step.leaves().0, "{step:?}");
    }
}

fn killed_while_producing(step: Producing) {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let mut producer = Producer {
        kafka,
        relay: Relay::start(&kafka.bootstrap()),
        s3: S3::start(),
        topic: kafka.topic("claims", 1, &[]),
        sent: Vec::new(),
    };
    // Each new process first receives the batch that was in flight at the previous crash, as if the
    // producer retried it.
    let mut again: Option<Part> = None;
    for round in 0..=rounds() {
        let sizegate = producer.start();
        if let Some(sent) = again.take() {
            let before = producer.s3.objects();
            let mut connection = Connection::open(sizegate.bootstrap());
            let response = connection.produce(9, -1, &[sent]);
            assert_eq!(response[0].code, 0, "{:?}", response[0].text);
            // The retry reuses the existing objects, and the batch is appended only once.
            assert_eq!(producer.s3.objects() - before, 2 - step.leaves().0);
            assert_eq!(producer.end(), producer.sent.len() as i64);
        }
        if round == rounds() {
            // Reading the whole topic proves that every ticket has its object.
            let mut next = 0;
            let mut seen = BTreeMap::new();
            let mut connection = Connection::open(sizegate.bootstrap());
            eventually(HANG_TIMEOUT, "all records are read", || {
                next = consume(&mut connection, &producer.topic, next, 1, &mut seen)?;
                (next == producer.sent.len() as i64).then_some(())
            });
            let seen: Vec<String> = seen.into_values().collect();
            let sent: Vec<String> = producer.sent.iter().map(|value| sha256(value)).collect();
            assert_eq!(seen, sent);
            return;
        }
        let values = [value(70_000, 10 * round), value(70_000, 10 * round + 1)];
        let (id, epoch) = init_producer_id(&kafka.bootstrap());
        let records = values.clone().map(Record::value);
        let sent = batch(records).producer(id, epoch, 0).build();
        let sent = Part::new(&producer.topic, sent);
        let before = producer.end();
        producer.stop_at(step, &sizegate, &sent);
        kill(sizegate);
        producer.s3.set_persistent_fault("PUT", None);
        assert_eq!(producer.end() - before, 2 * step.leaves().1, "{step:?}");
        producer.sent.extend(values);
        again = Some(sent);
    }
}

#[test]
fn a_crash_before_uploads_are_acknowledged_leaves_no_dangling_ticket() {
    killed_while_producing(Producing::ObjectWritten);
}

#[test]
fn a_crash_between_two_uploads_of_a_batch_leaves_no_dangling_ticket() {
    killed_while_producing(Producing::ObjectAcknowledged);
}

#[test]
fn a_crash_before_the_broker_receives_the_tickets_loses_no_retried_record() {
    killed_while_producing(Producing::TicketsSent);
}

#[test]
fn a_crash_before_the_tickets_are_acknowledged_duplicates_no_retried_record() {
    killed_while_producing(Producing::TicketsTaken);
}

/// A step of skipping a record whose object is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Consuming {
    /// The proxy has found that the object is missing, and is about to read the existing records of
    /// the fallback topic.
    Lost,
    /// The proxy has sent the fallback record, but the broker has not received it.
    FallbackSent,
    /// The broker has appended the fallback record, but the proxy has not received the response.
    FallbackTaken,
    /// The broker has acknowledged the fallback record, but the consumer may not have received its
    /// Fetch response.
    FallbackAcknowledged,
}

impl Consuming {
    /// Returns how many copies of the lost record are in the fallback topic after a crash at this
    /// step.
    const fn leaves(self) -> usize {
        match self {
            Self::Lost | Self::FallbackSent => 0,
            Self::FallbackTaken | Self::FallbackAcknowledged => 1,
        }
    }

    const fn held_back(self) -> Option<(Sender, ApiKey, Phase)> {
        let (key, moment) = match self {
            // The proxy sends ListOffsets only when it reads the fallback topic.
            Self::Lost => (ApiKey::ListOffsets, Phase::Request),
            Self::FallbackSent => (ApiKey::Produce, Phase::Request),
            Self::FallbackTaken => (ApiKey::Produce, Phase::Response),
            Self::FallbackAcknowledged => return None,
        };
        Some((Sender::ControlPlane, key, moment))
    }
}

/// Returns a Fetch request whose size limit is so low that the response has only one batch.
fn one_batch(topic: &Topic, offset: i64) -> FetchRequest {
    let mut request = Ask::at(12, offset).request(topic);
    request.topics[0].partitions[0].partition_max_bytes = 1;
    request
}

fn is_empty(response: &FetchResponse) -> bool {
    let partition = &response.responses[0].partitions[0];
    assert_eq!(partition.error_code, 0);
    partition.records.as_ref().is_none_or(Bytes::is_empty)
}

/// A consumer of a topic in which every second value is lost. Each value is in its own batch.
struct Consumer {
    kafka: &'static Kafka,
    relay: Relay,
    folder: Folder,
    topic: Topic,
    /// The next offset to fetch.
    next: i64,
    seen: BTreeMap<i64, String>,
}

impl Consumer {
    fn start(&self) -> Sizegate {
        Sizegate::builder(&self.relay.bootstrap())
            .yaml(&self.folder.yaml("  grace: 10ms\n"))
            .start()
    }

    /// Reads the records before offset `to`.
    fn read_to(&mut self, sizegate: &Sizegate, to: i64) {
        let mut connection = Connection::open(sizegate.bootstrap());
        eventually(HANG_TIMEOUT, "the consumer reaches the offset", || {
            if self.next >= to {
                return Some(());
            }
            let response = connection.ask(&one_batch(&self.topic, self.next), 12);
            let partition = &response.responses[0].partitions[0];
            assert_eq!(partition.error_code, 0);
            for bytes in batches(&partition.records.clone().unwrap_or_default()) {
                let header = BatchHeader::read(&bytes).unwrap();
                let decoded = RecordBatchDecoder::decode(&mut bytes.clone()).unwrap();
                // The record of a filler, which passes skipped records, precedes the requested
                // offset.
                for record in decoded.records.iter().filter(|it| it.offset >= self.next) {
                    let value = record.value.as_ref().unwrap();
                    self.seen.insert(record.offset, sha256(value));
                }
                self.next = header.base_offset + i64::from(header.last_offset_delta) + 1;
            }
            None
        });
    }

    /// Returns the number of fallback records for the record at `offset`.
    fn fallen(&self, offset: i64) -> usize {
        let fallen = fallen(self.kafka, &self.topic).into_iter();
        fallen.filter(|of| of.at.2 == offset).count()
    }
}

fn killed_while_consuming(step: Consuming) {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let mut consumer = Consumer {
        kafka,
        relay: Relay::start(&kafka.bootstrap()),
        folder: Folder::new(),
        topic: with_fallback(kafka, &[]),
        next: 0,
        seen: BTreeMap::new(),
    };
    let pairs = match step {
        // A process reads the fallback topic only once, so it reaches this step only for its first
        // lost record. Every round therefore uses the same record.
        Consuming::Lost => 1,
        _ => rounds(),
    };
    let values: Vec<Vec<u8>> = (0..2 * pairs).map(|n| value(70_000, 900 + n)).collect();
    let sizegate = consumer.start();
    let mut connection = Connection::open(sizegate.bootstrap());
    for (n, value) in values.iter().enumerate() {
        let record = Record::value(value.clone()).key(format!("k{n}"));
        let sent = [Part::new(&consumer.topic, batch([record]).build())];
        assert_eq!(connection.produce(9, -1, &sent)[0].code, 0);
    }
    for lost in values.iter().step_by(2) {
        fs::remove_file(consumer.folder.object_of(lost)).unwrap();
    }
    drop((connection, sizegate));

    for round in 0..rounds() {
        let sizegate = consumer.start();
        let at = match step {
            Consuming::Lost => 0,
            _ => 2 * i64::try_from(round).unwrap(),
        };
        // Read past the record at which the previous process was killed.
        consumer.read_to(&sizegate, at);
        if let Some(held_back) = step.held_back() {
            consumer.relay.arm(held_back);
        }
        let request = one_batch(&consumer.topic, at);
        let mut connection = Connection::open(sizegate.bootstrap());
        std::thread::scope(|scope| {
            // On a busy machine, the proxy may send an empty response before it has looked up the
            // object.
            let asking = scope.spawn(move || {
                loop {
                    connection.send(&request, 12);
                    match connection.try_receive::<FetchResponse>(12) {
                        Ok((_, response)) if is_empty(&response) => {}
                        Ok(_) => return true,
                        Err(_) => return false,
                    }
                }
            });
            if step == Consuming::FallbackAcknowledged {
                // The counter excludes the fallback records that earlier processes wrote.
                let labels = [("topic", consumer.topic.name.as_str())];
                eventually(HANG_TIMEOUT, "the fallback record is acknowledged", || {
                    let metrics = sizegate.metrics();
                    let written = metrics.sum("claim_fallback_records_total", &labels);
                    (written == 1.0).then_some(())
                });
            } else {
                consumer.relay.wait(HANG_TIMEOUT);
            }
            kill(sizegate);
            let went_past = asking.join().unwrap();
            // The proxy must not skip the record until its fallback record is acknowledged.
            assert!(
                !went_past || step == Consuming::FallbackAcknowledged,
                "{step:?}"
            );
        });
        assert_eq!(consumer.fallen(at), step.leaves(), "{step:?}, {round}");
    }
    let sizegate = consumer.start();
    let end = i64::try_from(values.len()).unwrap();
    consumer.read_to(&sizegate, end);
    // Each lost record is in the fallback topic exactly once, because a new process reads that
    // topic before it writes.
    let lost = (0..end).step_by(2);
    let fallen: Vec<usize> = lost.map(|offset| consumer.fallen(offset)).collect();
    assert!(
        fallen.iter().all(|count| *count == 1),
        "{step:?}: {fallen:?}"
    );
    let kept = values.iter().zip(0..).skip(1).step_by(2);
    let kept: BTreeMap<i64, String> = kept.map(|(value, n)| (n, sha256(value))).collect();
    assert_eq!(consumer.seen, kept, "{step:?}");
}

#[test]
fn a_crash_before_the_fallback_record_is_sent_does_not_skip_the_record() {
    killed_while_consuming(Consuming::Lost);
}

#[test]
fn a_crash_before_the_broker_receives_the_fallback_record_does_not_skip_the_record() {
    killed_while_consuming(Consuming::FallbackSent);
}

#[test]
fn a_crash_before_the_fallback_record_is_acknowledged_does_not_duplicate_it() {
    killed_while_consuming(Consuming::FallbackTaken);
}

#[test]
fn a_crash_after_the_fallback_record_is_acknowledged_does_not_duplicate_it() {
    killed_while_consuming(Consuming::FallbackAcknowledged);
}
