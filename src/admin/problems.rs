//! Describes the problems of one replica, each with its next step, for `/api/v1/status`.

use serde::Serialize;
use sizegate_cluster::DegradationCause;
use sizegate_protocol::text::{counted, rfc3339};
use sizegate_telemetry::BlockedPartition;

use super::status::StatusView;

/// The maximum number of further blocked partitions that a problem lists.
const MAX_ITEMS: usize = 5;

/// A problem that needs attention.
#[derive(Debug, Default, Serialize)]
pub(super) struct Problem {
    /// Whether something is already broken, rather than at risk.
    pub is_urgent: bool,
    pub title: &'static str,
    text: String,
    /// The next step.
    advice: String,
    /// The time at which it occurred, if it is an event.
    at: Option<String>,
    /// Lines that must keep their layout.
    excerpt: Option<String>,
    items: Vec<String>,
}

impl Problem {
    fn urgent(title: &'static str, text: &str, advice: &str) -> Self {
        Self {
            is_urgent: true,
            ..Self::minor(title, text, advice)
        }
    }

    fn minor(title: &'static str, text: &str, advice: &str) -> Self {
        Self {
            title,
            text: text.to_owned(),
            advice: advice.to_owned(),
            ..Self::default()
        }
    }
}

/// Lists the problems that a status shows.
pub(super) fn problems(status: &StatusView) -> Vec<Problem> {
    let plane = &status.control_plane;
    let mut found = Vec::new();
    let command = |words: &str| {
        format!(
            "`{}`",
            format!("sizegate {words} {}", status.command_arguments).trim_end()
        )
    };
    let check = format!("Run {} on that replica.", command("check --cluster"));
    found.extend(
        status
            .why_not_ready
            .iter()
            .map(|why| Problem::urgent("Not ready", why, &check)),
    );
    // A replica may run without a login on purpose. The next problem lists the consequences.
    let cause = status.degraded.as_ref().map(|off| off.cause);
    if !plane.is_up && cause != Some(DegradationCause::NoLogin) {
        let error = plane
            .error
            .as_ref()
            .map_or_default(|error| format!("{error}. "));
        let text = format!("{error}Rules still apply, and the brokers enforce topic limits");
        found.push(Problem::urgent(
            "The control plane cannot read topics and limits",
            &text,
            &check,
        ));
    }
    found.extend(status.degraded.iter().map(|off| {
        Problem {
            items: Vec::from_iter(
                off.features_off
                    .iter()
                    .map(|it| format!("`{}`: {}", it.name, it.effect)),
            ),
            ..Problem::minor(
                "These features are off without a control-plane login",
                "Rules and redeeming still work",
                &format!("To turn the features on, {}.", off.remedy),
            )
        }
    }));
    if let Some(reload) = &status.reload {
        let advice = format!("Correct the file, and verify it with {}.", command("check"));
        found.extend(reload.error.iter().map(|error| Problem {
            at: Some(rfc3339(reload.at)),
            excerpt: Some(error.clone()),
            ..Problem::urgent(
                "The configuration reload failed",
                "The last valid configuration remains in effect",
                &advice,
            )
        }));
        if !reload.needs_restart.is_empty() {
            let keys = reload.needs_restart.join(", ");
            found.push(Problem::minor(
                "Restart required to apply these settings",
                &keys,
                "Restart the replicas one at a time.",
            ));
        }
    }
    // These two texts end with their remedy.
    found.extend(
        plane
            .brokers_outside
            .iter()
            .map(|text| Problem::urgent("Clients cannot reach a broker", text, "")),
    );
    found.extend(
        plane
            .missing_rights
            .iter()
            .map(|text| Problem::minor("ACLs are missing", text, "")),
    );
    let conditions = &status.conditions;
    if let Some(text) = &conditions.bootstrap_disagreement {
        found.push(Problem::urgent("Warning", text, &check));
    }
    if let Some(text) = &conditions.cluster_change {
        found.push(Problem::minor("Warning", text, &check));
    }
    found.extend(blocked(&conditions.blocked, command));
    if let Some(at) = conditions.certificate_expired_at {
        found.push(Problem {
            at: Some(rfc3339(at)),
            ..Problem::urgent(
                "The listener's certificate expired",
                "Clients that verify it cannot connect",
                "Replace the files of `listener.tls.cert_file` and `listener.tls.key_file`. No restart is needed.",
            )
        });
    }
    if status.memory_waits > 0 {
        let text = format!("{} since startup", counted(status.memory_waits, "time"));
        found.push(Problem::minor(
            "Connections waited for memory",
            &text,
            "If the number keeps rising, raise the memory limit.",
        ));
    }
    found
}

/// Describes the partition that has waited longest, and lists some of the others.
fn blocked(all: &[BlockedPartition], command: impl Fn(&str) -> String) -> Option<Problem> {
    let describe = |it: &BlockedPartition| {
        let place = format!("{}-{} at offset {}", it.topic, it.partition, it.offset);
        format!("{place}: {}", it.cause)
    };
    let (first, others) = all.split_first()?;
    let record = format!("{} {} {}", first.topic, first.partition, first.offset);
    let advice = format!(
        "Remove that cause, or restore the object that {} names.",
        command(&format!("claim inspect {record}"))
    );
    Some(Problem {
        items: others.iter().take(MAX_ITEMS).map(describe).collect(),
        ..Problem::urgent("Consumers cannot move on", &describe(first), &advice)
    })
}
