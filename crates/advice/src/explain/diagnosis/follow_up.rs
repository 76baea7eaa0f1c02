//! Continues from a diagnosis to the complete answer, for `sizegate explain --error` and
//! `POST /api/v1/diagnose`.

use super::causes::KEEP_HIGHER;
use super::{By, Diagnosis, Missing};
use crate::explain::{Question, SizeBasis};

impl Diagnosis {
    /// Returns whether the sizes of the question are only lower bounds.
    pub fn lacks_exact_size(&self) -> bool {
        self.missing.contains(&Missing::ExactSize)
    }

    /// Removes the changes to the brokers' limits. They are based only on the message, so they
    /// could be below a limit's actual value.
    pub fn withdraw_changes(&mut self) {
        for cause in self
            .causes
            .iter_mut()
            .filter(|cause| cause.by == By::Broker)
        {
            cause.change = None;
            cause.text = cause.text.replace(KEEP_HIGHER, "");
        }
    }

    /// Returns the complete answer, or `None` if the message and the user's `given` facts describe
    /// no record.
    ///
    /// A record fails with its batch, so its own size may not be the cause. If the user's size
    /// passes but the message's own sizes are still refused, the answer is for those, and their
    /// diagnosis replaces this one.
    ///
    /// `diagnose` reads the same message with other facts. `ask` returns an answer, and whether the
    /// record passes.
    ///
    /// # Errors
    /// Either function fails.
    pub fn follow_up<A, E>(
        &mut self,
        given: &Question,
        diagnose: impl FnOnce(&Question) -> Result<Option<Self>, E>,
        ask: impl Fn(&Question) -> Result<(A, Option<bool>), E>,
    ) -> Result<Option<A>, E> {
        if !self.is_answerable {
            return Ok(None);
        }
        let ask = |diagnosis: &Self, basis| {
            let question = diagnosis.question.clone();
            let producer = question.producer.overridden_by(&given.producer);
            ask(&Question {
                basis,
                producer,
                ..question
            })
        };
        let (answer, passes) = ask(
            self,
            self.lacks_exact_size().then_some(SizeBasis::LowerBound),
        )?;
        if passes == Some(true) {
            self.withdraw_changes();
        }
        // The producer checks each record on its own.
        if passes != Some(true) || !given.has_sizes() || self.refused_by == Some(By::Client) {
            return Ok(Some(answer));
        }
        let Some(own) = diagnose(&given.without_sizes())?.filter(|own| own.is_answerable) else {
            return Ok(Some(ask(self, Some(SizeBasis::Alone))?.0));
        };
        match ask(&own, Some(SizeBasis::RefusedBatch))? {
            (refused, Some(false)) if own.refused_by != Some(By::Client) => {
                let mistakes = std::mem::take(&mut self.mistakes);
                *self = Self { mistakes, ..own };
                Ok(Some(refused))
            }
            _ => Ok(Some(answer)),
        }
    }
}
