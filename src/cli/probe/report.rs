//! Formats the results of a probe as a table and as JSON.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use sizegate_protocol::text::{grouped, paragraph, row, table};
use sizegate_protocol::vocabulary::{Action, Codec, Gate};

use super::ladder::Step;
use super::outcome::{RefusedBy, SendOutcome};

/// The results of a probe: each step with its outcome through the proxy and directly at the broker.
pub(super) struct ProbeReport {
    pub topic: String,
    pub like: Option<String>,
    pub is_scratch: bool,
    /// The topic's rule offloads, so the running proxy may have stored objects for it.
    pub may_leave_objects: bool,
    pub action: Action,
    pub left_behind: Option<String>,
    pub steps: Vec<(Step, SendOutcome, SendOutcome)>,
}

/// The marks of a result that needs a comment, each with its explanation.
const OBSERVED: (&str, &str) = (
    "over the limit",
    "sizegate only observes this topic. Enforcing would act on these records.",
);
const UNEXPECTED: (&str, &str) = (
    "unexpected",
    "This configuration would refuse these records. Check that --through names sizegate and not a broker, and that the \
     proxy runs with this configuration.",
);

impl ProbeReport {
    /// Returns the mark of a step that exceeds its limit although sizegate did not refuse it.
    fn mark(&self, step: &Step, through: &SendOutcome) -> Option<(&'static str, &'static str)> {
        // Compression brings a batch within the limit on its wire size.
        let is_over = step.size_bytes > step.limit_bytes
            && (step.gate != Gate::Batch || step.codec == Codec::None);
        match (self.action, through.refused_by()) {
            _ if !is_over => None,
            (Action::Observe, RefusedBy::Nobody) => Some(OBSERVED),
            (Action::Reject, RefusedBy::Nobody | RefusedBy::Broker) => Some(UNEXPECTED),
            _ => None,
        }
    }

    /// Returns whether a lower limit hides a gate: another gate refuses even the step at this
    /// gate's limit, and none of this gate's steps is informative. A step that both this gate and
    /// the broker refuse is informative, because it shows that their limits agree. So is a
    /// compressed step that this gate refuses, because it shows what the gate adds to a limit on
    /// the compressed size.
    fn is_hidden(&self, gate: Gate) -> bool {
        let steps = || self.steps.iter().filter(|(step, ..)| step.gate == gate);
        let is_by_other = |through: &SendOutcome| through.gate().is_some_and(|other| other != gate);
        steps()
            .any(|(step, through, _)| step.size_bytes == step.limit_bytes && is_by_other(through))
            && steps().all(|(step, through, direct)| {
                through.refused_by() == RefusedBy::Sizegate
                    && (step.codec == Codec::None || is_by_other(through))
                    && match direct.refused_by() {
                        RefusedBy::Nobody => true,
                        RefusedBy::Broker => is_by_other(through),
                        RefusedBy::Sizegate | RefusedBy::Unreachable => false,
                    }
            })
    }

    pub(super) fn text(&self) -> String {
        let (hidden, shown): (Vec<_>, Vec<_>) = self
            .steps
            .iter()
            .partition(|(step, ..)| self.is_hidden(step.gate));
        let mut rows = vec![row([
            "GATE",
            "BYTES",
            "LIMIT",
            "CODEC",
            "THROUGH SIZEGATE",
            "DIRECT TO BROKER",
        ])];
        for (step, through, direct) in &shown {
            rows.push(row([
                step.gate.label(),
                &grouped(step.size_bytes),
                &format!("{} ({})", grouped(step.limit_bytes), step.source),
                step.codec.label(),
                &match self.mark(step, through) {
                    Some((mark, _)) => format!("{} ({mark})", through.summary()),
                    None => through.summary(),
                },
                &direct.summary(),
            ]));
        }
        let like = self
            .like
            .as_ref()
            .map_or_default(|model| format!(", with the limits and rule of {model}"));
        let mut text = format!("topic {}{like}\n{}\n", self.topic, table(&rows));
        let mut kinds = BTreeSet::new();
        for (_, through, direct) in &shown {
            for (route, found) in [("through sizegate", through), ("direct to broker", direct)] {
                let error = found.error_text();
                // One example of each kind is enough, without the fields that are meant for
                // programs.
                let error = error.split(" [gate=").next().unwrap_or_default();
                if error.is_empty() {
                    continue;
                }
                let is_first = kinds.insert((route, found.summary()));
                if is_first {
                    text += &paragraph("", &format!("{route}: {error}"));
                    text.push('\n');
                }
            }
        }
        let mut gates = Vec::from_iter(hidden.iter().map(|(step, ..)| step.gate.label()));
        gates.dedup();
        if !gates.is_empty() {
            text += &paragraph(
                "",
                &format!(
                    "A lower limit hides these gates: {}. --output json has every step.",
                    gates.join(", ")
                ),
            );
        }
        text.truncate(text.trim_end().len());
        text.push('\n');
        if let Some((mark, meaning)) = self
            .steps
            .iter()
            .find_map(|(step, through, _)| self.mark(step, through))
        {
            text.push_str(&format!("\n{mark}: {meaning}\n"));
        }
        if let Some(error) = &self.left_behind {
            text.push_str(&format!(
                "\nThe topic {} could not be deleted: {error}\n",
                self.topic
            ));
        } else if self.is_scratch {
            text.push_str("\nThe scratch topic was deleted.\n");
        }
        if self.is_scratch && self.may_leave_objects {
            text.push_str("The topic's rule offloads values, so large probe values remain in the object store under the scratch \
             topic's name.\n");
        }
        text
    }

    pub(super) fn to_json(&self) -> Value {
        let steps = self.steps.iter().map(|(step, through, direct)| {
            json!({
                "gate": step.gate.label(), "size_bytes": step.size_bytes, "limit_bytes": step.limit_bytes,
                "source": step.source.label(), "codec": step.codec.label(),
                "through": through.to_json(), "past": direct.to_json(),
                "is_unexpected": self.mark(step, through) == Some(UNEXPECTED),
            })
        });
        json!({
            "topic": self.topic, "like": self.like, "is_deleted": self.is_scratch && self.left_behind.is_none(),
            "left_behind": self.left_behind, "rungs": steps.collect::<Vec<_>>(),
        })
    }
}
