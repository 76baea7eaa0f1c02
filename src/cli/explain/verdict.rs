//! Qualifies the verdict of an answer about an error message. `src/admin/page/verdict.js` does the same for the page.

use serde_json::{Value, json};
use sizegate_policy::explain::CheckOutcome;
use sizegate_protocol::text::paragraph;
use sizegate_protocol::vocabulary::Action;

use super::source::Reply;

/// The verdict if the lower bound on a refused size exceeds no limit.
const UNDECIDED: &str = "sizegate cannot tell without the exact size whether the record fits. The message gives only a \
                         lower bound, which no known limit refuses.";
/// The sentence before any other verdict under which that bound passes.
const ONLY_FOR_BOUND: &str =
    "The message gives only a lower bound on the size, and this verdict holds only for that bound.";
/// The sentence before the verdict on a refused batch, if the user has asked about a size that passes.
const PASSES_ALONE: &str = "The given size alone passes, so this answer is for the refused batch.";

impl Reply {
    /// Returns whether no party refuses the record, if the answer says so.
    pub(super) fn passes(&self) -> Option<bool> {
        self.field("passes").as_bool()
    }

    /// Marks an answer as being about a lower bound, which can show that a record is refused, but not that it passes.
    pub(super) fn qualify_for_bound(&mut self) {
        if self.passes() != Some(true) {
            return;
        }
        self.set_field("passes", Value::Null);
        if self.is_plain_acceptance() {
            self.set_verdict(UNDECIDED);
        } else {
            self.prefix_verdict(ONLY_FOR_BOUND);
        }
    }

    /// Marks an answer as being about the refused batch instead of the given size.
    pub(super) fn qualify_for_batch(&mut self) {
        self.prefix_verdict(PASSES_ALONE);
    }

    /// Returns whether all limits are known, none is exceeded, and the batch is forwarded unchanged.
    fn is_plain_acceptance(&self) -> bool {
        let plain = [CheckOutcome::Passes, CheckOutcome::Memory].map(CheckOutcome::label);
        self.outcomes().all(|outcome| plain.contains(&outcome))
            && self.rows("unseen").next().is_none()
            && self.field("offloaded_records").is_null()
            && !self.lacks_rules
            && !self.is_divided()
    }

    /// Returns whether a diverting rule divides the batch. The checks are then those of one part, so they do not show it.
    fn is_divided(&self) -> bool {
        let is_exceeded = |limit: &Value| {
            let size = format!("{}_bytes", limit.get("gate")?.as_str()?);
            Some(self.field("record").get(size)?.as_u64()? > limit.get("limit_bytes")?.as_u64()?)
        };
        self.field("action") == Action::Divert.label()
            && self
                .rows("limits")
                .any(|limit| is_exceeded(limit) == Some(true))
    }

    fn prefix_verdict(&mut self, sentence: &str) {
        let verdict = self.field("verdict").as_str().unwrap_or_default();
        // The verdict may come from a proxy, and goes to a terminal.
        let verdict = verdict.replace(char::is_control, "");
        self.set_verdict(&format!("{sentence} {verdict}"));
    }

    fn set_verdict(&mut self, verdict: &str) {
        self.set_field("verdict", json!(verdict));
        // The verdict is the first paragraph.
        let rest = self.text.split_once("\n\n");
        let rest = rest.map(|(_, rest)| format!("\n{rest}"));
        self.text = paragraph("", verdict) + &rest.unwrap_or_default();
    }

    fn set_field(&mut self, name: &str, value: Value) {
        if let Some(field) = self.json.get_mut(name) {
            *field = value;
        }
    }
}
