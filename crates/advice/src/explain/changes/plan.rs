//! Collects new values for settings, and writes them as changes to paste.

use std::collections::BTreeMap;

use sizegate_config::size_text;
use sizegate_protocol::vocabulary::{Codec, Gate};

use super::{Change, Cure, RuleKey, Step, Target, TopicKey};
use crate::explain::Question;
use sizegate_policy::Framework;
use sizegate_policy::commands::Commands;
use sizegate_policy::libraries::large_values::Needs;
use sizegate_policy::libraries::margin::{MAX_LIMIT_BYTES, with_margin};

/// The settings that must change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::explain) struct Plan {
    pub(super) values: BTreeMap<Target, u64>,
    /// The rules that must be added, by name.
    pub(super) new_rules: BTreeMap<String, NewRule>,
    /// Whether `values` has every limit that a full batch of the producer needs.
    pub(super) has_batch_limits: bool,
    /// The producer's needs for large values.
    pub(super) needs: Needs,
    /// Whether the topic offloads the producer's values, if that is known.
    pub(super) offloads: Option<bool>,
    /// The size of a batch, and the number of records that fit into it.
    pub(super) batches: Option<(u64, u64)>,
    pub(super) request_bytes: Option<u64>,
    pub(super) codec: Option<Codec>,
}

/// A rule for one topic, or for several of its family.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NewRule {
    pub topics: Vec<String>,
    /// Their current rule, if they have one.
    pub copy_of: Option<String>,
}

impl Plan {
    /// Starts a plan for a producer with these needs. `offloads` says whether the topic offloads
    /// its values, if that is known.
    pub(in crate::explain) fn new(needs: Needs, offloads: Option<bool>) -> Self {
        Self {
            needs,
            offloads,
            ..Self::default()
        }
    }

    pub(in crate::explain) fn add(&mut self, cure: Cure) {
        match cure {
            Cure::Raise(target, size) => self.set(target, with_margin(size)),
            Cure::Batches(bytes, records) => self.batches = Some((bytes, records)),
            Cure::Requests(bytes) => self.request_bytes = Some(bytes.saturating_sub(bytes / 10)),
            Cure::Codec(codec) => self.codec = Some(codec),
            // The amount depends on the configuration, which only a draft has.
            Cure::Memory(..) => {}
        }
    }

    pub(in crate::explain) fn set(&mut self, target: Target, value: u64) {
        let known = self.values.entry(target).or_default();
        *known = value.max(*known);
    }

    /// Returns the change that replaces the plan if it needs a limit above Kafka's maximum.
    pub(super) fn send_less(&self) -> Option<Change> {
        let is_impossible = self.values.iter().any(|(target, bytes)| match target {
            Target::Brokers(_)
            | Target::NewTopic(_)
            | Target::Topic(..)
            | Target::Writer(_)
            | Target::Frame
            | Target::Producer => *bytes > MAX_LIMIT_BYTES,
            _ => false,
        });
        let text = "Send less: Kafka's size limits cannot be raised to 2 GiB or more.";
        is_impossible.then(|| Change::new(Step::Client, "producer", None, text, String::new()))
    }

    /// Lists the changes from the brokers to the consumers.
    pub(in crate::explain) fn changes(
        &self,
        question: &Question,
        commands: &Commands,
    ) -> Vec<Change> {
        if let Some(change) = self.send_less() {
            return vec![change];
        }
        let values: Vec<(&Target, u64)> = self
            .values
            .iter()
            .map(|(target, value)| (target, *value))
            .collect();
        let places = values.chunk_by(|(first, _), (second, _)| is_same_place(first, second));
        places
            .flat_map(|values| self.place_changes(values, question, commands))
            .chain(self.producer_change(question))
            .chain(self.consumer_change(question))
            .collect()
    }

    /// Returns the changes that set these values, which are all in one place.
    fn place_changes(
        &self,
        values: &[(&Target, u64)],
        question: &Question,
        commands: &Commands,
    ) -> Vec<Change> {
        let Some((target, bytes)) = values.first() else {
            return Vec::new();
        };
        vec![match target {
            Target::Brokers(key) => {
                let text = "Set this in each broker's server.properties, and restart the brokers:";
                Change::new(
                    Step::Broker,
                    "brokers",
                    None,
                    text,
                    format!("{key}={bytes}"),
                )
            }
            // Only that command reads the replication and the retention that a side topic must
            // have.
            Target::NewTopic(topic) => {
                let text = format!(
                    "Create the side topic {topic}, with LogAppendTime, the replicas of its origins, and a max.message.bytes \
                     of at least {bytes}. This prints the command:"
                );
                let paste = format!("sizegate check --cluster{}", commands.sizegate_arguments());
                Change::new(Step::Members, "topic", Some(topic), &text, paste)
            }
            Target::Topic(topic, _) => topic_change(topic, values, question, commands),
            Target::Writer(main) => return writer_changes(main, *bytes, values),
            Target::Frame | Target::Budget | Target::MemoryLimit => restart_change(values),
            Target::Rule(name, _) => self.rule_change(name, values),
            Target::RuleFor(topic, _) => {
                let text = format!("Set this in sizegate's rule for {topic}:");
                Change::new(Step::Topic, "rule", None, &text, yaml(values))
            }
            Target::OwnRule(topic, _) => {
                let text = format!(
                    "Give {topic} a rule of its own in sizegate, before any other that matches it, and set this in it:"
                );
                Change::new(Step::Topic, "rule", None, &text, yaml(values))
            }
            Target::Producer | Target::Buffer | Target::Response | Target::Fetch => {
                return Vec::new();
            }
        }]
    }

    /// Returns the change that edits or adds a rule.
    fn rule_change(&self, name: &str, values: &[(&Target, u64)]) -> Change {
        let paste = yaml(values);
        let Some(NewRule { topics, copy_of }) = self.new_rules.get(name) else {
            let text = format!("Set this in sizegate's rule \"{name}\":");
            return Change::new(Step::Topic, "rule", Some(name), &text, paste);
        };
        let paste = format!("name: {name:?}\ntopics: {topics:?}\n{paste}");
        if let Some(shared) = copy_of {
            let topic = topics.join(", ");
            let text = format!(
                "sizegate's rule \"{shared}\" is not for {topic} alone. Insert a copy of that rule before it, \
                 and set this in the copy:"
            );
            return Change::new(Step::Topic, "rule_copy", Some(shared), &text, paste);
        }
        let paste = format!("- {paste}").replace('\n', "\n  ");
        let text = "Add this to the end of sizegate's rules:";
        Change::new(Step::Topic, "new_rule", Some(name), text, paste)
    }
}

/// Returns whether one change can set both targets.
fn is_same_place(first: &Target, second: &Target) -> bool {
    match (first, second) {
        (Target::Topic(first, _), Target::Topic(second, _))
        | (Target::Rule(first, _), Target::Rule(second, _)) => first == second,
        (Target::Frame | Target::Budget, Target::Budget | Target::MemoryLimit) => true,
        _ => false,
    }
}

/// Returns the change that raises a topic's limits, and first those of its source if it is
/// mirrored.
fn topic_change(
    topic: &str,
    values: &[(&Target, u64)],
    question: &Question,
    commands: &Commands,
) -> Change {
    let configs: Vec<_> = values
        .iter()
        .flat_map(|(target, bytes)| path(target).pop().zip(Some(*bytes)))
        .collect();
    let is_own = question.topic.is_empty() || topic == question.topic;
    if is_own && question.framework() == Some(Framework::MirrorMaker) {
        // After a restart, MirrorMaker 2 can send the record before it has copied the source's new
        // settings.
        let source = Commands::for_server("SOURCE_BROKER:9092").set_topic("SOURCE_TOPIC", &configs);
        let paste = format!("{source}\n{}", commands.set_topic(topic, &configs));
        let text = at_mirror_source(question, topic);
        return Change::new(Step::Topic, "source_topic", None, &text, paste);
    }
    let step = if topic == question.topic {
        Step::Topic
    } else {
        Step::Members
    };
    let text = format!("Raise the limit of topic {topic}:");
    Change::new(
        step,
        "topic",
        Some(topic),
        &text,
        commands.set_topic(topic, &configs),
    )
}

/// Returns the changes that raise the limit of a family's producer, and then tell sizegate about
/// it.
fn writer_changes(main: &str, bytes: u64, values: &[(&Target, u64)]) -> Vec<Change> {
    let in_producer =
        format!("Set this in the producer that writes the retries and dead letters of {main}:");
    let in_family = format!("Set this for the family of {main} in sizegate's families.members:");
    let setting = format!("max.request.size={bytes}");
    vec![
        Change::new(
            Step::Members,
            "member_producer",
            Some(main),
            &in_producer,
            setting,
        ),
        Change::new(
            Step::Members,
            "family",
            Some(main),
            &in_family,
            yaml(values),
        ),
    ]
}

/// Returns the change for the settings that need a restart of sizegate.
fn restart_change(values: &[(&Target, u64)]) -> Change {
    let has_memory = values.iter().any(|(target, _)| **target != Target::Frame);
    let container = if has_memory {
        " give its container enough memory,"
    } else {
        ""
    };
    let text = format!("Set this in sizegate's configuration,{container} and restart sizegate:");
    Change::new(Step::Topic, "config", None, &text, yaml(values))
}

/// Introduces the commands that raise a mirrored topic and its source.
fn at_mirror_source(question: &Question, topic: &str) -> String {
    let compress = if question.compressed_bytes.is_none() {
        "If the record fits its source topic only because it is compressed, set TARGET.producer.compression.type=zstd (or the \
         source's codec) in mm2.properties. Otherwise, raise"
    } else {
        "Raise"
    };
    format!(
        "MirrorMaker 2 resets the settings of {topic} to those of its source topic. {compress} the limits of both topics in \
         this order, and then restart MirrorMaker 2:"
    )
}

/// Returns the keys of a setting within its topic, rule, family or file.
fn path(target: &Target) -> Vec<&'static str> {
    match target {
        Target::Topic(_, key) => vec![key.label()],
        Target::Writer(_) => vec!["writer_max_request_size"],
        Target::Frame => vec!["listener", "frame_bytes"],
        Target::Budget => vec!["memory", "budget"],
        Target::MemoryLimit => vec!["memory", "limit"],
        Target::Rule(_, key) | Target::RuleFor(_, key) | Target::OwnRule(_, key) => match key {
            RuleKey::Limit(gate) => vec!["limits", gate.limit_key()],
            RuleKey::OffloadMaximum => vec!["offload", "max_bytes"],
            RuleKey::Bound(TopicKey::Segment) => vec!["topic_config", "segment_bytes", "max"],
            RuleKey::Bound(_) => vec!["topic_config", "max_message_bytes", "max"],
        },
        _ => Vec::new(),
    }
}

/// Renders values as nested YAML mappings.
fn yaml(values: &[(&Target, u64)]) -> String {
    let mut lines = Vec::new();
    let mut previous = Vec::new();
    for (target, value) in values {
        let path = path(target);
        let shared = path.iter().zip(&previous).take_while(|(a, b)| a == b);
        let keys = path.iter().enumerate().skip(shared.count());
        let keys: Vec<String> = keys
            .map(|(depth, key)| format!("{}{key}:", "  ".repeat(depth)))
            .collect();
        let value = match target {
            Target::Rule(_, RuleKey::Limit(Gate::Ratio))
            | Target::RuleFor(_, RuleKey::Limit(Gate::Ratio)) => value.to_string(),
            _ => size_text(*value),
        };
        lines.push(format!("{} {value}", keys.join("\n")));
        previous = path;
    }
    lines.join("\n")
}
