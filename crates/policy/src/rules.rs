//! Compiles the rules and resolves the limits in force for a topic.
//!
//! The first rule that matches the topic and the client applies, and `limits` supplies the values that it omits. In
//! observe mode, every action becomes `observe`. `matcher` matches topic names, `claims` resolves the claim check's
//! settings, and `topic` holds the result and checks batches against it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use globset::{GlobBuilder, GlobSet, GlobSetBuilder};
use regex::RegexSet;
use sizegate_config::families::Families;
use sizegate_config::{
    BatchLimit, ClaimCheck, Config, Decode, InsideLimit, Limits, Mode, Redeem, Rule, StoreFailure,
    TopicPattern, Unredeemed,
};
use sizegate_protocol::inspect::{DeepLimits, Over, is_near};
use sizegate_protocol::vocabulary::{Action, ErrorCode, Gate, LIMITS, Source};
use sizegate_ticket::{Class, Keys, Layout};

use crate::clients::{Client, ClientMatchers, ClientRules};
use crate::codecs::CodecRule;
use crate::scratch::policy_name;
use crate::{BatchFacts, Limit, Size, Violation};

/// The compiled rules of a configuration. Each session resolves a topic once, not per request.
#[derive(Debug, Clone)]
pub struct Policy {
    mode: Mode,
    decode: Decode,
    defaults: Limits,
    rules: Vec<Rule>,
    /// The indices of the rules that name a topic exactly, in ascending order.
    exact: HashMap<String, Vec<usize>>,
    globs: GlobSet,
    /// The rule index of each glob.
    glob_rules: Vec<usize>,
    regexes: RegexSet,
    /// The rule index of each regex.
    regex_rules: Vec<usize>,
    clients: ClientMatchers,
    near_limit: f64,
    /// The configuration's `families` section.
    family_config: sizegate_config::Families,
    /// The families among the most recently seen topics.
    families: Families,
    claims: Option<Arc<ClaimRules>>,
}

/// The claim check settings that all offloading rules share.
#[derive(Debug)]
pub struct ClaimRules {
    /// The keys that sign and verify tickets.
    pub keys: Arc<Keys>,
    /// The naming scheme of objects.
    pub layout: Layout,
    /// The age above which an object is rewritten before a new ticket refers to it.
    pub renew_after: Duration,
    /// The minimum time for which an object is retained.
    retention: Duration,
    /// The time for which a missing object may still appear.
    pub grace: Duration,
    /// The handling of a ticket whose object is missing.
    pub on_missing: Unredeemed,
    /// The handling of a ticket whose object does not match it.
    pub on_corrupt: Unredeemed,
    /// The configured name template of the fallback topic.
    fallback_topic: String,
}

impl ClaimRules {
    fn compile(claim: &ClaimCheck) -> Result<Self, String> {
        let keys = claim.signing_keys().map_err(|error| error.to_string())?;
        Ok(Self {
            keys: Arc::new(keys),
            layout: claim.layout,
            renew_after: claim.renew_after(),
            retention: claim.retention,
            grace: claim.grace,
            on_missing: claim.fallback.on_missing,
            on_corrupt: claim.fallback.on_corrupt,
            fallback_topic: claim.fallback.topic.clone(),
        })
    }

    /// Returns the handling of a ticket whose value could not be read.
    pub const fn on_loss(&self, class: Class) -> Unredeemed {
        match class {
            Class::Missing => self.on_missing,
            Class::Corrupt => self.on_corrupt,
            Class::Transient | Class::Config => Unredeemed::Hold,
        }
    }

    /// Returns the minimum time for which objects are retained.
    pub const fn retention(&self) -> Duration {
        self.retention
    }

    /// Returns the name of the topic that receives a topic's unredeemable records.
    pub fn fallback_topic(&self, topic: &str) -> String {
        self.fallback_topic.replace("{topic}", topic)
    }

    /// Returns whether a topic is exempt from offloading. The readers of Kafka's internal topics cannot handle tickets,
    /// and fallback topics already hold tickets.
    fn leaves(&self, topic: &str) -> bool {
        topic.starts_with("__") || self.is_fallback(topic)
    }

    fn is_fallback(&self, topic: &str) -> bool {
        match self.fallback_topic.split_once("{topic}") {
            Some((before, behind)) => topic.starts_with(before) && topic.ends_with(behind),
            None => topic == self.fallback_topic,
        }
    }
}

/// The handling of a topic's tickets, whether or not a rule still offloads it.
#[derive(Debug, Clone)]
pub struct TicketPolicy {
    /// The claim check's settings.
    pub claims: Arc<ClaimRules>,
    /// The effect of the first rule with `action: offload` or `action: redeem`.
    pub rule: TicketRule,
    /// Whether the configuration has `mode: observe`.
    pub is_observe_mode: bool,
}

/// The effect of the rules on redeeming a topic's tickets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TicketRule {
    /// No rule applies, so any tickets are redeemed for every client.
    Absent,
    /// A rule redeems them for all or some clients.
    Redeems,
    /// A rule has `redeem: false`.
    RedeemsForNobody,
}

/// The offload settings of a topic.
#[derive(Debug, Clone)]
pub struct Offloading {
    /// The size above which values go to the store.
    pub above_bytes: u64,
    /// The behaviour when the store is unavailable.
    pub on_store_failure: StoreFailure,
    /// The name of the offloading rule.
    pub rule: Arc<str>,
    /// The settings that all offloading rules share.
    pub claims: Arc<ClaimRules>,
}

/// The resolved policy of one topic.
#[derive(Debug, Clone)]
pub struct TopicPolicy {
    /// The action taken above a limit; always `observe` in observe mode.
    pub action: Action,
    /// The offload settings. Present if, and only if, the rule's action is [`Action::Offload`] and the topic is not
    /// exempt. If [`TopicPolicy::action`] is `observe`, they are present but nothing is offloaded.
    pub offload: Option<Offloading>,
    /// The claim check settings, if a rule redeems the topic's tickets for this client, in any mode.
    pub redeem: Option<Arc<ClaimRules>>,
    /// The handling of tickets, if a claim check is configured and the topic is not internal to Kafka.
    pub tickets: Option<TicketPolicy>,
    /// The Kafka error code of refusals.
    pub error_code: ErrorCode,
    /// The rule's remedy.
    pub remedy: Option<Arc<str>>,
    /// Whether the topic's own limit at the broker applies to the batch gate.
    pub inherits: bool,
    /// The configured limit of the batch gate, if there is one.
    pub batch: Option<Limit>,
    /// The limits on the batch's content, as plain numbers.
    pub inside: DeepLimits,
    /// The limits on the batch's content, each with its source.
    deep: Vec<Limit>,
    /// The fraction of a limit above which a size counts as near it.
    pub near_limit: f64,
    /// The family members whose learned limits constrain this main topic.
    pub members: Vec<MemberBound>,
    /// The codecs that large batches must use.
    pub codecs: Option<Arc<CodecRule>>,
}

impl TopicPolicy {
    /// Returns the approximate heap memory usage.
    pub fn remembered_bytes(&self) -> usize {
        let names = self.deep.iter().chain(&self.batch);
        let names = names.map(|limit| limit.name.as_ref().map_or(0, |name| name.len()));
        let members = self.members.iter();
        let members =
            members.map(|bound| size_of::<MemberBound>().saturating_add(bound.topic.len()));
        let limits = self.deep.len().saturating_mul(size_of::<Limit>());
        limits
            .saturating_add(names.sum())
            .saturating_add(members.sum())
            .saturating_add(
                self.codecs
                    .as_ref()
                    .map_or(0, |rule| rule.remembered_bytes()),
            )
    }
}

/// A family member whose own limit constrains its main topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberBound {
    /// The member topic.
    pub topic: Arc<str>,
    /// The margin to subtract from the member's limit.
    pub headroom_bytes: u64,
}

/// A batch limit learned from the cluster: a topic's own, or one derived from a member of its family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Learned {
    /// The limit in bytes. For a member, this is its own limit minus its headroom.
    pub value: u64,
    /// The source: `topic`, `broker` or `segment`, or `family` for a member's limit.
    pub source: Source,
    /// The member's index in [`TopicPolicy::members`]; `None` for the topic's own limit.
    pub member: Option<usize>,
}

impl Learned {
    /// Wraps a topic's own limit.
    pub const fn own((value, source): (u64, Source)) -> Self {
        Self {
            value,
            source,
            member: None,
        }
    }
}

impl Policy {
    /// Compiles the rules of a valid configuration.
    ///
    /// # Errors
    /// A glob or regex is too large to compile. Syntax errors are caught when the configuration is loaded.
    pub fn compile(config: &Config) -> Result<Self, String> {
        let mut exact: HashMap<String, Vec<usize>> = HashMap::new();
        let (mut globs, mut glob_rules) = (GlobSetBuilder::new(), Vec::new());
        let (mut regexes, mut regex_rules) = (Vec::new(), Vec::new());
        for (index, rule) in config.rules.iter().enumerate() {
            for pattern in &rule.topics {
                match pattern {
                    TopicPattern::Exact(name) => {
                        exact.entry(name.clone()).or_default().push(index);
                    }
                    TopicPattern::Glob(glob) => {
                        globs.add(GlobBuilder::new(glob).build().map_err(|e| e.to_string())?);
                        glob_rules.push(index);
                    }
                    TopicPattern::Regex(regex) => {
                        regexes.push(format!("^(?:{regex})$"));
                        regex_rules.push(index);
                    }
                }
            }
        }
        Ok(Self {
            mode: config.mode,
            decode: config.decode,
            defaults: config.limits.clone(),
            rules: config.rules.clone(),
            exact,
            globs: globs.build().map_err(|e| e.to_string())?,
            glob_rules,
            regexes: RegexSet::new(regexes).map_err(|e| e.to_string())?,
            regex_rules,
            clients: ClientMatchers::compile(&config.rules)?,
            near_limit: config.near_limit,
            family_config: config.families.clone(),
            families: Families::default(),
            claims: config
                .claim_check
                .as_ref()
                .map(|claim| ClaimRules::compile(claim).map(Arc::new))
                .transpose()?,
        })
    }

    /// Returns a copy of the policy with the families among these topics, or `None` if the families are unchanged.
    /// `topics` must not include internal topics.
    ///
    /// The proxy installs the copy as a new policy when topics are created or deleted. Sessions then resolve their
    /// topics again, so a request never has to look up a family.
    pub fn among<'a>(&self, topics: impl IntoIterator<Item = &'a Arc<str>>) -> Option<Self> {
        if !self.looks_for_families() {
            return None;
        }
        let families = self.family_config.among(topics);
        (families != self.families).then(|| Self {
            families,
            ..self.clone()
        })
    }

    /// Returns whether families are configured or detection is enabled.
    pub const fn looks_for_families(&self) -> bool {
        self.family_config.detect || !self.family_config.members.is_empty()
    }

    /// Returns the current families.
    pub const fn families(&self) -> &Families {
        &self.families
    }

    /// Returns whether any limit exists in addition to the topics' own. If so, a batch for an unidentified topic must
    /// not pass.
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
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    /// Returns whether the configuration declares families, in which case config changes to their topics are checked.
    pub const fn names_families(&self) -> bool {
        !self.family_config.members.is_empty()
    }

    /// Returns whether requests that set configs must be checked.
    pub fn governs_configs(&self) -> bool {
        let governs = |rule: &Rule| rule.topic_config.is_some() || rule.offloading().is_some();
        self.names_families() || self.rules.iter().any(governs)
    }

    /// Returns whether the policy is in observe mode, in which nothing is refused.
    pub const fn observes(&self) -> bool {
        matches!(self.mode, Mode::Observe)
    }

    /// Returns the setting that decides when batches are decoded.
    pub const fn decode(&self) -> Decode {
        self.decode
    }

    /// Returns whether any rule depends on the client's identity.
    pub const fn asks_for_clients(&self) -> bool {
        self.clients.is_any()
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
        let matching = self.matching(topic).into_iter();
        matching
            .filter(|rule| self.clients.allows(*rule, client))
            .min()
            .and_then(|index| self.rules.get(index))
    }

    /// Returns the indices of the rules that match a topic, regardless of the client, in no particular order.
    fn matching(&self, topic: &str) -> Vec<usize> {
        let topic = policy_name(topic);
        let exact = self.exact.get(topic).into_iter().flatten().copied();
        let globs = self.globs.matches(topic);
        let glob = globs
            .iter()
            .filter_map(|at| self.glob_rules.get(*at).copied());
        let regexes = self.regexes.matches(topic);
        let regex = regexes
            .iter()
            .filter_map(|at| self.regex_rules.get(at).copied());
        exact.chain(glob).chain(regex).collect()
    }

    /// Returns the rules that match a topic but apply only to some clients.
    pub fn rules_for_some_clients(&self, topic: &str) -> impl Iterator<Item = &Rule> {
        let mut of_some: Vec<usize> = self.matching(topic);
        of_some.sort_unstable();
        of_some.dedup();
        let rules = of_some
            .into_iter()
            .filter_map(|index| self.rules.get(index));
        rules.filter(|rule| rule.clients.is_some())
    }

    /// Resolves a topic's policy, including its families. Rules that apply only to some clients are ignored.
    pub fn for_topic(&self, topic: &str) -> TopicPolicy {
        self.for_client(topic, &ClientRules::default())
    }

    /// Resolves a topic's policy for a client, including the topic's families.
    pub fn for_client(&self, topic: &str, client: &ClientRules) -> TopicPolicy {
        let topic = policy_name(topic);
        let mut policy = self.own_for(topic, client);
        self.allow_for_members(topic, &mut policy);
        // Family members do not inherit `codecs`, because dead letters come from a different producer.
        let rule = self.rule_for_client(topic, client);
        policy.codecs = rule.and_then(CodecRule::of).map(Arc::new);
        policy
    }

    /// Resolves a topic's policy without families: the first matching rule, with defaults from `limits`.
    pub(crate) fn by_rules(&self, topic: &str, client: &ClientRules) -> TopicPolicy {
        let rule = self.rule_for_client(topic, client);
        let action = match rule {
            _ if self.observes() => Action::Observe,
            Some(rule) if rule.action != Action::Redeem => rule.action,
            Some(_) | None => Action::Reject,
        };
        let of_rule = rule.map(|rule| &rule.limits);
        let in_force = of_rule.map_or_else(
            || self.defaults.clone(),
            |limits| limits.over(&self.defaults),
        );
        let by_rule: Option<Arc<str>> = rule.map(|rule| rule.name.as_str().into());
        let limit = |gate, value, is_by_rule| Limit {
            gate,
            value,
            source: Source::Rule,
            name: by_rule
                .clone()
                .filter(|_| is_by_rule)
                .or_else(|| Some(LIMITS.into())),
            headroom_bytes: 0,
            member_limit: None,
        };
        let sets = |gate| of_rule.is_some_and(|limits| limits.inside().any(|(set, _)| set == gate));
        let inside = in_force.inside();
        let deep: Vec<Limit> = inside
            .filter_map(|(gate, set)| Some(limit(gate, set.number()?, sets(gate))))
            .collect();
        let batch = match in_force.batch_bytes {
            Some(BatchLimit::Bytes(value)) => {
                let is_by_rule = of_rule.is_some_and(|limits| limits.batch_bytes.is_some());
                Some(limit(Gate::Batch, value, is_by_rule))
            }
            _ => None,
        };
        TopicPolicy {
            action,
            offload: self.offloading(topic, rule),
            redeem: self.redeeming(topic, client),
            tickets: self.ticket_policy(topic),
            error_code: rule.map_or(ErrorCode::Auto, |rule| rule.error_code),
            remedy: rule.and_then(|rule| rule.remedy.as_deref()).map(Arc::from),
            inherits: !matches!(in_force.batch_bytes, Some(BatchLimit::None)),
            batch,
            inside: DeepLimits {
                ratio: in_force.ratio.and_then(InsideLimit::number),
                ..numbers(&deep)
            },
            deep,
            near_limit: self.near_limit,
            members: Vec::new(),
            codecs: None,
        }
    }
}

impl Policy {
    /// Returns the offload settings of the first rule that offloads a topic, for any client and in any mode. Returns
    /// `None` if there is no such rule or the topic is exempt.
    pub fn may_offload(&self, topic: &str) -> Option<&sizegate_config::Offload> {
        self.offloading_rule(topic)?.offload.as_ref()
    }

    fn offloading_rule(&self, topic: &str) -> Option<&Rule> {
        self.claims
            .as_ref()
            .filter(|claims| !claims.leaves(topic))?;
        let mut matching = self.matching(topic);
        matching.sort_unstable();
        let mut rules = matching.into_iter().filter_map(|at| self.rules.get(at));
        rules.find(|rule| rule.offloading().is_some())
    }

    /// Returns the rule whose tickets a topic may hold, and the retention of their objects. A topic may hold tickets if
    /// it is offloaded, is a fallback topic, or is a retry or dead-letter topic whose producer may receive tickets.
    pub fn holds_tickets(&self, topic: &str) -> Option<(&Rule, Duration)> {
        let claims = self.claims.as_ref()?;
        let own = self.offloading_rule(topic);
        let of_fallback = || {
            let is_fallback = claims.is_fallback(topic);
            let mut rules = self.rules.iter().filter(|_| is_fallback);
            rules.find(|rule| rule.offloading().is_some())
        };
        let of_family = || {
            let mut mains = self.families().of_member(topic);
            mains.find_map(|family| {
                let rule = self.offloading_rule(&family.main)?;
                let gives_all = rule.offload.as_ref()?.redeem == Redeem::All;
                (!gives_all).then_some(rule)
            })
        };
        let rule = own.or_else(of_fallback).or_else(of_family)?;
        Some((rule, claims.retention))
    }

    fn offloading(&self, topic: &str, rule: Option<&Rule>) -> Option<Offloading> {
        let rule = rule?;
        let offload = rule.offloading()?;
        let claims = self.claims.as_ref()?;
        (!claims.leaves(topic)).then(|| Offloading {
            above_bytes: offload.above_bytes,
            on_store_failure: offload.on_store_failure,
            rule: rule.name.as_str().into(),
            claims: Arc::clone(claims),
        })
    }

    /// Returns whether a rule redeems tickets for some client.
    pub fn redeems(&self) -> bool {
        let is_redeemed = |rule: &Rule| {
            let offload = rule.offload.as_ref();
            offload.is_some_and(|offload| offload.redeem != Redeem::Nobody)
        };
        self.claims.is_some() && self.rules.iter().any(is_redeemed)
    }

    /// Returns whether a rule offloads or redeems.
    pub fn has_ticket_rule(&self) -> bool {
        self.rules.iter().any(|rule| rule.offload.is_some())
    }

    /// Returns the claim check's settings, if one is configured.
    pub const fn claim_rules(&self) -> Option<&Arc<ClaimRules>> {
        self.claims.as_ref()
    }

    /// Returns how a topic's tickets are treated.
    pub fn ticket_policy(&self, topic: &str) -> Option<TicketPolicy> {
        let claims = self.claims.as_ref().filter(|_| !topic.starts_with("__"))?;
        let rule = match self.redeeming_rule(topic) {
            None => TicketRule::Absent,
            Some((_, Redeem::Nobody)) => TicketRule::RedeemsForNobody,
            Some((_, Redeem::All | Redeem::Clients(_))) => TicketRule::Redeems,
        };
        Some(TicketPolicy {
            claims: Arc::clone(claims),
            rule,
            is_observe_mode: self.observes(),
        })
    }

    /// Returns the index and the `redeem` setting of the first rule that offloads or redeems a topic, whichever producers
    /// that rule is for.
    fn redeeming_rule(&self, topic: &str) -> Option<(usize, &Redeem)> {
        self.claims
            .as_ref()
            .filter(|claims| !claims.leaves(topic))?;
        let rules = self.matching(topic).into_iter().filter_map(|index| {
            let offload = self.rules.get(index)?.offload.as_ref()?;
            Some((index, &offload.redeem))
        });
        rules.min_by_key(|(index, _)| *index)
    }

    fn redeeming(&self, topic: &str, client: &ClientRules) -> Option<Arc<ClaimRules>> {
        let claims = self.claims.as_ref()?;
        let (index, redeem) = self.redeeming_rule(topic)?;
        let is_for_client = match redeem {
            Redeem::All => true,
            Redeem::Nobody => false,
            Redeem::Clients(_) => self.clients.redeems(index, client),
        };
        is_for_client.then(|| Arc::clone(claims))
    }
}

fn numbers(deep: &[Limit]) -> DeepLimits {
    let of = |gate| {
        deep.iter()
            .find(|limit| limit.gate == gate)
            .map(|limit| limit.value)
    };
    DeepLimits {
        uncompressed_bytes: of(Gate::Uncompressed),
        record_bytes: of(Gate::Record),
        estimate_bytes: of(Gate::Estimate),
        key_bytes: of(Gate::Key),
        value_bytes: of(Gate::Value),
        headers_bytes: of(Gate::Headers),
        ..DeepLimits::NONE
    }
}

impl TopicPolicy {
    /// Converts an exceeded limit on the batch's content into a violation.
    pub fn violation(&self, over: &Over) -> Option<Violation> {
        let set = self.deep.iter().find(|limit| limit.gate == over.gate)?;
        let limit = Limit {
            value: over.limit_bytes,
            ..set.clone()
        };
        Some(Violation {
            limit,
            size: over.size,
            record: over.record,
            unreadable: None,
        })
    }

    /// Returns the content limits for a batch that has not been offloaded yet, with the offload threshold as a value
    /// limit.
    pub fn inside_before_offload(&self) -> DeepLimits {
        let Some(offload) = &self.offload else {
            return self.inside;
        };
        let above = offload.above_bytes;
        let value_bytes = self.inside.value_bytes.map_or(above, |set| set.min(above));
        DeepLimits {
            value_bytes: Some(value_bytes),
            ..self.inside
        }
    }

    /// Describes a value above the offload threshold on a topic without a value limit. Such a value triggers offloading
    /// and is not refused for its size.
    pub fn above_threshold(&self, over: &Over) -> Option<Violation> {
        let offload = self.offload.as_ref();
        let offload = offload.filter(|_| over.gate == Gate::Value)?;
        Some(Violation {
            limit: Limit {
                gate: over.gate,
                value: over.limit_bytes,
                source: Source::Rule,
                name: Some(Arc::clone(&offload.rule)),
                headroom_bytes: 0,
                member_limit: None,
            },
            size: over.size,
            record: over.record,
            unreadable: None,
        })
    }

    /// Returns the violation for a batch that cannot be decoded although a content limit requires it.
    pub fn unreadable(&self, why: &'static str) -> Option<Violation> {
        let limit = self.deep.first()?.clone();
        Some(Violation {
            limit,
            size: Size::AtLeast(0),
            record: None,
            unreadable: Some(why),
        })
    }

    /// Returns the limits on the batch's content, each with its source.
    pub fn inside_limits(&self) -> &[Limit] {
        &self.deep
    }

    /// Returns all configured limits, starting with the batch gate's.
    pub(crate) fn configured(&self) -> impl Iterator<Item = &Limit> {
        self.batch.iter().chain(&self.deep)
    }

    /// Replaces the configured limits, except for the `ratio` gate's. `limits` must have at most one entry per gate.
    pub(crate) fn set_configured(&mut self, limits: Vec<Limit>) {
        self.batch = None;
        self.deep.retain(|limit| limit.gate == Gate::Ratio);
        for limit in limits {
            match limit.gate {
                Gate::Batch => self.batch = Some(limit),
                Gate::Ratio => {}
                _ => self.deep.push(limit),
            }
        }
        self.deep.sort_by_key(|limit| limit.gate);
        self.inside = DeepLimits {
            ratio: self.inside.ratio,
            ..numbers(&self.deep)
        };
    }

    /// Returns the smallest learned limit: the topic's own, or a member's minus headroom. `member_limit` returns a
    /// member's own limit by its index in [`TopicPolicy::members`].
    pub fn tightest(
        &self,
        own: Option<Learned>,
        of_member: impl Fn(usize) -> Option<u64>,
    ) -> Option<Learned> {
        let left = |(at, bound): (usize, &MemberBound)| {
            Some(Learned {
                value: of_member(at)?.saturating_sub(bound.headroom_bytes),
                source: Source::Family,
                member: Some(at),
            })
        };
        let members = self.members.iter().enumerate().filter_map(left);
        let own = own.filter(|_| self.inherits);
        own.into_iter()
            .chain(members)
            .min_by_key(|learned| learned.value)
    }

    /// Returns whether a learned limit applies to this topic.
    const fn counts(&self, learned: &Learned) -> bool {
        self.inherits || learned.member.is_some()
    }

    /// Returns the batch gate's limit in force. The smallest limit wins and keeps its source.
    pub fn batch_limit(&self, learned: Option<Learned>) -> Option<Limit> {
        let learned = learned
            .filter(|learned| self.counts(learned))
            .map(|learned| {
                let member = learned.member.and_then(|at| self.members.get(at));
                Limit {
                    gate: Gate::Batch,
                    value: learned.value,
                    source: learned.source,
                    name: member.map(|member| Arc::clone(&member.topic)),
                    headroom_bytes: member.map_or(0, |member| member.headroom_bytes),
                    member_limit: None,
                }
            });
        match (&self.batch, learned) {
            (Some(set), Some(learned)) if learned.value < set.value => Some(learned),
            (Some(set), _) => Some(set.clone()),
            (None, learned) => learned,
        }
    }

    /// Returns only the value of [`TopicPolicy::batch_limit`]. It does not allocate, so it suits the hot path.
    pub fn batch_limit_bytes(&self, learned: Option<Learned>) -> Option<u64> {
        let learned = learned
            .filter(|learned| self.counts(learned))
            .map(|learned| learned.value);
        let set = self.batch.as_ref().map(|limit| limit.value);
        set.into_iter().chain(learned).min()
    }

    /// Returns whether a limit is configured rather than learned, and so needs no confirmation from the broker.
    pub fn is_configured(&self, limit: &Limit) -> bool {
        match limit.source {
            Source::Rule => true,
            Source::Family => self.configured().any(|set| set == limit),
            Source::Topic | Source::Broker | Source::Segment => false,
        }
    }

    /// Checks the batch gate. As in the broker, only a size strictly above the limit is a violation.
    pub fn judge_batch(&self, facts: &BatchFacts, learned: Option<Learned>) -> Option<Violation> {
        if self
            .batch_limit_bytes(learned)
            .is_none_or(|limit| facts.wire_bytes <= limit)
        {
            return None;
        }
        let limit = self.batch_limit(learned)?;
        Some(Violation {
            limit,
            size: Size::Exact(facts.wire_bytes),
            record: None,
            unreadable: None,
        })
    }

    /// Returns whether a size is within the limit but above the `near_limit` fraction of it.
    pub fn is_near(&self, size: u64, limit: u64) -> bool {
        is_near(size, limit, self.near_limit)
    }
}
