//! Separates the findings that the user has accepted with `ignore` in the configuration or with
//! `check --ignore`.
//!
//! Invariant: no finding is dropped silently. An acknowledged finding is shown as such, with its
//! reason.

use serde::Serialize;
use sizegate_config::Ignore;

use super::Finding;

/// A finding that the user has accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Acknowledged {
    /// The finding, restricted to the topics that the entry matches.
    #[serde(flatten)]
    pub finding: Finding,
    /// The reason for accepting it.
    pub reason: String,
}

/// Removes the acknowledged findings from `found` and returns them. A finding about several topics
/// keeps the topics that no entry matches.
pub fn acknowledge(found: &mut Vec<Finding>, entries: &[Ignore]) -> Vec<Acknowledged> {
    let mut acknowledged = Vec::new();
    for entry in entries {
        for mut finding in std::mem::take(found) {
            if finding.rule != entry.finding {
                found.push(finding);
                continue;
            }
            let Some(pattern) = &entry.topic else {
                acknowledged.push(with_reason(finding, entry));
                continue;
            };
            let topics = std::mem::take(&mut finding.topics);
            let was_about_topics = !topics.is_empty();
            let pattern = pattern.compile();
            let (named, others): (Vec<_>, Vec<_>) =
                topics.into_iter().partition(|topic| pattern.matches(topic));
            if !named.is_empty() {
                let named = Finding {
                    topics: named,
                    ..finding.clone()
                };
                acknowledged.push(with_reason(named, entry));
            }
            if !others.is_empty() || !was_about_topics {
                finding.topics = others;
                found.push(finding);
            }
        }
    }
    acknowledged
}

fn with_reason(finding: Finding, entry: &Ignore) -> Acknowledged {
    Acknowledged {
        finding,
        reason: entry.reason.clone(),
    }
}
