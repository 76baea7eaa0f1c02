//! Evaluates the `config` gate: the values to which a request may set the configs of topics and, if a rule says so, of
//! brokers. The caller supplies the cluster's state as [`KnownConfigs`].
//!
//! `change` models a request and its effect, `breach` compares that effect with a rule, and `message` builds the
//! refusal.
//!
//! Invariant: the check applies to the value that would be in force afterwards, including the value inherited when an
//! override is deleted. If that value cannot be read, the change is a breach, not a pass. The message then asks for an
//! explicit value, which can be checked without reading the cluster.

use std::fmt::Write as _;
use std::sync::Arc;

use sizegate_config::{Bounds, Compression, Rule, TopicConfig};
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{Gate, Source, labelled};

use crate::refusal::{LONGEST_NAME, LONGEST_TEXT, one_word, shortened};
use crate::{Enforcement, Limit, Refusal, Size, TopicPartition, Violation};

labelled! {
    /// A config that a rule may govern.
    GovernedKey {
        /// The maximum batch size.
        MaxMessageBytes = "max.message.bytes",
        /// The maximum segment size, which also bounds batches.
        SegmentBytes = "segment.bytes",
        /// The codec with which batches are stored.
        CompressionType = "compression.type",
    }
}

impl GovernedKey {
    /// Returns the name of the broker config from which topics inherit this one.
    pub const fn of_broker(self) -> &'static str {
        match self {
            Self::MaxMessageBytes => "message.max.bytes",
            Self::SegmentBytes => "log.segment.bytes",
            Self::CompressionType => "compression.type",
        }
    }
}

/// An operation on one config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// Sets the config to this unparsed value.
    Set(String),
    /// Removes the override.
    Delete,
}

/// The kind of request, which determines what happens to the configs that it does not mention.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Manner {
    /// The topic is created and inherits them.
    Create,
    /// All overrides are replaced, so they revert to their inherited values.
    Replace,
    /// They keep their values.
    Change,
}

/// The part of a request that concerns one topic or broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The topic's name or the broker's id. The id is empty for the cluster-wide default.
    pub name: Arc<str>,
    /// Whether the target is a broker.
    pub is_broker: bool,
    /// The kind of request.
    pub manner: Manner,
    /// The operations on governable configs, in request order.
    pub ops: Vec<(GovernedKey, Op)>,
}

/// A config's value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigValue {
    /// A size in bytes, as the broker parses it.
    Bytes(u64),
    /// A string value, or a value that is not a valid size.
    Word(String),
}

impl ConfigValue {
    /// Parses a value as the broker does (`ConfigDef.parseType`): it is trimmed, and a number may have either sign.
    pub fn read(key: GovernedKey, text: &str) -> Self {
        let trimmed = java_trim(text);
        if key == GovernedKey::CompressionType {
            return Self::Word(trimmed.to_owned());
        }
        match trimmed.parse::<i32>().map(u64::try_from) {
            Ok(Ok(bytes)) => Self::Bytes(bytes),
            // The broker does not check the range of `internal.segment.bytes`, and a segment of negative size accepts
            // no batch.
            Ok(Err(_)) if key == GovernedKey::SegmentBytes => Self::Bytes(0),
            Ok(Err(_)) | Err(_) => Self::Word(text.to_owned()),
        }
    }

    fn text(&self) -> String {
        match self {
            Self::Bytes(bytes) => bytes.to_string(),
            Self::Word(word) => shortened(word.clone(), 64),
        }
    }
}

/// Trims like Java's `String.trim`, which removes control characters but no whitespace outside ASCII.
fn java_trim(text: &str) -> &str {
    text.trim_matches(|c: char| c <= ' ')
}

/// Rewrites a value so that Rust parses it as the broker does: trimmed, with the digits of every script in ASCII.
pub fn normalized(text: &str) -> String {
    java_trim(text).chars().map(ascii_digit).collect()
}

/// Maps a decimal digit to ASCII. Unicode encodes each script's digits as a run from zero to nine.
fn ascii_digit(c: char) -> char {
    if c.is_ascii() || !c.is_numeric() {
        return c;
    }
    let before = ('\0'..c).rev().take_while(|other| other.is_numeric());
    ('0'..='9').nth(before.count()).unwrap_or(c)
}

/// The state of one config before a change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownValue {
    /// The current value; `None` if it is unknown or the topic does not exist.
    pub now: Option<ConfigValue>,
    /// Whether the value is an override, which a deletion would remove.
    pub is_override: bool,
    /// The values that apply without an override, one per broker because brokers may differ; empty if unknown.
    pub inherited: Vec<ConfigValue>,
}

/// The state of a topic's or broker's configs before a change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownConfigs {
    /// The configs, indexed by [`GovernedKey`].
    pub held: [KnownValue; GovernedKey::ALL.len()],
}

impl KnownConfigs {
    fn of(&self, key: GovernedKey) -> Option<&KnownValue> {
        self.held.get(key as usize)
    }
}

/// The value of a config after a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum After {
    /// The value that the request sets.
    Set(ConfigValue),
    /// The inherited values, one per broker; empty if unknown.
    Inherited(Vec<ConfigValue>),
    /// The request does not affect the config.
    Kept,
}

/// Returns the value of `key` after `change`. If the request mentions a config twice, the last operation wins.
pub fn after(change: &Change, key: GovernedKey, known: Option<&KnownConfigs>) -> After {
    let held = known.and_then(|known| known.of(key));
    let inherited =
        || After::Inherited(held.map(|held| held.inherited.clone()).unwrap_or_default());
    let last = change.ops.iter().rev().find(|(of, _)| *of == key);
    match (last, change.manner) {
        (Some((_, Op::Set(text))), _) => After::Set(ConfigValue::read(key, text)),
        (Some((_, Op::Delete)), _) | (None, Manner::Create) => inherited(),
        // An unknown value may be an override.
        (None, Manner::Replace) if held.is_none_or(|held| held.is_override) => inherited(),
        (None, Manner::Replace | Manner::Change) => After::Kept,
    }
}

/// Returns whether the cluster's configs must be read before `change` can be checked against `governed`.
pub fn needs_known(change: &Change, governed: &TopicConfig) -> bool {
    let is_bound = |key: &&GovernedKey| bound_of(governed, **key).is_some();
    let mut bound = GovernedKey::ALL.iter().filter(is_bound);
    bound.any(|key| matches!(after(change, *key, None), After::Inherited(_)))
}

/// A rule's constraint on one config.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bound<'a> {
    Size(Bounds),
    Words(&'a [Compression]),
}

fn bound_of(governed: &TopicConfig, key: GovernedKey) -> Option<Bound<'_>> {
    match key {
        GovernedKey::MaxMessageBytes => governed.max_message_bytes.map(Bound::Size),
        GovernedKey::SegmentBytes => governed.segment_bytes.map(Bound::Size),
        GovernedKey::CompressionType => (!governed.compression_type.is_empty())
            .then_some(Bound::Words(&governed.compression_type)),
    }
}

/// The way in which a value violates its rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// The value is below this minimum.
    Below(u64),
    /// The value is above this maximum.
    Above(u64),
    /// The value is not in this comma-separated list.
    NotAmong(String),
    /// The inherited value could not be read.
    Unread,
    /// The value may be a number that only the broker can parse.
    Illegible,
}

/// A config that a change would set to a forbidden value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Breach {
    /// The config.
    pub key: GovernedKey,
    /// The value that would be in force; `None` if it could not be read.
    pub value: Option<ConfigValue>,
    /// Whether the value would be inherited.
    pub is_inherited: bool,
    /// The way in which the value violates the rule.
    pub fault: Fault,
}

/// Returns every config for which `change` violates `governed`.
pub fn breaches(
    change: &Change,
    governed: &TopicConfig,
    known: Option<&KnownConfigs>,
) -> Vec<Breach> {
    let judge = |&key: &GovernedKey| {
        let bound = bound_of(governed, key)?;
        let (values, is_inherited) = match after(change, key, known) {
            After::Kept => return None,
            After::Set(value) => (vec![value], false),
            After::Inherited(values) => (values, true),
        };
        if values.is_empty() {
            return Some(Breach {
                key,
                value: None,
                is_inherited,
                fault: Fault::Unread,
            });
        }
        values.into_iter().find_map(|value| {
            let fault = fault(bound, &value)?;
            Some(Breach {
                key,
                value: Some(value),
                is_inherited,
                fault,
            })
        })
    };
    GovernedKey::ALL.iter().filter_map(judge).collect()
}

fn fault(bound: Bound<'_>, value: &ConfigValue) -> Option<Fault> {
    match (bound, value) {
        (Bound::Size(Bounds { min: Some(min), .. }), ConfigValue::Bytes(bytes)) if *bytes < min => {
            Some(Fault::Below(min))
        }
        (Bound::Size(Bounds { max: Some(max), .. }), ConfigValue::Bytes(bytes)) if *bytes > max => {
            Some(Fault::Above(max))
        }
        // Java parses the digits of every script, and a config provider substitutes `${…}`. Any other non-numeric value
        // is left for the broker to refuse.
        (Bound::Size(_), ConfigValue::Word(word)) => {
            let is_foreign = |c: char| !c.is_ascii() && c.is_numeric();
            (word.chars().any(is_foreign) || word.contains("${")).then_some(Fault::Illegible)
        }
        (Bound::Words(words), ConfigValue::Word(word))
            if !words.iter().any(|allowed| allowed.label() == word) =>
        {
            let words: Vec<&str> = words.iter().map(|word| word.label()).collect();
            Some(Fault::NotAmong(words.join(", ")))
        }
        _ => None,
    }
}

/// Builds the refusal for a change that violates `rule`. Returns `None` if `breaches` is empty.
pub fn refusal(
    id: String,
    enforcement: Enforcement,
    change: &Change,
    breaches: &[Breach],
    rule: &Rule,
) -> Option<Refusal> {
    let first = breaches.first()?;
    let mut text = opening(enforcement, change);
    for (at, breach) in breaches.iter().enumerate() {
        if at > 0 {
            text.push_str(" And ");
        }
        text.push_str(&sentence(change, breach, &rule.name));
    }
    let remedy = match &rule.remedy {
        Some(remedy) => remedy.clone(),
        None => default_remedy(change, first),
    };
    let _ = write!(text, " {remedy}");
    let limit_bytes = match first.fault {
        Fault::Below(bytes) | Fault::Above(bytes) => Some(bytes),
        Fault::NotAmong(_) | Fault::Unread | Fault::Illegible => None,
    };
    let fields = Fields {
        key: key_name(change, first.key),
        value: first.value.as_ref(),
        limit_bytes,
        source: Source::Rule,
        more: format!(
            "{} rule={}",
            match &first.fault {
                Fault::Below(_) => "bound=min".to_owned(),
                Fault::Above(_) => "bound=max".to_owned(),
                Fault::NotAmong(words) => format!("allow={}", words.replace(", ", ",")),
                Fault::Unread => "reason=unread".to_owned(),
                Fault::Illegible => "reason=illegible".to_owned(),
            },
            one_word(&rule.name, LONGEST_NAME)
        ),
    };
    Some(written(
        id,
        change,
        text,
        &fields,
        rule.name.as_str().into(),
    ))
}

/// The fields of a config refusal's tail.
pub(crate) struct Fields<'a> {
    pub(crate) key: &'static str,
    pub(crate) value: Option<&'a ConfigValue>,
    pub(crate) limit_bytes: Option<u64>,
    pub(crate) source: Source,
    pub(crate) more: String,
}

/// Returns the start of the message, such as `sizegate refused the configs of orders: `.
pub(crate) fn opening(enforcement: Enforcement, change: &Change) -> String {
    let verb = enforcement.verb();
    let whose = match (change.is_broker, change.manner, &*change.name) {
        (true, _, "") => "the configs of all brokers".to_owned(),
        (true, _, id) => format!("the configs of broker {}", shortened(id.to_owned(), 20)),
        (false, Manner::Create, topic) => format!("to create {}", shortened(topic.to_owned(), 249)),
        (false, _, topic) => format!("the configs of {}", shortened(topic.to_owned(), 249)),
    };
    format!("sizegate {verb} {whose}: ")
}

/// Appends the tail to `text` and builds the refusal, including the numbers for the log and the admin API.
pub(crate) fn written(
    id: String,
    change: &Change,
    text: String,
    fields: &Fields<'_>,
    name: Arc<str>,
) -> Refusal {
    let size = match fields.value {
        Some(ConfigValue::Bytes(bytes)) => format!(" size_bytes={bytes}"),
        Some(value) => format!(" value={}", one_word(&value.text(), 64)),
        None => String::new(),
    };
    let limit = fields
        .limit_bytes
        .map(|bytes| format!(" limit_bytes={bytes}"))
        .unwrap_or_default();
    let (kind, of) = if change.is_broker {
        (
            "broker",
            if change.name.is_empty() {
                "all"
            } else {
                &*change.name
            },
        )
    } else {
        ("topic", &*change.name)
    };
    let tail = format!(
        "[gate={} key={}{size}{limit} source={} {} {kind}={} id={id}]",
        Gate::Config,
        fields.key,
        fields.source,
        fields.more,
        one_word(of, 249),
    );
    let room = LONGEST_TEXT.saturating_sub(tail.len()).saturating_sub(1);
    let text = format!("{} {tail}", shortened(text, room));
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
    }
}

/// Returns the name that the request uses for a config, which differs between topics and brokers.
pub(crate) const fn key_name(change: &Change, key: GovernedKey) -> &'static str {
    if change.is_broker {
        key.of_broker()
    } else {
        key.label()
    }
}

fn sentence(change: &Change, breach: &Breach, rule: &str) -> String {
    let key = key_name(change, breach.key);
    let value = match &breach.value {
        Some(ConfigValue::Bytes(bytes)) => grouped(*bytes),
        Some(value) => value.text(),
        None => String::new(),
    };
    let what = match (breach.is_inherited, change.manner) {
        (false, _) => format!("{key}={value}"),
        (true, Manner::Create) => format!("{key}={value}, which it would inherit,"),
        (true, _) => format!("{key}={value}, which would be inherited without the override,"),
    };
    match &breach.fault {
        Fault::Above(most) => format!(
            "{what} is more than the {} that rule \"{rule}\" allows (by {}).",
            grouped(*most),
            grouped(excess(&breach.value, *most))
        ),
        Fault::Below(least) => format!(
            "{what} is less than the {} that rule \"{rule}\" asks for (by {}).",
            grouped(*least),
            grouped(excess(&breach.value, *least))
        ),
        Fault::NotAmong(words) => {
            format!("{what} is none of what rule \"{rule}\" allows: {words}.")
        }
        Fault::Unread => format!(
            "{key} is not given, and what would be inherited could not be read; rule \"{rule}\" governs it."
        ),
        Fault::Illegible => {
            format!("{what} cannot be read as a number, and rule \"{rule}\" governs it.")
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
fn default_remedy(change: &Change, breach: &Breach) -> String {
    let key = key_name(change, breach.key);
    match &breach.fault {
        Fault::Above(most) => {
            format!("Set {key} to {most} at most, or ask for a larger topic_config.")
        }
        Fault::Below(least) => {
            format!("Set {key} to {least} at least, or ask for a smaller topic_config.")
        }
        Fault::NotAmong(words) => format!("Set {key} to one of {words}."),
        Fault::Unread => format!(
            "Give {key} a value in the request, or let sizegate's own user describe the configs of topics and brokers."
        ),
        Fault::Illegible => format!("Write {key} in the digits 0 to 9."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_normalized_to_what_java_parses() {
        for (written, parsed) in [
            ("\u{1}-1\n", "-1"),
            ("-\u{661}", "-1"),
            ("\u{ff19}\u{966}", "90"),
            (" compact,delete ", "compact,delete"),
        ] {
            assert_eq!(normalized(written), parsed);
        }
    }
    use GovernedKey::{CompressionType, MaxMessageBytes, SegmentBytes};

    fn governed() -> TopicConfig {
        TopicConfig {
            max_message_bytes: Some(Bounds {
                min: Some(65_536),
                max: Some(10_485_760),
            }),
            segment_bytes: Some(Bounds {
                min: Some(16_777_216),
                max: None,
            }),
            compression_type: vec![Compression::Producer, Compression::Zstd],
            brokers: false,
        }
    }

    fn change(manner: Manner, ops: &[(GovernedKey, Option<&str>)]) -> Change {
        let op = |value: Option<&str>| value.map_or(Op::Delete, |text| Op::Set(text.to_owned()));
        Change {
            name: "orders".into(),
            is_broker: false,
            manner,
            ops: ops.iter().map(|(key, value)| (*key, op(*value))).collect(),
        }
    }

    fn faults(change: &Change, known: Option<&KnownConfigs>) -> Vec<(GovernedKey, Fault)> {
        let found = breaches(change, &governed(), known);
        found
            .into_iter()
            .map(|breach| (breach.key, breach.fault))
            .collect()
    }

    fn defaults(max: u64, segment: u64, word: &str) -> KnownConfigs {
        let held = |value: ConfigValue| KnownValue {
            now: None,
            is_override: false,
            inherited: vec![value],
        };
        KnownConfigs {
            held: [
                held(ConfigValue::Bytes(max)),
                held(ConfigValue::Bytes(segment)),
                held(ConfigValue::Word(word.to_owned())),
            ],
        }
    }

    #[test]
    fn numbers_are_held_to_their_bounds_as_the_broker_reads_them() {
        for (text, fault) in [
            ("65535", Some(Fault::Below(65_536))),
            ("65536", None),
            ("10485760", None),
            ("10485761", Some(Fault::Above(10_485_760))),
            (" 10485761\t", Some(Fault::Above(10_485_760))),
            ("+10485761", Some(Fault::Above(10_485_760))),
            ("00010485761", Some(Fault::Above(10_485_760))),
            ("0", Some(Fault::Below(65_536))),
            // Java's `Integer.parseInt` accepts these digits.
            (
                "\u{661}\u{660}\u{664}\u{668}\u{665}\u{667}\u{666}\u{661}",
                Some(Fault::Illegible),
            ),
            // The broker refuses these values with its own message.
            ("-1", None),
            ("99999999999", None),
            ("1MiB", None),
            ("", None),
            ("+", None),
            ("1 0485761", None),
        ] {
            let change = change(Manner::Change, &[(MaxMessageBytes, Some(text))]);
            let expected: Vec<_> = fault
                .into_iter()
                .map(|fault| (MaxMessageBytes, fault))
                .collect();
            assert_eq!(faults(&change, None), expected, "{text:?}");
        }
    }

    #[test]
    fn words_are_one_of_those_allowed_letter_by_letter() {
        for (word, is_allowed) in [
            ("zstd", true),
            ("producer", true),
            ("gzip", false),
            ("uncompressed", false),
            ("ZSTD", false),
            (" zstd", true),
            ("z std", false),
            ("brotli", false),
        ] {
            let change = change(Manner::Change, &[(CompressionType, Some(word))]);
            assert_eq!(faults(&change, None).is_empty(), is_allowed, "{word}");
        }
    }

    #[test]
    fn a_deleted_override_is_judged_by_what_then_is_inherited() {
        let change = change(
            Manner::Change,
            &[(MaxMessageBytes, None), (SegmentBytes, None)],
        );
        assert!(needs_known(&change, &governed()));
        assert_eq!(
            faults(&change, Some(&defaults(1_048_588, 1 << 30, "producer"))),
            []
        );
        assert_eq!(
            faults(&change, Some(&defaults(1000, 16_777_215, "gzip"))),
            [
                (MaxMessageBytes, Fault::Below(65_536)),
                (SegmentBytes, Fault::Below(16_777_216))
            ]
        );
        assert_eq!(
            faults(&change, None),
            [
                (MaxMessageBytes, Fault::Unread),
                (SegmentBytes, Fault::Unread)
            ]
        );
    }

    #[test]
    fn brokers_that_differ_each_count() {
        let mut known = defaults(1_048_588, 1 << 30, "producer");
        known.held[0].inherited.push(ConfigValue::Bytes(20_000_000));
        let change = change(Manner::Change, &[(MaxMessageBytes, None)]);
        assert_eq!(
            faults(&change, Some(&known)),
            [(MaxMessageBytes, Fault::Above(10_485_760))]
        );
    }

    #[test]
    fn a_created_topic_is_judged_by_what_it_inherits_and_a_changed_one_is_not() {
        let known = defaults(1000, 1 << 30, "gzip");
        let wrong = [
            (MaxMessageBytes, Fault::Below(65_536)),
            (
                CompressionType,
                Fault::NotAmong("producer, zstd".to_owned()),
            ),
        ];
        assert_eq!(faults(&change(Manner::Create, &[]), Some(&known)), wrong);
        assert_eq!(faults(&change(Manner::Change, &[]), Some(&known)), []);
        assert!(!needs_known(&change(Manner::Change, &[]), &governed()));
        // A value in the request replaces the inherited one.
        let given = [
            (MaxMessageBytes, Some("1000000")),
            (CompressionType, Some("zstd")),
        ];
        assert_eq!(faults(&change(Manner::Create, &given), Some(&known)), []);
    }

    #[test]
    fn what_replaces_all_overrides_drops_those_that_it_does_not_name() {
        let mut known = defaults(1000, 1 << 30, "producer");
        let change = change(Manner::Replace, &[(SegmentBytes, Some("16777216"))]);
        assert!(needs_known(&change, &governed()));
        assert_eq!(
            faults(&change, Some(&known)),
            [],
            "it inherited that before"
        );
        known.held[0].is_override = true;
        known.held[0].now = Some(ConfigValue::Bytes(1_000_000));
        assert_eq!(
            faults(&change, Some(&known)),
            [(MaxMessageBytes, Fault::Below(65_536))]
        );
    }

    #[test]
    fn of_a_config_named_twice_the_last_counts() {
        let twice = [
            (MaxMessageBytes, Some("1")),
            (MaxMessageBytes, Some("65536")),
        ];
        assert_eq!(
            faults(&change(Manner::Create, &twice), None).first(),
            Some(&(SegmentBytes, Fault::Unread))
        );
        let twice = [
            (MaxMessageBytes, Some("65536")),
            (MaxMessageBytes, Some("1")),
        ];
        assert_eq!(
            faults(&change(Manner::Change, &twice), None),
            [(MaxMessageBytes, Fault::Below(65_536))]
        );
    }
}
