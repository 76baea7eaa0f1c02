//! Lists the settings that differ between two configurations, for one topic and client.

use sizegate_config::{Codecs, MAIN, Offload, TopicConfig};
use sizegate_policy::MemberBound;
use sizegate_protocol::vocabulary::Gate;

use super::effective::{Effective, Offloading};
use super::rule_keys::RuleKeys;
use super::setting::{Key, Member, Setting};

/// A setting that differs.
#[derive(Debug, Clone, PartialEq)]
pub struct Change<'a> {
    /// The name of the setting.
    pub key: Key,
    /// The old value, if it was set.
    pub old: Option<Setting<'a>>,
    /// The new value, if it is set.
    pub new: Option<Setting<'a>>,
}

/// Returns the settings that differ, in the order in which they are displayed.
pub(super) fn between<'a>(
    old: &Effective<'a>,
    new: &Effective<'a>,
    topic: &str,
) -> Vec<Change<'a>> {
    let mut old_settings = Settings::of(old, topic);
    let mut changes = Vec::new();
    for (key, new) in Settings::of(new, topic).0 {
        let old = old_settings.remove(key);
        changes.push(Change { key, old, new });
    }
    for (key, old) in old_settings.0 {
        changes.push(Change {
            key,
            old,
            new: None,
        });
    }
    changes.extend(consequences(old, new));
    changes.retain(|change| change.old != change.new);
    changes
}

/// Returns the values that are shown only if the other settings do not explain them.
fn consequences<'a>(old: &Effective<'a>, new: &Effective<'a>) -> Vec<Change<'a>> {
    let mut changes = Vec::new();
    for gate in [Gate::Batch, Gate::Uncompressed] {
        let has_own_total = |it: &Effective<'_>| it.totals.get(&gate) != it.limits.get(&gate);
        if has_own_total(old) || has_own_total(new) {
            changes.push(Change {
                key: Key::Total(gate),
                old: old.totals.get(&gate).copied().map(Setting::Number),
                new: new.totals.get(&gate).copied().map(Setting::Number),
            });
        }
    }
    if new.loses_room(old) {
        changes.push(Change {
            key: Key::Retention,
            old: old.expiry.map(|it| Setting::Duration(it.retention)),
            new: new.expiry.map(|it| Setting::Duration(it.retention)),
        });
    }
    if new.loses_trust(old) {
        changes.push(Change {
            key: Key::TrustTickets,
            old: Some(Setting::Flag(true)),
            new: Some(Setting::Flag(false)),
        });
    }
    if let Some((old, new)) = old.offloading.zip(new.offloading) {
        let room =
            |it: Offloading| (it.room_bytes < u64::MAX).then_some(Setting::Number(it.room_bytes));
        changes.push(Change {
            key: Key::OffloadRoom,
            old: room(old),
            new: room(new),
        });
    }
    changes
}

/// The settings of one configuration in display order. An entry without a value fixes the position
/// of its key; other unset keys are displayed last.
#[derive(Default)]
struct Settings<'a>(Vec<(Key, Option<Setting<'a>>)>);

impl<'a> Settings<'a> {
    fn of(effective: &Effective<'a>, topic: &str) -> Self {
        let Effective {
            rule:
                RuleKeys {
                    name,
                    topic_config,
                    codecs,
                    offload,
                    side_topic,
                    placeholder,
                    error_code,
                    remedy,
                },
            action,
            frame_bytes,
            limits,
            ratio,
            members,
            offloading,
            offload_max_bytes,
            // `consequences` lists these three.
            totals: _,
            expiry: _,
            trusted_mains: _,
            // These follow from the limits.
            gates_with_room: _,
            accepted: _,
        } = effective;
        let above = offloading.map(|it| Setting::Number(it.above_bytes));
        let maximum = offload_max_bytes.map(Setting::Number);
        let thresholds = [(Key::OffloadAbove, above), (Key::OffloadMaxBytes, maximum)];

        let mut settings = Self::default();
        settings.0.push((Key::Rule, name.map(Setting::Text)));
        settings.add(Key::Action, Setting::Action(*action));
        settings.add(Key::FrameBytes, Setting::Number(*frame_bytes));
        for (gate, bytes) in limits {
            settings.add(Key::Limit(*gate), Setting::Number(*bytes));
        }
        settings.add_if_set(Key::Limit(Gate::Ratio), ratio.map(ratio_setting));
        if !members.is_empty() {
            settings.add(Key::Members, members_setting(members, topic));
        }
        if let Some(topic_config) = topic_config {
            settings.add_topic_config(topic_config);
        }
        if let Some(codecs) = codecs {
            settings.add_codecs(codecs);
        }
        if let Some(offload) = offload {
            settings.0.extend(thresholds.clone());
            settings.add_offload(offload);
        }
        settings.add_if_set(Key::SideTopic, side_topic.map(Setting::Text));
        settings.add_if_set(Key::Placeholder, placeholder.map(Setting::Text));
        settings.add_if_set(Key::ErrorCode, error_code.map(Setting::ErrorCode));
        settings.add_if_set(Key::Remedy, remedy.map(Setting::Text));
        if offload.is_none() {
            settings.0.extend(thresholds);
        }
        settings
    }

    fn add_topic_config(&mut self, topic_config: &'a TopicConfig) {
        let TopicConfig {
            max_message_bytes,
            segment_bytes,
            compression_type,
            brokers,
        } = topic_config;
        self.add_if_set(Key::MaxMessageBytes, max_message_bytes.map(Setting::Bounds));
        self.add_if_set(Key::SegmentBytes, segment_bytes.map(Setting::Bounds));
        if !compression_type.is_empty() {
            self.add(Key::CompressionType, Setting::Compression(compression_type));
        }
        self.add(Key::Brokers, Setting::Flag(*brokers));
    }

    fn add_codecs(&mut self, codecs: &'a Codecs) {
        let Codecs {
            allow,
            above_bytes,
            unless_incompressible,
        } = codecs;
        self.add(Key::CodecsAllow, Setting::Codecs(allow));
        self.add(Key::CodecsAbove, Setting::Size(*above_bytes));
        self.add(
            Key::UnlessIncompressible,
            Setting::Flag(*unless_incompressible),
        );
    }

    fn add_offload(&mut self, offload: &'a Offload) {
        let Offload {
            // The thresholds in effect are listed instead of these two.
            above_bytes: _,
            max_bytes: _,
            lifetime,
            on_store_failure,
            redeem,
        } = offload;
        self.add(Key::Lifetime, Setting::Lifetime(*lifetime));
        self.add(
            Key::OnStoreFailure,
            Setting::OnStoreFailure(*on_store_failure),
        );
        self.add(Key::Redeem, Setting::Redeem(redeem));
    }

    fn add(&mut self, key: Key, value: Setting<'a>) {
        self.0.push((key, Some(value)));
    }

    fn add_if_set(&mut self, key: Key, value: Option<Setting<'a>>) {
        if let Some(value) = value {
            self.add(key, value);
        }
    }

    fn remove(&mut self, key: Key) -> Option<Setting<'a>> {
        let index = self.0.iter().position(|(known, _)| *known == key)?;
        let (_, value) = self.0.remove(index);
        value
    }
}

fn ratio_setting<'a>(ratio: f64) -> Setting<'a> {
    if ratio.fract() == 0.0 {
        Setting::Number(ratio as u64)
    } else {
        Setting::Fraction(ratio)
    }
}

fn members_setting<'a>(members: &[MemberBound], main: &str) -> Setting<'a> {
    let members = members.iter().map(|member| {
        let MemberBound {
            topic,
            headroom_bytes,
        } = member;
        Member {
            template: topic.replace(main, MAIN),
            headroom_bytes: *headroom_bytes,
        }
    });
    Setting::Members(members.collect())
}
