//! Converts the entries of a config request into the changes that the policy evaluates.

use std::collections::BTreeMap;
use std::ops::Range;

use sizegate_policy::config_gate::{Entry, RetentionKey, with_cleanup, without_cleanup};
use sizegate_policy::topic_config::ConfigOp;
use sizegate_policy::{ConfigChange, ConfigRequestKind, GovernedKey, topic_config};
use sizegate_protocol::wire::config_requests::{
    ConfigApi, ConfigKey, ConfigRequestLayout, Operation, RESOURCE_BROKER, RESOURCE_TOPIC, Resource,
};

/// Returns the entries to which a rule can apply, given their resource type and name. The key is
/// the entry's index.
pub(super) fn entries(layout: &ConfigRequestLayout, frame: &[u8]) -> BTreeMap<usize, Entry> {
    let entry = |(index, resource): (usize, &Resource)| {
        let is_broker = match resource.resource_type {
            RESOURCE_TOPIC => false,
            RESOURCE_BROKER => true,
            _ => return None,
        };
        let configs = layout.configs_of(resource);
        let ops = |is_internal: bool| {
            let matching = configs
                .iter()
                .filter(move |(key, _)| (*key == ConfigKey::InternalSegmentBytes) == is_internal);
            matching.filter_map(|(key, operation)| op(*key, operation, frame))
        };
        let underneath = ConfigChange {
            name: std::str::from_utf8(frame.get(resource.name.clone())?)
                .ok()?
                .into(),
            is_broker,
            kind: match layout.kind {
                ConfigApi::Create => ConfigRequestKind::Create,
                ConfigApi::Replace => ConfigRequestKind::Replace,
                ConfigApi::Change => ConfigRequestKind::Change,
            },
            ops: ops(false).collect(),
        };
        // The last operation wins, and `internal.segment.bytes` overrides `segment.bytes`.
        let mut change = underneath.clone();
        change.ops.extend(ops(true));
        let entry = Entry {
            underneath: Some(underneath).filter(|it| *it != change),
            change,
            retention_ops: Vec::from_iter(
                configs
                    .iter()
                    .filter_map(|(key, operation)| retention_op(*key, operation, frame)),
            ),
        };
        Some((index, entry))
    };
    layout
        .resources
        .iter()
        .enumerate()
        .filter_map(entry)
        .collect()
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

fn retention_op(
    key: ConfigKey,
    operation: &Operation,
    frame: &[u8],
) -> Option<(RetentionKey, ConfigOp)> {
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
            ConfigOp::Set(with_cleanup(&text(range)?)?)
        }
        Operation::Subtract(range) if key == RetentionKey::CleanupPolicy => {
            ConfigOp::Set(without_cleanup(&text(range)?)?)
        }
        Operation::Append(_) | Operation::Subtract(_) | Operation::Other => return None,
    };
    Some((key, op))
}
