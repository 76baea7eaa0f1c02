//! Formats the result of `claim gc` as text and JSON.

use serde_json::{Value, json};
use sizegate_protocol::text::{counted, grouped, row, table};
use sizegate_store::Failure;

use super::{Counts, GcArgs};
use crate::cli::claim::references::{References, row_name};
use crate::cli::claim::{CommandOutput, exit_code};

/// The result of a run.
pub(super) struct GcReport<'a> {
    /// The reasons why objects were skipped.
    pub doubts: Vec<String>,
    pub counts: Counts,
    pub read: &'a References,
    pub foreign: u64,
    pub is_truncated: bool,
    pub failures: Vec<(String, Failure)>,
}

impl GcReport<'_> {
    pub(super) fn outcome(&self, args: &GcArgs) -> CommandOutput {
        let unreadable = self.read.tickets.unreadable_batches;
        let counts = self.counts.values();
        let is_any = counts.clone().any(|counts| {
            counts.into_trash > 0 || counts.restored > 0 || counts.removed > 0 || counts.erased > 0
        });
        let topics = self.counts.iter().map(|((topic, store), counts)| {
            let mut counts = serde_json::to_value(counts).unwrap_or_default();
            if let Value::Object(fields) = &mut counts {
                fields.insert("topic".to_owned(), json!(topic));
                fields.insert("store".to_owned(), json!(store.label()));
            }
            counts
        });
        let failures = self.failures.iter().map(|(key, failure)| {
            json!({"key": key, "class": failure.class, "code": failure.code, "text": failure.text})
        });
        let is_left = self.is_truncated || (is_any && !args.apply);
        CommandOutput {
            text: self.text(args, is_any),
            json: json!({
                "applied": args.apply,
                "topics": topics.collect::<Vec<Value>>(),
                "tickets_read_from": self.read.topics,
                "mirrors": self.read.mirrors_json(),
                "unreadable_batches": unreadable,
                "foreign_objects": self.foreign,
                "doubts": self.doubts,
                "more_is_left": self.is_truncated,
                "failures": failures.collect::<Vec<Value>>(),
            }),
            exit: exit_code(
                is_left,
                unreadable > 0 || !self.doubts.is_empty() || !self.failures.is_empty(),
            ),
        }
    }

    fn text(&self, args: &GcArgs, is_any: bool) -> String {
        let mut rows = vec![row([
            "TOPIC",
            "OBJECTS",
            "WITH TICKET",
            "TOO RECENT",
            "SKIPPED",
            "TRASHED",
            "BYTES",
            "IN TRASH",
            "RESTORED",
            "REMOVED",
            "BYTES",
        ])];
        for ((topic, store), counts) in &self.counts {
            rows.push(row([
                &row_name(topic, *store),
                &grouped(counts.objects),
                &grouped(counts.with_ticket),
                &grouped(counts.young),
                &grouped(counts.left),
                &grouped(counts.into_trash),
                &grouped(counts.into_trash_bytes),
                &grouped(counts.in_trash),
                &grouped(counts.restored),
                &grouped(counts.removed),
                &grouped(counts.removed_bytes),
            ]));
        }
        let unreadable = self.read.tickets.unreadable_batches;
        let mut text = format!("{}\n{}", self.read.describe(), table(&rows));
        let mut push_paragraph = |line: String| text.push_str(&format!("\n{line}\n"));
        let left: u64 = self
            .counts
            .values()
            .map(|counts| counts.left)
            .fold(0, u64::saturating_add);
        if unreadable > 0 {
            push_paragraph(format!(
                "{} could not be read and may contain tickets, so the objects that they could reference were skipped.",
                counted(unreadable, "batch")
            ));
        } else if !self.doubts.is_empty() {
            push_paragraph(
                "Objects were skipped wherever it is uncertain whether they are still needed."
                    .to_owned(),
            );
        } else if left > 0 && !args.restore {
            push_paragraph(format!(
                "Skipped {} of topics whose tickets were not read. Pass these topics as arguments, or use \
                 --gone-topics if they were deleted.",
                counted(left, "object")
            ));
        }
        let erased = self.counts.values().map(|counts| counts.erased);
        if let erased @ 1.. = erased.fold(0, u64::saturating_add) {
            push_paragraph(format!(
                "Found {} left over from an erasure. Such objects are deleted, and never restored.",
                counted(erased, "object")
            ));
        }
        if self.foreign > 0 {
            push_paragraph(format!(
                "Skipped {} that sizegate did not write.",
                counted(self.foreign, "object")
            ));
        }
        for (key, failure) in &self.failures {
            push_paragraph(format!("{key}: {failure}"));
        }
        if self.is_truncated {
            push_paragraph(
                "The limit on objects per run was reached. Run the command again to continue."
                    .to_owned(),
            );
        }
        if is_any && !args.apply {
            push_paragraph(
                "Dry run: nothing was changed. Use --apply to make these changes.".to_owned(),
            );
        }
        text
    }
}
