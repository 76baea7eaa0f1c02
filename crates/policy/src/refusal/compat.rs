//! The functions with which earlier releases composed a refusal. Each returns the sentences that [`RefusalBuilder`] writes.

use sizegate_protocol::vocabulary::Action;

use super::builder::RefusalBuilder;
use super::message::{Message, Role};
use super::note::RefusalNote;
use super::others::OtherLimits;
use super::{Refusal, note, remedy};
use crate::libraries::framework::Framework;
use crate::libraries::large_values::NOT_SHRINKABLE;
use crate::libraries::library::Library;
use crate::rules::codecs::{CodecRule, RefusedCodec};
use crate::rules::{LearnedBatchLimit, TopicPolicy};
use crate::violation::{BatchFacts, Enforcement, TopicPartition, Violation};

#[doc(hidden)]
impl Refusal {
    #[deprecated(note = "use `RefusalBuilder`")]
    pub fn new(
        id: String,
        enforcement: Enforcement,
        place: TopicPartition,
        violation: Violation,
        facts: Option<BatchFacts>,
        remedy: Option<&str>,
        (library, framework): (Option<Library>, Option<Framework>),
    ) -> Self {
        let mut builder = RefusalBuilder::new(id, enforcement, place, violation);
        (builder.facts, builder.remedy) = (facts, remedy);
        builder.client(library, framework).build()
    }

    #[deprecated(note = "use `RefusalBuilder::notes`")]
    #[must_use]
    pub fn with_note(mut self, note: &str, (field, count): (&str, u64)) -> Self {
        let Some((text, tail)) = self
            .text
            .rfind(" [gate=")
            .and_then(|at| self.text.split_at_checked(at))
        else {
            return self;
        };
        let tail = match tail.trim_start().rsplit_once(" id=") {
            Some((fields, id)) if count > 0 => format!("{fields} {field}={count} id={id}"),
            _ => tail.trim_start().to_owned(),
        };
        // This is the caller's text, so it may be cut anywhere.
        let mut message = Message::default();
        message.push(Role::OwnRemedy, format!("{text} {note}").trim_end());
        self.text = message.render(|_| tail.clone());
        self
    }
}

#[doc(hidden)]
impl CodecRule {
    #[deprecated(note = "use `RefusalBuilder`")]
    pub fn refusal(&self, violation: Violation, refused: RefusedCodec<'_>) -> Refusal {
        let gain = refused.gain;
        let mut builder =
            RefusalBuilder::new(refused.id, refused.enforcement, refused.place, violation)
                .facts(refused.facts)
                .notes(gain.map(|(codec, percent)| RefusalNote::CodecGain(codec, percent)));
        (builder.codecs, builder.remedy) = (Some(self), Some(refused.remedy));
        builder.build()
    }
}

/// Returns a builder for sentences that do not name the partition.
fn builder(
    enforcement: Enforcement,
    (violation, facts): (&Violation, &BatchFacts),
) -> RefusalBuilder<'static> {
    let place = TopicPartition {
        topic: "".into(),
        partition: 0,
    };
    RefusalBuilder::new(String::new(), enforcement, place, violation.clone()).facts(*facts)
}

fn other_limits(
    policy: &TopicPolicy,
    (violation, facts): (&Violation, &BatchFacts),
    learned: [Option<LearnedBatchLimit>; 2],
) -> OtherLimits {
    let learned = Vec::from_iter(learned.into_iter().flatten());
    OtherLimits::of(policy, &learned, violation, facts)
}

fn describe_notes(refusal: &RefusalBuilder<'_>) -> String {
    let mut message = Message::default();
    note::write(refusal, &mut message);
    message.into_text()
}

#[doc(hidden)]
#[deprecated(note = "use `RefusalBuilder::policy`")]
pub fn describe_other_limits(
    policy: &TopicPolicy,
    batch: (&Violation, &BatchFacts),
    learned: [Option<LearnedBatchLimit>; 2],
) -> String {
    let others = other_limits(policy, batch, learned);
    let sentence = others.describe(&batch.0.limit, &mut Message::default());
    sentence.unwrap_or_default()
}

#[doc(hidden)]
#[deprecated(note = "use `RefusalBuilder::policy`")]
pub fn remedy_for_all_limits(
    policy: &TopicPolicy,
    batch: (&Violation, &BatchFacts),
    learned: [Option<LearnedBatchLimit>; 2],
    (library, framework): (Option<Library>, Option<Framework>),
) -> Option<String> {
    let others = other_limits(policy, batch, learned);
    (!others.exceeded.is_empty()).then(|| {
        let refusal = builder(Enforcement::Refused, batch).client(library, framework);
        let mut message = Message::default();
        remedy::write_default(&refusal, &others, &mut message);
        message.into_text()
    })
}

#[doc(hidden)]
#[deprecated(note = "use `RefusalNote::BatchFails`")]
pub fn describe_loss(
    enforcement: Enforcement,
    batch: (&Violation, &BatchFacts),
    collateral: u64,
    library: Option<Library>,
) -> String {
    let note = (collateral > 0).then_some(RefusalNote::BatchFails(collateral));
    describe_notes(
        &builder(enforcement, batch)
            .client(library, None)
            .notes(note),
    )
}

#[doc(hidden)]
#[deprecated(note = "use `RefusalNote::BatchFails` and `RefusalNote::Unprotected`")]
pub fn describe_cost(
    enforcement: Enforcement,
    batch: (&Violation, &BatchFacts),
    collateral: u64,
    library: Option<Library>,
    action: Option<Action>,
) -> String {
    let notes = [
        RefusalNote::BatchFails(collateral),
        RefusalNote::Unprotected(action),
    ];
    let notes = notes.into_iter().filter(|_| collateral > 0);
    describe_notes(
        &builder(enforcement, batch)
            .client(library, None)
            .notes(notes),
    )
}

#[doc(hidden)]
#[deprecated(note = "use `RefusalBuilder`")]
pub fn raising_rule_for(
    violation: &Violation,
    facts: &BatchFacts,
    library: Option<Library>,
) -> Option<&'static str> {
    remedy::raising_rule(violation, facts, library)
}

#[doc(hidden)]
#[deprecated(note = "use `RefusalBuilder::policy`")]
pub fn offloading_remedy(
    violation: &Violation,
    facts: &BatchFacts,
    library: Option<Library>,
) -> Option<String> {
    let remedy = remedy::for_small_records(violation, facts, library)?;
    Some(format!("{NOT_SHRINKABLE} {remedy}"))
}
