//! Summarises the problems and failures of a replica, or of all replicas, in one word.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::problems::Problem;
use super::status::StatusView;

/// The state that the status line shows. Only `NotReady` affects `/readyz`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Health {
    Ready,
    /// Clients are served, but something is broken.
    Degraded,
    NotReady,
    /// The replica did not answer, or did not state its health.
    Unknown,
}

impl Health {
    /// Returns the health of this replica.
    pub(super) fn of(status: &StatusView, problems: &[Problem]) -> Self {
        let is_broken = !reasons(status, problems).is_empty();
        match (status.why_not_ready.is_empty(), is_broken) {
            (false, _) => Self::NotReady,
            (true, true) => Self::Degraded,
            (true, false) => Self::Ready,
        }
    }

    /// Returns the health that an entry in the list of replicas states.
    fn of_replica(replica: &Value) -> Self {
        let stated = replica.get("health").map(Self::deserialize);
        stated.and_then(Result::ok).unwrap_or(Self::Unknown)
    }
}

/// Lists why a replica is not ready or, if it is, why it is degraded.
pub(super) fn reasons<'a>(status: &'a StatusView, problems: &[Problem]) -> Vec<&'a str> {
    if !status.why_not_ready.is_empty() {
        return status.why_not_ready.iter().map(String::as_str).collect();
    }
    let failing = status.failures.iter().filter(|it| it.is_failing);
    let mut titles = BTreeSet::from_iter(failing.map(|it| it.title.as_str()));
    titles.extend(problems.iter().filter(|it| it.is_urgent).map(|it| it.title));
    titles.into_iter().collect()
}

/// Gives each replica in a merged status a valid `health`. The overall health changes from ready
/// to degraded unless all replicas are ready.
pub(super) fn add_replicas_health(status: &mut Value) {
    let mut are_all_ready = true;
    let replicas = status.get_mut("replicas").and_then(Value::as_array_mut);
    for replica in replicas.into_iter().flatten() {
        let health = Health::of_replica(replica);
        are_all_ready &= health == Health::Ready;
        if let Value::Object(fields) = replica {
            fields.insert("health".to_owned(), json!(health));
        }
    }
    if !are_all_ready
        && let Some(health) = status.get_mut("health")
        && *health == json!(Health::Ready)
    {
        *health = json!(Health::Degraded);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_is_not_known_to_be_ready_degrades_the_whole() {
        for (peer, expected) in [
            (json!({"health": "ready"}), ["ready", "ready"]),
            (json!({"health": "degraded"}), ["degraded", "degraded"]),
            (json!({"health": "not_ready"}), ["not_ready", "degraded"]),
            (json!({"health": "splendid"}), ["unknown", "degraded"]),
            (json!({"why_not_ready": []}), ["unknown", "degraded"]),
            (json!({"error": "timed out"}), ["unknown", "degraded"]),
        ] {
            let mut status = json!({"health": "ready", "replicas": [peer]});
            add_replicas_health(&mut status);
            assert_eq!(
                [&status["replicas"][0]["health"], &status["health"]],
                expected
            );
        }
    }
}
