//! Finds the diverting topics that are hidden from the login, whose records could otherwise expire
//! without a reminder.

use std::collections::BTreeSet;
use std::slice;

use serde::Serialize;
use sizegate_advice::findings::Comparison;
use sizegate_policy::commands::Commands;
use sizegate_policy::facts::UnreadFact;
use sizegate_protocol::text::counted;

use super::selection::Selection;
use super::side_topics::SideTopics;
use crate::cli::batches::Source;
use crate::cli::findings::describe_unread;
use crate::cli::hidden;

/// A topic that a rule diverts, and that the login may not describe. It may not exist.
#[derive(Serialize)]
pub(super) struct HiddenOrigin {
    topic: String,
    /// The number of its selected copies; `None` if its side topic cannot be read either.
    records: Option<u64>,
}

impl HiddenOrigin {
    pub(super) async fn find_all(
        selection: &Selection,
        comparison: &Comparison<'_>,
        source: &Source<'_>,
    ) -> Result<Vec<Self>, String> {
        let topics = hidden::find(comparison, source.cluster).await?;
        let facts = hidden::assume_present(comparison.facts, &topics);
        let assumed = Comparison::new(comparison.config, &facts)?;
        let side_topics = topics
            .iter()
            .flat_map(|topic| assumed.side_topics_of(topic));
        let side_topics = Vec::from_iter(BTreeSet::from_iter(side_topics));
        let unreadable = hidden::among(&side_topics, source.cluster).await?;
        let mut found = Vec::new();
        for topic in topics {
            let side_topics = assumed.side_topics_of(&topic);
            if side_topics.is_empty() {
                continue;
            }
            let is_readable = !unreadable.iter().any(|name| side_topics.contains(name));
            let mut records = None;
            if is_readable {
                let read =
                    SideTopics::read_all(slice::from_ref(&topic), &[], &assumed, source).await?;
                let copies = read.values().flat_map(|side_topics| &side_topics.copies);
                records = Some(copies.filter(|copy| selection.contains(copy)).count() as u64);
            }
            found.push(Self { topic, records });
        }
        Ok(found)
    }

    pub(super) fn has_records(&self) -> bool {
        self.records.is_some_and(|records| records > 0)
    }

    /// Returns whether its side topic is hidden too.
    pub(super) const fn is_unread(&self) -> bool {
        self.records.is_none()
    }

    pub(super) fn text(&self, commands: &Commands) -> String {
        let topic = &self.topic;
        let what = match self.records {
            None => format!("topic {topic} and its side topic are hidden, and may not exist"),
            Some(0) => format!(
                "topic {topic} is hidden and may not exist, but has no record in a side topic"
            ),
            Some(records) => format!(
                "topic {topic} is hidden, and its side topic holds {} that may be waiting",
                counted(records, "record")
            ),
        };
        describe_unread(&UnreadFact {
            what,
            ..hidden::unread(topic, "Read", commands)
        })
    }
}
