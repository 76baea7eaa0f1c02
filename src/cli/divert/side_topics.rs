//! Reads the copies of one origin from its side topics.

use std::sync::Arc;

use sizegate_cluster::ReadError;
use sizegate_config::SIDE_TOPIC;
use sizegate_policy::findings::Comparison;
use sizegate_ticket::OpenBatch;

use super::copy::{DivertedRecord, Position, StoredCopy};
use crate::cli::batches::Source;

/// The content of an origin's side topics.
pub(super) struct SideTopics {
    /// The side topics that exist, at least one.
    pub names: Vec<String>,
    /// The origin's copies, by side topic, partition and offset.
    pub copies: Vec<DivertedRecord>,
}

impl SideTopics {
    pub(super) async fn read(
        origin: &str,
        comparison: &Comparison<'_>,
        source: &Source<'_>,
    ) -> Result<Self, String> {
        let mut names = comparison.side_topics_of(origin);
        let mut hint = "";
        // The operator may have removed the rule together with its limit.
        if names.is_empty() {
            names.insert(SIDE_TOPIC.replace("{topic}", origin));
            hint = ", and no rule diverts the topic: name the original topic, and use --config with its rule";
        }
        let (mut found, mut copies) = (Vec::new(), Vec::new());
        for name in &names {
            let mut reader = match source.cluster.reader(name).await {
                Err(ReadError::NoTopic(_)) => continue,
                reader => reader.map_err(|error| source.describe(&error))?,
            };
            let topic: Arc<str> = name.as_str().into();
            let mut batches = source.whole(name, &mut reader);
            while let Some((partition, batch)) = batches.next().await? {
                copies.extend(copies_in(origin, &topic, partition, &batch).map(|copy| copy.record));
            }
            found.push(name.clone());
        }
        if found.is_empty() {
            let names = Vec::from_iter(names).join(", ");
            return Err(format!(
                "the side topic of {origin} ({names}) does not exist{hint}"
            ));
        }
        Ok(Self {
            names: found,
            copies,
        })
    }
}

/// Reads copies again, to visit them with their content. `wanted` must be in the order of [`SideTopics::copies`]. Other copies
/// between them are visited too, and those that the side topic has deleted meanwhile are not.
pub(super) async fn read_again(
    origin: &str,
    wanted: &[&Position],
    source: &Source<'_>,
    mut visit: impl AsyncFnMut(&StoredCopy<'_>) -> Result<(), String>,
) -> Result<(), String> {
    for positions in wanted.chunk_by(|a, b| a.topic == b.topic && a.partition == b.partition) {
        let Some((first, last)) = positions.first().zip(positions.last()) else {
            continue;
        };
        let mut reader = source.reader(&first.topic).await?;
        let offsets = first.offset..last.offset.saturating_add(1);
        let mut batches = source.range(&first.topic, &mut reader, first.partition, offsets);
        while let Some((partition, batch)) = batches.next().await? {
            for copy in copies_in(origin, &first.topic, partition, &batch) {
                visit(&copy).await?;
            }
        }
    }
    Ok(())
}

fn copies_in<'a>(
    origin: &'a str,
    side_topic: &'a Arc<str>,
    partition: i32,
    batch: &'a OpenBatch,
) -> impl Iterator<Item = StoredCopy<'a>> {
    batch.parts().filter_map(move |(_, parts)| {
        let at = Position {
            topic: Arc::clone(side_topic),
            partition,
            offset: batch.offset(&parts)?,
        };
        StoredCopy::read(origin, at, batch, parts)
    })
}
