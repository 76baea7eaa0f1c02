//! Builds the refusal messages of the `config` gate. The family and retention checks share the
//! prefix and the tail.

use std::sync::Arc;

use sizegate_config::Rule;
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{Field, Fields};
use sizegate_protocol::vocabulary::{Gate, Limit, LimitSource, MAX_TOPIC_NAME_BYTES, Size};

use super::breach::{Breach, BreachKind};
use super::change::{ConfigChange, ConfigRequestKind, ConfigValue, GovernedKey};
use crate::libraries::batching::{BATCHING_LIMIT_BYTES, may_lower_to};
use crate::refusal::{MAX_NAME_BYTES, Message, Refusal, Role, field_value, truncated};
use crate::violation::{Enforcement, TopicPartition, Violation};

/// The maximum length of a config value in a message.
const MAX_VALUE_BYTES: usize = 64;

/// Builds the refusal for a change that violates `rule`. Returns `None` if `breaches` is empty.
pub fn refusal(
    id: String,
    enforcement: Enforcement,
    change: &ConfigChange,
    breaches: &[Breach],
    rule: &Rule,
) -> Option<Refusal> {
    let first = breaches.first()?;
    let mut message = Message::default();
    let name = message.name(&rule.name);
    let sentences = Vec::from_iter(breaches.iter().map(|it| sentence(change, it, &name)));
    state_violation(
        &mut message,
        enforcement,
        change,
        &sentences.join(" Also, "),
    );
    match &rule.remedy {
        Some(remedy) => message.push(Role::OwnRemedy, remedy),
        None => message.push(Role::Remedy, default_remedy(change, first)),
    }
    let limit_bytes = match first.fault {
        BreachKind::Below(bytes) | BreachKind::Above(bytes) => Some(bytes),
        BreachKind::NotAmong(_) | BreachKind::Unread | BreachKind::Illegible => None,
    };
    let mut extra = Fields::default();
    match &first.fault {
        BreachKind::Below(_) => extra.add(Field::Bound, "min"),
        BreachKind::Above(_) => extra.add(Field::Bound, "max"),
        BreachKind::NotAmong(words) => extra.add(Field::Allow, words.replace(", ", ",")),
        BreachKind::Unread => extra.add(Field::Reason, "unread"),
        BreachKind::Illegible => extra.add(Field::Reason, "illegible"),
    }
    .add(Field::Rule, field_value(&rule.name, MAX_NAME_BYTES));
    let fields = TailFields {
        key: key_name(change, first.key),
        value: first.value.as_ref(),
        limit_bytes,
        source: LimitSource::Rule,
        extra,
    };
    Some(finish_refusal(
        id,
        change,
        message,
        &fields,
        rule.name.as_str().into(),
    ))
}

/// The fields of a config refusal's tail.
pub(crate) struct TailFields<'a> {
    pub(crate) key: &'static str,
    pub(crate) value: Option<&'a ConfigValue>,
    pub(crate) limit_bytes: Option<u64>,
    pub(crate) source: LimitSource,
    /// Further `key=value` fields.
    pub(crate) extra: Fields,
}

/// Adds the start of the message, such as `sizegate refused the configs of orders: `, followed by
/// `problem`.
pub(crate) fn state_violation(
    message: &mut Message,
    enforcement: Enforcement,
    change: &ConfigChange,
    problem: &str,
) {
    let verb = enforcement.verb();
    let target = match (change.is_broker, change.kind, &*change.name) {
        (true, _, "") => "the configs of all brokers".to_owned(),
        (true, _, id) => format!("the configs of broker {}", truncated(id.to_owned(), 20)),
        (false, ConfigRequestKind::Create, topic) => format!("to create {}", message.topic(topic)),
        (false, _, topic) => format!("the configs of {}", message.topic(topic)),
    };
    message.push(
        Role::Violation,
        format!("sizegate {verb} {target}: {problem}"),
    );
}

/// Renders `message` with its tail and builds the refusal, including the numbers for the log and
/// the admin API.
pub(crate) fn finish_refusal(
    id: String,
    change: &ConfigChange,
    message: Message,
    fields: &TailFields<'_>,
    name: Arc<str>,
) -> Refusal {
    let mut tail = Fields::default();
    tail.add(Field::Gate, Gate::Config)
        .add(Field::Key, fields.key);
    match fields.value {
        Some(ConfigValue::Bytes(bytes)) => tail.add_number(Field::SizeBytes, *bytes),
        Some(value) => tail.add(Field::Value, field_value(&value.text(), MAX_VALUE_BYTES)),
        None => &mut tail,
    };
    let (kind, of) = if change.is_broker {
        (
            Field::Broker,
            if change.name.is_empty() {
                "all"
            } else {
                &*change.name
            },
        )
    } else {
        (Field::Topic, &*change.name)
    };
    tail.add_number(Field::LimitBytes, fields.limit_bytes)
        .add(Field::Source, fields.source)
        .append(&fields.extra)
        .add(kind, field_value(of, MAX_TOPIC_NAME_BYTES))
        .add(Field::Id, &id);
    let (text, _) = message.render(|_| &tail);
    Refusal {
        id,
        place: TopicPartition {
            topic: if change.is_broker {
                format!("(broker {of})").into()
            } else {
                Arc::clone(&change.name)
            },
            // A config change has no partition.
            partition: -1,
        },
        violation: Violation {
            limit: Limit {
                gate: Gate::Config,
                value: fields.limit_bytes.unwrap_or(0),
                source: fields.source,
                name: Some(name),
                headroom_bytes: 0,
                is_room: false,
                member_limit: None,
            },
            size: Size::Exact(match fields.value {
                Some(ConfigValue::Bytes(bytes)) => *bytes,
                _ => 0,
            }),
            record: None,
            unreadable: None,
        },
        facts: None,
        text,
        fields: tail,
    }
}

/// Returns the name that the request uses for a config, which differs between topics and brokers.
pub(crate) const fn key_name(change: &ConfigChange, key: GovernedKey) -> &'static str {
    if change.is_broker {
        key.of_broker()
    } else {
        key.label()
    }
}

fn sentence(change: &ConfigChange, breach: &Breach, rule: &str) -> String {
    let key = key_name(change, breach.key);
    let value = match &breach.value {
        Some(ConfigValue::Bytes(bytes)) => grouped(*bytes),
        Some(value) => value.text(),
        None => String::new(),
    };
    let what = match (breach.is_inherited, change.kind) {
        (false, _) => format!("{key}={value}"),
        (true, ConfigRequestKind::Create) => {
            format!("{key}={value}, which the topic would inherit,")
        }
        (true, _) => format!("{key}={value}, which would be inherited without the override,"),
    };
    match &breach.fault {
        BreachKind::Above(max_bytes) => format!(
            "{what} is {1} more than the maximum of {0} set by rule \"{rule}\".",
            grouped(*max_bytes),
            grouped(excess(&breach.value, *max_bytes))
        ),
        BreachKind::Below(min_bytes) => format!(
            "{what} is {1} less than the minimum of {0} set by rule \"{rule}\".",
            grouped(*min_bytes),
            grouped(excess(&breach.value, *min_bytes))
        ),
        BreachKind::NotAmong(words) => {
            format!("{what} is not allowed by rule \"{rule}\" (allowed: {words}).")
        }
        BreachKind::Unread => format!(
            "{key} is not set and its inherited value could not be read, so it cannot be checked against rule \
             \"{rule}\"."
        ),
        BreachKind::Illegible => {
            format!(
                "{what} cannot be parsed as a number, so it cannot be checked against rule \"{rule}\"."
            )
        }
    }
}

fn excess(value: &Option<ConfigValue>, bound: u64) -> u64 {
    match value {
        Some(ConfigValue::Bytes(bytes)) => bytes.abs_diff(bound),
        _ => 0,
    }
}

/// Returns the remedy to use if the rule has none.
fn default_remedy(change: &ConfigChange, breach: &Breach) -> String {
    let key = key_name(change, breach.key);
    match &breach.fault {
        BreachKind::Above(max_bytes) => {
            format!(
                "Set {key} to at most {max_bytes}, or ask an administrator to raise the maximum in topic_config."
            )
        }
        BreachKind::Below(min_bytes) if !may_lower_to(*min_bytes) => format!(
            "Set {key} to at least {min_bytes}, and to {BATCHING_LIMIT_BYTES} or more if topic_config allows it, because a lower \
             limit also refuses full batches of small records."
        ),
        BreachKind::Below(min_bytes) => {
            format!(
                "Set {key} to at least {min_bytes}, or ask an administrator to lower the minimum in topic_config."
            )
        }
        BreachKind::NotAmong(words) => format!("Set {key} to one of {words}."),
        BreachKind::Unread => format!(
            "Set {key} in the request, or grant sizegate's principal DescribeConfigs on topics and on the cluster."
        ),
        BreachKind::Illegible => format!("Write {key} using only the digits 0 to 9."),
    }
}

impl ConfigValue {
    /// Formats the value for a message.
    fn text(&self) -> String {
        match self {
            Self::Bytes(bytes) => bytes.to_string(),
            Self::Word(word) => truncated(word.clone(), MAX_VALUE_BYTES),
        }
    }
}
