//! Logs the family members that are not aligned with their main topics.
//!
//! A declared member gets a line of its own. Detected members share one, because they often belong
//! to other teams.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use sizegate_config::families::Membership;
use sizegate_protocol::text::counted;

use super::family_gaps::Misalignment;

/// The maximum number of members logged per check. Further members are only counted.
pub(super) const MAX_LOG_LINES: usize = 20;

/// A main topic and its member.
type Pair = (Arc<str>, Arc<str>);

/// The misalignments that have been logged.
#[derive(Default)]
pub(super) struct MisalignmentLog {
    /// The number of reasons for each declared member.
    declared: HashMap<Pair, usize>,
    detected: HashSet<Pair>,
}

impl MisalignmentLog {
    /// Logs the changes since the previous call.
    pub(super) fn update(&mut self, misalignments: &[Misalignment]) {
        let (detected, declared): (Vec<_>, Vec<_>) = misalignments
            .iter()
            .partition(|it| it.membership == Membership::Detected);
        self.update_detected(&detected);
        self.update_declared(&declared);
    }

    /// Logs one line for all new misalignments. It names the first one and counts the others.
    fn update_detected(&mut self, misalignments: &[&Misalignment]) {
        let before = std::mem::take(&mut self.detected);
        self.detected = misalignments.iter().map(|it| it.pair.clone()).collect();
        let mut new = misalignments.iter().filter(|it| !before.contains(&it.pair));
        let Some(first) = new.next() else {
            return;
        };
        let others = match new.count() {
            0 => String::new(),
            count => format!(
                " and for {}",
                counted(count as u64, "other detected member")
            ),
        };
        tracing::warn!(
            main = %first.pair.0,
            member = %first.pair.1,
            membership = %first.membership,
            alignment = %first.alignment,
            "records that fit the main topic may be too large for this family member{others}: run \
             `sizegate check --cluster` for the fix"
        );
    }

    /// Logs each misalignment when it appears, when it gains a reason, and when it is resolved.
    fn update_declared(&mut self, misalignments: &[&Misalignment]) {
        let before = std::mem::take(&mut self.declared);
        self.declared = misalignments
            .iter()
            .map(|misalignment| (misalignment.pair.clone(), misalignment.reasons.len()))
            .collect();
        let new = Vec::from_iter(misalignments.iter().filter(|misalignment| {
            let logged = before.get(&misalignment.pair);
            logged.is_none_or(|logged| *logged < misalignment.reasons.len())
        }));
        for misalignment in new.iter().take(MAX_LOG_LINES) {
            tracing::warn!(
                main = %misalignment.pair.0,
                member = %misalignment.pair.1,
                membership = %misalignment.membership,
                alignment = %misalignment.alignment,
                "records that fit the main topic may be too large for this family member: {}",
                misalignment.reasons.join("; ")
            );
        }
        let is_resolved =
            |pair: &&Pair| !self.declared.contains_key(*pair) && !self.detected.contains(*pair);
        let resolved: Vec<_> = before.keys().filter(is_resolved).collect();
        for (main, member) in resolved.iter().take(MAX_LOG_LINES) {
            tracing::info!(
                %main,
                %member,
                "this family member is now aligned with its main topic"
            );
        }
        let untold = new.len().max(resolved.len()).saturating_sub(MAX_LOG_LINES);
        if untold > 0 {
            tracing::warn!(
                untold,
                "the alignment of more family members changed: see /api/v1/families"
            );
        }
    }
}
