//! Reports the proxy's current state to the metrics at each scrape.

use std::sync::Arc;

use sizegate_cluster::{DegradationCause, Topic};
use sizegate_policy::{ClientRules, LearnedBatchLimit, Limit, TopicPolicy};
use sizegate_telemetry::{LiveSnapshot, LiveState};

use crate::shared::Shared;

impl LiveState for Shared {
    fn has_topic(&self, topic: &str) -> bool {
        self.cluster.topic(topic).is_some()
    }

    fn limits(&self, topic: &str) -> Vec<Limit> {
        self.limits_in_force(topic, self.cluster.topic(topic).as_ref())
    }

    fn rule(&self, topic: &str) -> Option<String> {
        let policy = self.policy.load();
        let rule = policy.rule_in_effect(topic, &ClientRules::default());
        rule.map(|rule| rule.name.clone())
    }

    fn snapshot(&self, max_members: usize) -> LiveSnapshot {
        let status = self.cluster.status();
        let outside = status
            .nodes_outside
            .iter()
            .map(|id| (id.to_string(), "outside_node_ids"));
        let own = status
            .own_nodes
            .iter()
            .map(|node| (node.node_id.to_string(), "own_address"));
        let bootstrap = self
            .cluster
            .bootstrap_disagreement()
            .map(|_| ("bootstrap".to_owned(), "other_cluster"));
        let degradation = self.cluster.degradation();
        LiveSnapshot {
            families: self.family_fits(max_members),
            is_control_plane_up: status.is_up && status.missing_rights.is_none() && self.is_alive(),
            is_control_plane_disabled: degradation
                .is_some_and(|off| off.cause == DegradationCause::NoLogin),
            limits_age: status.refresh_age,
            is_ready: self.readiness().is_ready(),
            certificates: self.certificates.load().to_vec(),
            unusable_brokers: outside.chain(own).chain(bootstrap).collect(),
            wide_slots_in_use: self.wide_slots.as_ref().map(|slots| slots.in_use()),
            broker_port_conflicts: self.advertised.port_conflicts(),
        }
    }
}

impl Shared {
    /// Returns the effective limits of a topic, each with its source.
    pub fn limits_in_force(&self, topic: &str, known: Option<&Arc<Topic>>) -> Vec<Limit> {
        let policy = self.policy.load().for_topic(topic);
        self.limits_under(&policy, known.map(|known| &**known))
    }

    /// Returns the effective limits of a topic under an already resolved policy, starting with the
    /// batch limit.
    pub fn limits_under(&self, policy: &TopicPolicy, known: Option<&Topic>) -> Vec<Limit> {
        let own = known
            .and_then(Topic::batch_limit)
            .map(LearnedBatchLimit::own);
        let learned = policy.tightest(own, |at| {
            let member = self.cluster.topic(&policy.members.get(at)?.topic)?;
            member.batch_limit().map(|(bytes, _)| bytes)
        });
        policy
            .batch_limit(learned)
            .into_iter()
            .chain(policy.inside_limits().iter().cloned())
            .chain(policy.codecs.iter().map(|rule| rule.limit()))
            .collect()
    }
}
