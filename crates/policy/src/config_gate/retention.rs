//! Evaluates the `config` gate for topics that hold tickets: refuses a change that would retain
//! tickets longer than their objects, or that would compact a fallback topic. Any retention is
//! allowed for a fallback topic, and for a topic whose objects have `lifetime: reference`.
//!
//! Invariant: a change that keeps or shortens the retention is never refused, unless its result is
//! unknown. If a topic already has a long retention, `placement` keeps expiring tickets out of it.

use std::time::Duration;

use sizegate_config::Rule;
use sizegate_protocol::vocabulary::{
    CLEANUP_POLICY, Field, Fields, LimitSource, RETENTION_MS, SEGMENT_MS, labelled,
};
use sizegate_ticket::{RetentionRequirement, StoreKind};

use crate::facts::{ClusterFacts, TopicFacts};
use crate::lifetime::{Outliving, Placement};
use crate::refusal::{MAX_NAME_BYTES, Message, Refusal, Role, field_value};
use crate::rules::Policy;
use crate::settings::{Cleanup, Retention, Setting, SettingSource, SettingsLookup};
use crate::topic_config::{
    ConfigChange, ConfigOp, ConfigRequestKind, ConfigValue, TailFields, finish_refusal,
    state_violation,
};
use crate::violation::Enforcement;

labelled! {
    /// A config that determines how long a topic retains records.
    RetentionKey {
        /// The retention time; −1 means forever.
        RetentionMs = RETENTION_MS,
        /// The time after which the broker starts a new segment.
        SegmentMs = SEGMENT_MS,
        /// The policy for old records.
        CleanupPolicy = CLEANUP_POLICY,
    }
}

impl RetentionKey {
    /// Returns the source of this config's value, if the value is known.
    fn source_in(self, retention: &Retention) -> Option<SettingSource> {
        match self {
            Self::RetentionMs => retention.retention_ms.as_ref().map(Setting::source),
            Self::SegmentMs => retention.segment_ms.as_ref().map(Setting::source),
            Self::CleanupPolicy => retention.cleanup.as_ref().map(Setting::source),
        }
    }
}

/// Returns the `cleanup.policy` to evaluate after an append operation, regardless of the previous
/// value: with `compact`, records remain forever. Returns `None` if the operation cannot extend
/// retention.
pub fn with_cleanup(appended: &str) -> Option<String> {
    Cleanup::read(appended)?
        .compacts
        .then(|| "compact,delete".to_owned())
}

/// Returns the `cleanup.policy` to evaluate after a subtract operation: without `delete`, records
/// remain forever. Returns `None` if the operation cannot extend retention.
pub fn without_cleanup(subtracted: &str) -> Option<String> {
    Cleanup::read(subtracted)?.deletes.then(String::new)
}

/// Returns the retention after these operations. A deleted key takes its value from `inherited`.
fn apply(
    mut retention: Retention,
    ops: &[(RetentionKey, ConfigOp)],
    inherited: &Retention,
) -> Retention {
    fn after<T: Copy>(
        op: &ConfigOp,
        read: fn(&str) -> Option<T>,
        inherited: Option<&Setting<T>>,
    ) -> Option<Setting<T>> {
        match op {
            ConfigOp::Set(text) => Some(Setting::of(read(text.trim())?, SettingSource::Topic)),
            ConfigOp::Delete => inherited.cloned(),
        }
    }
    let ms = |text: &str| text.parse().ok();
    for (key, op) in ops {
        match key {
            RetentionKey::RetentionMs => {
                retention.retention_ms = after(op, ms, inherited.retention_ms.as_ref())
            }
            RetentionKey::SegmentMs => {
                retention.segment_ms = after(op, ms, inherited.segment_ms.as_ref())
            }
            RetentionKey::CleanupPolicy => {
                retention.cleanup = after(op, Cleanup::read, inherited.cleanup.as_ref())
            }
        }
    }
    retention
}

/// A request entry that changes a topic's retention settings.
#[derive(Debug, Clone, Copy)]
pub(super) struct RetentionChange<'a> {
    /// The entry.
    pub change: &'a ConfigChange,
    /// The entry's operations on the retention settings.
    pub ops: &'a [(RetentionKey, ConfigOp)],
    /// The settings of the topic and the brokers; `None` if the cluster did not answer.
    pub cluster: Option<&'a ClusterFacts>,
}

impl RetentionChange<'_> {
    /// Returns the refusal for this change, or `None` if it is allowed. `id` is called only for a
    /// refusal.
    pub(super) fn review(
        &self,
        policy: &Policy,
        enforcement: Enforcement,
        id: impl FnOnce() -> String,
    ) -> Option<Refusal> {
        let Self {
            change, cluster, ..
        } = *self;
        let topic = cluster.and_then(|it| it.topic(&change.name));
        let before = topic.map(|it| it.settings.retention().cloned().unwrap_or_default());
        let ops = &self.effective_ops(topic);
        let inherited = cluster.map(ClusterFacts::default_retention);
        let after = apply(
            before.clone().unwrap_or_default(),
            ops,
            &inherited.unwrap_or_default(),
        );
        let is_unknown = |key: &RetentionKey| key.source_in(&after).is_none();
        let expiring = policy.expiring_tickets(&change.name);
        if let Some(rule) = fallback_rule(policy, &change.name) {
            if after.compacts() != Some(true) || topic.is_some_and(|it| it.settings.is_compacted())
            {
                return None;
            }
            let mut message = Message::default();
            let problem = "it is a fallback topic of the claim check, and compaction would keep only one lost record \
                           for each key.";
            state_violation(&mut message, enforcement, change, problem);
            message.push(Role::Remedy, "Use cleanup.policy=delete.");
            let (rule, fields) = expiring.map_or((rule, Fields::default()), |(rule, kept)| {
                (rule, lifetimes("forever", &days(kept)))
            });
            return finish(id(), change, ops.last()?, message, &fields, &rule.name);
        }
        let (rule, kept) = expiring?;
        let gets_no_expiring_ticket = match topic {
            // If a new topic were refused, a producer could create it with the brokers' defaults.
            None => {
                cluster.is_some_and(|it| it.may_read_once_created(&change.name))
                    || change.kind == ConfigRequestKind::Create
                        && uses_reference_store_if_denied(policy, &change.name)
            }
            Some(topic) => is_already_protected(policy, topic),
        };
        if gets_no_expiring_ticket && policy.expiring_copies(&change.name).is_none() {
            return None;
        }
        // An age of `None` is unlimited.
        let age = |it: &Retention| it.min_age().unwrap_or(Duration::MAX);
        let is_longer = before
            .as_ref()
            .is_none_or(|before| age(&after) > age(before));
        if is_longer && let Some(need) = after.shortfall(kept) {
            let times = [RetentionKey::RetentionMs, RetentionKey::SegmentMs];
            let unknown = Vec::from_iter(times.into_iter().filter(is_unknown));
            return shortfall_refusal(
                id(),
                enforcement,
                change,
                ops.last()?,
                &need,
                &rule.name,
                &unknown,
            );
        }
        // If the retention is already unlimited, an unknown inherited value cannot extend it.
        let is_bounded = before.is_none_or(|before| before.min_age().is_some());
        let mut deletions = ops
            .iter()
            .filter(|(_, op)| is_bounded && *op == ConfigOp::Delete);
        let deletion @ (key, _) = deletions.find(|(key, _)| is_unknown(key))?;
        let mut message = Message::default();
        let problem = format!(
            "the topic holds tickets whose objects expire, and the {key} that it would inherit could not be \
             read from the brokers."
        );
        state_violation(&mut message, enforcement, change, &problem);
        let alternative = match cluster {
            Some(_) => "grant sizegate DescribeConfigs on the cluster",
            None => {
                "repeat the change once sizegate can read the cluster (sizegate check --cluster)"
            }
        };
        let remedy = format!("Set {key} explicitly, or {alternative}.");
        message.push(Role::Remedy, remedy);
        finish(
            id(),
            change,
            deletion,
            message,
            &Fields::default(),
            &rule.name,
        )
    }

    /// Returns the operations that change something. A request that replaces all overrides deletes
    /// those that it omits.
    fn effective_ops(&self, topic: Option<&TopicFacts>) -> Vec<(RetentionKey, ConfigOp)> {
        let is_override = |key: RetentionKey| {
            Some(key.source_in(topic?.settings.retention()?)? == SettingSource::Topic)
        };
        let omitted = RetentionKey::ALL.iter().filter(|key| {
            self.change.kind == ConfigRequestKind::Replace
                && is_override(**key) == Some(true)
                && self.ops.iter().all(|(named, _)| named != *key)
        });
        // A new topic has no override to delete. An existing topic may have one, unless its
        // settings show none.
        let is_new = self.change.kind == ConfigRequestKind::Create;
        let named = self.ops.iter().filter(|(key, op)| {
            *op != ConfigOp::Delete || (!is_new && is_override(*key) != Some(false))
        });
        let omitted = omitted.map(|key| (*key, ConfigOp::Delete));
        omitted.chain(named.cloned()).collect()
    }
}

/// Returns whether a topic's values go to the reference store if its settings cannot be read.
fn uses_reference_store_if_denied(policy: &Policy, topic: &str) -> bool {
    let placement = policy.placement(topic, |_| SettingsLookup::Denied(None));
    placement == Some(Placement::Store(StoreKind::Reference))
}

/// Returns whether a topic already keeps records for longer than the store keeps objects, so that
/// none of its own values is offloaded to an object that expires.
fn is_already_protected(policy: &Policy, topic: &TopicFacts) -> bool {
    let name = &*topic.name;
    let settings = &topic.settings;
    let kept = policy.claim_rules().map(|claims| claims.retention());
    let settings_of = |other: &str| {
        if other == name {
            settings.clone()
        } else {
            SettingsLookup::Absent
        }
    };
    kept.is_some_and(|kept| settings.outlives(kept))
        && matches!(
            policy.placement(name, settings_of),
            Some(
                Placement::Store(StoreKind::Reference)
                    | Placement::Limited(Outliving {
                        room_bytes: None,
                        ..
                    })
            )
        )
}

/// Returns whether the gate checks changes to a topic's retention settings.
pub fn governs_retention(policy: &Policy, topic: &str) -> bool {
    policy.expiring_tickets(topic).is_some() || fallback_rule(policy, topic).is_some()
}

/// Returns an offloading rule if `topic` is a fallback topic.
fn fallback_rule<'a>(policy: &'a Policy, topic: &str) -> Option<&'a Rule> {
    policy
        .claim_rules()
        .filter(|claims| claims.is_fallback(topic))?;
    policy.holds_tickets(topic).map(|(rule, _)| rule)
}

/// Builds the refusal for a change that keeps tickets too long, on behalf of the offloading rule.
/// `inherited` lists the times whose values are unknown. `need` omits them, so the message says to
/// add them to the advised retention.
fn shortfall_refusal(
    id: String,
    enforcement: Enforcement,
    change: &ConfigChange,
    last_op: &(RetentionKey, ConfigOp),
    need: &RetentionRequirement,
    rule: &str,
    inherited: &[RetentionKey],
) -> Option<Refusal> {
    let mut message = Message::default();
    let name = message.name(rule);
    let kept = days(need.kept);
    let needed = need.needed.map(days);
    let advised = need.advised().map(|advised| {
        let added = inherited.iter();
        let added = added.map(|key| format!(" plus the inherited {key} (7d by default)"));
        days(advised) + &String::from_iter(added)
    });
    let (problem, remedy) = match needed.as_ref().zip(advised) {
        Some((needed, advised)) => (
            format!(
                "the topic holds tickets of rule \"{name}\". Their objects would be needed for {needed} (retention.ms \
                 plus segment.ms plus one day), but are kept for only {kept} (claim_check.retention)."
            ),
            format!(
                "First raise claim_check.retention and the store's lifecycle expiry to {advised}, then repeat this change; or \
                 keep retention.ms plus segment.ms at least two days below {kept}; or set offload: {{lifetime: reference}} in \
                 the rule."
            ),
        ),
        None => (
            format!(
                "the topic holds tickets of rule \"{name}\" and would keep them indefinitely, but their objects are \
                 kept for only {kept} (claim_check.retention)."
            ),
            "Set offload: {lifetime: reference} in the rule, which keeps each object as long as its ticket; or set a finite \
             retention.ms and cleanup.policy=delete; or use action: redeem to stop offloading the topic."
                .to_owned(),
        ),
    };
    state_violation(&mut message, enforcement, change, &problem);
    message.push(Role::Remedy, remedy);
    if change.kind != ConfigRequestKind::Create {
        message.push(
            Role::Supplement,
            "A new lifetime applies only to new tickets.",
        );
    }
    let needed = needed.as_deref().unwrap_or("forever");
    let fields = lifetimes(needed, &kept);
    finish(id, change, last_op, message, &fields, rule)
}

fn lifetimes(needed: &str, kept: &str) -> Fields {
    let mut fields = Fields::default();
    fields.add(Field::Needed, needed).add(Field::Kept, kept);
    fields
}

fn days(time: Duration) -> String {
    format!("{}d", time.as_secs().div_ceil(86_400))
}

/// Completes a refusal by adding its tail, which lists one operation, then `fields`, then the
/// rule's name.
fn finish(
    id: String,
    change: &ConfigChange,
    (key, op): &(RetentionKey, ConfigOp),
    message: Message,
    fields: &Fields,
    rule: &str,
) -> Option<Refusal> {
    let value = match op {
        ConfigOp::Set(text) => ConfigValue::Word(text.clone()),
        ConfigOp::Delete => ConfigValue::Word("inherited".to_owned()),
    };
    let mut extra = fields.clone();
    extra.add(Field::Rule, field_value(rule, MAX_NAME_BYTES));
    let fields = TailFields {
        key: key.label(),
        value: Some(&value),
        limit_bytes: None,
        source: LimitSource::Rule,
        extra,
    };
    Some(finish_refusal(id, change, message, &fields, rule.into()))
}

#[cfg(test)]
mod tests;
