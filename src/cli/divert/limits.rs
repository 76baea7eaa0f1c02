//! Finds every limit that a returning record exceeds. The proxy stops measuring at the first, but
//! the operator must raise all.

use bytes::Bytes;
use serde::Serialize;
use sizegate_advice::findings::Comparison;
use sizegate_policy::{
    BatchFacts, Client, Limit, MemberBound, MemberLimit, Size, TopicPolicy, Violation,
};
use sizegate_protocol::batch::BATCH_HEADER_BYTES;
use sizegate_protocol::codec::{Decoders, gain_percent};
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{
    Action, Codec, Gate, LIMITS, LimitSource, MAX_DECOMPRESSED_MESSAGE_BYTES, MAX_MESSAGE_BYTES,
    MIN_GAIN_PERCENT, SEGMENT_BYTES,
};
use sizegate_ticket::{OpenBatch, has_header_name};

use super::copy::DivertedRecord;

/// A setting that is too low for a record.
#[derive(Serialize)]
pub(super) struct NeededLimit {
    /// The rule, topic or family that has the setting.
    pub of: String,
    pub key: &'static str,
    /// The smallest value that accepts the record.
    pub value: u64,
    /// Whether the topic's rule or the top-level `limits` set it. Any other limit protects a broker
    /// or a dead letter.
    #[serde(skip)]
    pub is_by_rule: bool,
}

impl NeededLimit {
    /// Names the setting behind a limit, and undoes the headroom that a family applied to it.
    fn of(limit: &Limit, size: u64) -> Self {
        let name = limit.name.as_deref().unwrap_or(LIMITS);
        let section = |rule: &str| {
            if rule == LIMITS {
                rule.to_owned()
            } else {
                format!("rule {rule}")
            }
        };
        let key = if limit.gate == Gate::Codec {
            "codecs.above"
        } else {
            limit.gate.limit_key()
        };
        let (of, key) = match &limit.member_limit {
            Some(MemberLimit::Writer) => {
                (format!("the family of {name}"), "writer_max_request_size")
            }
            Some(MemberLimit::Rule(rule)) => (section(rule), key),
            None if limit.is_room => ("a rule for that topic alone".to_owned(), key),
            None => (section(name), key),
        };
        let value = if limit.source == LimitSource::Family {
            size.saturating_add(limit.headroom_bytes)
        } else if limit.is_room {
            size
        } else {
            size.saturating_sub(limit.headroom_bytes)
        };
        Self {
            of,
            key,
            value,
            is_by_rule: limit.source == LimitSource::Rule,
        }
    }

    pub(super) fn describe(&self) -> String {
        format!("{} of {} in {}", self.key, grouped(self.value), self.of)
    }
}

/// Checks a one-record batch for `topic` under the rule for the record's sender.
///
/// # Errors
/// The reason why no limit would let the record return.
pub(super) fn needed_limits(
    comparison: &Comparison<'_>,
    topic: &str,
    record: &DivertedRecord,
    batch: &Bytes,
    decoders: &mut Decoders,
) -> Result<Vec<NeededLimit>, String> {
    let client = comparison.policy.client_rules(Client {
        client_id: Some(&record.diversion.client_id),
        principal: record.diversion.principal.as_deref(),
        software: None,
    });
    let policy = comparison.policy.for_client(topic, &client);
    let open = OpenBatch::open(batch, u64::MAX, decoders)
        .map_err(|why| format!("it cannot be decoded ({why})"))?;
    let mut headers = open
        .parts()
        .filter_map(|(_, parts)| open.records().get(parts.headers));
    if policy.tickets.is_some() && headers.any(has_header_name) {
        return Err("it has the header of a ticket, which could block consumers".to_owned());
    }
    let mut needed = at_broker(comparison, topic, batch.len() as u64);
    let record_bytes = open.records().len() as u64;
    let decompressed = comparison
        .topic(topic)
        .and_then(|facts| facts.max_decompressed_message_bytes());
    if open.encoding().codec() != Codec::None
        && decompressed.is_some_and(|limit| limit.value() < record_bytes)
    {
        needed.push(NeededLimit {
            of: format!("topic {topic}"),
            key: MAX_DECOMPRESSED_MESSAGE_BYTES,
            value: record_bytes,
            is_by_rule: false,
        });
    }
    if policy.action != Action::Observe {
        needed.extend(configured(&policy, &open, decoders));
        // The proxy does not apply a member's limit that the headroom uses up.
        let has_room = |member: &&MemberBound| {
            comparison
                .learned(&member.topic)
                .is_some_and(|limit| limit.value > member.headroom_bytes)
        };
        for member in policy.members.iter().filter(has_room) {
            let bytes = member.headroom_bytes.saturating_add(batch.len() as u64);
            needed.extend(at_broker(comparison, &member.topic, bytes));
        }
    }
    Ok(needed)
}

fn at_broker(comparison: &Comparison<'_>, topic: &str, batch_bytes: u64) -> Vec<NeededLimit> {
    let settings = comparison.topic(topic).into_iter().flat_map(|facts| {
        [
            (MAX_MESSAGE_BYTES, facts.max_message_bytes()),
            (SEGMENT_BYTES, facts.segment_bytes()),
        ]
    });
    settings
        .filter(|(_, setting)| {
            setting
                .as_ref()
                .is_some_and(|setting| setting.value() < batch_bytes)
        })
        .map(|(key, _)| NeededLimit {
            of: format!("topic {topic}"),
            key,
            value: batch_bytes,
            is_by_rule: false,
        })
        .collect()
}

fn configured(
    policy: &TopicPolicy,
    batch: &OpenBatch,
    decoders: &mut Decoders,
) -> Vec<NeededLimit> {
    let wire_bytes = batch.header().wire_bytes();
    let uncompressed_bytes = batch.records().len().saturating_add(BATCH_HEADER_BYTES) as u64;
    let codec_rule = policy
        .codecs
        .as_ref()
        .filter(|rule| !rule.allows(batch.header().codec()));
    let codec_limit = codec_rule.and_then(|rule| {
        let gain = rule
            .fastest()
            .and_then(|with| gain_percent(batch.records(), Codec::None, with, decoders));
        let is_exempt =
            rule.unless_incompressible && gain.is_some_and(|percent| percent < MIN_GAIN_PERCENT);
        (!is_exempt).then(|| rule.limit())
    });
    let facts = BatchFacts {
        wire_bytes,
        uncompressed: Some(Size::Exact(uncompressed_bytes)),
        codec: batch.header().codec(),
        records: 1,
        largest: None,
        seen: None,
    };
    let Some((index, record)) = batch.parts().next() else {
        return Vec::new();
    };
    let needed = |Violation { limit, size, .. }| match limit.gate {
        Gate::Ratio => NeededLimit::of(&limit, size.bytes().div_ceil(wire_bytes)),
        _ => NeededLimit::of(&limit, size.bytes()),
    };
    let limits = policy
        .batch
        .iter()
        .chain(policy.inside_limits())
        .chain(&codec_limit);
    policy
        .violations(limits, &facts, (index, &record.sizes))
        .map(needed)
        .collect()
}
