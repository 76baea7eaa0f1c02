//! Detects topic config changes that would open a gap in a family, so that a record accepted by a
//! main topic would not fit one of its members. The refusal messages say which topic to change
//! first.
//!
//! Invariant: a change that keeps or narrows every gap is never refused, so raising a member's
//! limit always passes. Creating a topic is never refused either: applications create their own
//! retry and dead-letter topics with the broker's defaults, and the main topic's limit then follows
//! them.

mod message;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

pub use message::refusal;
use sizegate_config::families::{Alignment, Family, Member, Membership};
use sizegate_protocol::vocabulary::{Gate, LimitSource};

use super::gaps;
use crate::rules::{LearnedBatchLimit, Policy};

/// The effective batch settings of a topic, as far as they are known.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BatchSettings {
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
    pub before: Option<BatchSettings>,
    /// The settings after the request.
    pub after: BatchSettings,
}

/// A gap that a topic's change would open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenedGap {
    /// The main topic.
    pub main: Arc<str>,
    /// The member that the main topic's records would not fit.
    pub member: Arc<str>,
    /// The kind of gap.
    pub kind: GapKind,
}

/// The kind of gap that a change would open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GapKind {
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

/// Evaluates all steps of a request together, because one step may close a gap that another opens.
/// `policy` must include the topics that the request would create. `known` returns the effective
/// settings of every other topic.
pub fn judge(
    policy: &Policy,
    steps: &[TopicChange],
    known: &dyn Fn(&str) -> Option<BatchSettings>,
) -> FamilyVerdict {
    let mut verdict = FamilyVerdict::default();
    let mut active: BTreeSet<usize> = (0..steps.len()).collect();
    let topics = steps.iter().enumerate();
    let by_topic: HashMap<&str, usize> =
        topics.map(|(index, step)| (&*step.topic, index)).collect();
    // The loop ends because each round removes at least one step.
    loop {
        let world = Simulation {
            policy,
            steps,
            by_topic: &by_topic,
            active: &active,
            known,
        };
        let (opened, warned) = world.opened_gaps();
        if opened.is_empty() {
            verdict.warned = warned;
            return verdict;
        }
        for (index, found) in opened {
            active.remove(&index);
            verdict.refused.insert(index, found);
        }
    }
}

/// The state of the topics if the steps that have not been refused were applied.
struct Simulation<'a> {
    policy: &'a Policy,
    steps: &'a [TopicChange],
    by_topic: &'a HashMap<&'a str, usize>,
    active: &'a BTreeSet<usize>,
    known: &'a dyn Fn(&str) -> Option<BatchSettings>,
}

type ByStep = BTreeMap<usize, Vec<OpenedGap>>;

impl Simulation<'_> {
    /// Returns the gaps that the active steps open: first those to refuse, then those to warn
    /// about.
    fn opened_gaps(&self) -> (ByStep, ByStep) {
        let mut enforced = ByStep::new();
        let mut warned = ByStep::new();
        let families = self.policy.families();
        let mut pairs = BTreeMap::new();
        for index in self.active {
            let Some(step) = self.steps.get(*index) else {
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
            if let Some((index, opened)) = self.size_gap(family, member) {
                let target = if enforces { &mut enforced } else { &mut warned };
                target.entry(index).or_default().push(opened);
            }
            if let Some((index, opened)) = self.codec_gap(family, member) {
                // The main topic has to be changed before its members, so only a member's change is
                // refused.
                let is_member_step = self.step(&member.topic) == Some(index);
                let target = if enforces && is_member_step {
                    &mut enforced
                } else {
                    &mut warned
                };
                target.entry(index).or_default().push(opened);
            }
        }
        (enforced, warned)
    }

    /// Returns the index of a topic's step, if that step is active.
    fn step(&self, topic: &str) -> Option<usize> {
        let index = self.by_topic.get(topic).copied();
        index.filter(|index| self.active.contains(index))
    }

    fn before(&self, topic: &str) -> Option<BatchSettings> {
        let index = self.by_topic.get(topic);
        let step = index.and_then(|index| self.steps.get(*index));
        step.map_or_else(|| (self.known)(topic), |step| step.before.clone())
    }

    fn after(&self, topic: &str) -> Option<BatchSettings> {
        match self.step(topic).and_then(|index| self.steps.get(index)) {
            Some(step) => Some(step.after.clone()),
            None => self.before(topic),
        }
    }

    /// Returns the member's shortfall at the batch gate, the main topic's limit and the member's
    /// limit.
    fn shortfall(
        &self,
        family: &Family,
        member: &Member,
        in_force: &dyn Fn(&str) -> Option<BatchSettings>,
    ) -> Option<(u64, u64, u64)> {
        let learned = |topic: &str| {
            let bytes = in_force(topic)?.batch_bytes?;
            Some(LearnedBatchLimit::own((bytes, LimitSource::Topic)))
        };
        let gaps = gaps(self.policy, &family.main, &member.topic, learned);
        let gap = gaps.into_iter().find(|gap| gap.gate == Gate::Batch)?;
        Some((gap.missing_bytes?, gap.main_bytes?, gap.member_bytes))
    }

    fn size_gap(&self, family: &Family, member: &Member) -> Option<(usize, OpenedGap)> {
        let (missing, main_bytes, member_bytes) =
            self.shortfall(family, member, &|topic| self.after(topic))?;
        let before = self.shortfall(family, member, &|topic| self.before(topic));
        // Without an earlier shortfall, one of the two topics is being created.
        let (missing_before, ..) = before?;
        if missing <= missing_before {
            return None;
        }
        let index = self.responsible_step(family, member)?;
        let opened = OpenedGap {
            main: Arc::clone(&family.main),
            member: Arc::clone(&member.topic),
            kind: GapKind::Size {
                main_bytes,
                member_bytes,
                needed_bytes: member_bytes.saturating_add(missing),
            },
        };
        Some((index, opened))
    }

    /// Returns the step that opens the gap: the member's if it lowers its limit, otherwise the
    /// main topic's.
    fn responsible_step(&self, family: &Family, member: &Member) -> Option<usize> {
        let of_member = self.step(&member.topic);
        let of_main = self.step(&family.main);
        let lowers_limit = |index: &usize| {
            self.steps.get(*index).is_some_and(|step| {
                let before = step.before.as_ref().and_then(|before| before.batch_bytes);
                step.after.batch_bytes < before
            })
        };
        of_member.filter(lowers_limit).or(of_main).or(of_member)
    }

    fn codec_gap(&self, family: &Family, member: &Member) -> Option<(usize, OpenedGap)> {
        let codecs = |in_force: &dyn Fn(&str) -> Option<BatchSettings>| {
            let main = in_force(&family.main)?.compression?;
            let member = in_force(&member.topic)?.compression?;
            Some((main, member))
        };
        let (main, own) = codecs(&|topic| self.after(topic))?;
        // Without earlier settings, one of the two topics is being created.
        let (main_before, own_before) = codecs(&|topic| self.before(topic))?;
        if main == own || main_before != own_before {
            return None;
        }
        let index = self
            .step(&member.topic)
            .or_else(|| self.step(&family.main))?;
        let opened = OpenedGap {
            main: Arc::clone(&family.main),
            member: Arc::clone(&member.topic),
            kind: GapKind::Codec { main, member: own },
        };
        Some((index, opened))
    }
}
