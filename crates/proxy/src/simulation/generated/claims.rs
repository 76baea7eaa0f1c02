//! Runs all checks on generated scenarios with a claim check.

use std::ops::Range;

use super::check_seeds;
use crate::simulation::generator::generate_claims;
use crate::simulation::history::History;
use crate::simulation::history::claims::{Method, Receipt};
use crate::simulation::scenario::claims::DamageKind;

const SEEDS: Range<u64> = 0..80;

#[test]
fn every_property_holds_with_a_claim_check() {
    let outcomes = [
        "redeemed",
        "redeemed after a minute's absence",
        "redeemed on a later delivery",
        "upload found its object",
        "upload failed",
        "skipped an erased value",
        "skipped a lost value",
        "skipped a corrupt value",
        "served an erased value",
        "archived and copied",
        "shutdown",
    ];
    // The extra seed covers a slow share consumer whose last delivery of a ticket comes with plain
    // records.
    check_seeds(generate_claims, SEEDS.chain([1_799_152_107]), &outcomes);
}

/// Returns the claim check's outcomes that occurred in a run.
pub(super) fn outcomes(history: &History) -> impl Iterator<Item = &'static str> {
    let claims = &history.claims;
    let mut found = Vec::new();
    for (id, poll) in &claims.polls {
        for (position, receipt) in &poll.receipts {
            let Some(path) = claims.tickets.get(position) else {
                continue;
            };
            let mut damages = claims.damages.iter();
            let damage = damages
                .find(|damage| damage.path == *path && *damage.period.start() <= poll.released_at);
            let is_redelivered = claims
                .shared
                .values()
                .any(|record| record.deliveries.iter().skip(1).any(|other| other == id));
            found.push(
                match (
                    *receipt == Receipt::Nothing,
                    damage.map(|damage| damage.kind),
                ) {
                    (true, Some(DamageKind::Erase)) => "skipped an erased value",
                    (true, Some(DamageKind::Lose)) => "skipped a lost value",
                    (true, _) => "skipped a corrupt value",
                    (false, Some(DamageKind::Erase)) => "served an erased value",
                    (false, _) if poll.absence_ms > 60_000 => "redeemed after a minute's absence",
                    (false, _) if is_redelivered => "redeemed on a later delivery",
                    (false, _) => "redeemed",
                },
            );
        }
    }
    let is_found = |path| {
        claims.calls[path]
            .iter()
            .all(|call| call.method != Method::Put)
    };
    let mut archived = claims
        .shared
        .iter()
        .filter(|(_, record)| record.archived_at.is_some());
    let others = [
        (
            "upload found its object",
            claims
                .tickets
                .values()
                .filter(|path| claims.calls.contains_key(*path))
                .any(is_found),
        ),
        (
            "upload failed",
            history
                .errors
                .iter()
                .any(|error| error.message.contains("object store")),
        ),
        (
            "archived and copied",
            archived.any(|((_, position), _)| claims.fallbacks.contains_key(position)),
        ),
    ];
    found.into_iter().chain(
        others
            .into_iter()
            .filter_map(|(outcome, has_happened)| has_happened.then_some(outcome)),
    )
}
