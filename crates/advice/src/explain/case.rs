//! Resolves a question against the configuration and the cluster: the client's rule, the topic's
//! policy and its learned limits.

use sizegate_config::Rule;

use super::{EstimatedRecord, ExplainInputs, Question};
use sizegate_policy::Framework;
use sizegate_policy::facts::TopicFacts;
use sizegate_policy::libraries::large_values::{Needs, Situation, needs};
use sizegate_policy::lifetime::{Outliving, Placement};
use sizegate_policy::settings::Setting;
use sizegate_policy::settings::SettingsLookup;
use sizegate_policy::{Client, ClientRules};
use sizegate_policy::{LearnedBatchLimit, TopicPolicy};

/// A question with everything that decides its answer.
pub(super) struct Case<'a> {
    pub question: &'a Question,
    /// The topic's settings, if known.
    pub topic: Option<TopicFacts>,
    pub facts: &'a ExplainInputs<'a>,
    pub client: ClientRules,
    pub rule: Option<&'a Rule>,
    pub policy: TopicPolicy,
    pub is_side_compacted: bool,
    /// The destination of large values, if the rule offloads. If the placement is limited and does
    /// not allow this record, `policy.offload` is `None`.
    pub placement: Option<Placement>,
    /// The topic's own limit at the broker.
    pub own: Option<LearnedBatchLimit>,
    /// The smallest of that limit and those derived from the topic's family.
    pub tightest: Option<LearnedBatchLimit>,
}

impl<'a> Case<'a> {
    pub(super) fn new(question: &'a Question, facts: &'a ExplainInputs<'a>) -> Self {
        let producer = &question.producer;
        let topic = (facts.topics)(&question.topic);
        let client = facts.policy.client_rules(Client {
            client_id: question.client_id.as_deref(),
            principal: producer.principal.as_deref(),
            software: producer.software.as_deref(),
        });
        let mut policy = facts.policy.for_client(&question.topic, &client);
        if producer.has_old_format {
            policy.offload = None;
            policy.side_topic = None;
        }
        let settings_of =
            |name: &str| (facts.topics)(name).map_or(SettingsLookup::Absent, |it| it.settings);
        let placement = policy.offload.as_ref().map(|it| {
            facts
                .policy
                .placement_under(it, &question.topic, true, settings_of)
        });
        if let Some(Placement::Limited(Outliving { room_bytes, .. })) = &placement
            && room_bytes.is_none_or(|bytes| EstimatedRecord::of(question).record_bytes > bytes)
        {
            policy.offload = None;
        }
        let own = topic
            .as_ref()
            .and_then(TopicFacts::batch_limit)
            .map(LearnedBatchLimit::own);
        let member_limit = |index: usize| facts.batch_limit_of(&policy.members.get(index)?.topic);
        let side = policy.side_topic.as_deref().and_then(facts.topics);
        Self {
            is_side_compacted: side.is_some_and(|side| side.settings.is_compacted()),
            placement,
            question,
            topic,
            facts,
            rule: facts.policy.rule_in_effect(&question.topic, &client),
            tightest: policy.tightest(own, member_limit),
            client,
            own,
            policy,
        }
    }

    /// Returns the same question under another policy.
    pub(super) fn with_policy(&self, policy: TopicPolicy) -> Self {
        Self {
            topic: self.topic.clone(),
            client: self.client.clone(),
            placement: self.placement.clone(),
            policy,
            ..*self
        }
    }

    /// Returns what the producer and the topic need for large values.
    pub(super) fn needs(&self) -> Needs {
        let has_several = self.question.records.is_some_and(|records| records > 1);
        let asked_bytes =
            has_several.then(|| EstimatedRecord::of(self.question).uncompressed_bytes);
        needs(Situation {
            library: Some(self.question.library()),
            offloads: self.policy.offload.is_some(),
            limit_bytes: self.question.max_request_size,
            batch_bytes: self.question.producer.refused_batch_bytes.or(asked_bytes),
        })
    }

    /// Returns the rules that match clients by a name which the question does not give.
    pub(super) fn undecided_rules(&self) -> Vec<String> {
        let is_undecided = |rule: &&Rule| {
            rule.clients.as_ref().is_some_and(|clients| {
                !clients.client_ids.is_empty() && self.question.client_id.is_none()
                    || !clients.principals.is_empty() && self.question.producer.principal.is_none()
                    || !clients.software.is_empty() && self.question.producer.software.is_none()
            })
        };
        let rules = self
            .facts
            .policy
            .rules_for_some_clients(&self.question.topic);
        rules
            .filter(is_undecided)
            .map(|rule| rule.name.clone())
            .collect()
    }

    /// Returns whether the producer's batches have sequence numbers.
    pub(super) fn is_idempotent(&self) -> bool {
        self.question
            .producer
            .idempotent
            .unwrap_or(match self.question.framework() {
                // Connect's workers turn idempotence off, and the schema history's `acks=1` does
                // too.
                Some(
                    Framework::Connect
                    | Framework::MirrorMaker
                    | Framework::Debezium
                    | Framework::DebeziumHistory,
                ) => false,
                // So do the log shippers.
                _ => {
                    self.question.profile().place.is_empty()
                        && self.question.library().is_idempotent_by_default()
                }
            })
    }

    /// Returns whether the topic is compacted, if that is known.
    pub(super) fn is_compacted(&self) -> Option<bool> {
        self.topic.as_ref()?.settings.compacts()
    }

    /// Returns the text that a diverted record leaves behind. Without a cluster, the topic is
    /// assumed not to be compacted.
    pub(super) fn placeholder(&self) -> Option<&str> {
        let may_be_compacted = self
            .is_compacted()
            .unwrap_or(!self.facts.brokers.is_empty());
        if may_be_compacted {
            return None;
        }
        self.policy.placeholder.as_deref()
    }

    /// Returns the smallest `socket.request.max.bytes` of the brokers.
    pub(super) fn socket(&self) -> Option<&Setting<u64>> {
        let brokers = self.facts.brokers.iter();
        let sockets = brokers.filter_map(|broker| broker.socket_request_max_bytes.as_ref());
        sockets.min_by_key(|setting| setting.value())
    }
}
