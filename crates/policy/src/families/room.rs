//! Leaves room for dead letters in the limits of a topic that is only named like a member.
//!
//! Invariants:
//!
//! * Only names are compared, so no login or topic listing is needed, and the room applies from a
//!   topic's first record.
//! * The room only admits records that would otherwise be refused. It changes no other topic's
//!   limit, and never decides whether a record is diverted or offloaded.

use sizegate_config::Rule;
use sizegate_config::families::MemberName;
use sizegate_protocol::vocabulary::{Action, Gate, LIMITS, Limit};

use crate::libraries::internal_topics::is_internal_to_kafka;
use crate::rules::clients::ClientRules;
use crate::rules::{Policy, TopicPolicy};

impl Policy {
    /// Raises each size limit that a topic shares with ordinary topics to the largest limit of its
    /// possible main topics, plus the headroom. The limits stay enforced.
    pub(super) fn leave_room_for_dead_letters(
        &self,
        topic: &str,
        client: &ClientRules,
        policy: &mut TopicPolicy,
    ) {
        if !policy.configured().any(|limit| limit.gate != Gate::Ratio) {
            return;
        }
        let Some(name) = self.name_with_room(topic, client) else {
            return;
        };
        let is_rule_shared = self.first_rule(topic, client).is_none_or(|rule| {
            let ordinary = name.ordinary_names();
            ordinary.iter().any(|name| self.rule_matches(rule, name))
        });
        let of_mains = self.enforced_limits_of_mains(&name, client);
        let raise = |own: &Limit| {
            if !is_top_level(own) && !is_rule_shared {
                return own.clone();
            }
            let larger = of_mains
                .iter()
                .filter(|main| main.gate == own.gate && main.value > own.value);
            let largest = larger.max_by_key(|main| main.value).unwrap_or(own);
            let headroom_bytes = if own.gate.grows() {
                self.family_config().headroom_bytes
            } else {
                0
            };
            Limit {
                value: largest.value.saturating_add(headroom_bytes),
                headroom_bytes,
                is_shared_with_main: true,
                ..largest.clone()
            }
        };
        let limits = policy.configured().map(raise).collect();
        policy.totals = policy.totals.iter().map(raise).collect();
        policy.set_configured(limits);
    }

    /// Returns the parsed name of a topic that gets room because of its name.
    fn name_with_room<'a>(&self, topic: &'a str, client: &ClientRules) -> Option<MemberName<'a>> {
        if !self.family_config().detect {
            return None;
        }
        let name = MemberName::parse(topic)?;
        // With `divert` or `offload`, a higher limit would forward the record to a broker that
        // refuses it.
        let action = action_of(self.rule_for_client(topic, client));
        let is_excluded = matches!(action, Action::Divert | Action::Offload)
            || !self.enforcing_mains(topic).is_empty()
            || is_internal_to_kafka(topic)
            || self.is_own_topic(topic);
        (!is_excluded).then_some(name)
    }

    /// Returns the limits that rules enforce for the possible main topics. A main topic's producer
    /// may be this client or an unidentified one, so the rules for both are included.
    ///
    /// The top-level limits do not count, because they apply to any name. Otherwise, `logs.error`
    /// would escape a rule for `logs.*` through a topic `logs` that need not exist.
    fn enforced_limits_of_mains(&self, name: &MemberName<'_>, client: &ClientRules) -> Vec<Limit> {
        let anyone = ClientRules::default();
        let mut clients = vec![client, &anyone];
        clients.dedup();
        let mut limits = Vec::new();
        for main in name.possible_mains() {
            for client in &clients {
                match action_of(self.rule_for_client(main, client)) {
                    Action::Reject | Action::Redeem | Action::Divert => {
                        limits.extend(self.resolve_rules(main, client).configured().cloned());
                    }
                    // Consumers can receive records of any size from such a topic.
                    Action::Observe | Action::Offload => {}
                }
            }
        }
        limits.retain(|limit| !is_top_level(limit));
        limits
    }
}

fn is_top_level(limit: &Limit) -> bool {
    limit.name.as_deref() == Some(LIMITS)
}

/// Returns the configured action, even in observe mode, so that observe mode reports what
/// enforcement would do.
fn action_of(rule: Option<&Rule>) -> Action {
    rule.map_or(Action::Reject, |rule| rule.action)
}
