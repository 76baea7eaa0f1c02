//! Decides which topics have their own metric label.
//!
//! Labels go to topics in order of first use. Once none is left, a topic with a refusal takes the
//! label of the least used topic without one. Invariant: at most `telemetry.topics` topics have a
//! label, and the counters of a topic that lost its label are never exported again, whoever still
//! holds them.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;
use sizegate_protocol::count::Count as _;

use crate::topic::{OTHER, TopicMetrics};

/// The topics that have a label of their own, and the label that all others share.
#[derive(Debug)]
pub(crate) struct TopicLabels {
    max_labels: usize,
    labels: RwLock<LabelTable>,
    other: Arc<TopicMetrics>,
}

#[derive(Debug, Default)]
struct LabelTable {
    named: HashMap<Box<str>, Arc<TopicMetrics>>,
    /// The number of entries in `named` that are pinned.
    pinned: usize,
    /// Whether a topic has ever been counted under [`OTHER`] for lack of labels.
    has_overflowed: bool,
}

impl TopicLabels {
    pub(crate) fn new(max_labels: usize) -> Self {
        Self {
            max_labels,
            labels: RwLock::default(),
            other: Arc::new(TopicMetrics::new(OTHER)),
        }
    }

    /// Returns the topic's counters, and the [`TopicMetrics::epoch`] during which they stay valid.
    pub(crate) fn resolve_at_epoch(&self, name: &str) -> (Arc<TopicMetrics>, u32) {
        // Epochs change under the write lock, so they are read under a lock too.
        let at_epoch = |topic: &Arc<TopicMetrics>| (Arc::clone(topic), topic.epoch());
        if name == OTHER {
            return at_epoch(&self.other);
        }
        if let Some(known) = self.labels.read().named.get(name) {
            return at_epoch(known);
        }
        let mut labels = self.labels.write();
        // Check again: another thread may have added the topic between the two locks.
        if let Some(known) = labels.named.get(name) {
            return at_epoch(known);
        }
        if labels.named.len() >= self.max_labels {
            labels.has_overflowed = true;
            return at_epoch(&self.other);
        }
        at_epoch(&self.add(&mut labels, name))
    }

    /// Returns the topic's counters, or those of [`OTHER`] beyond the label limit.
    pub(crate) fn resolve(&self, name: &str) -> Arc<TopicMetrics> {
        self.resolve_at_epoch(name).0
    }

    /// Returns the counters for a refusal on this topic, and protects its label from eviction.
    /// Falls back to [`OTHER`] only when every label belongs to a topic with refusals.
    pub(crate) fn pin(&self, name: &str) -> Arc<TopicMetrics> {
        if let Some(topic) = self.pin_if_unchanged(&self.labels.read(), name) {
            return topic;
        }
        let mut labels = self.labels.write();
        if let Some(topic) = self.pin_if_unchanged(&labels, name) {
            return topic;
        }
        let topic = labels.named.get(name).cloned().unwrap_or_else(|| {
            if labels.named.len() >= self.max_labels {
                self.evict_least_used(&mut labels);
            }
            self.add(&mut labels, name)
        });
        topic.pin();
        labels.pinned.increment();
        topic
    }

    /// Returns the result of [`Self::pin`] if it requires no change.
    fn pin_if_unchanged(&self, labels: &LabelTable, name: &str) -> Option<Arc<TopicMetrics>> {
        match labels.named.get(name) {
            Some(known) => known.is_pinned().then(|| Arc::clone(known)),
            None => {
                (name == OTHER || labels.pinned >= self.max_labels).then(|| Arc::clone(&self.other))
            }
        }
    }

    fn add(&self, labels: &mut LabelTable, name: &str) -> Arc<TopicMetrics> {
        let topic = Arc::new(TopicMetrics::new(name));
        if labels.has_overflowed {
            // Earlier traffic of this topic may have been counted as `_other`, and sessions may
            // still count it there.
            topic.inherit_bounds(&self.other);
            self.other.advance_epoch();
        }
        labels.named.insert(name.into(), Arc::clone(&topic));
        topic
    }

    fn evict_least_used(&self, labels: &mut LabelTable) {
        let quiet = labels.named.values().filter(|topic| !topic.is_pinned());
        let least_used = quiet.min_by_key(|topic| (topic.passed_batches(), topic.label()));
        if let Some(evicted) = least_used.cloned() {
            labels.named.remove(evicted.label());
            labels.has_overflowed = true;
            self.other.inherit_bounds(&evicted);
            evicted.advance_epoch();
        }
    }

    /// Returns the topic's counters if it has a label of its own.
    pub(crate) fn find(&self, name: &str) -> Option<Arc<TopicMetrics>> {
        self.labels.read().named.get(name).cloned()
    }

    pub(crate) fn forget(&self, name: &str) {
        let mut labels = self.labels.write();
        if let Some(topic) = labels.named.remove(name) {
            labels.pinned.decrease_by(usize::from(topic.is_pinned()));
            topic.advance_epoch();
        }
    }

    /// Returns the labelled topics, and `_other` once it has been used.
    pub(crate) fn exported(&self) -> Vec<Arc<TopicMetrics>> {
        let mut topics: Vec<_> = self.labels.read().named.values().cloned().collect();
        if self.other_is_used() {
            topics.push(Arc::clone(&self.other));
        }
        topics
    }

    /// Returns the maximum number of topics with a label of their own.
    pub(crate) const fn max_labels(&self) -> usize {
        self.max_labels
    }

    fn other_is_used(&self) -> bool {
        let other = &self.other;
        other.passed_batches() > 0
            || other.refused.get() > 0
            || other.wire_bytes.last().is_some()
            || other.fetch_batch_bytes.last().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_resolved_to_the_same_handle_until_it_is_forgotten() {
        let topics = TopicLabels::new(10);
        let first = topics.resolve("orders");
        assert!(Arc::ptr_eq(&first, &topics.resolve("orders")));
        topics.forget("orders");
        assert!(first.is_forgotten());
        assert!(topics.exported().is_empty());
        let again = topics.resolve("orders");
        assert!(!Arc::ptr_eq(&first, &again) && !again.is_forgotten());
    }

    #[test]
    fn topics_over_the_label_limit_share_one_label_until_a_label_is_freed() {
        let topics = TopicLabels::new(2);
        assert_eq!(topics.resolve("a").label(), "a");
        assert_eq!(topics.resolve("b").label(), "b");
        assert_eq!(topics.resolve("c").label(), OTHER);
        assert_eq!(topics.resolve("b").label(), "b");
        topics.forget("a");
        assert_eq!(topics.resolve("c").label(), "c");
    }

    #[test]
    fn a_topic_named_like_the_other_label_is_counted_under_that_label() {
        let topics = TopicLabels::new(2);
        assert!(Arc::ptr_eq(&topics.resolve(OTHER), &topics.other));
        topics.forget(OTHER);
        assert!(!topics.other.is_forgotten());
    }

    #[test]
    fn a_topic_with_refusals_takes_the_label_of_the_least_used_topic_without_any() {
        let topics = TopicLabels::new(3);
        let [refusing, busy, quiet] =
            ["refusing", "busy", "quiet"].map(|name| topics.resolve(name));
        busy.forwarded.inc_by(100);
        quiet.forwarded.inc();
        assert!(Arc::ptr_eq(&topics.pin("refusing"), &refusing));
        let (shared, epoch) = topics.resolve_at_epoch("late");
        assert_eq!(shared.label(), OTHER);

        assert_eq!(topics.pin("late").label(), "late");
        assert_ne!(shared.epoch(), epoch, "sessions resolve the topic again");
        assert!(quiet.is_forgotten() && !busy.is_forgotten() && !shared.is_forgotten());
        assert_eq!(topics.resolve("quiet").label(), OTHER);

        assert_eq!(topics.pin("later").label(), "later");
        assert_eq!(topics.pin("last").label(), OTHER, "all labels are pinned");
        topics.forget("late");
        assert_eq!(topics.pin("last").label(), "last");
        assert_eq!(topics.exported().len(), 3);
    }

    #[test]
    fn a_topic_that_regains_a_label_keeps_an_upper_bound_on_its_earlier_traffic() {
        let topics = TopicLabels::new(2);
        let orders = topics.resolve("orders");
        orders.wire_bytes.observe(700_061);
        orders.record_bytes.observe(700_000);
        topics.resolve("busy").forwarded.inc();
        topics.pin("payments");
        assert!(orders.is_forgotten());
        let bounds = topics.pin("orders").unmeasured_bounds();
        assert_eq!((bounds.max_batch, bounds.max_record), (700_061, 700_000));
    }

    #[test]
    fn refusals_use_the_other_label_when_no_topic_label_is_available() {
        assert_eq!(TopicLabels::new(0).pin("orders").label(), OTHER);
        assert_eq!(TopicLabels::new(1).pin(OTHER).label(), OTHER);
    }
}
