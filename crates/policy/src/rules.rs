//! Compiles the rules and resolves the limits in force for a topic.
//!
//! The first rule that matches the topic and the client applies, and `limits` supplies the values
//! that it omits. In observe mode, every action becomes `observe`. `matcher` matches topic names,
//! `claims` resolves the claim check's settings, `topic` holds the result and checks batches
//! against it, and `decision` chooses what happens to a violation.

mod claims;
pub(crate) mod clients;
pub(crate) mod codecs;
mod decision;
mod matcher;
mod membership;
mod own_topics;
pub(crate) mod scratch;
mod template;
mod topic;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use claims::{ClaimRules, OffloadPolicy, TicketRule};
use sizegate_config::families::{DeclaredMembers, Families};
use sizegate_config::{BatchLimit, Config, ConfiguredLimit, Decode, Limits, Mode, Rule};
use sizegate_protocol::inspect::ContentLimits;
use sizegate_protocol::vocabulary::{Action, ErrorCode, Gate, LIMITS, Limit, LimitSource};
pub use topic::{LearnedBatchLimit, MemberBound, TopicPolicy};

use self::clients::{Client, ClientMatchers, ClientRules};
use self::codecs::CodecRule;
use self::matcher::TopicMatcher;
use self::scratch::policy_name;
use self::template::TopicTemplate;
use self::topic::to_deep_limits;

/// The compiled rules of a configuration. Each session resolves a topic once, not per request.
#[derive(Debug, Clone)]
pub struct Policy {
    mode: Mode,
    decode: Decode,
    defaults: Limits,
    rules: Vec<Rule>,
    /// The largest number that `defaults` or a rule sets at each size gate.
    largest_limits: BTreeMap<Gate, u64>,
    topics: TopicMatcher,
    clients: ClientMatchers,
    near_limit: f64,
    /// `listener.frame_bytes`, which bounds the values that are offloaded.
    pub frame_bytes: u64,
    /// The configuration's `families` section.
    family_config: sizegate_config::FamiliesConfig,
    declared_members: Arc<DeclaredMembers>,
    /// The families among the most recently seen topics.
    families: Families,
    claims: Option<Arc<ClaimRules>>,
}

impl Policy {
    /// Compiles the rules of a valid configuration.
    ///
    /// # Errors
    /// A glob or regex is too large to compile. Syntax errors are caught when the configuration is
    /// loaded.
    pub fn compile(config: &Config) -> Result<Self, String> {
        Ok(Self {
            mode: config.mode,
            decode: config.decode,
            defaults: config.limits.clone(),
            rules: config.rules.clone(),
            largest_limits: largest_limits(config),
            topics: TopicMatcher::compile(&config.rules)?,
            clients: ClientMatchers::compile(&config.rules)?,
            near_limit: config.near_limit,
            frame_bytes: config.listener.frame_bytes.into(),
            family_config: config.families.clone(),
            declared_members: Arc::new(config.families.declared_members()),
            families: Families::default(),
            claims: ClaimRules::compile(config)?.map(Arc::new),
        })
    }

    /// Returns a copy of the policy with the families among these topics, or `None` if the families
    /// are unchanged. `topics` must not include internal topics.
    ///
    /// The proxy installs the copy as a new policy when topics are created or deleted. Sessions
    /// then resolve their topics again, so a request never has to look up a family.
    pub fn with_families_among<'a>(
        &self,
        topics: impl IntoIterator<Item = &'a Arc<str>>,
    ) -> Option<Self> {
        if !self.looks_for_families() {
            return None;
        }
        let families = self.families_among(&Vec::from_iter(topics));
        (families != self.families).then(|| Self {
            families,
            ..self.clone()
        })
    }

    /// Returns whether any rule diverts records, or would unless it is observed.
    pub fn diverts(&self) -> bool {
        self.rules.iter().any(|rule| rule.side_topic.is_some())
    }

    /// Returns whether any rule diverts records from batches with sequence numbers too.
    pub fn leaves_placeholders(&self) -> bool {
        self.rules.iter().any(|rule| rule.placeholder.is_some())
    }

    /// Returns whether families are configured or detection is enabled.
    pub const fn looks_for_families(&self) -> bool {
        self.family_config.detect || !self.family_config.members.is_empty()
    }

    /// Returns the configuration's `families` section.
    pub(crate) const fn family_config(&self) -> &sizegate_config::FamiliesConfig {
        &self.family_config
    }

    /// Returns the current families.
    #[inline]
    pub const fn families(&self) -> &Families {
        &self.families
    }

    /// Returns whether any limit exists in addition to the topics' own. If so, a batch for an
    /// unidentified topic must not pass.
    #[inline]
    pub fn is_governed(&self) -> bool {
        let inherit_only = Limits {
            batch_bytes: Some(BatchLimit::Inherit),
            ..Limits::default()
        };
        !self.rules.is_empty()
            || self.families.enforce()
            || (self.defaults != inherit_only && self.defaults != Limits::default())
    }

    /// Returns all rules in configuration order.
    #[inline]
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    /// Returns whether the configuration declares families, in which case config changes to their
    /// topics are checked.
    #[inline]
    pub const fn names_families(&self) -> bool {
        !self.family_config.members.is_empty()
    }

    /// Returns whether requests that set configs must be checked.
    #[inline]
    pub fn governs_configs(&self) -> bool {
        let governs = |rule: &Rule| rule.topic_config.is_some() || rule.offloading().is_some();
        self.names_families() || self.rules.iter().any(governs)
    }

    /// Returns whether the policy is in observe mode, in which nothing is refused.
    #[inline]
    pub const fn observes(&self) -> bool {
        matches!(self.mode, Mode::Observe)
    }

    /// Returns the setting that decides when batches are decoded.
    #[inline]
    pub const fn decode(&self) -> Decode {
        self.decode
    }

    /// Returns whether any rule depends on the client's identity.
    #[inline]
    pub const fn has_client_rules(&self) -> bool {
        self.clients.names_clients()
    }

    /// Returns whether any rule depends on the client's principal.
    pub fn names_principals(&self) -> bool {
        self.clients.names_principals()
    }

    /// Matches a client against the `clients` settings of all rules.
    pub fn client_rules(&self, client: Client<'_>) -> ClientRules {
        self.clients.rules_for(client)
    }

    /// Returns the first rule that matches a topic, for an unidentified client.
    pub fn rule_for(&self, topic: &str) -> Option<&Rule> {
        self.rule_for_client(topic, &ClientRules::default())
    }

    /// Returns the first rule that matches both the topic and the client.
    pub fn rule_for_client(&self, topic: &str, client: &ClientRules) -> Option<&Rule> {
        self.rules.get(self.first_rule(topic, client)?)
    }

    /// Returns the position of [`Policy::rule_for_client`].
    pub fn first_rule(&self, topic: &str, client: &ClientRules) -> Option<usize> {
        let matching = self.topics.matching(topic).into_iter();
        matching
            .filter(|rule| self.clients.applies_to(*rule, client))
            .min()
    }

    /// Returns the rule whose `codecs` applies to a topic. A member neither inherits nor shares that
    /// setting, because dead letters come from a different producer.
    pub fn codec_rule(&self, topic: &str, client: &ClientRules) -> Option<&Rule> {
        let position = self.first_rule(topic, client)?;
        let rule = self.rules.get(position)?;
        (rule.codecs.is_some() && !self.only_shares_rule(topic, client, position)).then_some(rule)
    }

    /// Returns the largest number that `limits` or any rule sets at a size gate, or 0.
    pub(crate) fn largest_limit_bytes(&self, gate: Gate) -> u64 {
        self.largest_limits.get(&gate).copied().unwrap_or(0)
    }

    /// Returns whether the rule at this position matches a topic, even if an earlier one does too.
    pub(crate) fn rule_matches(&self, rule: usize, topic: &str) -> bool {
        self.topics.matching(topic).contains(&rule)
    }

    /// Returns the rules that match a topic but apply only to some clients.
    pub fn rules_for_some_clients(&self, topic: &str) -> impl Iterator<Item = &Rule> {
        let mut indices: Vec<usize> = self.topics.matching(topic);
        indices.sort_unstable();
        indices.dedup();
        let rules = indices
            .into_iter()
            .filter_map(|index| self.rules.get(index));
        rules.filter(|rule| rule.clients.is_some())
    }

    /// Returns the side topics of the rules that divert a topic's records, for any client.
    pub fn side_topics(&self, topic: &str) -> BTreeSet<String> {
        let rules = self
            .rules_for_some_clients(topic)
            .chain(self.rule_for(topic));
        rules
            .filter_map(|rule| side_topic(rule.side_topic.as_deref()?, topic))
            .collect()
    }

    /// Like [`Policy::side_topics`], with the one that a family member inherits, and without those
    /// of rules that only observe.
    pub fn side_topics_in_use(&self, topic: &str) -> BTreeSet<String> {
        let rules = self.rules_for_some_clients(topic);
        let diverting = rules.filter(|rule| rule.action != Action::Observe);
        let for_some = diverting.filter_map(|rule| side_topic(rule.side_topic.as_deref()?, topic));
        let policy = self.for_topic(topic);
        let for_all = match policy.action {
            Action::Observe => None,
            _ => policy.side_topic.as_deref().map(str::to_owned),
        };
        for_some.chain(for_all).collect()
    }

    /// Resolves a topic's policy, including its families. Rules that apply only to some clients are
    /// ignored.
    pub fn for_topic(&self, topic: &str) -> TopicPolicy {
        self.for_client(topic, &ClientRules::default())
    }

    /// Resolves a topic's policy for a client, including the topic's families.
    pub fn for_client(&self, topic: &str, client: &ClientRules) -> TopicPolicy {
        let name = topic;
        let topic = policy_name(topic);
        let mut base = self.base_policy_for(topic, client);
        // The main topic may hold larger values, and refusing their dead letters would block a
        // consumer.
        if !self.enforcing_mains(topic).is_empty() {
            base.offload_maximum = None;
        }
        let has_inherited =
            base.is_exempt && base.configured().any(|limit| limit.gate != Gate::Ratio);
        let inherited = has_inherited.then(|| TopicPolicy {
            action: Action::Observe,
            offload: None,
            side_topic: None,
            ..base.clone()
        });
        let mut policy = base.without_inherited_limits();
        self.lower_for_members(topic, &mut policy);
        policy.inherited = inherited.map(|mut inherited| {
            self.lower_for_members(topic, &mut inherited);
            Box::new(inherited)
        });
        // The test records of a scratch topic must not reach a real side topic.
        let is_scratch = name != topic;
        policy.side_topic = match &policy.side_topic {
            Some(template) if !is_scratch => side_topic(template, topic).map(Arc::from),
            _ => None,
        };
        if policy.action == Action::Divert && policy.side_topic.is_none() {
            policy.action = Action::Reject;
        }
        let codec_rule = self.codec_rule(topic, client);
        policy.codecs = codec_rule.and_then(CodecRule::of).map(Arc::new);
        let rule = self.rule_for_client(topic, client);
        let members = policy.members.iter().filter_map(|member| {
            let max_bytes = max_batch_bytes(self.rule_for(&member.topic)?)?;
            Some(max_bytes.saturating_sub(member.headroom_bytes))
        });
        let rules = rule.into_iter().chain(self.rule_for(topic));
        policy.max_topic_bytes = rules.filter_map(max_batch_bytes).chain(members).min();
        policy
    }

    /// Resolves a topic's policy without families: the first matching rule, with defaults from
    /// `limits`. Its side topic is still a template, because family members inherit it.
    pub(crate) fn resolve_rules(&self, topic: &str, client: &ClientRules) -> TopicPolicy {
        let rule = self.rule_for_client(topic, client);
        let action = match rule {
            _ if self.observes() => Action::Observe,
            Some(rule) if rule.action != Action::Redeem => rule.action,
            Some(_) | None => Action::Reject,
        };
        let rule_limits = rule.map(|rule| &rule.limits);
        let in_force = rule_limits.map_or_else(
            || self.defaults.clone(),
            |limits| limits.with_base(&self.defaults),
        );
        let by_rule: Option<Arc<str>> = rule.map(|rule| rule.name.as_str().into());
        let limit = |gate, value, is_by_rule| Limit {
            gate,
            value,
            source: LimitSource::Rule,
            name: match &by_rule {
                Some(name) if is_by_rule => Some(Arc::clone(name)),
                _ => Some(LIMITS.into()),
            },
            headroom_bytes: 0,
            is_room: false,
            member_limit: None,
        };
        let sets =
            |gate| rule_limits.is_some_and(|limits| limits.inside().any(|(set, _)| set == gate));
        let inside = in_force.inside();
        let inside_limits: Vec<Limit> = inside
            .filter_map(|(gate, set)| Some(limit(gate, set.number()?, sets(gate))))
            .collect();
        let batch = match in_force.batch_bytes {
            Some(BatchLimit::Bytes(value)) => {
                let is_by_rule = rule_limits.is_some_and(|limits| limits.batch_bytes.is_some());
                Some(limit(Gate::Batch, value, is_by_rule))
            }
            _ => None,
        };
        let totals = batch.iter().chain(&inside_limits);
        let totals = totals.filter(|limit| matches!(limit.gate, Gate::Batch | Gate::Uncompressed));
        let offload = self.offloading(topic, rule);
        let max_bytes = offload.as_ref().and_then(|_| rule?.offloading()?.max_bytes);
        TopicPolicy {
            action,
            totals: totals.cloned().collect(),
            outranked: Vec::new(),
            max_topic_bytes: None,
            side_topic: rule
                .and_then(|rule| rule.side_topic.as_deref())
                .map(Arc::from),
            placeholder: rule
                .and_then(|rule| rule.placeholder.as_deref())
                .map(Arc::from),
            offload,
            offload_maximum: max_bytes.map(|bytes| limit(Gate::Value, bytes, true)),
            redeem: self.redeem_rules(topic, client),
            tickets: self.ticket_policy(topic),
            error_code: rule.map_or(ErrorCode::Auto, |rule| rule.error_code),
            remedy: rule.and_then(|rule| rule.remedy.as_deref()).map(Arc::from),
            inherits: !matches!(in_force.batch_bytes, Some(BatchLimit::None)),
            batch,
            inside: ContentLimits {
                ratio: in_force.ratio.and_then(ConfiguredLimit::number),
                ..to_deep_limits(&inside_limits)
            },
            inside_limits,
            near_limit: self.near_limit,
            members: Vec::new(),
            codecs: None,
            is_exempt: false,
            inherited: None,
        }
    }
}

/// Returns the largest number that a configuration sets at each size gate, for any client and with
/// any action.
fn largest_limits(config: &Config) -> BTreeMap<Gate, u64> {
    let mut largest = BTreeMap::new();
    let of_rules = config.rules.iter().map(|rule| &rule.limits);
    for limits in of_rules.chain([&config.limits]) {
        let batch = match limits.batch_bytes {
            Some(BatchLimit::Bytes(bytes)) => Some((Gate::Batch, bytes)),
            Some(BatchLimit::Inherit | BatchLimit::None) | None => None,
        };
        let inside = limits.inside().filter(|(gate, _)| *gate != Gate::Ratio);
        let inside = inside.filter_map(|(gate, set)| Some((gate, set.number()?)));
        for (gate, bytes) in inside.chain(batch) {
            let known: &mut u64 = largest.entry(gate).or_default();
            *known = bytes.max(*known);
        }
    }
    largest
}

/// Returns the largest batch limit that a rule's `topic_config` allows its topics.
fn max_batch_bytes(rule: &Rule) -> Option<u64> {
    let governed = rule.topic_config.as_ref()?;
    let bounds = [governed.max_message_bytes, governed.segment_bytes];
    bounds.into_iter().filter_map(|bounds| bounds?.max).min()
}

/// Returns the side topic of `topic`, or `None` if it is internal or a side topic itself.
pub(crate) fn side_topic(template: &str, topic: &str) -> Option<String> {
    let template = TopicTemplate::new(template);
    (!template.is_exempt(topic)).then(|| template.of(topic))
}
