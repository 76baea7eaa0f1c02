//! Reports the proxy's current state to the metrics at each scrape.

use std::sync::Arc;
use std::time::Duration;

use sizegate_cluster::Topic;
use sizegate_policy::{LearnedBatchLimit, Limit, TopicPolicy};
use sizegate_telemetry::{FamilyAlignment, LiveState};

use crate::shared::Shared;

impl LiveState for Shared {
    fn has_topic(&self, topic: &str) -> bool {
        self.cluster.topic(topic).is_some()
    }

    fn limits(&self, topic: &str) -> Vec<Limit> {
        self.limits_in_force(topic, self.cluster.topic(topic).as_ref())
    }

    fn families(&self, max: usize) -> Vec<FamilyAlignment> {
        self.family_fits(max)
    }

    fn is_detected(&self, member: &FamilyAlignment) -> bool {
        let policy = self.policy.load();
        let mut members = policy
            .families()
            .of_main(&member.main)
            .into_iter()
            .flat_map(|family| &family.members);
        members.any(|found| {
            found.topic == member.member
                && found.membership == sizegate_config::families::Membership::Detected
        })
    }

    fn is_control_plane_up(&self) -> bool {
        let status = self.cluster.status();
        status.is_up && status.missing_rights.is_none() && self.is_alive()
    }

    fn is_control_plane_disabled(&self) -> bool {
        let cause = self
            .cluster
            .degradation()
            .map(|degradation| degradation.cause);
        cause == Some(sizegate_cluster::DegradationCause::NoLogin)
    }

    fn is_ready(&self) -> bool {
        self.readiness().is_ready()
    }

    fn certificates(&self) -> Vec<(&'static str, u64)> {
        self.certificates.load().to_vec()
    }

    fn limits_age(&self) -> Option<Duration> {
        self.cluster.status().refresh_age
    }

    fn broker_port_conflicts(&self) -> Option<usize> {
        self.advertised.port_conflicts()
    }

    fn unusable_brokers(&self) -> Vec<(i32, &'static str)> {
        let status = self.cluster.status();
        let outside = status.nodes_outside.iter();
        let outside = outside.map(|node_id| (*node_id, "outside_node_ids"));
        let own = status.own_nodes.iter();
        outside
            .chain(own.map(|node| (node.node_id, "own_address")))
            .collect()
    }

    fn unusable_bootstrap(&self) -> Option<&'static str> {
        let disagreement = self.cluster.bootstrap_disagreement();
        disagreement.map(|_| "other_cluster")
    }
}

impl Shared {
    /// Returns the effective limits of a topic, each with its source.
    pub fn limits_in_force(&self, topic: &str, known: Option<&Arc<Topic>>) -> Vec<Limit> {
        let policy = self.policy.load().for_topic(topic);
        self.limits_under(&policy, known.map(|known| &**known))
    }

    /// Returns the effective limits of a topic under an already resolved policy, starting with the batch limit.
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
