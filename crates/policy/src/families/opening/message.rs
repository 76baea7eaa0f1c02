//! Builds the refusal message for a config change that would open a gap, including the order of changes that works.

use std::fmt::Write as _;
use std::sync::Arc;

use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::LimitSource;

use super::{GapKind, OpenedGap, TopicChange};
use crate::topic_config::{TailFields, finish_refusal, key_name, message_prefix};
use crate::{ConfigChange, ConfigValue, Enforcement, GovernedKey, Refusal};

/// Builds the refusal for a change that would open gaps. Returns `None` if `opened` is empty.
pub fn refusal(
    id: String,
    enforcement: Enforcement,
    change: &ConfigChange,
    step: &TopicChange,
    opened: &[OpenedGap],
    headroom_bytes: u64,
) -> Option<Refusal> {
    let first = opened.first()?;
    let mut text = message_prefix(enforcement, change);
    let is_main = first.main == step.topic;
    let other = if is_main { &first.member } else { &first.main };
    let (key, value, limit_bytes) = match &first.kind {
        GapKind::Codec { main, member } => {
            codec_sentence(&mut text, first, is_main, main, member);
            let own = if is_main { main } else { member };
            (
                GovernedKey::CompressionType,
                ConfigValue::Word(own.clone()),
                None,
            )
        }
        GapKind::Size {
            main_bytes,
            member_bytes,
            needed_bytes,
        } => {
            let key = if step.after.by_segment {
                GovernedKey::SegmentBytes
            } else {
                GovernedKey::MaxMessageBytes
            };
            let requested = step.after.batch_bytes.filter(|_| is_main);
            let main_bytes = &requested.unwrap_or(*main_bytes);
            let sentence = Sentence {
                key: key.label(),
                main_bytes: *main_bytes,
                member_bytes: *member_bytes,
                headroom_bytes,
            };
            if is_main {
                sentence.of_main(&mut text, opened);
            } else {
                sentence.of_member(&mut text, first, *needed_bytes);
            }
            let (value, limit) = if is_main {
                (*main_bytes, member_bytes.saturating_sub(headroom_bytes))
            } else {
                (*member_bytes, *needed_bytes)
            };
            (key, ConfigValue::Bytes(value), Some(limit))
        }
    };
    let fields = TailFields {
        key: key_name(change, key),
        value: Some(&value),
        limit_bytes,
        source: LimitSource::Family,
        extra: format!(
            "{}={other} headroom_bytes={headroom_bytes}",
            if is_main { "member" } else { "main" }
        ),
    };
    Some(finish_refusal(id, change, text, &fields, Arc::clone(other)))
}

fn codec_sentence(text: &mut String, opened: &OpenedGap, is_main: bool, main: &str, member: &str) {
    let OpenedGap {
        main: main_topic,
        member: member_topic,
        ..
    } = opened;
    let _ = if is_main {
        write!(
            text,
            "compression.type={main} would differ from that of family member {member_topic} ({member}), so a record \
             may fit one topic but not the other. Set compression.type={main} on {member_topic} next."
        )
    } else {
        write!(
            text,
            "compression.type={member} would differ from that of its main topic {main_topic} ({main}), so a record \
             may fit one topic but not the other. First set compression.type={member} on {main_topic}, then repeat \
             this change; or use {main} for this topic."
        )
    };
}

struct Sentence {
    key: &'static str,
    main_bytes: u64,
    member_bytes: u64,
    headroom_bytes: u64,
}

impl Sentence {
    fn of_main(&self, text: &mut String, opened: &[OpenedGap]) {
        let Self {
            key,
            main_bytes,
            member_bytes,
            headroom_bytes,
        } = *self;
        let Some(first) = opened.first() else { return };
        let _ = write!(
            text,
            "with {key}={}, the topic would accept batches that are too large for family member {}, which allows {} \
             minus {} of headroom. First ",
            grouped(main_bytes),
            first.member,
            grouped(member_bytes),
            grouped(headroom_bytes),
        );
        let sizes = opened.iter().filter_map(|opened| match opened.kind {
            GapKind::Size { needed_bytes, .. } => Some((&opened.member, needed_bytes)),
            GapKind::Codec { .. } => None,
        });
        for (index, (member, needed)) in sizes.enumerate() {
            let and = if index == 0 { "" } else { ", " };
            let _ = write!(text, "{and}raise {key} of {member} to {needed}");
        }
        text.push_str(", then repeat this change (no `sizegate align` is needed afterwards).");
    }

    fn of_member(&self, text: &mut String, opened: &OpenedGap, needed: u64) {
        let Self {
            key,
            main_bytes,
            member_bytes,
            headroom_bytes,
        } = *self;
        let main = &opened.main;
        let _ = write!(
            text,
            "{key}={} is too small for its main topic {main}, which requires {} plus {} of headroom.",
            grouped(member_bytes),
            grouped(main_bytes),
            grouped(headroom_bytes),
        );
        let max_main_bytes = member_bytes.saturating_sub(headroom_bytes);
        let _ = match max_main_bytes {
            0 => write!(text, " Set {key} to at least {needed}."),
            _ => write!(
                text,
                " Set {key} to at least {needed}; or first lower max.message.bytes of {main} to {max_main_bytes}, \
                 then repeat this change."
            ),
        };
    }
}
