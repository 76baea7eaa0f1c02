//! Compares the policies that two configurations give a topic, for `check --against`.
//!
//! | Module | Job |
//! |---|---|
//! | `rule_keys`, `effective` | Resolve the settings in effect for one topic and client |
//! | `setting`, `changes` | Name and display the settings, and list those that differ |
//! | `implied`, `reasons` | Decide why the new settings are stricter |
//!
//! Invariant: a rule and its sections are destructured without `..`, so a new field does not
//! compile until it is both listed and judged. JSON is used only to display the result.

mod changes;
mod effective;
mod implied;
mod reasons;
mod rule_keys;
mod setting;
#[cfg(test)]
mod tests;

use serde::Serialize;
use sizegate_config::Config;
use sizegate_config::families::is_named_like_member;
use sizegate_policy::facts::ClusterFacts;
use sizegate_policy::{Client, ClientRules};

pub use self::changes::Change;
use self::effective::Effective;
pub use self::reasons::Reason;
pub use self::setting::{Key, Member, Setting};
use crate::findings::Comparison;

/// The identity of an example client.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Identity {
    /// The `client.id`.
    pub client_id: Option<String>,
    /// The authenticated user name.
    pub principal: Option<String>,
    /// The client library, as `name/version`.
    pub software: Option<String>,
}

/// The effect of the new configuration on one topic and one kind of client.
#[derive(Debug)]
pub struct Difference<'a> {
    /// An example of the affected clients; `None` for those without a rule of their own.
    pub client: Option<&'a Identity>,
    /// The settings that differ; at least one.
    pub changes: Vec<Change<'a>>,
    /// The reasons why the new settings are stricter; empty if they are not.
    pub reasons: Vec<Reason>,
    /// Whether the verdict assumes that each new member has at least Kafka's default limit.
    pub assumes_member_limits: bool,
}

impl Difference<'_> {
    /// Returns whether the new settings may refuse or divert something that the old ones accept.
    pub const fn is_stricter(&self) -> bool {
        !self.reasons.is_empty()
    }
}

/// Two configurations, compiled for the same topics.
#[derive(Debug)]
pub struct Review<'a> {
    old: Comparison<'a>,
    new: Comparison<'a>,
    /// The clients that the rules tell apart, starting with the unidentified client.
    clients: Vec<ClientKind<'a>>,
}

/// The clients that match the same rules in each configuration.
#[derive(Debug, Default)]
struct ClientKind<'a> {
    example: Option<&'a Identity>,
    old_rules: ClientRules,
    new_rules: ClientRules,
}

impl<'a> Review<'a> {
    /// Prepares the comparison for an unidentified client, and for each of `examples` that the
    /// rules treat differently.
    ///
    /// # Errors
    /// The rules of either configuration cannot be compiled.
    pub fn new(
        old: &'a Config,
        new: &'a Config,
        facts: &'a ClusterFacts,
        examples: &'a [Identity],
    ) -> Result<Self, String> {
        let old = Comparison::new(old, facts)?;
        let new = Comparison::new(new, facts)?;
        let mut clients = vec![ClientKind::default()];
        for example in examples.iter().filter(|it| **it != Identity::default()) {
            let client = Client {
                client_id: example.client_id.as_deref(),
                principal: example.principal.as_deref(),
                software: example.software.as_deref(),
            };
            let old_rules = old.policy.client_rules(client);
            let new_rules = new.policy.client_rules(client);
            let is_known = clients
                .iter()
                .any(|known| known.old_rules == old_rules && known.new_rules == new_rules);
            if !is_known {
                clients.push(ClientKind {
                    example: Some(example),
                    old_rules,
                    new_rules,
                });
            }
        }
        Ok(Self { old, new, clients })
    }

    /// Returns each distinct effect on a topic, with the first client that it applies to.
    pub fn differences(&self, topic: &str) -> Vec<Difference<'_>> {
        let client_count = if self.may_depend_on_client(topic) {
            self.clients.len()
        } else {
            1
        };
        let mut found = Vec::<Difference<'_>>::new();
        for client in self.clients.iter().take(client_count) {
            let old = Effective::of(&self.old, topic, &client.old_rules);
            let new = Effective::of(&self.new, topic, &client.new_rules);
            let changes = changes::between(&old, &new, topic);
            if changes.is_empty() {
                continue;
            }
            let reasons = reasons::why_stricter(&old, &new);
            let is_stricter = !reasons.is_empty();
            let is_known = found
                .iter()
                .any(|known| known.is_stricter() == is_stricter && known.changes == changes);
            if !is_known {
                found.push(Difference {
                    client: client.example,
                    changes,
                    reasons,
                    assumes_member_limits: !is_stricter && new.new_members(&old).next().is_some(),
                });
            }
        }
        found
    }

    /// Returns whether a rule with `clients` may apply to a topic. A member can also take its
    /// limits from such a rule of its main topic.
    fn may_depend_on_client(&self, topic: &str) -> bool {
        is_named_like_member(topic)
            || [&self.old.policy, &self.new.policy].iter().any(|policy| {
                policy.rules_for_some_clients(topic).next().is_some()
                    || !policy.mains_of(topic).is_empty()
            })
    }
}
