//! Decides why the new settings of a topic are stricter than the old ones.

use std::fmt;

use sizegate_config::{Bounds, Codecs, Offload, StoreFailureAction, TopicConfig};
use sizegate_policy::MemberBound;
use sizegate_protocol::vocabulary::{Action, DEFAULT_MAX_MESSAGE_BYTES, Gate};

use super::effective::{Effective, SizeLimits};
use super::implied::AcceptedSizes;
use super::rule_keys::RuleKeys;

/// A reason why a record that reached Kafka or the store may now be refused or diverted, or why a
/// topic's config that was allowed may now be refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// `listener.frame_bytes` is lower.
    LowerFrame,
    /// A limit on one record is new or lower, and the old limits do not imply it.
    LowerLimit(Gate),
    /// The room for dead letters is smaller, which a change of another topic's limit can cause.
    LowerRoom(Gate),
    /// The topic's limit is no longer the room for dead letters, and is lower.
    RoomEnds(Gate),
    /// A limit on a batch of several records is new or lower, and the old limits do not imply it.
    LowerTotal(Gate),
    /// A member with Kafka's default limit would have no room for a record that was accepted.
    MemberTooSmall,
    /// The action no longer observes, offloads or diverts.
    ActionEnds(Action),
    /// `offload.max_bytes` is below a value that was accepted.
    LowerOffloadMaximum,
    /// Values are no longer offloaded.
    OffloadingEnds,
    /// Fewer values are offloaded, or may be, because the objects expire too soon.
    ObjectsExpireTooSoon,
    /// More values become tickets, whose header counts against `headers_bytes`.
    TicketHeader,
    /// A batch that was forwarded while the store was down is now refused.
    RefusesOnStoreFailure,
    /// There is no placeholder anymore, so a batch with sequence numbers cannot be diverted.
    PlaceholderRemoved,
    /// `codecs` allows less.
    NarrowerCodecs,
    /// `topic_config` allows less.
    NarrowerTopicConfig,
    /// The tickets of a main topic are no longer valid in its member.
    TrustEnds,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LowerFrame => "listener.frame_bytes is lower",
            Self::LowerLimit(gate) => return write!(f, "{} is new or lower", gate.limit_key()),
            Self::LowerRoom(gate) => {
                let key = gate.limit_key();
                return write!(
                    f,
                    "the room for dead letters is smaller: it is the file's largest {key}, and at least 1 MiB, plus the headroom"
                );
            }
            Self::RoomEnds(gate) => {
                let key = gate.limit_key();
                return write!(f, "{key} no longer includes the room for dead letters");
            }
            Self::LowerTotal(gate) => {
                let key = gate.limit_key();
                return write!(f, "{key} is new or lower for a batch of several records");
            }
            Self::MemberTooSmall => {
                "a member with Kafka's default limit would have no room for an accepted record"
            }
            Self::ActionEnds(action) => return write!(f, "the action is no longer {action}"),
            Self::LowerOffloadMaximum => "offload.max_bytes is below a value that was accepted",
            Self::OffloadingEnds => "values are no longer offloaded",
            Self::ObjectsExpireTooSoon => {
                "fewer values may be offloaded, because the objects expire too soon"
            }
            Self::TicketHeader => {
                "more values become tickets, whose header counts against headers_bytes"
            }
            Self::RefusesOnStoreFailure => "a batch that fits is refused while the store is down",
            Self::PlaceholderRemoved => {
                "without a placeholder, an idempotent producer's records cannot be diverted"
            }
            Self::NarrowerCodecs => "codecs allows less",
            Self::NarrowerTopicConfig => "topic_config allows less",
            Self::TrustEnds => "the tickets of a main topic are no longer valid in this member",
        })
    }
}

/// Returns every reason why `new` is stricter than `old`.
pub(super) fn why_stricter(old: &Effective<'_>, new: &Effective<'_>) -> Vec<Reason> {
    let Effective {
        rule,
        action,
        frame_bytes,
        limits,
        gates_with_room,
        totals,
        ratio,
        offloading,
        offload_max_bytes,
        // `new_members`, `loses_room` and `loses_trust` compare these three.
        members: _,
        expiry: _,
        trusted_mains: _,
        // Only the sizes that the old limits accept matter.
        accepted: _,
    } = new;
    let mut reasons = Vec::new();
    if *frame_bytes < old.frame_bytes {
        reasons.push(Reason::LowerFrame);
    }
    if new.loses_trust(old) {
        reasons.push(Reason::TrustEnds);
    }
    // No other limit is enforced for a topic that is observed.
    if *action == Action::Observe {
        return reasons;
    }

    // With offloading, the new limits apply to tickets, which can exceed the old limits.
    let accepted = match offloading {
        Some(_) => AcceptedSizes::default(),
        None => old.accepted,
    };
    for (gate, bytes) in lowered(&old.limits, limits) {
        if accepted.implies(gate, bytes) {
            continue;
        }
        if !old.gates_with_room.contains(&gate) {
            reasons.push(Reason::LowerLimit(gate));
        } else if gates_with_room.contains(&gate) {
            reasons.push(Reason::LowerRoom(gate));
        } else {
            reasons.push(Reason::RoomEnds(gate));
        }
    }
    if ratio.is_some_and(|new| old.ratio.is_none_or(|old| new < old)) {
        reasons.push(Reason::LowerLimit(Gate::Ratio));
    }
    for (gate, bytes) in lowered(&old.totals, totals) {
        if !accepted.implies_total(gate, bytes) {
            reasons.push(Reason::LowerTotal(gate));
        }
    }
    if new.new_members(old).any(|it| may_not_fit(it, accepted)) {
        reasons.push(Reason::MemberTooSmall);
    }
    if *action != old.action && accepts_large_records(old.action) {
        reasons.push(Reason::ActionEnds(old.action));
    }
    if offload_max_bytes.is_some_and(|new| max_value_bytes(old).is_none_or(|old| new < old)) {
        reasons.push(Reason::LowerOffloadMaximum);
    }
    if old.offloading.is_some() && offloading.is_none() {
        reasons.push(Reason::OffloadingEnds);
    }
    if new.loses_room(old) {
        reasons.push(Reason::ObjectsExpireTooSoon);
    }
    let offloads_more = offloading.is_some_and(|new| {
        old.offloading
            .is_none_or(|old| new.above_bytes < old.above_bytes)
    });
    if offloads_more && limits.contains_key(&Gate::Headers) {
        reasons.push(Reason::TicketHeader);
    }
    reasons.extend(rule_reasons(&old.rule, rule));
    reasons
}

/// Returns the limits that are new or lower than before.
fn lowered(old: &SizeLimits, new: &SizeLimits) -> impl Iterator<Item = (Gate, u64)> {
    new.iter()
        .filter(|(gate, new)| old.get(gate).is_none_or(|old| *new < old))
        .map(|(gate, bytes)| (*gate, *bytes))
}

/// Returns whether an accepted record may be too large for a member with Kafka's default limit.
fn may_not_fit(member: &MemberBound, accepted: AcceptedSizes) -> bool {
    let room_bytes = DEFAULT_MAX_MESSAGE_BYTES.saturating_sub(member.headroom_bytes);
    !accepted.implies(Gate::Batch, room_bytes)
}

const fn accepts_large_records(action: Action) -> bool {
    match action {
        Action::Observe | Action::Offload | Action::Divert => true,
        Action::Reject | Action::Redeem => false,
    }
}

/// Returns a bound on the values that reach Kafka or the store. The limit on a batch's wire size is
/// not such a bound, because the batch may be compressed.
fn max_value_bytes(effective: &Effective<'_>) -> Option<u64> {
    if effective.offloading.is_some() {
        return effective.offload_max_bytes;
    }
    [
        Gate::Value,
        Gate::Record,
        Gate::Estimate,
        Gate::Uncompressed,
    ]
    .iter()
    .filter_map(|gate| effective.limits.get(gate).copied())
    .chain(effective.offload_max_bytes)
    .min()
}

fn rule_reasons(old: &RuleKeys<'_>, new: &RuleKeys<'_>) -> Vec<Reason> {
    let RuleKeys {
        topic_config,
        codecs,
        offload,
        placeholder,
        // These only affect how a refusal is reported and where a diverted record goes.
        name: _,
        error_code: _,
        remedy: _,
        side_topic: _,
    } = *new;
    let mut reasons = Vec::new();
    if offload.is_some_and(|new| old.offload.is_some_and(|old| starts_refusing(old, new))) {
        reasons.push(Reason::RefusesOnStoreFailure);
    }
    if old.placeholder.is_some() && placeholder.is_none() {
        reasons.push(Reason::PlaceholderRemoved);
    }
    if codecs.is_some_and(|new| old.codecs.is_none_or(|old| narrows_codecs(old, new))) {
        reasons.push(Reason::NarrowerCodecs);
    }
    if topic_config.is_some_and(|new| old.topic_config.is_none_or(|old| narrows_configs(old, new)))
    {
        reasons.push(Reason::NarrowerTopicConfig);
    }
    reasons
}

/// Returns whether only the new settings refuse a batch that fits while the store is down.
fn starts_refusing(old: &Offload, new: &Offload) -> bool {
    let Offload {
        on_store_failure,
        // `why_stricter` judges the thresholds and the expiry that are in effect for the topic.
        above_bytes: _,
        max_bytes: _,
        lifetime: _,
        // This affects only consumers.
        redeem: _,
    } = new;
    match on_store_failure {
        StoreFailureAction::Refuse => old.on_store_failure != StoreFailureAction::Refuse,
        StoreFailureAction::InlineIfFits => false,
    }
}

fn narrows_codecs(old: &Codecs, new: &Codecs) -> bool {
    let Codecs {
        allow,
        above_bytes,
        unless_incompressible,
    } = new;
    let drops_codec = old.allow.iter().any(|codec| !allow.contains(codec));
    // Another codec may shrink a batch that was exempt as incompressible.
    let exempts_less = old.unless_incompressible && (!unless_incompressible || *allow != old.allow);
    drops_codec || *above_bytes < old.above_bytes || exempts_less
}

fn narrows_configs(old: &TopicConfig, new: &TopicConfig) -> bool {
    let TopicConfig {
        max_message_bytes,
        segment_bytes,
        compression_type,
        brokers,
    } = new;
    // An empty list allows every type.
    let drops_type = !compression_type.is_empty()
        && (old.compression_type.is_empty()
            || old
                .compression_type
                .iter()
                .any(|it| !compression_type.contains(it)));
    narrows_bounds(old.max_message_bytes, *max_message_bytes)
        || narrows_bounds(old.segment_bytes, *segment_bytes)
        || drops_type
        || (*brokers && !old.brokers)
}

fn narrows_bounds(old: Option<Bounds>, new: Option<Bounds>) -> bool {
    const UNBOUNDED: Bounds = Bounds {
        min: None,
        max: None,
    };
    let old = old.unwrap_or(UNBOUNDED);
    let Bounds { min, max } = new.unwrap_or(UNBOUNDED);
    let raises_min = min.is_some_and(|new| old.min.is_none_or(|old| new > old));
    raises_min || max.unwrap_or(u64::MAX) < old.max.unwrap_or(u64::MAX)
}
