//! Finds every change that a record needs, by applying cures to a copy of the settings and
//! predicting again.
//!
//! Invariant: the configuration stays valid, so raising one limit may raise those that bound it.
//! The record passes every known limit afterwards, or a note says that it does not.

use std::sync::Arc;

use sizegate_config::{
    BatchLimit, Config, ConfiguredLimit, Limits, MemoryLimit, Rule, TopicPattern,
};
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{Action, Codec, ErrorCode, Gate, LIMITS, Limit};

use super::plan::NewRule;
use super::{Change, Cure, Plan, REQUEST_MARGIN_BYTES, RuleKey, Step, Target, TopicKey};
use crate::explain::case::Case;
use crate::explain::checks::CheckOutcome::{Diverts, MayRefuse, Offloads, Refuses, Unknown};
use crate::explain::checks::{Party, Prediction, predict};
use crate::explain::full_batch::FullBatch;
use crate::explain::{EstimatedRecord, ExplainInputs, Question, members, text};
use sizegate_policy::ClientRules;
use sizegate_policy::Policy;
use sizegate_policy::commands::Commands;
use sizegate_policy::facts::TopicFacts;
use sizegate_policy::libraries::margin::with_margin;
use sizegate_policy::settings::{Setting, SettingSource};

/// The maximum number of limits to raise. A family of ten topics with every gate needs fewer.
const MAX_ROUNDS: usize = 128;

/// The changes, and what happens to the record after them.
#[derive(Default)]
pub(in crate::explain) struct Solution {
    pub changes: Vec<Change>,
    pub notes: Vec<String>,
    /// See [`members::Misfits::caveats`].
    pub caveats: Vec<String>,
}

/// Finds the changes for a case, of which `first` is the prediction.
pub(in crate::explain) fn solve(case: &Case<'_>, first: &Prediction) -> Solution {
    let needs = case.needs();
    let is_refused = first.refusal().is_some();
    let total = first.obstacles().find(|row| row.is_total());
    let mut draft = Draft {
        original: case,
        question: case.question.clone(),
        config: case.facts.config.clone(),
        plan: Plan {
            has_batch_limits: case.own.is_some(),
            ..Plan::new(needs, Some(false))
        },
        relatives: case.facts.policy.families().relatives(&case.question.topic),
        full_batch_bytes: None,
    };
    let mut notes = Vec::new();
    if total.is_some() && !needs.must_make_room {
        // Later predictions are for the question's record, which does not show this obstacle.
        let cures = first
            .obstacles()
            .filter(|row| row.is_total() && first.is_of_small_records);
        let cures = cures.filter_map(|row| Some((row.check.limit_bytes?, row.cure.clone()?)));
        if let Some((_, cure)) = cures.min_by_key(|(limit_bytes, _)| *limit_bytes) {
            draft.plan.add(cure);
        }
    } else if is_refused {
        notes.extend(draft.make_room(total.is_some()));
    }
    // A limit that might refuse the record is raised too, but only if something must change anyway.
    if is_refused {
        for _ in 0..MAX_ROUNDS {
            let prediction = draft.inspect(predict);
            let cures = prediction.obstacles().filter_map(|row| row.cure.clone());
            let cures = draft.full_batch_cures().into_iter().chain(cures);
            let mut has_changed = draft.apply_first(cures, &prediction.record);
            if !has_changed {
                let member_cures = draft.inspect(|changed| members::cures(case, changed));
                has_changed = draft.apply_first(member_cures, &prediction.record);
            }
            if !has_changed {
                break;
            }
        }
    }
    if let Some(change) = draft.plan.send_less() {
        return Solution {
            changes: vec![change],
            ..Solution::default()
        };
    }
    let last = draft.inspect(predict);
    let is_offloaded = last.offloaded.is_some() || needs.must_make_room && total.is_some();
    draft.plan.offloads = Some(is_refused && is_offloaded);
    draft.inspect(|changed| {
        let mut changes = draft
            .plan
            .changes(case.question, &Commands::new(case.facts.config));
        // A member has fewer members than its main topic, and must be raised before it.
        let members_of = |topic: &str| {
            case.facts
                .policy
                .reachable_members(topic, |_, _| true)
                .len()
        };
        for same_kind in
            changes.chunk_by_mut(|first, second| first.kind == "topic" && second.kind == "topic")
        {
            same_kind.sort_by_key(|change| change.name.as_deref().map(members_of));
        }
        let misfits = members::misfits(changed, &last);
        if !misfits.limits.is_empty() {
            let text = misfits.limits.join(" ")
                + " A failed record would then be redelivered indefinitely.";
            changes.push(Change::new(
                Step::Members,
                "members",
                None,
                &text,
                misfits.command.unwrap_or_default(),
            ));
        }
        let mut consumers = Plan::default();
        let unreadable = last
            .with(MayRefuse)
            .filter(|row| row.check.by == Party::Consumer);
        for cure in unreadable.filter_map(|row| row.cure.clone()) {
            consumers.add(cure);
        }
        changes.extend(consumers.consumer_change(&Question {
            client: Some("librdkafka".to_owned()),
            ..Question::default()
        }));
        let is_new = |outcome| last.has(outcome) && !first.has(outcome);
        let is_notable = last.has(Refuses)
            || is_new(Unknown)
            || last.has(Diverts)
            || is_new(Offloads)
            || last.is_guessed && !first.is_guessed;
        let after = (is_refused && is_notable && !first.is_of_small_records).then(|| {
            format!(
                "After these changes: {}",
                text::verdict(changed, &last, &[])
            )
        });
        notes.extend(after);
        Solution {
            changes,
            notes,
            caveats: misfits.caveats,
        }
    })
}

/// A copy of the producer's, sizegate's and the cluster's settings.
struct Draft<'a> {
    original: &'a Case<'a>,
    question: Question,
    config: Config,
    plan: Plan,
    /// The topics that are grouped again for each prediction. No other family can affect it.
    relatives: Vec<Arc<str>>,
    /// The producer's raised limit, which its batches of small records may reach too.
    full_batch_bytes: Option<u64>,
}

impl Draft<'_> {
    /// Passes the case under the changed settings to `read`.
    fn inspect<T>(&self, read: impl FnOnce(&Case<'_>) -> T) -> T {
        let facts = self.original.facts;
        let is_changed = !self.plan.values.is_empty() || !self.plan.new_rules.is_empty();
        let compiled = is_changed.then(|| Policy::compile(&self.config).ok());
        let compiled = compiled.flatten().map(|policy| {
            policy
                .with_families_among(&self.relatives)
                .unwrap_or(policy)
        });
        let mut brokers = facts.brokers.to_vec();
        if let Some(bytes) = self.plan.values.get(&Target::SOCKET) {
            for broker in &mut brokers {
                broker.socket_request_max_bytes = Some(Setting::of(*bytes, SettingSource::Static));
            }
        }
        let changed = ExplainInputs {
            config: &self.config,
            policy: compiled.as_ref().unwrap_or(facts.policy),
            topics: &|name| self.topic(name),
            brokers: &brokers,
            lacks_rules: facts.lacks_rules,
            unseen: facts.unseen.clone(),
        };
        read(&Case::new(&self.question, &changed))
    }

    fn topic(&self, name: &str) -> Option<TopicFacts> {
        let planned = |target| self.plan.values.get(&target).copied();
        let mut topic = (self.original.facts.topics)(name).or_else(|| {
            let mut new = TopicFacts::absent(Arc::from(name), false);
            new.set_limit(
                TopicKey::Message.label(),
                planned(Target::NewTopic(name.to_owned()))?,
            );
            Some(new)
        })?;
        for key in [TopicKey::Message, TopicKey::Segment, TopicKey::Decompressed] {
            if let Some(bytes) = planned(Target::Topic(name.to_owned(), key)) {
                topic.set_limit(key.label(), bytes);
            }
        }
        Some(topic)
    }

    /// Plans room for the producer's full batches, if its limit sizes them and is raised, or if
    /// `is_total` says that its batches are refused anyway. Returns a note if the limit had to be
    /// assumed.
    fn make_room(&mut self, is_total: bool) -> Option<String> {
        let question = self.original.question;
        let needs = self.plan.needs;
        let profile = question.profile();
        let raised_bytes = needs
            .full_batch_bytes
            .filter(|bytes| *bytes > profile.default_bytes);
        let own_bytes = needs.full_batch_bytes.unwrap_or(profile.default_bytes);
        let bytes = raised_bytes.or(is_total.then_some(own_bytes))?;
        self.full_batch_bytes = Some(bytes);
        let is_assumed = question.max_request_size != Some(bytes);
        if raised_bytes.is_some() && (is_assumed || is_total) {
            self.set(Target::Producer, bytes);
        }
        is_assumed.then(|| {
            format!(
                "These changes assume that the producer's {} is {} bytes. If it is higher, keep it, and explain again with \
                 --max-request-size.",
                profile.setting,
                grouped(bytes)
            )
        })
    }

    /// Returns the cures for a full batch. If they raise a rule's limit, the topic first gets a
    /// rule of its own.
    fn full_batch_cures(&mut self) -> Vec<Cure> {
        let Some(bytes) = self.full_batch_bytes else {
            return Vec::new();
        };
        if self
            .inspect(|case| FullBatch::of(case, bytes).is_some_and(|batch| batch.needs_rule(case)))
            && let (_, Some(position)) = self.rule_owner(&self.question.topic)
        {
            self.separate_rule(position);
        }
        let batch = self.inspect(|case| FullBatch::of(case, bytes));
        batch.iter().flat_map(FullBatch::cures).collect()
    }

    /// Applies cures in order until one changes the plan, and returns whether one did.
    fn apply_first(
        &mut self,
        cures: impl IntoIterator<Item = Cure>,
        record: &EstimatedRecord,
    ) -> bool {
        for cure in cures {
            let has_changed = self.apply(cure, record);
            if has_changed {
                return true;
            }
        }
        false
    }

    /// Applies a cure, and returns whether that has changed anything.
    fn apply(&mut self, cure: Cure, record: &EstimatedRecord) -> bool {
        let before = self.plan.clone();
        match cure {
            Cure::Raise(target, size) => {
                // A member gets the value that `align` and the list of families name, if that is enough.
                let bytes = match members::aligned_bytes(self.original, &target) {
                    Some(bytes) if bytes >= size => bytes,
                    _ => with_margin(size),
                };
                match target {
                    Target::Topic(name, TopicKey::Message | TopicKey::Segment) => {
                        self.raise_topic(&name, size, bytes);
                    }
                    target => self.set(target, bytes),
                }
            }
            Cure::Memory(ceiling, bytes) => {
                self.raise_memory(|config| ceiling.bytes(config) >= with_margin(bytes))
            }
            Cure::Batches(bytes, records) => {
                let records = u32::try_from(records)
                    .unwrap_or(u32::MAX)
                    .min(record.records.saturating_sub(1))
                    .max(1);
                self.question = record.with_records(&self.question, records);
                self.plan.add(Cure::Batches(bytes, records.into()));
            }
            Cure::Codec(codec) => {
                self.question.producer.compression = Some(Codec::label(codec).to_owned());
                self.question.compressed_bytes = None;
                self.plan.add(cure);
            }
            Cure::Requests(_) => self.plan.add(cure),
        }
        self.plan != before
    }

    /// Gives a setting its new value, and raises the settings that bound it.
    fn set(&mut self, target: Target, value: u64) {
        match &target {
            Target::Producer => {
                self.question.max_request_size = Some(value);
                self.full_batch_bytes = Some(value);
            }
            Target::Buffer => self.question.buffer_memory = Some(value),
            Target::Frame => {
                self.config.listener.frame_bytes = u32::try_from(value).unwrap_or(u32::MAX);
                self.raise_memory(|config| {
                    !config.is_memory_budget_set || config.memory_budget_bytes >= value
                });
            }
            Target::Budget => self.config.memory_budget_bytes = value,
            Target::MemoryLimit => self.config.memory_limit = MemoryLimit::Bytes(value),
            Target::Writer(main) => return self.raise_writers(main, value),
            Target::RuleFor(topic, key) | Target::OwnRule(topic, key) => {
                let name = self.rule_for(topic);
                return self.set(Target::Rule(name, *key), value);
            }
            Target::Rule(name, key) => return self.raise_rule(name, *key, value),
            Target::Topic(name, key @ (TopicKey::Message | TopicKey::Segment)) => {
                self.allow_for_topic(name, *key, value)
            }
            Target::NewTopic(name) => self.allow_for_topic(name, TopicKey::Message, value),
            _ => {}
        }
        self.plan.set(target, value);
    }

    /// Raises a setting of a rule, or of its copy if other topics share it, and the settings that
    /// bound it.
    fn raise_rule(&mut self, name: &str, key: RuleKey, value: u64) {
        let mut rules = self.config.rules.iter().enumerate();
        let Some((position, rule)) = rules.find(|(_, rule)| rule.name == name) else {
            return;
        };
        if raise_in_rule(&mut rule.clone(), key, value).is_none() {
            return;
        }
        self.separate_rule(position);
        let Some(rule) = self.config.rules.get_mut(position) else {
            return;
        };
        raise_in_rule(rule, key, value);
        let name = rule.name.clone();
        if key == RuleKey::Limit(Gate::Batch) {
            self.raise_rule(&name, RuleKey::Bound(TopicKey::Message), value);
            if value > self.config.listener.frame_bytes.into() {
                self.set(
                    Target::Frame,
                    with_margin(value.saturating_add(REQUEST_MARGIN_BYTES)),
                );
            }
        }
        self.plan.set(Target::Rule(name, key), value);
    }

    /// Raises the maximum in the `topic_config` that governs a topic.
    fn allow_for_topic(&mut self, name: &str, key: TopicKey, value: u64) {
        if let Some(rule) =
            self.inspect(|case| Some(case.facts.policy.rule_for(name)?.name.clone()))
        {
            self.set(Target::Rule(rule, RuleKey::Bound(key)), value);
        }
    }

    /// Raises a topic's limits to `bytes` if they refuse a batch of `size_bytes`. A segment must
    /// hold the largest batch that the topic accepts.
    fn raise_topic(&mut self, name: &str, mut size_bytes: u64, bytes: u64) {
        let Some(topic) = self.topic(name) else {
            return;
        };
        for (key, setting) in [
            (TopicKey::Message, topic.max_message_bytes()),
            (TopicKey::Segment, topic.segment_bytes()),
        ] {
            if setting.is_some_and(|setting| setting.value() < size_bytes) {
                self.set(Target::Topic(name.to_owned(), key), bytes);
                size_bytes = bytes;
            }
        }
    }

    /// Raises the budget or the memory limit until `is_enough`, and keeps the budget within the
    /// limit.
    fn raise_memory(&mut self, is_enough: impl Fn(&Config) -> bool) {
        let larger = |bytes: u64| {
            (bytes >> 20)
                .saturating_add(bytes >> 22)
                .saturating_add(1)
                .next_multiple_of(8)
                << 20
        };
        for round in 0..MAX_ROUNDS {
            let memory = self.config.memory_plan();
            let is_exceeded = memory.warning().is_some() && round > 0;
            match memory.limit_bytes {
                _ if is_enough(&self.config) && !is_exceeded => return,
                Some(bytes) if is_exceeded || !self.config.is_memory_budget_set => {
                    self.set(Target::MemoryLimit, larger(bytes))
                }
                _ => self.set(
                    Target::Budget,
                    larger(memory.budget_bytes).max(self.config.listener.frame_bytes.into()),
                ),
            }
        }
    }

    /// Returns the topic whose rule gives `topic` its limits, and the position of that rule if
    /// there is one.
    fn rule_owner(&self, topic: &str) -> (String, Option<usize>) {
        self.inspect(|case| {
            // The limits that members impose do not depend on the client.
            let anyone = ClientRules::default();
            let is_asked = topic == case.question.topic;
            let client = if is_asked { &case.client } else { &anyone };
            // A rule of its own would end a member's inheritance of limits and headroom from its
            // main topic.
            let owner = case.facts.policy.rule_owner(topic, client);
            (
                owner.to_owned(),
                case.facts.policy.first_rule(owner, client),
            )
        })
    }

    /// Plans a rule for these topics, and returns its name, which is that of the first.
    fn plan_rule(&mut self, topics: Vec<String>, copy_of: Option<String>) -> String {
        // A rule's name has at most 100 characters.
        let mut name: String = topics
            .iter()
            .take(1)
            .flat_map(|topic| topic.chars().take(80))
            .collect();
        while name == LIMITS || self.config.rules.iter().any(|rule| rule.name == name) {
            name.push_str("-large");
        }
        self.plan
            .new_rules
            .insert(name.clone(), NewRule { topics, copy_of });
        name
    }

    /// Inserts a copy before a rule that can match topics outside the question's family. The copy
    /// lists all of the family's topics that have this rule, because a rule for a member alone
    /// would end its inheritance from the main topic.
    fn separate_rule(&mut self, position: usize) {
        let Some(shared) = self.config.rules.get(position).cloned() else {
            return;
        };
        let (owner, _) = self.rule_owner(&self.question.topic);
        let (family, ruled) = self.inspect(|case| {
            let policy = case.facts.policy;
            let asked = case.question.topic.as_str();
            let mains = [owner.as_str(), asked];
            let members = mains
                .iter()
                .flat_map(|main| policy.reachable_members(main, |_, _| true));
            let mut family = vec![owner.clone()];
            for topic in members.map(|reached| &*reached.member.topic).chain([asked]) {
                if !family.iter().any(|known| known == topic) {
                    family.push(topic.to_owned());
                }
            }
            let clients = [&case.client, &ClientRules::default()];
            let has_rule = |topic: &&String| {
                clients
                    .iter()
                    .any(|client| policy.first_rule(topic, client) == Some(position))
            };
            let ruled = Vec::from_iter(family.iter().filter(has_rule).cloned());
            (family, ruled)
        });
        let is_in_family = |pattern: &TopicPattern| matches!(pattern, TopicPattern::Exact(name) if family.contains(name));
        if ruled.is_empty() || shared.topics.iter().all(is_in_family) {
            return;
        }
        let topics = ruled.iter().cloned().map(TopicPattern::Exact).collect();
        let name = self.plan_rule(ruled, Some(shared.name.clone()));
        let before = self.configured_limits();
        self.config.rules.insert(
            position,
            Rule {
                name: name.clone(),
                topics,
                ..shared
            },
        );
        // A rule that matches only a dead-letter topic leaves it no room, so the copy must state
        // each limit that the topic had under the shared rule.
        for after in self.configured_limits() {
            let previous = before.iter().find(|it| it.gate == after.gate);
            if let Some(limit) = previous.filter(|it| it.value > after.value) {
                self.raise_rule(&name, RuleKey::Limit(limit.gate), limit.value);
            }
        }
    }

    /// Returns the configured limits of the question's topic under the changed settings.
    fn configured_limits(&self) -> Vec<Limit> {
        self.inspect(|case| case.policy.configured().cloned().collect())
    }

    /// Returns the name of the rule that a topic's limits come from, after adding one if there is
    /// none.
    fn rule_for(&mut self, topic: &str) -> String {
        let (topic, position) = self.rule_owner(topic);
        if let Some(rule) = position.and_then(|position| self.config.rules.get(position)) {
            return rule.name.clone();
        }
        let name = self.plan_rule(vec![topic.clone()], None);
        self.config.rules.push(Rule {
            name: name.clone(),
            topics: vec![TopicPattern::Exact(topic)],
            clients: None,
            limits: Limits::default(),
            topic_config: None,
            codecs: None,
            action: Action::Reject,
            offload: None,
            side_topic: None,
            placeholder: None,
            error_code: ErrorCode::Auto,
            remedy: None,
        });
        name
    }

    /// Raises the declared limit of every producer that writes this topic's retries and dead
    /// letters.
    fn raise_writers(&mut self, main: &str, bytes: u64) {
        let reached = self
            .original
            .facts
            .policy
            .reachable_members(main, |family, member| family.enforces(member));
        for family in &mut self.config.families.members {
            let is_small = family
                .writer_max_request_size
                .number()
                .is_some_and(|known| known < bytes);
            if is_small
                && reached
                    .iter()
                    .any(|reach| family.main.matches(&reach.family.main))
            {
                family.writer_max_request_size = ConfiguredLimit::At(bytes);
                self.plan.set(Target::Writer(family.main.text()), bytes);
            }
        }
    }
}

/// Sets a value in a rule. Returns `None` if the rule needs no change.
fn raise_in_rule(rule: &mut Rule, key: RuleKey, value: u64) -> Option<()> {
    match key {
        RuleKey::Limit(Gate::Batch) => rule.limits.batch_bytes = Some(BatchLimit::Bytes(value)),
        RuleKey::Limit(Gate::Ratio) => rule.limits.ratio = Some(ConfiguredLimit::At(value as f64)),
        RuleKey::Limit(gate) => *rule.limits.size_mut(gate)? = Some(ConfiguredLimit::At(value)),
        RuleKey::OffloadMaximum => rule.offload.as_mut()?.max_bytes = Some(value),
        RuleKey::Bound(key) => {
            let governed = rule.topic_config.as_mut()?;
            let bounds = match key {
                TopicKey::Segment => governed.segment_bytes.as_mut(),
                _ => governed.max_message_bytes.as_mut(),
            };
            *bounds?.max.as_mut().filter(|max| **max < value)? = value;
        }
    }
    Some(())
}
