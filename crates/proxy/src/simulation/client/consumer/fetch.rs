//! Reads with Fetch, as Java's `FetchSessionHandler` and `CompletedFetch` do.
//!
//! The consumer discards the records before its position, and continues after the last complete
//! batch, even if that batch lacks records. A partition that has delivered records moves to the end
//! of the next full request.

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, TopicName};
use sizegate_protocol::error_code::{NOT_LEADER_OR_FOLLOWER, UNKNOWN_TOPIC_ID};
use sizegate_test_support::client::text;

use super::{Consumer, MAX_WAIT_MS, Reader};
use crate::simulation::broker::topic_id;
use crate::simulation::history::claims::{Partition, Position, Receipt};
use crate::simulation::world::World;

pub(super) struct Fetcher {
    version: i16,
    has_session: bool,
    partition_max_bytes: usize,
    positions: Vec<Position>,
    session: Option<Session>,
}

struct Session {
    id: i32,
    next_epoch: i32,
    /// The positions that the broker knows.
    sent: Vec<Position>,
}

impl Fetcher {
    pub(super) fn new(
        partitions: &[Partition],
        version: i16,
        has_session: bool,
        partition_max_bytes: usize,
    ) -> Self {
        let positions = partitions
            .iter()
            .map(|partition| Position::new(partition, 0))
            .collect();
        Self {
            version,
            has_session,
            partition_max_bytes,
            positions,
            session: None,
        }
    }

    fn request(&self, max_bytes: usize) -> FetchRequest {
        let mut request = FetchRequest::default()
            .with_max_wait_ms(MAX_WAIT_MS)
            .with_min_bytes(1)
            .with_max_bytes(max_bytes as i32);
        (request.session_id, request.session_epoch) = match &self.session {
            Some(session) => (session.id, session.next_epoch),
            None => (0, if self.has_session { 0 } else { -1 }),
        };
        let is_known = |position| {
            self.session
                .as_ref()
                .is_some_and(|session| session.sent.contains(position))
        };
        for Position {
            partition: (name, index),
            offset,
        } in self.positions.iter().filter(|position| !is_known(position))
        {
            if request
                .topics
                .last()
                .is_none_or(|last| last.topic_id != topic_id(name))
            {
                request.topics.push(
                    FetchTopic::default()
                        .with_topic(TopicName(text(name)))
                        .with_topic_id(topic_id(name)),
                );
            }
            let partition = FetchPartition::default()
                .with_partition(*index as i32)
                .with_fetch_offset(*offset);
            request
                .topics
                .last_mut()
                .unwrap()
                .partitions
                .push(partition.with_partition_max_bytes(self.partition_max_bytes as i32));
        }
        request
    }
}

impl Reader for Fetcher {
    async fn poll(&mut self, consumer: &mut Consumer<'_>) -> Option<Vec<(Position, Receipt)>> {
        let request = self.request(consumer.plan.max_bytes);
        let response = consumer
            .request(&request, self.version, &self.positions)
            .await?;
        let next_epoch = self
            .session
            .take()
            .map_or(1, |session| session.next_epoch + 1);
        if response.error_code != 0 {
            return Some(Vec::new());
        }
        if response.session_id != 0 {
            self.session = Some(Session {
                id: response.session_id,
                next_epoch,
                sent: self.positions.clone(),
            });
        }
        let entries = response
            .responses
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(move |data| (topic, data)));
        let is_complete = entries.clone().count() == self.positions.len();
        assert!(
            request.session_epoch > 0 || is_complete,
            "a full Fetch response omits a partition"
        );
        if let Some((_, data)) = entries.clone().find(|(_, data)| data.error_code != 0) {
            let code = data.error_code;
            assert!(
                matches!(code, NOT_LEADER_OR_FOLLOWER | UNKNOWN_TOPIC_ID),
                "a consumer received error {code}"
            );
            return None;
        }
        let mut receipts = Vec::new();
        for (topic, data) in entries {
            let at = self.positions.iter().position(
                |Position {
                     partition: (name, index),
                     ..
                 }| {
                    (**topic.topic == **name || topic.topic_id == topic_id(name))
                        && *index == data.partition_index as usize
                },
            );
            let at = at.expect("a Fetch response names another partition");
            let Position { partition, offset } = self.positions[at].clone();
            let (records, end) = consumer.read(data.records.as_ref());
            assert!(
                records.is_sorted_by(|a, b| a.0 < b.0),
                "a Fetch response has records out of order"
            );
            for next in offset..end.unwrap_or(offset) {
                let record = records.iter().find(|(offset, _)| *offset == next);
                receipts.push((
                    Position::new(&partition, next),
                    record.map_or(Receipt::Nothing, |record| record.1),
                ));
            }
            if let Some(end) = end.filter(|end| *end > offset) {
                self.positions.remove(at);
                self.positions.push(Position::new(&partition, end));
            }
        }
        Some(receipts)
    }

    fn reset(&mut self) {
        self.session = None;
    }

    fn is_at_end(&self, world: &World, partition: &Partition) -> bool {
        self.positions.contains(&Position::new(
            partition,
            world.history.lock().log_end(partition),
        ))
    }
}
