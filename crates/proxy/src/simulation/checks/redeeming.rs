//! Checks that a ticket follows its object, and that consumers receive every value that exists and
//! none that is erased.

use super::{Finding, Run};
use crate::simulation::history::Attempt;
use crate::simulation::history::claims::{DamagedObject, Method, Position, Receipt};
use crate::simulation::scenario::claims::DamageKind;
use crate::simulation::time::{Time, seconds};

/// The documented time for which a replica may serve an erased value.
const SERVED_FOR_MS: u64 = 35_000;

impl Run<'_> {
    /// Returns every offset that a consumer has received, with the attempt that brought it.
    pub(super) fn receipts(&self) -> impl Iterator<Item = (&Attempt, &Position, Receipt)> {
        self.history.claims.polls.iter().flat_map(|(id, poll)| {
            poll.receipts
                .iter()
                .map(|(position, receipt)| (&self.history.attempts[*id], position, *receipt))
        })
    }

    /// Returns the damages that had begun by the time `at` to the object of a stored ticket.
    pub(super) fn damages(
        &self,
        position: &Position,
        at: Time,
    ) -> impl Iterator<Item = &DamagedObject> {
        let path = self.history.claims.tickets.get(position);
        let damages = self.history.claims.damages.iter();
        damages.filter(move |damage| Some(&damage.path) == path && *damage.period.start() <= at)
    }
}

/// Checks that the store has acknowledged a write of each ticket's object, or has confirmed that
/// the object exists.
pub(super) fn tickets_follow_their_objects(run: &Run<'_>, findings: &mut Vec<Finding>) {
    let claims = &run.history.claims;
    for ticket in &claims.forwarded {
        let mut calls = claims.calls.get(&ticket.path).into_iter().flatten();
        if !calls.any(|call| {
            matches!(call.method, Method::Put | Method::Head) && *call.period.end() <= ticket.at
        }) {
            let text = format!(
                "a ticket of #{} was forwarded before the store had acknowledged its object",
                ticket.attempt
            );
            findings.push(Finding::new(
                ticket.at,
                run.history.attempts[ticket.attempt].client,
                text,
            ));
        }
    }
}

/// Checks each offset that a consumer has received. A consumer itself checks their order, and
/// cannot finish without all of them.
pub(super) fn consumers_receive_each_value(run: &Run<'_>, findings: &mut Vec<Finding>) {
    for (attempt, position, receipt) in run.receipts() {
        let stored = run.history.logs[&position.partition][position.offset as usize];
        let problem = match receipt {
            Receipt::Record(id) => ((id.batch, id.index) != (stored.batch, stored.index))
                .then_some("has another record's value"),
            Receipt::Foreign => Some("is not a record that a producer sent"),
            Receipt::Nothing => why_not_skippable(run, attempt, position, stored.batch),
        };
        findings.extend(problem.map(|problem| {
            Finding::new(
                attempt.answered_at,
                attempt.client,
                format!("{position} {problem}"),
            )
        }));
    }
}

/// Returns the reason why a consumer must not have moved past a record of this `batch` without
/// receiving it.
fn why_not_skippable(
    run: &Run<'_>,
    attempt: &Attempt,
    position: &Position,
    batch: usize,
) -> Option<&'static str> {
    let history = run.history;
    let now = attempt.answered_at;
    let kinds = Vec::from_iter(run.damages(position, now).map(|damage| damage.kind));
    let is_shared = run
        .plan(attempt.client)
        .consumer
        .as_ref()?
        .share_group()
        .is_some();
    let sent_at = history.attempts[history.batches[batch].attempts[0]].started_at;
    if kinds.is_empty() {
        Some("was skipped although its value is intact")
    } else if kinds.contains(&DamageKind::Erase) && !is_shared {
        None
    } else if history
        .claims
        .fallbacks
        .get(position)
        .is_none_or(|at| *at > now)
    {
        Some("was skipped before the fallback topic had acknowledged it")
    } else if kinds.iter().all(|kind| *kind == DamageKind::Lose)
        && now < sent_at + run.scenario.claims.as_ref()?.grace_ms
    {
        Some("was skipped within its grace period")
    } else {
        None
    }
}

pub(super) fn erased_values_are_not_served(run: &Run<'_>, findings: &mut Vec<Finding>) {
    for (attempt, position, _) in run
        .receipts()
        .filter(|(.., receipt)| *receipt != Receipt::Nothing)
    {
        for erasure in run
            .damages(position, attempt.answered_at)
            .filter(|damage| damage.kind == DamageKind::Erase)
        {
            let erased_at = *erasure.period.end();
            let calls = run.history.claims.calls[&erasure.path].iter();
            let running = calls
                .filter(|call| call.method == Method::Get && *call.period.start() <= erased_at);
            let since = running
                .map(|call| *call.period.end())
                .fold(erased_at, Time::max);
            if attempt.answered_at.saturating_sub(since) > SERVED_FOR_MS {
                let text = format!(
                    "{position} was served {} after its erasure",
                    seconds(attempt.answered_at - erased_at)
                );
                findings.push(Finding::new(attempt.answered_at, attempt.client, text));
            }
        }
    }
}
