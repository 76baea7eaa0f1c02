//! Leaves room for dead letters in the limits of a topic that is only named like a member.
//!
//! A name does not say whose dead letters a topic receives, because frameworks also name it after
//! the application. The room therefore covers every limit in the configuration.
//!
//! Invariants:
//!
//! * Only the topic's own name is read, so no login or topic listing is needed, and the room
//!   applies from a topic's first record.
//! * The room only admits records that would otherwise be refused. It changes no other topic's
//!   limit, and never decides whether a record is diverted or offloaded.

use sizegate_config::families::{MemberName, is_named_like_member};
use sizegate_protocol::vocabulary::{Action, Gate, LIMITS, Limit, MIN_ROOM_BYTES};

use crate::libraries::internal_topics::is_internal_to_kafka;
use crate::rules::clients::ClientRules;
use crate::rules::scratch::is_scratch;
use crate::rules::{Policy, TopicPolicy};

impl Policy {
    /// Raises each size limit that a topic shares with ordinary topics to the configuration's
    /// largest at that gate, and at least [`MIN_ROOM_BYTES`], plus the headroom. The limits stay
    /// enforced.
    pub(super) fn leave_room_for_dead_letters(
        &self,
        topic: &str,
        client: &ClientRules,
        policy: &mut TopicPolicy,
    ) {
        self.raise_shared_limits(topic, client, policy, |own| {
            self.largest_limit_bytes(own.gate).max(MIN_ROOM_BYTES)
        });
    }

    /// Returns a topic's limits in effect, with only the headroom in place of the room for dead
    /// letters. Findings compare other settings with these, so that the room alone causes none. A
    /// declared member keeps the limits on records that it inherits, although it enforces none.
    pub fn with_headroom_only(&self, topic: &str) -> TopicPolicy {
        let mut policy = self.main_policy(topic);
        if policy.is_exempt {
            policy.totals.clear();
            policy.set_configured(policy.inside_limits().to_vec());
        } else {
            self.raise_shared_limits(topic, &ClientRules::default(), &mut policy, |own| own.value);
        }
        self.lower_for_members(topic, &mut policy);
        policy
    }

    /// Returns a topic's limits in effect, without the room for dead letters.
    pub fn without_room(&self, topic: &str) -> TopicPolicy {
        let mut policy = self.written_policy(topic);
        self.lower_for_members(topic, &mut policy);
        policy
    }

    /// Returns whether a topic is a declared member or is named like one. The test records of
    /// `probe` are no dead letters.
    pub fn receives_dead_letters(&self, topic: &str) -> bool {
        let is_named = is_named_like_member(topic) && !self.is_reserved(topic);
        !is_scratch(topic) && (is_named || !self.declaring_mains(topic).is_empty())
    }

    /// Returns whether a topic has the rule at this position only because it shares it with its
    /// declared main topic or, if it has room, with ordinary topics.
    pub(crate) fn only_shares_rule(&self, topic: &str, client: &ClientRules, rule: usize) -> bool {
        let mains = self.declaring_mains(topic);
        mains.iter().any(|main| self.rule_matches(rule, main))
            || self
                .name_with_room(topic, client)
                .is_some_and(|name| self.matches_ordinary_name(rule, &name))
    }

    /// Sets each shared size limit of a topic with room to `bytes_for` it, plus the headroom.
    fn raise_shared_limits(
        &self,
        topic: &str,
        client: &ClientRules,
        policy: &mut TopicPolicy,
        bytes_for: impl Fn(&Limit) -> u64,
    ) {
        if !policy.configured().any(|limit| limit.gate != Gate::Ratio) {
            return;
        }
        let Some(name) = self.name_with_room(topic, client) else {
            return;
        };
        let is_rule_shared = self
            .first_rule(topic, client)
            .is_none_or(|rule| self.matches_ordinary_name(rule, &name));
        let raise = |own: &Limit| {
            if is_rule_shared || own.name.as_deref() == Some(LIMITS) {
                self.room(own, bytes_for(own))
            } else {
                own.clone()
            }
        };
        // `set_configured` keeps the ratio.
        let limits = policy.configured().map(raise).collect();
        policy.totals = policy.totals.iter().map(raise).collect();
        policy.set_configured(limits);
    }

    /// Returns a limit that admits the dead letter of a record with `bytes` at the gate of `own`.
    fn room(&self, own: &Limit, bytes: u64) -> Limit {
        let headroom_bytes = if own.gate.grows() {
            self.family_config().headroom_bytes
        } else {
            0
        };
        Limit {
            value: bytes.saturating_add(headroom_bytes),
            headroom_bytes,
            is_room: true,
            ..own.clone()
        }
    }

    /// Returns the parsed name of a topic that gets room because of its name.
    fn name_with_room<'a>(&self, topic: &'a str, client: &ClientRules) -> Option<MemberName<'a>> {
        if !self.family_config().detect {
            return None;
        }
        let name = MemberName::parse(topic)?;
        // With `divert` or `offload`, a higher limit would forward the record to a broker that
        // refuses it. The configured action counts in observe mode too, which reports what
        // enforcing would do.
        let rewrites = self
            .rule_for_client(topic, client)
            .is_some_and(|rule| matches!(rule.action, Action::Divert | Action::Offload));
        let is_excluded =
            rewrites || !self.enforcing_mains(topic).is_empty() || self.is_reserved(topic);
        (!is_excluded).then_some(name)
    }

    /// Returns whether a rule also matches topics that receive no dead letters.
    fn matches_ordinary_name(&self, rule: usize, name: &MemberName<'_>) -> bool {
        let ordinary = name.ordinary_names();
        ordinary.iter().any(|name| self.rule_matches(rule, name))
    }

    /// Returns whether Kafka or sizegate itself writes to a topic.
    fn is_reserved(&self, topic: &str) -> bool {
        is_internal_to_kafka(topic) || self.is_own_topic(topic)
    }
}
