//! Checks that a side topic is as available and as durable as its origins. A batch waits for its
//! copies, so a side topic that is down blocks the good records too.

use sizegate_protocol::text::counted;

use crate::findings::{Comparison, Fix};
use sizegate_policy::facts::{Replication, TopicFacts};
use sizegate_protocol::vocabulary::MIN_IN_SYNC_REPLICAS;

impl Comparison<'_> {
    /// Returns the topics whose replication matters: the side topics and their origins.
    pub fn diverting_topics(&self) -> Vec<String> {
        let mut names = Vec::new();
        for (side, origins) in super::origins_by_side_topic(self) {
            names.extend(origins.iter().map(|origin| origin.name.to_string()));
            if self.topic(&side).is_some() {
                names.push(side);
            }
        }
        names.sort();
        names.dedup();
        names
    }
}

/// Returns the highest settings among the origins, if any are known.
pub(super) fn needed(comparison: &Comparison<'_>, origins: &[&TopicFacts]) -> Option<Replication> {
    let known = origins
        .iter()
        .filter_map(|origin| comparison.facts.replication.get(&*origin.name));
    known.copied().reduce(|first, second| Replication {
        factor: first.factor.max(second.factor),
        min_in_sync: first.min_in_sync.max(second.min_in_sync),
        default_min_in_sync: first.default_min_in_sync.or(second.default_min_in_sync),
    })
}

/// Advises a side topic that has fewer replicas than its origins, or requires fewer to be in sync.
pub(super) fn advice(
    comparison: &Comparison<'_>,
    side: &str,
    origins: &[&TopicFacts],
) -> Option<Fix> {
    let own = comparison.facts.replication.get(side)?;
    let needed = needed(comparison, origins)?;
    if own.factor < needed.factor {
        let after = format!(
            ": a side topic with fewer replicas than its origin blocks good records while its broker is down. Give each \
             partition {} with kafka-reassign-partitions.sh",
            counted(needed.factor, "replica")
        );
        return Some(Fix::naming("", &[side], &after));
    }
    let (own, needed) = own.min_in_sync.zip(needed.min_in_sync)?;
    (own < needed).then(|| {
        comparison
            .set_topic(side, &[(MIN_IN_SYNC_REPLICAS, needed)])
            .introduced_by(
                "A side topic that requires fewer in-sync replicas than its origin can lose an acknowledged record. Run: ",
            )
    })
}
