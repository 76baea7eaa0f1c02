//! Simulates a consumer that polls its partitions, is away after each response with records, and
//! reconnects.
//!
//! Unlike a real consumer, it has no group coordinator and reads from one broker. It also sends its
//! next request after its absence, whereas Java prefetches one response first. Between two
//! requests, the proxy sees the same absence in both cases.

mod fetch;
mod share;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::Request;
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::codec::Decoders;

use self::fetch::Fetcher;
use self::share::ShareFetcher;
use super::link::{Link, decode};
use super::{MAX_BACKOFF_MS, REQUEST_TIMEOUT_MS};
use crate::simulation::history::Attempt;
use crate::simulation::history::claims::{Partition, Poll, Position, Receipt};
use crate::simulation::records::{self, DecodedRecord, RecordId};
use crate::simulation::scenario::claims::{ConsumerPlan, Protocol};
use crate::simulation::time::{NEVER, sleep};
use crate::simulation::world::World;

/// The default `fetch.max.wait.ms`.
const MAX_WAIT_MS: i32 = 500;

/// The protocol's part of a consumer.
trait Reader {
    /// Sends one request for records. Returns `None` if the consumer must look up its leader and
    /// connect again.
    async fn poll(&mut self, consumer: &mut Consumer<'_>) -> Option<Vec<(Position, Receipt)>>;

    /// Forgets the session, because its connection has ended.
    fn reset(&mut self);

    /// Returns whether nothing is left to read in this partition at the moment.
    fn is_at_end(&self, world: &World, partition: &Partition) -> bool;
}

/// A consumer on one connection.
struct Consumer<'a> {
    world: &'a World,
    client: usize,
    plan: &'a ConsumerPlan,
    link: Link,
    /// The connection's latest request for records.
    attempt: Option<usize>,
    decoders: Decoders,
}

/// Runs a consumer until the producers have finished and it has read all their records.
pub(super) async fn run(world: &Arc<World>, client: usize, plan: &ConsumerPlan) {
    let partitions = Vec::from_iter(
        plan.partitions
            .iter()
            .map(|(topic, index)| (topic.name.to_owned(), *index)),
    );
    match plan.protocol {
        Protocol::Fetch {
            version,
            has_session,
            partition_max_bytes,
        } => {
            let fetcher = Fetcher::new(&partitions, version, has_session, partition_max_bytes);
            consume(world, client, plan, &partitions, fetcher).await;
        }
        Protocol::ShareFetch {
            group,
            max_records,
            acknowledges_separately,
        } => {
            let fetcher =
                ShareFetcher::new(&partitions, group, max_records, acknowledges_separately);
            consume(world, client, plan, &partitions, fetcher).await;
        }
    }
}

async fn consume(
    world: &Arc<World>,
    client: usize,
    plan: &ConsumerPlan,
    partitions: &[Partition],
    mut reader: impl Reader,
) {
    let mut absences_ms = plan.absences_ms.iter().cycle();
    loop {
        if let Some(link) = Link::to_leader(world, client).await {
            let mut consumer = Consumer {
                world,
                client,
                plan,
                link,
                attempt: None,
                decoders: Decoders::default(),
            };
            let mut responses = 0;
            while let Some(receipts) = reader.poll(&mut consumer).await {
                let has_records = receipts
                    .iter()
                    .any(|(_, receipt)| *receipt != Receipt::Nothing);
                consumer.record(receipts);
                if have_producers_finished(world)
                    && partitions
                        .iter()
                        .all(|partition| reader.is_at_end(world, partition))
                {
                    return;
                }
                if has_records && world.now() < world.claims().calm_at {
                    sleep(*absences_ms.next().unwrap()).await;
                    responses += 1;
                    if plan.reconnects_after == Some(responses) {
                        break;
                    }
                }
            }
            reader.reset();
        }
        sleep(MAX_BACKOFF_MS).await;
    }
}

fn have_producers_finished(world: &World) -> bool {
    let history = world.history.lock();
    let mut clients = world.scenario.clients.iter().zip(&history.clients);
    clients.all(|(plan, client)| plan.consumer.is_some() || client.finished_at != NEVER)
}

impl Consumer<'_> {
    /// Sends a request for records, and records it as an attempt. `wanted` lists the requested
    /// offsets.
    async fn request<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        wanted: &[Position],
    ) -> Option<R::Response> {
        let world = self.world;
        let now = self.world.now();
        let id = world.history.lock().attempts.len();
        let (frame, start) = self.link.encode(request, version, id as i32);
        {
            let history = &mut *world.history.lock();
            let attempt = Attempt::new(
                self.client,
                self.link.session,
                start..start + frame.len(),
                now,
            );
            history.attempts.push(Attempt {
                written_at: now,
                ..attempt
            });
            let poll = Poll {
                absence_ms: self
                    .attempt
                    .replace(id)
                    .map_or(0, |previous| now - history.attempts[previous].answered_at),
                wanted: wanted
                    .iter()
                    .map(|at| (at.clone(), history.log_end(&at.partition)))
                    .collect(),
                released_at: NEVER,
                receipts: Vec::new(),
            };
            history.claims.polls.insert(id, poll);
        }
        let response = self
            .link
            .exchange(&frame, Duration::from_millis(REQUEST_TIMEOUT_MS))
            .await?;
        world.history.lock().attempts[id].answered_at = world.now();
        Some(decode(response, version, id as i32))
    }

    /// Records the content of the latest response.
    fn record(&self, receipts: Vec<(Position, Receipt)>) {
        let id = self.attempt.unwrap();
        let runs = receipts.chunk_by(|(a, first), (b, second)| {
            (&a.partition, a.offset + 1) == (&b.partition, b.offset)
                && (*first == Receipt::Nothing) == (*second == Receipt::Nothing)
        });
        let texts = runs.map(|run| {
            let remark = if run[0].1 == Receipt::Nothing {
                " skipped"
            } else {
                ""
            };
            format!("{}{remark} from {}", run.len(), run[0].0)
        });
        self.world.note(
            Some(self.client),
            format!("receives #{id}: {}", Vec::from_iter(texts).join(", ")),
        );
        self.world
            .history
            .lock()
            .claims
            .polls
            .get_mut(&id)
            .unwrap()
            .receipts = receipts;
    }

    /// Returns the records of the complete batches in `fetched`, and the offset after the last of
    /// those batches.
    fn read(&mut self, fetched: Option<&Bytes>) -> (Vec<(i64, Receipt)>, Option<i64>) {
        let mut receipts = Vec::new();
        let mut end = None;
        for batch in fetched.into_iter().flat_map(records::whole_batches) {
            let header = BatchHeader::read(&batch).unwrap();
            end = Some(header.base_offset + i64::from(header.last_offset_delta) + 1);
            // A batch can be empty, as it can after compaction.
            if header.records_count == 0 {
                continue;
            }
            let records = records::decode(&batch, &mut self.decoders);
            receipts.extend(
                records
                    .iter()
                    .map(|record| (record.offset, self.recognise(record))),
            );
        }
        (receipts, end)
    }

    /// Compares a record with the one that its timestamp names.
    fn recognise(&self, record: &DecodedRecord) -> Receipt {
        let (RecordId { batch, index, .. }, history) = (record.id, self.world.history.lock());
        let sent = history
            .batches
            .get(batch)
            .and_then(|sent| records::values(batch, &sent.plan).nth(index));
        if record.headers.is_empty() && sent.is_some_and(|value| record.value == value) {
            Receipt::Record(record.id)
        } else {
            Receipt::Foreign
        }
    }
}
