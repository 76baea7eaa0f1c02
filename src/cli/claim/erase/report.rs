//! Formats the result of `claim erase` as text and JSON.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use sizegate_protocol::text::{counted, grouped, row, table};
use sizegate_store::MAX_CACHE_AGE;
use sizegate_ticket::{KeyLayout, ObjectKey, StoreKind, VerifiedTicket};

use super::EraseArgs;
use super::copies::{Copies, Listed, OtherRecord};
use super::tombstones::Tombstones;
use crate::cli::claim::{ClaimContext, CommandOutput, exit_code};

/// The maximum number of entries of each list in the text output.
const MAX_SHOWN: usize = 20;
/// The time after which no replica serves an erased value. The margin is for a response that is
/// being built.
const SERVED_FOR: Duration = MAX_CACHE_AGE.saturating_add(Duration::from_secs(5));

/// The state of an object before the command changes it.
pub(super) struct ObjectState {
    pub has_object: bool,
    pub has_trash_copy: bool,
    /// Whether an earlier erasure covers the ticket.
    pub has_marker: bool,
    /// A key that the erasure deletes or replaces, with its version id if the store has such ids.
    pub version: Option<(ObjectKey, String)>,
}

impl ObjectState {
    /// Returns whether nothing in the store shows that the object was ever there.
    pub(super) const fn is_absent(&self) -> bool {
        !self.has_marker && self.is_gone()
    }

    pub(super) const fn is_gone(&self) -> bool {
        !self.has_object && !self.has_trash_copy
    }

    const fn is_erased(&self) -> bool {
        self.has_marker && self.is_gone()
    }

    const fn describe(&self) -> &'static str {
        match (self.has_object, self.has_trash_copy) {
            (true, true) => "present, with a copy in the trash",
            (true, false) => "present",
            (false, true) => "in the trash",
            (false, false) if self.has_marker => "already erased",
            (false, false) => "missing, and not recorded as erased",
        }
    }
}

/// The result of a run.
pub(super) struct ErasureReport<'a> {
    pub args: &'a EraseArgs,
    pub context: &'a ClaimContext<'a>,
    pub verified: &'a VerifiedTicket,
    pub before: ObjectState,
    pub copies: Copies,
    pub tombstones: Tombstones,
    /// Whether the erasure may also erase the value of another record in the same topic, and
    /// `--include-shared` is missing.
    pub lacks_consent: bool,
    /// Whether the store is likely to keep deleted objects as old versions.
    pub keeps_versions: bool,
    pub is_written_again: bool,
}

impl ErasureReport<'_> {
    /// Returns whether this run erases the object.
    pub(super) const fn is_applied(&self) -> bool {
        self.args.apply && !self.lacks_consent
    }

    pub(super) fn outcome(&self) -> CommandOutput {
        let record = &self.args.record;
        let location = &self.verified.location;
        let copies = &self.copies;
        let is_erased = if self.is_applied() {
            !self.is_written_again
        } else {
            self.before.is_erased()
        };
        CommandOutput {
            text: self.text(),
            json: json!({
                "topic": record.topic,
                "partition": record.partition,
                "offset": record.offset,
                "applied": self.is_applied(),
                "erased": is_erased,
                "uri": self.context.uri_of(self.verified),
                "store": location.store.label(),
                "origin": {"cluster_id": location.origin.cluster, "topic": location.origin.topic},
                "had_object": self.before.has_object,
                "had_trash_copy": self.before.has_trash_copy,
                "already_erased": self.before.is_erased(),
                "written_again": self.is_written_again,
                "served_for_seconds": SERVED_FOR.as_secs(),
                "shared_with": copies.sharing,
                "tombstones": self.tombstones,
                "searched": copies.searched,
                "unread": copies.unread,
                "not_erased": {
                    "old_versions": self.keeps_versions,
                    "other_stores": self.in_other_stores(),
                    "objects": copies.same_digest,
                    "records": copies.same_value,
                },
            }),
            exit: exit_code(!is_erased || !self.tombstones.needed.is_empty(), false),
        }
    }

    /// Returns the addresses that the object has in earlier stores and in the mirrors' own stores.
    fn in_other_stores(&self) -> BTreeSet<String> {
        let claim = self.context.claim;
        let location = &self.verified.location;
        let earlier = match (location.store, &claim.reference_store) {
            (StoreKind::Reference, Some(reference)) => &reference.earlier,
            _ => &claim.earlier_stores,
        };
        let earlier = earlier.iter().map(|store| {
            let store = store.to_string();
            format!("{}/{}", store.trim_end_matches('/'), location.key.key())
        });
        let mirrored = self.copies.in_mirror_stores.iter().cloned();
        earlier.chain(mirrored).collect()
    }

    fn text(&self) -> String {
        let copies = &self.copies;
        let mut text = table(&[
            row(["record", &self.args.record.to_string()]),
            row(["object", &self.context.uri_of(self.verified)]),
            row(["state", self.before.describe()]),
            row(["searched", &copies.searched.join(" ")]),
        ]);
        let mut section = |title: &str, lines: Vec<String>| {
            text.push_str(&format!("\n{title}\n"));
            text.extend(lines.iter().map(|line| format!("  {line}\n")));
        };
        match copies.sharing.count {
            0 => section(
                "No other record in the searched topics shares the object.",
                Vec::new(),
            ),
            count => section(
                &format!("The object is shared with {}:", counted(count, "record")),
                lines(&copies.sharing, position),
            ),
        }
        if !copies.unread.is_empty() {
            section(
                "More records may share the object, because the following could not be read:",
                copies.unread.clone(),
            );
        }
        section("This command does not erase:", self.remaining());
        section(&self.conclusion(), Vec::new());
        let Tombstones { needed, unread } = &self.tombstones;
        if !needed.is_empty() {
            section(
                "Consumers of a compacted topic keep a key's earlier value when its latest record is erased. To finish, \
                 produce a tombstone or a new value for the key of:",
                needed.iter().map(ToString::to_string).collect(),
            );
        }
        if !unread.is_empty() {
            section(
                "A key may need a tombstone if its topic is compacted. The following could not be read:",
                unread.clone(),
            );
        }
        text
    }

    /// Lists what stays after the erasure.
    fn remaining(&self) -> Vec<String> {
        let mut all = vec![
            "the record's key, headers and ticket in Kafka".to_owned(),
            "backups of the store, and replicated buckets".to_owned(),
        ];
        if self.keeps_versions {
            all.push(
                "old versions or soft-deleted copies of the object, which this store may keep: delete \
                 them with its own tools"
                    .to_owned(),
            );
        }
        let others = self.in_other_stores().into_iter();
        all.extend(others.map(|uri| format!("the copy in another store, if it exists: {uri}")));
        all.extend(lines(&self.copies.same_digest, |uri| {
            format!("another object with the same value: {uri}")
        }));
        all.extend(lines(&self.copies.same_value, |record| {
            let place = match record.uri {
                Some(_) => "in another object",
                None => "in Kafka",
            };
            format!("{}, which has the same value {place}", position(record))
        }));
        all
    }

    /// Returns whether the object is named after its value. Its layout may differ from the one that
    /// is configured now.
    fn has_digest_in_key(&self) -> bool {
        let VerifiedTicket { ticket, location } = self.verified;
        location.key.key().contains(&ticket.sha256.hex())
    }

    fn conclusion(&self) -> String {
        let seconds = SERVED_FOR.as_secs();
        let (erased, remark) = if self.copies.has_value_elsewhere() {
            (
                "object",
                " The value remains in the other records and objects that are listed above.",
            )
        } else if self.context.claim.layout == KeyLayout::Event || !self.has_digest_in_key() {
            (
                "object",
                " In the event layout, a key does not contain the value's digest, so objects without a record cannot be searched \
                 for the same value.",
            )
        } else {
            ("value", "")
        };
        let result = if self.is_written_again {
            "The object was deleted, but it was written again meanwhile. Stop the producer of this value, and run the \
             command again."
                .to_owned()
        } else if self.lacks_consent {
            let start = if self.args.apply {
                "Nothing was erased."
            } else {
                "Dry run: nothing was changed."
            };
            let topic = &self.verified.location.origin.topic;
            let holds = if self.copies.is_origin_unread {
                format!(
                    "Topic {topic} could not be read completely, so the object may hold the value of other records too. Run \
                     the command again once it can be read, or use"
                )
            } else {
                let records = counted(self.copies.originals, "record");
                format!("The object holds the value of {records} of {topic}. Use")
            };
            format!(
                "{start} {holds} --apply with --include-shared to erase the {erased} of all of them permanently."
            )
        } else if self.args.apply {
            format!("The {erased} is erased. Replicas stop serving it within {seconds} seconds.")
        } else if self.before.is_erased() {
            format!("The {erased} is already erased.")
        } else {
            format!(
                "Dry run: nothing was changed. Use --apply to erase the {erased} permanently. Replicas then stop serving \
                 it within {seconds} seconds."
            )
        };
        result + remark
    }
}

fn lines<T>(list: &Listed<T>, describe: impl Fn(&T) -> String) -> Vec<String> {
    let mut lines: Vec<String> = list.first.iter().take(MAX_SHOWN).map(describe).collect();
    if let Some(more @ 1..) = list.count.checked_sub(lines.len() as u64) {
        lines.push(format!("and {} more", grouped(more)));
    }
    lines
}

fn position(record: &OtherRecord) -> String {
    let mirror = record.mirror.as_ref();
    format!(
        "{}-{} at offset {}{}",
        record.topic,
        record.partition,
        record.offset,
        mirror.map_or_default(|id| format!(" in mirror {id}"))
    )
}
