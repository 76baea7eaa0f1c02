//! Records the tickets and the fallback records that reach the brokers, as the manual's ticket
//! format defines them.

use bytes::Bytes;

use super::metadata::FALLBACK_SUFFIX;
use super::{Cluster, Received};
use crate::simulation::history::claims::{ForwardedTicket, Partition, Position};
use crate::simulation::records::{self, DecodedRecord};

impl Cluster {
    /// Records the tickets of a client's batch. `start` is its first offset, if it was stored.
    pub(super) fn note_tickets(
        &self,
        received: &Received,
        partition: &Partition,
        start: Option<i64>,
        records: &[DecodedRecord],
    ) {
        for record in records.iter().filter(|record| record.id.is_ticket) {
            let ticket: serde_json::Value = serde_json::from_slice(&record.value).unwrap();
            let path = ticket["claimUri"]
                .as_str()
                .unwrap()
                .splitn(4, '/')
                .last()
                .unwrap()
                .to_owned();
            let attempt = received.attempt().unwrap();
            let at = received.exchange.forwarded_at();
            let claims = &mut self.world.history.lock().claims;
            claims.tickets.extend(start.map(|start| {
                (
                    Position::new(partition, start + record.offset),
                    path.clone(),
                )
            }));
            claims.forwarded.push(ForwardedTicket { attempt, path, at });
        }
    }

    /// Records that the proxy is told that these records are in a fallback topic.
    pub(super) fn note_fallbacks(&self, records: &[DecodedRecord]) {
        for record in records {
            let header = |name| {
                record
                    .header(name)
                    .expect("a fallback record does not name its origin")
            };
            let partition = (
                header("x-original-topic").to_owned(),
                header("x-original-partition").parse().unwrap(),
            );
            let origin = Position::new(&partition, header("x-original-offset").parse().unwrap());
            self.world.note(
                None,
                format!(
                    "the fallback topic has {origin}: {}",
                    header("x-claim-error")
                ),
            );
            let fallbacks = &mut self.world.history.lock().claims.fallbacks;
            fallbacks.entry(origin).or_insert(self.world.now());
        }
    }

    /// Records the batches of a Fetch response, if they are those of a fallback topic.
    pub(super) fn note_fallback_read(&self, partition: &Partition, fetched: &Bytes) {
        if partition.0.ends_with(FALLBACK_SUFFIX) {
            for batch in records::whole_batches(fetched) {
                self.note_fallbacks(&records::decode(&batch, &mut self.decoders.lock()));
            }
        }
    }
}
