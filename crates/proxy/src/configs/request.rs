//! Converts the entries of a config request into the changes that the policy evaluates.

use std::ops::Range;

use sizegate_policy::lifetime::{RetentionKey, RetentionSettings};
use sizegate_policy::topic_config::ConfigOp;
use sizegate_policy::{ConfigChange, ConfigRequestKind, GovernedKey, topic_config};
use sizegate_protocol::wire::config_requests::{
    ConfigApi, ConfigKey, ConfigRequestLayout, Operation, RESOURCE_BROKER, RESOURCE_TOPIC, Resource,
};

/// The changes that a request makes, indexed by its entries.
pub(super) struct ConfigRequest {
    /// The change of each entry; `None` if its resource type or name cannot be governed.
    changes: Vec<Option<ConfigChange>>,
    /// Like `changes`, without `internal.segment.bytes`, which hides `segment.bytes` only until it is deleted.
    underneath: Vec<Option<ConfigChange>>,
    /// The changes of each entry to the retention settings.
    retention_ops: Vec<Vec<(RetentionKey, ConfigOp)>>,
}

impl ConfigRequest {
    pub(super) fn parse(layout: &ConfigRequestLayout, frame: &[u8]) -> Self {
        Self {
            changes: changes(layout, frame, true),
            underneath: changes(layout, frame, false),
            retention_ops: retention_ops(layout, frame),
        }
    }

    /// Returns an entry's change, if the entry can be governed.
    pub(super) fn change(&self, index: usize) -> Option<&ConfigChange> {
        self.changes.get(index)?.as_ref()
    }

    /// Returns an entry's changes to the retention settings.
    pub(super) fn retention_ops(&self, index: usize) -> &[(RetentionKey, ConfigOp)] {
        self.retention_ops
            .get(index)
            .map(Vec::as_slice)
            .unwrap_or_default()
    }

    /// Returns the entries that can be governed, with their indexes.
    pub(super) fn entries(&self) -> impl Iterator<Item = (usize, &ConfigChange)> {
        let changes = self.changes.iter().enumerate();
        changes.filter_map(|(index, change)| Some((index, change.as_ref()?)))
    }

    /// Returns an entry's change, and then what it sets underneath `internal.segment.bytes` if that differs.
    pub(super) fn layers<'c>(
        &'c self,
        index: usize,
        change: &'c ConfigChange,
    ) -> impl Iterator<Item = &'c ConfigChange> {
        let underneath = self.underneath.get(index).and_then(Option::as_ref);
        std::iter::once(change).chain(underneath.filter(|other| *other != change))
    }
}

/// Returns the changes of each request entry, with or without those to `internal.segment.bytes`.
fn changes(
    layout: &ConfigRequestLayout,
    frame: &[u8],
    with_internal: bool,
) -> Vec<Option<ConfigChange>> {
    let change = |resource: &Resource| {
        let is_broker = match resource.resource_type {
            RESOURCE_TOPIC => false,
            RESOURCE_BROKER => true,
            _ => return None,
        };
        let name = std::str::from_utf8(frame.get(resource.name.clone())?).ok()?;
        let ops = |wanted: bool| {
            let configs = layout.configs_of(resource).iter();
            let matching =
                configs.filter(move |(key, _)| (*key == ConfigKey::InternalSegmentBytes) == wanted);
            matching.filter_map(|(key, operation)| op(*key, operation, frame))
        };
        Some(ConfigChange {
            name: name.into(),
            is_broker,
            manner: match layout.kind {
                ConfigApi::Create => ConfigRequestKind::Create,
                ConfigApi::Replace => ConfigRequestKind::Replace,
                ConfigApi::Change => ConfigRequestKind::Change,
            },
            // The last operation wins, and `internal.segment.bytes` overrides `segment.bytes`.
            ops: ops(false)
                .chain(ops(true).filter(|_| with_internal))
                .collect(),
        })
    };
    layout.resources.iter().map(change).collect()
}

fn op(key: ConfigKey, operation: &Operation, frame: &[u8]) -> Option<(GovernedKey, ConfigOp)> {
    let governed = match key {
        ConfigKey::MaxMessageBytes => GovernedKey::MaxMessageBytes,
        ConfigKey::SegmentBytes | ConfigKey::InternalSegmentBytes => GovernedKey::SegmentBytes,
        ConfigKey::CompressionType => GovernedKey::CompressionType,
        ConfigKey::RetentionMs | ConfigKey::SegmentMs | ConfigKey::CleanupPolicy => return None,
    };
    let op = match operation {
        Operation::Set(range) => {
            ConfigOp::Set(String::from_utf8_lossy(frame.get(range.clone())?).into_owned())
        }
        Operation::Delete if key == ConfigKey::InternalSegmentBytes => return None,
        Operation::Delete => ConfigOp::Delete,
        // None of these configs is a list, so the broker refuses the operation.
        Operation::Append(_) | Operation::Subtract(_) | Operation::Other => return None,
    };
    Some((governed, op))
}

/// Returns the changes of each request entry to the retention settings.
fn retention_ops(layout: &ConfigRequestLayout, frame: &[u8]) -> Vec<Vec<(RetentionKey, ConfigOp)>> {
    let parse = |(key, operation): &(ConfigKey, Operation)| {
        let key = match key {
            ConfigKey::RetentionMs => RetentionKey::RetentionMs,
            ConfigKey::SegmentMs => RetentionKey::SegmentMs,
            ConfigKey::CleanupPolicy => RetentionKey::CleanupPolicy,
            _ => return None,
        };
        let text = |range: &Range<usize>| {
            let text = frame.get(range.clone())?;
            Some(topic_config::normalized(&String::from_utf8_lossy(text)))
        };
        let op = match operation {
            Operation::Set(range) => ConfigOp::Set(text(range)?),
            Operation::Delete => ConfigOp::Delete,
            Operation::Append(range) if key == RetentionKey::CleanupPolicy => {
                ConfigOp::Set(RetentionSettings::with_cleanup(&text(range)?)?)
            }
            Operation::Subtract(range) if key == RetentionKey::CleanupPolicy => {
                ConfigOp::Set(RetentionSettings::without_cleanup(&text(range)?)?)
            }
            Operation::Append(_) | Operation::Subtract(_) | Operation::Other => return None,
        };
        Some((key, op))
    };
    let of = |resource: &Resource| {
        layout
            .configs_of(resource)
            .iter()
            .filter_map(parse)
            .collect()
    };
    layout.resources.iter().map(of).collect()
}
