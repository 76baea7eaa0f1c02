//! Describes the problems of one replica, each with its next step, for `/api/v1/status`.

use serde::Serialize;
use sizegate_protocol::text::{counted, rfc3339};

use super::status::StatusView;

/// A problem that needs attention.
#[derive(Debug, Default, Serialize)]
pub(super) struct Problem {
    /// Whether something is already broken, rather than at risk.
    pub is_urgent: bool,
    title: &'static str,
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
    if !plane.is_up {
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
    found.extend(
        status
            .warnings
            .iter()
            .map(|text| Problem::urgent("Warning", text, &check)),
    );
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
