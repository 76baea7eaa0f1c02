//! A copy of the producer's, sizegate's and the cluster's settings, in which limits are raised one by one.
//!
//! Invariant: the configuration stays valid, so raising one limit may raise those that bound it.

use std::collections::BTreeMap;
use std::sync::Arc;

use sizegate_config::{BatchLimit, Config, ConfiguredLimit, Limits, Rule, TopicPattern, size_text};
use sizegate_protocol::vocabulary::{
    Action, Codec, ErrorCode, Gate, LIMITS, LimitSource, MAX_DECOMPRESSED_MESSAGE_BYTES,
    MAX_MESSAGE_BYTES, SEGMENT_BYTES, SOCKET_REQUEST_MAX_BYTES,
};

use super::producer::ProducerSettings;
use super::{Change, with_margin};
use crate::explain::checks::{Check, CheckOutcome, Party, is_too_many_records};
use crate::explain::clients::BUFFER_MEMORY;
use crate::explain::{
    EstimatedRecord, ExplainInputs, Explanation, Question, explain, limits, offloaded,
};
use crate::findings::{BrokerFacts, Commands, Setting, SettingSource, TopicFacts};
use crate::{LearnedBatchLimit, Limit, MemberLimit, Policy};

/// A part of sizegate's configuration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Section {
    Top,
    Rule(String),
    /// The family with this `main`.
    Family(String),
}

pub(super) struct Draft<'a> {
    original: &'a ExplainInputs<'a>,
    topic_facts: &'a dyn Fn(&str) -> Option<TopicFacts>,
    question: Question,
    config: Config,
    /// The existing topics of all families, from which the policy is compiled again.
    family_topics: Vec<Arc<str>>,
    socket_bytes: Option<u64>,
    /// The changed configs, by topic.
    topics: BTreeMap<String, BTreeMap<&'static str, u64>>,
    /// The changed values, by section and key path.
    settings: BTreeMap<Section, BTreeMap<Vec<&'static str>, String>>,
    producer: ProducerSettings,
    /// The `max.request.size` for the producer of each member.
    writers: BTreeMap<String, u64>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(
        question: &Question,
        original: &'a ExplainInputs<'a>,
        topic_facts: &'a dyn Fn(&str) -> Option<TopicFacts>,
    ) -> Self {
        let families = original.policy.families().all().iter();
        let family_topics = families.flat_map(|family| {
            family
                .members
                .iter()
                .map(|member| &member.topic)
                .chain([&family.main])
        });
        Self {
            original,
            topic_facts,
            question: question.clone(),
            config: original.config.clone(),
            family_topics: family_topics.cloned().collect(),
            socket_bytes: None,
            topics: BTreeMap::new(),
            settings: BTreeMap::new(),
            producer: ProducerSettings::default(),
            writers: BTreeMap::new(),
        }
    }

    /// Explains the question under the changed settings.
    pub(super) fn explain(&self) -> Option<Explanation> {
        self.inspect(|inputs| explain(&self.question, inputs).ok())
    }

    fn inspect<T>(&self, read: impl FnOnce(&ExplainInputs<'_>) -> Option<T>) -> Option<T> {
        let recompiled = match self.settings.is_empty() {
            true => None,
            false => {
                let policy = Policy::compile(&self.config).ok()?;
                Some(
                    policy
                        .with_families_among(&self.family_topics)
                        .unwrap_or(policy),
                )
            }
        };
        let raised = |broker: &BrokerFacts| BrokerFacts {
            socket_request_max_bytes: (self
                .socket_bytes
                .map(|bytes| Setting::of(bytes, SettingSource::Static)))
            .or_else(|| broker.socket_request_max_bytes.clone()),
            ..broker.clone()
        };
        read(&ExplainInputs {
            config: &self.config,
            policy: recompiled.as_ref().unwrap_or(self.original.policy),
            topic: self.topic(&self.question.topic).as_ref(),
            brokers: &self.original.brokers.iter().map(raised).collect::<Vec<_>>(),
            batch_limit_of: &|name| Some(self.topic(name)?.batch_limit()?.0),
            unseen: self.original.unseen.clone(),
        })
    }

    fn topic(&self, name: &str) -> Option<TopicFacts> {
        let mut topic = (self.topic_facts)(name)?;
        for (key, bytes) in self.topics.get(name).into_iter().flatten() {
            *match *key {
                SEGMENT_BYTES => &mut topic.segment_bytes,
                MAX_DECOMPRESSED_MESSAGE_BYTES => &mut topic.max_decompressed_message_bytes,
                _ => &mut topic.max_message_bytes,
            } = Some(Setting::of(*bytes, SettingSource::Topic));
        }
        Some(topic)
    }

    /// Changes what makes this check refuse the record. Returns whether it found anything to change.
    pub(super) fn remove(&mut self, check: &Check, explanation: &Explanation) -> bool {
        let Some(record) = &explanation.record else {
            return false;
        };
        let bytes = with_margin(check.size_bytes);
        let topic = self.question.topic.clone();
        let cannot_offload = || {
            self.inspect(|inputs| {
                offloaded::obstacle(inputs, &inputs.policy.for_topic(&topic), record)
            })
        };
        match (check.by, check.gate()) {
            (Party::Client, _) if check.what == BUFFER_MEMORY => {
                (self.question.buffer_memory, self.producer.buffer_bytes) =
                    (Some(bytes), Some(bytes));
            }
            (Party::Client, _) => {
                (self.question.max_request_size, self.producer.limit_bytes) =
                    (Some(bytes), Some(bytes));
            }
            (_, Some(Gate::Codec)) => return self.require_codec(check, record),
            _ if cannot_offload().is_some() => {
                (self.question.compressed_bytes, self.producer.codec) = (None, Some(Codec::None));
            }
            (_, gate) if gate != Some(Gate::Ratio) && is_too_many_records(record, check) => {
                self.split_batch(check, record)
            }
            (_, Some(Gate::Frame)) => self.raise_request(check, explanation),
            (_, Some(gate)) => return self.raise_gate(gate, check, record),
            _ if check.what == SOCKET_REQUEST_MAX_BYTES => self.socket_bytes = Some(bytes),
            _ if check.what == MAX_DECOMPRESSED_MESSAGE_BYTES => {
                self.topics
                    .entry(topic)
                    .or_default()
                    .insert(MAX_DECOMPRESSED_MESSAGE_BYTES, bytes);
            }
            _ => return self.raise_topic(&topic, check.size_bytes),
        }
        true
    }

    fn require_codec(&mut self, check: &Check, record: &EstimatedRecord) -> bool {
        // The codec of a compressed batch is unknown, so it may already be the right one.
        let is_settled = self.producer.codec.is_some()
            || record.is_compressed && check.outcome == CheckOutcome::MayRefuse;
        let rule = self.original.policy.for_topic(&self.question.topic).codecs;
        let Some(rule) = rule.filter(|_| !is_settled) else {
            return false;
        };
        self.producer.codec = Some(rule.proposed());
        // Compression may save nothing, so the size on the wire is assumed to stay the same.
        self.question.compressed_bytes =
            Some(record.uncompressed_bytes).filter(|_| rule.proposed() != Codec::None);
        true
    }

    /// Makes the producer's batches small enough for this check, with a margin.
    fn split_batch(&mut self, check: &Check, record: &EstimatedRecord) {
        let limit_bytes = check.limit_bytes.unwrap_or(0);
        let bytes = limit_bytes
            .saturating_sub(limit_bytes / 10)
            .max(record.single_batch_bytes.saturating_add(4));
        let fewer = u64::from(record.records).saturating_sub(1);
        let records = bytes
            .checked_div(record.record_bytes)
            .unwrap_or(1)
            .min(fewer)
            .max(1);
        self.producer.batch = Some((bytes, records));
        self.question.records = u32::try_from(records).ok();
        self.question.compressed_bytes = self.question.compressed_bytes.map(|whole| {
            let share = whole
                .saturating_mul(records)
                .div_ceil(record.records.into());
            share.max(crate::explain::record::BATCH_HEADER_BYTES)
        });
    }

    /// Raises the limit of the frame gate, which is the brokers' or sizegate's own.
    fn raise_request(&mut self, check: &Check, explanation: &Explanation) {
        let bytes = with_margin(check.size_bytes.saturating_add(REQUEST_OVERHEAD_BYTES));
        let mut frames = explanation
            .limits
            .iter()
            .filter(|limit| limit.gate == Gate::Frame);
        match frames.any(|limit| limit.source == Some(LimitSource::Broker)) {
            true => self.socket_bytes = Some(bytes),
            false => self.raise_frame(bytes),
        }
    }

    fn raise_frame(&mut self, bytes: u64) {
        self.config.listener.frame_bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.set(Section::Top, &["listener", "frame_bytes"], bytes);
        if self.config.is_memory_budget_set && self.config.memory_budget_bytes < bytes {
            self.config.memory_budget_bytes = bytes;
            self.set(Section::Top, &["memory", "budget"], bytes);
        }
    }

    /// Raises one of sizegate's limits at its source.
    fn raise_gate(&mut self, gate: Gate, check: &Check, record: &EstimatedRecord) -> bool {
        let topic = self.question.topic.clone();
        let limit = self.inspect(|inputs| {
            let policy = inputs.policy.for_topic(&topic);
            let own = inputs
                .topic
                .and_then(TopicFacts::batch_limit)
                .map(LearnedBatchLimit::own);
            let batch = [
                limits::batch_in_force(inputs, &policy),
                policy.total_limit(own),
            ];
            let mut all = batch
                .iter()
                .flatten()
                .chain(policy.configured())
                .chain(&policy.totals);
            all.find(|limit| {
                limit.gate == gate
                    && (gate == Gate::Ratio || Some(limit.value) == check.limit_bytes)
            })
            .cloned()
        });
        let Some(Limit {
            source,
            name,
            headroom_bytes,
            member_limit,
            ..
        }) = limit
        else {
            return false;
        };
        let (name, with_headroom) = (
            name.as_deref().unwrap_or(LIMITS),
            check.size_bytes.saturating_add(headroom_bytes),
        );
        match (source, member_limit) {
            (LimitSource::Rule, _) if gate == Gate::Ratio => self.raise_rule(
                (name, &topic),
                gate,
                check.size_bytes.div_ceil(record.batch_bytes.max(1)),
            ),
            (LimitSource::Rule, _) => self.raise_rule((name, &topic), gate, check.size_bytes),
            (LimitSource::Family, Some(MemberLimit::Rule(rule))) => {
                self.raise_rule((&rule, name), gate, with_headroom)
            }
            (LimitSource::Family, Some(MemberLimit::Writer)) => {
                self.raise_writer(name, with_margin(with_headroom))
            }
            (LimitSource::Family, None) => self.raise_topic(name, with_headroom),
            _ => self.raise_topic(&topic, check.size_bytes),
        }
    }

    /// Lets a topic accept a batch of `size_bytes`, and lets its rule allow the new values.
    fn raise_topic(&mut self, name: &str, size_bytes: u64) -> bool {
        let Some(topic) = self.topic(name) else {
            return false;
        };
        let is_below = |setting: Option<Setting<u64>>, bytes| {
            setting.is_some_and(|setting| setting.value() < bytes)
        };
        let bytes = with_margin(size_bytes);
        let is_small = is_below(topic.max_message_bytes, size_bytes);
        // A segment must hold the largest batch that the topic accepts.
        let is_segment_small = is_below(
            topic.segment_bytes,
            if is_small { bytes } else { size_bytes },
        );
        let rule_name = self
            .original
            .policy
            .rule_for(name)
            .map(|rule| rule.name.clone());
        for (key, is_raised) in [
            (MAX_MESSAGE_BYTES, is_small),
            (SEGMENT_BYTES, is_segment_small),
        ] {
            if is_raised {
                self.topics
                    .entry(name.to_owned())
                    .or_default()
                    .insert(key, bytes);
                self.raise_bound(rule_name.as_deref(), key, bytes);
            }
        }
        is_small || is_segment_small
    }

    /// Raises the `topic_config` maximum of a rule to `bytes`, if it is lower.
    fn raise_bound(&mut self, rule: Option<&str>, config: &str, bytes: u64) {
        let found = self
            .config
            .rules
            .iter_mut()
            .find(|known| Some(&*known.name) == rule);
        let (Some(rule), Some(governed)) =
            (rule, found.and_then(|rule| rule.topic_config.as_mut()))
        else {
            return;
        };
        let (key, bounds) = match config {
            SEGMENT_BYTES => ("segment_bytes", &mut governed.segment_bytes),
            _ => ("max_message_bytes", &mut governed.max_message_bytes),
        };
        if let Some(max) = bounds
            .as_mut()
            .and_then(|bounds| bounds.max.as_mut())
            .filter(|max| **max < bytes)
        {
            *max = bytes;
            self.set(
                Section::Rule(rule.to_owned()),
                &["topic_config", key, "max"],
                bytes,
            );
        }
    }

    /// Raises a limit that `setter` gives to `topic`. A limit of the `limits` section is overridden in the topic's rule
    /// instead, or in a new rule, so that it still applies to the other topics.
    fn raise_rule(&mut self, (setter, topic): (&str, &str), gate: Gate, size: u64) -> bool {
        let name = match setter {
            LIMITS => self
                .inspect(|inputs| Some(inputs.policy.rule_for(topic)?.name.clone()))
                .unwrap_or_else(|| self.add_rule(topic)),
            rule => rule.to_owned(),
        };
        let value = with_margin(size);
        let Some(Rule { limits, .. }) = self.config.rules.iter_mut().find(|rule| rule.name == name)
        else {
            return false;
        };
        match (gate, limits.size_mut(gate)) {
            (_, Some(limit)) => *limit = Some(ConfiguredLimit::At(value)),
            (Gate::Batch, _) => limits.batch_bytes = Some(BatchLimit::Bytes(value)),
            (Gate::Ratio, _) => limits.ratio = Some(ConfiguredLimit::At(value as f64)),
            _ => return false,
        }
        if gate == Gate::Batch {
            self.raise_bound(Some(&name), MAX_MESSAGE_BYTES, value);
            if value > self.config.listener.frame_bytes.into() {
                self.raise_frame(with_margin(value.saturating_add(REQUEST_OVERHEAD_BYTES)));
            }
        }
        let text = if gate == Gate::Ratio {
            value.to_string()
        } else {
            size_text(value)
        };
        self.settings
            .entry(Section::Rule(name))
            .or_default()
            .insert(vec!["limits", gate.limit_key()], text);
        true
    }

    /// Adds a rule for one topic, and returns its name.
    fn add_rule(&mut self, topic: &str) -> String {
        let mut name = topic.to_owned();
        while name == LIMITS || self.config.rules.iter().any(|rule| rule.name == name) {
            name.push_str("-large");
        }
        self.config.rules.push(Rule {
            name: name.clone(),
            topics: vec![TopicPattern::Exact(topic.to_owned())],
            clients: None,
            limits: Limits::default(),
            topic_config: None,
            codecs: None,
            action: Action::Reject,
            offload: None,
            side_topic: None,
            error_code: ErrorCode::Auto,
            remedy: None,
        });
        name
    }

    /// Raises the limit of the producer that writes to a member, and declares it in the member's families.
    fn raise_writer(&mut self, member: &str, bytes: u64) -> bool {
        let mains: Vec<_> = self
            .original
            .policy
            .families()
            .of_member(member)
            .map(|family| &family.main)
            .collect();
        let mut raised = Vec::new();
        for family in &mut self.config.families.members {
            let is_small = family
                .writer_max_request_size
                .number()
                .is_some_and(|known| known < bytes);
            if is_small && mains.iter().any(|main| family.main.matches(main)) {
                family.writer_max_request_size = ConfiguredLimit::At(bytes);
                raised.push(family.main.text());
            }
        }
        for main in &raised {
            self.set(
                Section::Family(main.clone()),
                &["writer_max_request_size"],
                bytes,
            );
            self.writers.insert(main.clone(), bytes);
        }
        !raised.is_empty()
    }

    fn set(&mut self, section: Section, path: &[&'static str], bytes: u64) {
        self.settings
            .entry(section)
            .or_default()
            .insert(path.to_vec(), size_text(bytes));
    }

    /// Warns of a request that may not fit into the memory that sizegate derives from its limit.
    pub(super) fn memory_note(&self, last: &Explanation) -> Option<String> {
        let budget_bytes = self.config.memory_plan().budget_bytes;
        (last.record?.request_bytes > budget_bytes).then(|| {
            format!(
                "The request exceeds sizegate's memory budget of {}, so sizegate refuses it if it must buffer it. If the \
                 refusal names memory.limit, raise that setting or the container's memory limit.",
                size_text(budget_bytes)
            )
        })
    }

    /// Lists the changes from the brokers to the producer, so that each party is ready before it receives the record.
    pub(super) fn changes(&self) -> Vec<Change> {
        let commands = Commands::new(self.original.config);
        let brokers = self.socket_bytes.map(socket_change);
        let topics = self.topics.iter().map(|(topic, configs)| {
            let configs: Vec<(&str, u64)> =
                configs.iter().map(|(key, bytes)| (*key, *bytes)).collect();
            topic_change(&commands, topic, &configs)
        });
        let writers = self.writers.iter().map(|(main, bytes)| {
            let text = format!(
                "Set this in the producer that writes the retries and dead letters of {main}:"
            );
            Change::new(
                "member_producer",
                Some(main),
                text,
                format!("max.request.size={bytes}"),
            )
        });
        let settings = self
            .settings
            .iter()
            .map(|(section, values)| self.section_change(section, &yaml(values)));
        brokers
            .into_iter()
            .chain(topics)
            .chain(writers)
            .chain(settings)
            .chain(self.producer.change(&self.question))
            .collect()
    }

    fn section_change(&self, section: &Section, values: &str) -> Change {
        let mut added = self
            .config
            .rules
            .iter()
            .skip(self.original.config.rules.len());
        match section {
            Section::Top => config_change(values),
            Section::Family(main) => {
                let text =
                    format!("Set this for the family of {main} in sizegate's families.members:");
                Change::new("family", Some(main), text, values.to_owned())
            }
            Section::Rule(name) => match added
                .find(|rule| rule.name == *name)
                .and_then(|rule| rule.topics.first())
            {
                Some(topic) => {
                    let values = values.replace('\n', "\n  ");
                    let paste = format!(
                        "- name: {name:?}\n  topics: [{:?}]\n  {values}",
                        topic.text()
                    );
                    Change::new(
                        "new_rule",
                        Some(name),
                        "Add this to sizegate's rules:".to_owned(),
                        paste,
                    )
                }
                None => rule_change(name, values),
            },
        }
    }
}

/// The allowance for the parts of a request other than its batch.
const REQUEST_OVERHEAD_BYTES: u64 = 1024;

pub(in crate::explain) fn socket_change(bytes: u64) -> Change {
    let text = "Set this in each broker's server.properties, and restart the brokers:";
    Change::new(
        "brokers",
        None,
        text.to_owned(),
        format!("{SOCKET_REQUEST_MAX_BYTES}={bytes}"),
    )
}

pub(in crate::explain) fn topic_change(
    commands: &Commands,
    topic: &str,
    configs: &[(&str, u64)],
) -> Change {
    Change::new(
        "topic",
        Some(topic),
        format!("Raise the limit of topic {topic}:"),
        commands.set_topic(topic, configs),
    )
}

pub(in crate::explain) fn config_change(values: &str) -> Change {
    let text = "Set this in sizegate's configuration, and restart sizegate:";
    Change::new("config", None, text.to_owned(), values.to_owned())
}

pub(in crate::explain) fn rule_change(name: &str, values: &str) -> Change {
    Change::new(
        "rule",
        Some(name),
        format!("Set this in sizegate's rule \"{name}\":"),
        values.to_owned(),
    )
}

/// Renders values as nested YAML mappings.
fn yaml(values: &BTreeMap<Vec<&'static str>, String>) -> String {
    let (mut lines, mut previous) = (Vec::new(), &[][..]);
    for (path, value) in values {
        let shared = path
            .iter()
            .zip(previous)
            .take_while(|(key, known)| key == known)
            .count();
        let keys = path.iter().enumerate().skip(shared);
        let keys: Vec<String> = keys
            .map(|(depth, key)| format!("{}{key}:", "  ".repeat(depth)))
            .collect();
        lines.push(format!("{} {value}", keys.join("\n")));
        previous = path;
    }
    lines.join("\n")
}
