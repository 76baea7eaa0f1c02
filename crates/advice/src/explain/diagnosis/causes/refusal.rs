//! Describes the cause that one of sizegate's own messages names.

use sizegate_protocol::error_code::{INVALID_RECORD, RECORD_LIST_TOO_LARGE};
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{
    Codec, Field, Gate, Limit, LimitSource, MIN_ROOM_BYTES, MemberLimit, Note, OFFLOAD_MAX_BYTES,
};

use super::Error;
use crate::explain::changes::{Cure, Plan, Target, TopicKey};
use crate::explain::diagnosis::reader::Fact;
use crate::explain::diagnosis::table::{MEMORY, Suspect};
use crate::explain::diagnosis::{By, Cause};
use crate::explain::preferred;
use sizegate_policy::libraries::large_values::NOT_SHRINKABLE;
use sizegate_policy::refusal::EXEMPT_MEMBER;

impl Error<'_> {
    /// Describes the cause of a refusal by sizegate, or of one by the broker that sizegate has
    /// passed on.
    pub(super) fn refusal(&self) -> Cause {
        let found = self.found;
        let ours = |setting: &str, text: &str, cure: Option<Cure>| {
            self.cause(By::Sizegate, setting, text, cure)
        };
        let cut_off = |party| {
            self.cause(
                party,
                "",
                "The message is cut off. Explain the whole line from sizegate's log.",
                [],
            )
        };
        if found.is_cut && found.says(Fact::Forwarded) {
            return cut_off(By::Broker);
        } else if found.is_cut {
            return cut_off(By::Sizegate);
        } else if found.says(Fact::Forwarded) {
            return self.describe(Suspect::Topic(
                match found
                    .number(Field::Code)
                    .and_then(|code| code.try_into().ok())
                {
                    Some(RECORD_LIST_TOO_LARGE) => TopicKey::Segment,
                    Some(INVALID_RECORD) => TopicKey::Decompressed,
                    _ => TopicKey::Message,
                },
            ));
        }
        if found.notes(Note::SideFailed) {
            let cure = found
                .text(Field::SideTopic)
                .map(str::to_owned)
                .and_then(|side| match found.number(Field::SideTopicBytes) {
                    Some(bytes) => Some(Cure::Raise(Target::Topic(side, TopicKey::Message), bytes)),
                    None => Some(Cure::Raise(
                        Target::NewTopic(side),
                        self.record?.uncompressed_bytes.max(1 << 20),
                    )),
                });
            return ours(
                "divert",
                "The side topic cannot take the record, so keep the rule and fix that topic. sizegate check --cluster checks it.",
                cure,
            );
        }
        if found.lacks_memory() {
            return self.describe(MEMORY);
        }
        let Some(limit) = self.limit() else {
            return cut_off(By::Sizegate);
        };
        let key = limit.gate.limit_key();
        if found.says(Fact::Offloaded) {
            return ours(
                key,
                "In enforce mode, the value goes to the object store. No limit needs to change.",
                None,
            );
        } else if found.notes(Note::Exempt) {
            return ours(key, EXEMPT_MEMBER, None);
        } else if found.is_unreadable() {
            return ours(
                "",
                "The batch cannot be decoded. Check the producer's codec. No limit needs to change.",
                None,
            );
        } else if limit.gate == Gate::Codec {
            let codec = found.text(Field::Allow).and_then(Codec::from_label);
            return ours(
                key,
                "The topic's rule allows only certain codecs for large batches.",
                codec.map(Cure::Codec),
            );
        } else if found.notes(Note::NotShrinkable) {
            return self.not_shrinkable(&limit);
        } else if found.notes(Note::OffloadMax) {
            let size_bytes = found
                .stated_bytes()
                .max(self.record.and_then(|record| record.value_bytes));
            return ours(
                OFFLOAD_MAX_BYTES,
                "The value is larger than the topic's rule allows for offloading.",
                size_bytes.map(|bytes| Cure::of_offload_maximum(&limit, bytes)),
            );
        }
        let lowest_bytes = limit
            .value
            .min(found.number(Field::AlsoLimitBytes).unwrap_or(u64::MAX));
        if found.lacks_details() {
            return ours(
                key,
                "The change depends on the batch's records, the configuration and the topics' settings.",
                None,
            );
        } else if found.notes(Note::Total)
            && let Some(record_bytes) = found.number(Field::LargestBytes)
        {
            return ours(
                key,
                "No single record is too large, but their batch is.",
                Some(Cure::of_total(lowest_bytes, record_bytes)),
            );
        } else if let Some(record) = self
            .record
            .filter(|record| found.is_total() && record.single_batch_bytes <= lowest_bytes)
        {
            return ours(
                key,
                "The batch is too large in total. Not all of its records were measured, so they are assumed to be of equal size.",
                Some(Cure::of_total(lowest_bytes, record.record_bytes)),
            );
        } else if found.needs_plan() {
            let text = "Send smaller records. Allowing this size can take several changes in a certain order, which depend on \
                        the configuration and the topics' settings.";
            return ours(key, text, None);
        }
        let size_bytes = found
            .stated_bytes()
            .max(self.record.map(|record| record.size_at(limit.gate)));
        let wire_bytes = if found.is_alone() {
            None
        } else {
            found.number(Field::BatchBytes)
        };
        let is_outdated = limit.is_room && limit.value < MIN_ROOM_BYTES;
        let room_bytes = MIN_ROOM_BYTES.saturating_add(limit.headroom_bytes);
        // A rule for such a size would lower the limit that the topic gets after the upgrade.
        let upgrade_suffices = is_outdated && size_bytes.is_some_and(|bytes| bytes <= room_bytes);
        let cure = if upgrade_suffices || limit.gate == Gate::Ratio && wire_bytes.is_none() {
            None
        } else {
            size_bytes
                .map(|bytes| Cure::of_limit(&limit, &self.topic(), bytes, wire_bytes.unwrap_or(1)))
        };
        let (setting, text) = match (&cure, limit.gate) {
            (Some(Cure::Raise(Target::Writer(_), _)), _) => (
                "families",
                "The record is too large for the producer of its dead letters. Raise \
                 max.request.size there to the value below."
                    .to_owned(),
            ),
            _ if limit.source == LimitSource::Family => (
                "families",
                "The record would not fit as a retry or dead letter.".to_owned(),
            ),
            (Some(Cure::Raise(Target::Topic(_, key), _)), _) => {
                (key.label(), format!("The batch exceeds the topic's {key}."))
            }
            (Some(Cure::Raise(Target::Brokers(key), _)), _) => {
                (*key, format!("The request exceeds the broker's {key}."))
            }
            (_, Gate::Frame) => (
                "listener.frame_bytes",
                "The request exceeds listener.frame_bytes. If memory.budget is set, keep it at \
                 least as large."
                    .to_owned(),
            ),
            _ if upgrade_suffices => (
                key,
                "The refusal comes from sizegate 0.21.0. Upgrade the replicas, because later releases accept at least 1 MiB \
                 in a topic that is named like a retry or dead-letter topic."
                    .to_owned(),
            ),
            _ if limit.is_room && !is_outdated => (key, preferred::declaration(&self.topic(), &limit)),
            (_, Gate::Batch) => (
                key,
                format!(
                    "The batch exceeds {key}. Keep listener.frame_bytes and any maximum in \
                     topic_config at least as large."
                ),
            ),
            _ => (
                key,
                format!("The record exceeds {key} in sizegate's configuration."),
            ),
        };
        match self.decisive_headers_bytes(&limit) {
            Some(bytes) => {
                let headers = preferred::fewer_headers(bytes);
                ours(setting, &format!("{text} {headers}"), cure)
            }
            None => ours(setting, &text, cure),
        }
    }

    /// Returns the size of the refused record's headers, if it is within the limit without them.
    fn decisive_headers_bytes(&self, limit: &Limit) -> Option<u64> {
        let headers_bytes = self.found.number(Field::LargeHeadersBytes)?;
        let size_bytes = self.found.number(Field::SizeBytes)?;
        let fits = size_bytes.saturating_sub(headers_bytes) <= limit.value;
        let includes_headers = limit.gate.grows() && limit.gate != Gate::Headers;
        (fits && includes_headers).then_some(headers_bytes)
    }

    /// Describes a batch that is too large in total although its topic offloads.
    fn not_shrinkable(&self, limit: &Limit) -> Cause {
        let profile = self.question.profile();
        let mut plan = Plan::new(self.needs, Some(true));
        let mut text = format!("The batch is too large in total. {NOT_SHRINKABLE}");
        if self.needs.must_make_room {
            let bytes = self.needs.full_batch_bytes.unwrap_or(profile.default_bytes);
            if bytes > profile.default_bytes {
                plan.set(Target::Producer, bytes);
            } else {
                text.extend(
                    profile
                        .raising_rule(&self.needs)
                        .map(|rule| format!(" {rule}")),
                );
            }
            if self.question.max_request_size != Some(bytes) {
                text = format!(
                    "{text} This advice assumes that the producer's limit is {} bytes. If it is higher, keep it.",
                    grouped(bytes)
                );
            }
        } else {
            let bytes = self.found.refused_batch_bytes();
            let records = self.found.number(Field::Records);
            let average_bytes = bytes.unwrap_or(0).div_ceil(records.unwrap_or(1).max(1));
            plan.add(Cure::of_total(
                limit.value,
                average_bytes.min(limit.value / 2),
            ));
        }
        self.planned(By::Sizegate, limit.gate.limit_key(), &text, &plan)
    }

    /// Restores the limit that a refusal describes.
    fn limit(&self) -> Option<Limit> {
        let found = self.found;
        let rule = found.text(Field::MemberRule).or(found.text(Field::Rule));
        let source = found.text(Field::Source).and_then(LimitSource::from_label);
        let source = source.unwrap_or(LimitSource::Rule);
        let name = if source == LimitSource::Family {
            Some(found.text(Field::Member)?)
        } else {
            rule
        };
        Some(Limit {
            gate: found.gate()?,
            value: found.number(Field::LimitBytes)?,
            source,
            name: name.map(Into::into),
            headroom_bytes: found.number(Field::HeadroomBytes).unwrap_or(0),
            is_room: source == LimitSource::Rule && found.number(Field::HeadroomBytes).is_some(),
            member_limit: (found.text(Field::MemberLimit) == Some("writer"))
                .then_some(MemberLimit::Writer)
                .or(rule.map(|rule| MemberLimit::Rule(rule.into()))),
        })
    }
}
