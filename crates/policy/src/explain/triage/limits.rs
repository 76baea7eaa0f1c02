//! Advises on the limits of the topic, its rule and the brokers.

use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{
    Gate, LimitSource, MAX_DECOMPRESSED_MESSAGE_BYTES, MAX_MESSAGE_BYTES, SEGMENT_BYTES,
    SOCKET_REQUEST_MAX_BYTES,
};

use super::{Advice, AdviceState, Triage, advice};
use crate::explain::checks::{CheckOutcome, Party, is_too_many_records};
use crate::explain::limits::CandidateRole;
use crate::explain::text::fewer_records;
use crate::producer_codec_setting;

impl Triage<'_> {
    /// Advises on the topic's own settings and on its rule.
    pub(super) fn topic(&self) -> Advice {
        const STEP: &str = "the topic's limits";
        let topic = &self.question.topic;
        if let Some(text) = self.many_records_advice() {
            return advice(STEP, AdviceState::Look, text, None);
        }

        let mut configs = Vec::new();
        for check in self.refusals(Party::Broker) {
            match &*check.what {
                SEGMENT_BYTES => configs.push((SEGMENT_BYTES, check.size_bytes)),
                MAX_DECOMPRESSED_MESSAGE_BYTES => {
                    configs.push((MAX_DECOMPRESSED_MESSAGE_BYTES, check.size_bytes));
                }
                SOCKET_REQUEST_MAX_BYTES => {}
                _ => {
                    configs.retain(|(key, _)| *key != MAX_MESSAGE_BYTES);
                    configs.push((MAX_MESSAGE_BYTES, check.size_bytes));
                }
            }
        }
        let configured = self.configured_limit_advice();
        if configs.is_empty() {
            if let Some(configured) = configured {
                return configured;
            }
            let unknown = self
                .checks
                .iter()
                .any(|check| check.outcome == CheckOutcome::Unknown);
            let (state, text) = if unknown {
                (
                    AdviceState::Look,
                    format!("The broker's limits for {topic} are unknown."),
                )
            } else if self.with_ticket.is_some() {
                (
                    AdviceState::Fine,
                    format!(
                        "{topic} accepts a record of these sizes: its {}-byte value goes to the object store.",
                        grouped(self.record.value_bytes.unwrap_or(0))
                    ),
                )
            } else {
                (
                    AdviceState::Fine,
                    format!("{topic} accepts a record of these sizes."),
                )
            };
            return advice(STEP, state, text, None);
        }
        let requirements: Vec<String> = configs
            .iter()
            .map(|(key, bytes)| format!("{key} of at least {}", grouped(*bytes)))
            .collect();
        let text = format!(
            "{topic} needs {}. The change takes effect immediately, without a restart.",
            requirements.join(" and ")
        );
        let command = self.commands.set_topic(topic, &configs);
        match configured {
            Some(more) => {
                let commands = [Some(command), more.command].into_iter().flatten();
                let command = commands.collect::<Vec<_>>().join("\n");
                advice(
                    STEP,
                    AdviceState::Change,
                    format!("{text} {}", more.text),
                    Some(command),
                )
            }
            None => advice(STEP, AdviceState::Change, text, Some(command)),
        }
    }

    /// Advises on a batch that is too large although none of its records is. The fix belongs in the producer, not the
    /// topic.
    fn many_records_advice(&self) -> Option<String> {
        let first = self
            .checks
            .iter()
            .find(|check| check.outcome == CheckOutcome::Refuses)?;
        is_too_many_records(self.record, first).then(|| {
            let needed = self
                .checks
                .iter()
                .filter(|check| check.outcome == CheckOutcome::Refuses && check.by != Party::Client)
                .map(|check| check.size_bytes)
                .max()
                .unwrap_or(first.size_bytes);
            format!(
                "No single record is too large ({} bytes each), so change the producer: {}. (To accept batches of {} \
                 records, {} would have to allow {}.)",
                grouped(self.record.record_bytes),
                fewer_records(self.question),
                grouped(self.record.records.into()),
                first.what,
                grouped(needed)
            )
        })
    }

    /// Advises on a violation of a configured limit, which no broker setting can fix.
    fn configured_limit_advice(&self) -> Option<Advice> {
        const STEP: &str = "the topic's limits";
        let over = self.limits.iter().filter(|limit| {
            let check = self
                .checks
                .iter()
                .find(|check| check.gate() == Some(limit.gate));
            check.is_some_and(|check| {
                matches!(
                    check.outcome,
                    CheckOutcome::Refuses | CheckOutcome::Observes
                ) || (check.outcome == CheckOutcome::Offloads && self.with_ticket.is_none())
            })
        });
        let set = over
            .filter(|limit| matches!(limit.source, Some(LimitSource::Rule | LimitSource::Family)))
            .collect::<Vec<_>>();
        let first = set.first()?;
        let what: Vec<String> = set
            .iter()
            .flat_map(|limit| {
                limit
                    .chain
                    .iter()
                    .filter(|part| part.role == CandidateRole::InForce)
            })
            .map(|part| format!("{} ({})", part.what, grouped(part.bytes)))
            .collect();
        let mut text = format!("The limit is set by sizegate: {}.", what.join("; "));
        let mut command = None;
        if first.source == Some(LimitSource::Family) {
            let kept = set
                .iter()
                .filter(|limit| limit.source == Some(LimitSource::Family));
            for limit in kept.filter_map(|gate| self.family_limit(gate.gate)) {
                let (part, align) = self.describe_family_limit(limit);
                if !text.contains(&part) {
                    text.push_str(&part);
                }
                command = command.or(align);
            }
        } else if first.gate == Gate::Frame && self.with_ticket.is_some() {
            text.push_str(
                " This limit applies before the value is offloaded. Raise it, keep memory.budget at least as large, \
                 and restart sizegate. The brokers need no change.",
            );
        } else if first.gate == Gate::Frame {
            text.push_str(
                " Raise it, up to the brokers' socket.request.max.bytes, and restart sizegate.",
            );
        } else if self.policy.remedy.is_none() {
            match &self.policy.codecs {
                Some(rule) if first.gate == Gate::Codec => {
                    let setting = producer_codec_setting("", rule.proposed());
                    text.push_str(&format!(" Set {setting} in the producer."));
                }
                _ => text
                    .push_str(" Send smaller records, or ask the rule's owner to raise the limit."),
            }
        }
        // The rule's remedy comes last, because it may not end with a full stop.
        if let Some(remedy) = &self.policy.remedy {
            text.push_str(" The rule's remedy: ");
            text.push_str(remedy);
        }
        Some(advice(STEP, AdviceState::Change, text, command))
    }

    /// Advises on the brokers' socket limit and on their default for topics.
    pub(super) fn broker(&self) -> Advice {
        const STEP: &str = "the broker's default";
        if let Some(socket) = self
            .refusals(Party::Broker)
            .find(|check| check.what == SOCKET_REQUEST_MAX_BYTES)
        {
            let text = format!(
                "A request of this size needs socket.request.max.bytes of {} or more in each broker's \
                 server.properties, followed by a restart. Otherwise the broker closes the connection, and the client \
                 retries for minutes without reporting a size error.",
                grouped(socket.size_bytes.saturating_add(1024))
            );
            return advice(STEP, AdviceState::Change, text, None);
        }
        let setting = self
            .facts
            .topic
            .and_then(|topic| topic.max_message_bytes.as_ref());
        let (state, text) = match setting {
            None => (
                AdviceState::Look,
                "The broker's default is unknown.".to_owned(),
            ),
            Some(setting) if setting.is_override() => (
                AdviceState::Fine,
                format!(
                    "message.max.bytes does not apply: the topic's {MAX_MESSAGE_BYTES} overrides it, whether it is \
                     larger or smaller."
                ),
            ),
            Some(setting) => (
                match self
                    .refusals(Party::Broker)
                    .any(|check| check.what == MAX_MESSAGE_BYTES)
                {
                    true => AdviceState::Look,
                    false => AdviceState::Fine,
                },
                format!(
                    "The topic inherits {} ({}). This default applies to every topic, so leave it unchanged and \
                     override it on this topic if necessary.",
                    grouped(setting.value()),
                    setting.source().text()
                ),
            ),
        };
        advice(STEP, state, text, None)
    }
}
