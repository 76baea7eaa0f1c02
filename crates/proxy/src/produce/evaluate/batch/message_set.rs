//! Evaluates the message set of a Produce request before version 3.
//!
//! Kafka 4 closes the connection on such a request, and older brokers check each message against
//! their own limit, so it is forwarded unless a rule forbids it. A refusal has only an error code,
//! because these versions have no error message.

use std::ops::ControlFlow::Break;

use sizegate_policy::BatchFacts;
use sizegate_protocol::batch::{BatchHeader, as_one_batch, largest_message};
use sizegate_protocol::vocabulary::Codec;

use super::{Batch, BatchEvaluator, check_codec, outcome};
use crate::produce::state::{Measured, Outcome};

impl BatchEvaluator<'_> {
    pub(super) fn check_message_set(&mut self, batch: &Batch<'_>) -> Outcome {
        let Batch { topic, bytes, .. } = *batch;
        let Ok((largest, count)) = largest_message(bytes) else {
            return Outcome::Pass;
        };
        // Check both the largest message and the single batch that the broker converts the set
        // into.
        let stored_bytes = as_one_batch(bytes).map_or(0, |batch| batch.batch_bytes());
        let mut header =
            BatchHeader::of_message(largest.wire_bytes(), largest.crc, largest.attributes, count);
        let is_over = |bytes: u64| {
            let limit = topic.policy.total_limit_bytes(None);
            limit.is_some_and(|limit| bytes > limit)
        };
        if is_over(stored_bytes) && stored_bytes > largest.wire_bytes() {
            header = BatchHeader::of_message(stored_bytes, largest.crc, largest.attributes, count);
        }
        let learned = self.learned(topic);
        let mut measured = Measured::new(topic, header, learned);
        let learned = learned.leaving_own_to_broker(true);
        // A wrapper message does not state how many records it holds, but any other message is one
        // record.
        let alone = (measured.facts.codec == Some(Codec::None)).then_some(BatchFacts {
            wire_bytes: largest.wire_bytes(),
            records: 1,
            ..measured.facts
        });
        if alone.is_none() {
            measured.facts.records = 0;
        }
        let judge = |facts: &BatchFacts| learned.judge(&topic.policy, facts);
        let violation = judge(&measured.facts).or_else(|| judge(&alone?));
        let check = || {
            if let Some(violation) = violation {
                return Break(self.over_wire_size(batch, &mut measured, violation));
            }
            self.check_contents(batch, &mut measured)?;
            check_codec(&mut self.inspector, batch, &mut measured)
        };
        let flow = check();
        let mut outcome = outcome(measured, flow);
        // A forwarded set is counted, and the broker's refusal of it is explained, with the size
        // that the broker checks.
        if !outcome.is_refused()
            && let Outcome::Within(Measured { facts, .. })
            | Outcome::Over(Measured { facts, .. }, _) = &mut outcome
        {
            facts.wire_bytes = facts.wire_bytes.max(stored_bytes);
        }
        outcome
    }
}
