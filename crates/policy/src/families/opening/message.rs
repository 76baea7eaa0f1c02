//! Builds the refusal message for a config change that would open a gap, including the order of
//! changes that works.

use std::sync::Arc;

use sizegate_protocol::text::{counted, grouped};
use sizegate_protocol::vocabulary::LimitSource;
use sizegate_protocol::vocabulary::{Field, Fields};

use super::{GapKind, OpenedGap, TopicChange};
use crate::libraries::batching::{BATCHING_LIMIT_BYTES, may_lower_to};
use crate::refusal::{Message, Refusal, Role};
use crate::topic_config::{
    ConfigChange, ConfigValue, GovernedKey, TailFields, finish_refusal, key_name, state_violation,
};
use crate::violation::Enforcement;

/// The number of members that a remedy names. A longer remedy might not fit into the message.
const MAX_LISTED_MEMBERS: usize = 6;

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
    let mut message = Message::default();
    let is_main = first.main == step.topic;
    let other = if is_main { &first.member } else { &first.main };
    let (text, key, value, limit_bytes) = match &first.kind {
        GapKind::Codec { main, member } => {
            let own = if is_main { main } else { member };
            (
                codec_text(&message.topic(other), is_main, main, member),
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
            let main_bytes = match &step.after.batch_bytes {
                Some(requested) if is_main => requested,
                _ => main_bytes,
            };
            let sentence = Sentence {
                key: key.label(),
                main_bytes: *main_bytes,
                member_bytes: *member_bytes,
                headroom_bytes,
            };
            let text = if is_main {
                sentence.of_main(&message.topic(other), opened, &mut message)
            } else {
                sentence.of_member(&message.topic(other), *needed_bytes)
            };
            let (value, limit) = if is_main {
                (*main_bytes, member_bytes.saturating_sub(headroom_bytes))
            } else {
                (*member_bytes, *needed_bytes)
            };
            (text, key, ConfigValue::Bytes(value), Some(limit))
        }
    };
    let mut extra = Fields::default();
    extra
        .add(if is_main { Field::Member } else { Field::Main }, other)
        .add_number(Field::HeadroomBytes, headroom_bytes);
    let fields = TailFields {
        key: key_name(change, key),
        value: Some(&value),
        limit_bytes,
        source: LimitSource::Family,
        extra,
    };
    state_violation(&mut message, enforcement, change, &text.problem);
    message.push(Role::Remedy, text.remedy);
    Some(finish_refusal(
        id,
        change,
        message,
        &fields,
        Arc::clone(other),
    ))
}

/// The sentences about one kind of gap.
struct GapText {
    problem: String,
    remedy: String,
}

/// Describes differing codecs. `other` is the topic that the request does not change.
fn codec_text(other: &str, is_main: bool, main: &str, member: &str) -> GapText {
    const EFFECT: &str = "so a record may fit one topic but not the other.";
    if is_main {
        GapText {
            problem: format!(
                "compression.type={main} would differ from that of family member {other} ({member}), {EFFECT}"
            ),
            remedy: format!("Set compression.type={main} on {other} next."),
        }
    } else {
        GapText {
            problem: format!(
                "compression.type={member} would differ from that of its main topic {other} ({main}), {EFFECT}"
            ),
            remedy: format!(
                "First set compression.type={member} on {other}, then repeat this change; or use {main} for this topic."
            ),
        }
    }
}

struct Sentence {
    key: &'static str,
    main_bytes: u64,
    member_bytes: u64,
    headroom_bytes: u64,
}

impl Sentence {
    fn of_main(&self, member: &str, opened: &[OpenedGap], message: &mut Message) -> GapText {
        let key = self.key;
        let raises = opened.iter().filter_map(|opened| match opened.kind {
            GapKind::Size { needed_bytes, .. } => {
                let member = message.topic(&opened.member);
                Some(format!("raise {key} of {member} to {needed_bytes}"))
            }
            GapKind::Codec { .. } => None,
        });
        let mut raises = Vec::from_iter(raises);
        if let Some(more @ 1..) = raises.len().checked_sub(MAX_LISTED_MEMBERS) {
            raises.truncate(MAX_LISTED_MEMBERS);
            raises.push(format!(
                "raise it likewise for {}",
                counted(more as u64, "more member")
            ));
        }
        GapText {
            problem: format!(
                "with {key}={}, the topic would accept batches that are too large for family member {member}, which allows {} \
                 minus {} of headroom.",
                grouped(self.main_bytes),
                grouped(self.member_bytes),
                grouped(self.headroom_bytes),
            ),
            remedy: format!(
                "First {}, then repeat this change (no sizegate align is needed afterwards).",
                raises.join(", ")
            ),
        }
    }

    fn of_member(&self, main: &str, needed: u64) -> GapText {
        let key = self.key;
        GapText {
            problem: format!(
                "{key}={} is too small for its main topic {main}, which requires {} plus {} of headroom.",
                grouped(self.member_bytes),
                grouped(self.main_bytes),
                grouped(self.headroom_bytes),
            ),
            remedy: match self.member_bytes.saturating_sub(self.headroom_bytes) {
                max_main_bytes if may_lower_to(max_main_bytes) => format!(
                    "Set {key} to at least {needed}; or first lower max.message.bytes of {main} to {max_main_bytes}, \
                     then repeat this change."
                ),
                _ if may_lower_to(needed) => format!("Set {key} to at least {needed}."),
                _ => format!(
                    "Set {key} to at least {needed}, and to {BATCHING_LIMIT_BYTES} or more if topic_config allows it, because a \
                     lower limit also refuses full batches of small records."
                ),
            },
        }
    }
}
