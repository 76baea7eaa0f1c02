//! Decides which copies a redrive sends. `divert list` and `divert redrive` both use this decision.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;

use sizegate_protocol::count::Count as _;

use super::copy::DivertedRecord;
use super::history::History;
use crate::cli::redrive::{Identity, Withheld, is_earlier_topic};

/// The decision on one copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    Redriven,
    Waiting,
    Withheld(Withheld),
}

/// Returns the status of each copy. `is_included` tells the reasons that the operator has
/// overridden.
pub(super) fn plan(
    copies: &[DivertedRecord],
    history: &History,
    is_included: impl Fn(Withheld) -> bool,
) -> Vec<Status> {
    let mut equals = HashMap::<_, Vec<_>>::new();
    let mut groups = HashMap::<_, Vec<_>>::new();
    for copy in with_equals(copies, history) {
        equals
            .entry((copy.sent, copy.produced_ms))
            .or_default()
            .push(copy);
        if copy.refusal_id.is_some() {
            groups
                .entry((copy.sent, &copy.diversion.principal))
                .or_default()
                .push(copy);
        }
    }
    let repeats: HashSet<_> = groups
        .into_values()
        .flat_map(attempts)
        .flat_map(|group| repeats(group, history))
        .collect();
    // A copy of 0.3.0 names neither its diversion nor its principal.
    equals.retain(|_, equal| {
        let has_several =
            equal.len() > 1 || equal.iter().any(|copy| history.expired_equals(copy) > 0);
        has_several && equal.iter().any(|copy| copy.refusal_id.is_none())
    });
    let status = |copy: &DivertedRecord| {
        if history.redriven.contains(&copy.identity) {
            return Status::Redriven;
        }
        let reasons = [
            (Withheld::Repeat, repeats.contains(&copy.identity)),
            (Withheld::EarlierTopic, is_from_earlier_topic(copy, history)),
            (
                Withheld::NoRefusalId,
                equals.contains_key(&(copy.sent, copy.produced_ms)),
            ),
            (Withheld::OriginDeleted, history.may_have_deleted(copy)),
        ];
        let reason = reasons
            .into_iter()
            .find(|(reason, applies)| *applies && !is_included(*reason));
        reason.map_or(Status::Waiting, |(reason, _)| Status::Withheld(reason))
    };
    copies.iter().map(status).collect()
}

/// Returns the copies that have a timestamp and may equal another record. Equal copies keep their
/// order. Most copies are unique, so omitting them saves the memory for grouping them.
fn with_equals<'a>(copies: &'a [DivertedRecord], history: &History) -> Vec<&'a DivertedRecord> {
    let mut sorted = Vec::from_iter(copies.iter().filter(|copy| copy.produced_ms.is_some()));
    sorted.sort_by_key(|copy| copy.sent);
    let groups = sorted.chunk_by(|a, b| a.sent == b.sent);
    let groups = groups.filter(|group| match group {
        [only] => history.expired_equals(only) > 0,
        _ => true,
    });
    groups.flatten().copied().collect()
}

fn is_from_earlier_topic(copy: &DivertedRecord, history: &History) -> bool {
    is_earlier_topic(copy.topic_id.unwrap_or_default(), history.topic_id)
}

/// Groups the equal copies that may be attempts to send one record: those with the same timestamp
/// or the same sequence number.
fn attempts(mut equal: Vec<&DivertedRecord>) -> Vec<Vec<&DivertedRecord>> {
    equal.sort_by_key(|copy| copy.produced_ms);
    let mut groups = HashMap::<_, Vec<_>>::new();
    let mut first_ms = HashMap::new();
    for copy in equal {
        // Some clients give each attempt a new timestamp.
        let ms = copy.sequence.map_or(copy.produced_ms, |sequence| {
            *first_ms.entry(sequence).or_insert(copy.produced_ms)
        });
        groups.entry(ms).or_default().push(copy);
    }
    groups.into_values().collect()
}

/// Returns the repeats in a group of equal copies: those that repeat a sequence number, and then
/// those that exceed the largest number that is known to be distinct, less those already redriven.
fn repeats(mut group: Vec<&DivertedRecord>, history: &History) -> Vec<Identity> {
    let expired = group.first().map_or(0, |copy| history.expired_equals(copy));
    // The originals are those that are back, and then those that can be sent. The sort is stable,
    // so the rest keep their order.
    group.sort_by_key(|copy| {
        (
            !history.redriven.contains(&copy.identity),
            is_from_earlier_topic(copy, history),
        )
    });
    let mut sequences = HashSet::new();
    let mut candidates = Vec::new();
    let mut retries = Vec::new();
    for copy in group {
        let is_first = match copy.sequence {
            Some(sequence) => sequences.insert(sequence),
            None => true,
        };
        if is_first {
            candidates.push(copy);
        } else {
            retries.push(copy);
        }
    }
    // Copies are distinct within one producer epoch, or else within one diversion. Clients renumber
    // their retries in a new epoch.
    let by_sender = largest_group(&candidates, |copy| {
        let producer = copy.sequence.map(|sequence| sequence.producer);
        Some(producer.ok_or(&copy.refusal_id))
    });
    // They are also distinct within one attempt, because a retry follows an error or a new
    // connection.
    let originals = by_sender.max(largest_group(&candidates, |copy| {
        Some((copy.attempt?, &copy.diversion.address))
    }));
    let surplus = candidates
        .into_iter()
        .skip(originals.saturating_sub(expired));
    surplus.chain(retries).map(|copy| copy.identity).collect()
}

/// Returns the largest number of copies that have the same key.
fn largest_group<'a, K: Hash + Eq>(
    copies: &[&'a DivertedRecord],
    key: impl Fn(&'a DivertedRecord) -> Option<K>,
) -> usize {
    let mut counts = HashMap::<K, usize>::new();
    for key in copies.iter().filter_map(|copy| key(copy)) {
        counts.entry(key).or_default().increment();
    }
    counts.into_values().max().unwrap_or(0)
}

#[cfg(test)]
mod tests;
