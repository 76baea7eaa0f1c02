//! Detects topic config changes that would open a gap in a family, so that a record accepted by a main topic would not
//! fit one of its members. The refusal messages say which topic to change first.
//!
//! Invariant: a change that keeps or narrows every gap is never refused, so raising a member's limit always passes.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Write as _;
use std::sync::Arc;

use sizegate_config::families::{Alignment, Family, Member, Membership};
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{Gate, Source};

use super::gaps;
use crate::topic_config::{Fields, key_name, opening, written};
use crate::{Change, ConfigValue, Enforcement, GovernedKey, Learned, Manner, Policy, Refusal};

/// The effective batch settings of a topic, as far as they are known.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InForce {
    /// The largest batch that the broker accepts.
    pub batch_bytes: Option<u64>,
    /// Whether that limit comes from `segment.bytes` rather than `max.message.bytes`.
    pub by_segment: bool,
    /// `compression.type`
    pub compression: Option<String>,
}

/// A topic's settings before and after a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicChange {
    /// The topic.
    pub topic: Arc<str>,
    /// The current settings; `None` if the request creates the topic.
    pub before: Option<InForce>,
    /// The settings after the request.
    pub after: InForce,
}

/// A gap that a topic's change would open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenedGap {
    /// The main topic.
    pub main: Arc<str>,
    /// The member that the main topic's records would not fit.
    pub member: Arc<str>,
    /// The kind of gap.
    pub kind: Opening,
}

/// The kind of gap that a change would open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Opening {
    /// The member's limit would be too small.
    Size {
        /// The main topic's limit after the change.
        main_bytes: u64,
        /// The member's limit after the change.
        member_bytes: u64,
        /// The limit that the member needs: the main topic's limit plus headroom.
        needed_bytes: u64,
    },
    /// The member's `compression.type` would differ from its main topic's.
    Codec {
        /// The main topic's `compression.type`.
        main: String,
        /// The member's `compression.type`.
        member: String,
    },
}

/// The effect of a request on families.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FamilyVerdict {
    /// The steps to refuse, by index, each with the gaps that it would open.
    pub refused: BTreeMap<usize, Vec<OpenedGap>>,
    /// The steps that pass with a warning, by index.
    pub warned: BTreeMap<usize, Vec<OpenedGap>>,
}

/// Evaluates all steps of a request together, because one step may close a gap that another opens. `policy` must
/// include the topics that the request would create. `known` returns the effective settings of every other topic.
pub fn judge(
    policy: &Policy,
    steps: &[TopicChange],
    known: &dyn Fn(&str) -> Option<InForce>,
) -> FamilyVerdict {
    let mut verdict = FamilyVerdict::default();
    let mut active: BTreeSet<usize> = (0..steps.len()).collect();
    let topics = steps.iter().enumerate();
    let by_topic: HashMap<&str, usize> = topics.map(|(at, step)| (&*step.topic, at)).collect();
    // The loop ends because each round removes at least one step.
    loop {
        let world = World {
            policy,
            steps,
            by_topic: &by_topic,
            active: &active,
            known,
        };
        let (opened, warned) = world.opened();
        if opened.is_empty() {
            verdict.warned = warned;
            return verdict;
        }
        for (at, found) in opened {
            active.remove(&at);
            verdict.refused.insert(at, found);
        }
    }
}

/// The state of the topics if the steps that have not been refused were applied.
struct World<'a> {
    policy: &'a Policy,
    steps: &'a [TopicChange],
    by_topic: &'a HashMap<&'a str, usize>,
    active: &'a BTreeSet<usize>,
    known: &'a dyn Fn(&str) -> Option<InForce>,
}

type ByStep = BTreeMap<usize, Vec<OpenedGap>>;

impl World<'_> {
    /// Returns the gaps that the active steps open: first those to refuse, then those to warn about.
    fn opened(&self) -> (ByStep, ByStep) {
        let (mut enforced, mut warned) = (ByStep::new(), ByStep::new());
        let families = self.policy.families();
        let mut pairs = BTreeMap::new();
        for at in self.active {
            let Some(step) = self.steps.get(*at) else {
                continue;
            };
            let of_main = families.of_main(&step.topic).into_iter();
            for family in of_main {
                for member in &family.members {
                    pairs.insert((&family.main, &member.topic), (family, member));
                }
            }
            for family in families.of_member(&step.topic) {
                let own = family.members.iter();
                for member in own.filter(|member| member.topic == step.topic) {
                    pairs.insert((&family.main, &member.topic), (family, member));
                }
            }
        }
        for (family, member) in pairs.into_values() {
            let enforces = family.alignment == Alignment::Enforce
                && member.membership == Membership::Configured;
            if let Some((at, opened)) = self.size(family, member) {
                let place = if enforces { &mut enforced } else { &mut warned };
                place.entry(at).or_default().push(opened);
            }
            if let Some((at, opened)) = self.codec(family, member) {
                // The main topic has to be changed before its members, so only a member's change is refused.
                let is_members = self.step(&member.topic) == Some(at);
                let place = if enforces && is_members {
                    &mut enforced
                } else {
                    &mut warned
                };
                place.entry(at).or_default().push(opened);
            }
        }
        (enforced, warned)
    }

    /// Returns the index of a topic's step, if that step is active.
    fn step(&self, topic: &str) -> Option<usize> {
        let at = self.by_topic.get(topic).copied();
        at.filter(|at| self.active.contains(at))
    }

    fn before(&self, topic: &str) -> Option<InForce> {
        let at = self.by_topic.get(topic);
        let step = at.and_then(|at| self.steps.get(*at));
        step.map_or_else(|| (self.known)(topic), |step| step.before.clone())
    }

    fn after(&self, topic: &str) -> Option<InForce> {
        match self.step(topic).and_then(|at| self.steps.get(at)) {
            Some(step) => Some(step.after.clone()),
            None => self.before(topic),
        }
    }

    /// Returns the member's shortfall at the batch gate, the main topic's limit and the member's limit.
    fn lack(
        &self,
        family: &Family,
        member: &Member,
        in_force: &dyn Fn(&str) -> Option<InForce>,
    ) -> Option<(u64, u64, u64)> {
        let learned = |topic: &str| {
            let bytes = in_force(topic)?.batch_bytes?;
            Some(Learned::own((bytes, Source::Topic)))
        };
        let gaps = gaps(self.policy, &family.main, &member.topic, learned);
        let gap = gaps.into_iter().find(|gap| gap.gate == Gate::Batch)?;
        Some((gap.missing_bytes?, gap.main_bytes?, gap.member_bytes))
    }

    fn size(&self, family: &Family, member: &Member) -> Option<(usize, OpenedGap)> {
        let (missing, main_bytes, member_bytes) =
            self.lack(family, member, &|topic| self.after(topic))?;
        let before = self.lack(family, member, &|topic| self.before(topic));
        let missed = before.map_or(0, |(missing, ..)| missing);
        if missing <= missed {
            return None;
        }
        let at = self.blamed(family, member)?;
        let opened = OpenedGap {
            main: Arc::clone(&family.main),
            member: Arc::clone(&member.topic),
            kind: Opening::Size {
                main_bytes,
                member_bytes,
                needed_bytes: member_bytes.saturating_add(missing),
            },
        };
        Some((at, opened))
    }

    /// Returns the step that opens the gap: the member's if it creates the member or lowers its limit, otherwise the
    /// main topic's.
    fn blamed(&self, family: &Family, member: &Member) -> Option<usize> {
        let of_member = self.step(&member.topic);
        let of_main = self.step(&family.main);
        let takes_less = |at: &usize| {
            self.steps.get(*at).is_some_and(|step| {
                let before = step.before.as_ref().and_then(|before| before.batch_bytes);
                step.before.is_none() || step.after.batch_bytes < before
            })
        };
        of_member.filter(takes_less).or(of_main).or(of_member)
    }

    fn codec(&self, family: &Family, member: &Member) -> Option<(usize, OpenedGap)> {
        let words = |in_force: &dyn Fn(&str) -> Option<InForce>| {
            let main = in_force(&family.main)?.compression?;
            let member = in_force(&member.topic)?.compression?;
            Some((main, member))
        };
        let (main, own) = words(&|topic| self.after(topic))?;
        let differed = words(&|topic| self.before(topic)).is_some_and(|(main, own)| main != own);
        if main == own || differed {
            return None;
        }
        let at = self
            .step(&member.topic)
            .or_else(|| self.step(&family.main))?;
        let opened = OpenedGap {
            main: Arc::clone(&family.main),
            member: Arc::clone(&member.topic),
            kind: Opening::Codec { main, member: own },
        };
        Some((at, opened))
    }
}

/// Builds the refusal for a change that would open gaps. Returns `None` if `opened` is empty.
pub fn refusal(
    id: String,
    enforcement: Enforcement,
    change: &Change,
    step: &TopicChange,
    opened: &[OpenedGap],
    headroom_bytes: u64,
) -> Option<Refusal> {
    let first = opened.first()?;
    let mut text = opening(enforcement, change);
    let is_main = first.main == step.topic;
    let other = if is_main { &first.member } else { &first.main };
    let (key, value, limit_bytes) = match &first.kind {
        Opening::Codec { main, member } => {
            codec_sentence(&mut text, first, is_main, main, member);
            let own = if is_main { main } else { member };
            (
                GovernedKey::CompressionType,
                ConfigValue::Word(own.clone()),
                None,
            )
        }
        Opening::Size {
            main_bytes,
            member_bytes,
            needed_bytes,
        } => {
            let key = if step.after.by_segment {
                GovernedKey::SegmentBytes
            } else {
                GovernedKey::MaxMessageBytes
            };
            let numbers = (*main_bytes, *member_bytes, *needed_bytes);
            let sentence = Sentence {
                change,
                key: key.label(),
                headroom_bytes,
            };
            if is_main {
                sentence.of_main(&mut text, opened, numbers);
            } else {
                sentence.of_member(&mut text, first, numbers);
            }
            let (value, limit) = if is_main {
                (*main_bytes, member_bytes.saturating_sub(headroom_bytes))
            } else {
                (*member_bytes, *needed_bytes)
            };
            (key, ConfigValue::Bytes(value), Some(limit))
        }
    };
    let fields = Fields {
        key: key_name(change, key),
        value: Some(&value),
        limit_bytes,
        source: Source::Family,
        more: format!(
            "{}={other} headroom_bytes={headroom_bytes}",
            if is_main { "member" } else { "main" }
        ),
    };
    Some(written(id, change, text, &fields, Arc::clone(other)))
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
            "compression.type={main} would differ from {member_topic}'s, a member of its family ({member}): the same \
             record may fit one and not the other. Set compression.type={main} on {member_topic} next."
        )
    } else {
        write!(
            text,
            "compression.type={member} would differ from its main topic's ({main_topic}: {main}): the same record may fit \
             one and not the other. First set compression.type={member} on {main_topic}, then this; or set {main} here."
        )
    };
}

struct Sentence<'a> {
    change: &'a Change,
    key: &'static str,
    headroom_bytes: u64,
}

impl Sentence<'_> {
    fn of_main(
        &self,
        text: &mut String,
        opened: &[OpenedGap],
        (main_bytes, member_bytes, _): (u64, u64, u64),
    ) {
        let Self {
            key,
            headroom_bytes,
            ..
        } = self;
        let Some(first) = opened.first() else { return };
        let _ = write!(
            text,
            "with {key}={} it would take what {}, a member of its family, does not: that takes {}, less {} of headroom. \
             First ",
            grouped(main_bytes),
            first.member,
            grouped(member_bytes),
            grouped(*headroom_bytes),
        );
        let sizes = opened.iter().filter_map(|opened| match opened.kind {
            Opening::Size { needed_bytes, .. } => Some((&opened.member, needed_bytes)),
            Opening::Codec { .. } => None,
        });
        for (at, (member, needed)) in sizes.enumerate() {
            let and = if at == 0 { "" } else { ", " };
            let _ = write!(text, "{and}raise {key} of {member} to {needed}");
        }
        text.push_str(", then this topic (afterwards `sizegate align` has nothing left to do).");
    }

    fn of_member(
        &self,
        text: &mut String,
        opened: &OpenedGap,
        (main_bytes, member_bytes, needed): (u64, u64, u64),
    ) {
        let Self {
            change,
            key,
            headroom_bytes,
        } = self;
        let main = &opened.main;
        let _ = write!(
            text,
            "{key}={} is less than its main topic {main} needs of it: {} and {} of headroom.",
            grouped(member_bytes),
            grouped(main_bytes),
            grouped(*headroom_bytes),
        );
        let most = member_bytes.saturating_sub(*headroom_bytes);
        let _ = match change.manner {
            Manner::Create => write!(text, " Create it with {key}={needed}."),
            _ if most == 0 => write!(text, " Set {key} to {needed} at least."),
            _ => write!(
                text,
                " Set {key} to {needed} at least; or first lower max.message.bytes of {main} to {most}, then this."
            ),
        };
    }
}
