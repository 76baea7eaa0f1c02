//! Models a request that sets configs, and computes the values that would be in force afterwards as
//! the broker does.

use std::sync::Arc;

use sizegate_protocol::vocabulary::{
    COMPRESSION_TYPE, LOG_SEGMENT_BYTES, MAX_MESSAGE_BYTES, MESSAGE_MAX_BYTES, SEGMENT_BYTES,
    labelled,
};

labelled! {
    /// A config that a rule may govern.
    GovernedKey {
        /// The maximum batch size.
        MaxMessageBytes = MAX_MESSAGE_BYTES,
        /// The maximum segment size, which also bounds batches.
        SegmentBytes = SEGMENT_BYTES,
        /// The codec with which batches are stored.
        CompressionType = COMPRESSION_TYPE,
    }
}

impl GovernedKey {
    /// Returns the name of the broker config from which topics inherit this one.
    pub(crate) const fn of_broker(self) -> &'static str {
        match self {
            Self::MaxMessageBytes => MESSAGE_MAX_BYTES,
            Self::SegmentBytes => LOG_SEGMENT_BYTES,
            Self::CompressionType => COMPRESSION_TYPE,
        }
    }
}

/// An operation on one config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigOp {
    /// Sets the config to this unparsed value.
    Set(String),
    /// Removes the override.
    Delete,
}

/// The kind of request, which determines what happens to the configs that it does not mention.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigRequestKind {
    /// The topic is created and inherits them.
    Create,
    /// All overrides are replaced, so they revert to their inherited values.
    Replace,
    /// They keep their values.
    Change,
}

/// The part of a request that concerns one topic or broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigChange {
    /// The topic's name or the broker's id. The id is empty for the cluster-wide default.
    pub name: Arc<str>,
    /// Whether the target is a broker.
    pub is_broker: bool,
    /// The kind of request.
    pub kind: ConfigRequestKind,
    /// The operations on governable configs, in request order.
    pub ops: Vec<(GovernedKey, ConfigOp)>,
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
    /// Parses a value as the broker does (`ConfigDef.parseType`): it is trimmed, and a number may
    /// have either sign.
    pub(crate) fn read(key: GovernedKey, text: &str) -> Self {
        let trimmed = java_trim(text);
        if key == GovernedKey::CompressionType {
            return Self::Word(trimmed.to_owned());
        }
        match trimmed.parse::<i32>().map(u64::try_from) {
            Ok(Ok(bytes)) => Self::Bytes(bytes),
            // The broker does not check the range of `internal.segment.bytes`, and a segment of
            // negative size accepts no batch.
            Ok(Err(_)) if key == GovernedKey::SegmentBytes => Self::Bytes(0),
            Ok(Err(_)) | Err(_) => Self::Word(text.to_owned()),
        }
    }
}

/// Trims like Java's `String.trim`, which removes control characters but no whitespace outside
/// ASCII.
fn java_trim(text: &str) -> &str {
    text.trim_matches(|c: char| c <= ' ')
}

/// Rewrites a value so that Rust parses it as the broker does: trimmed, with the digits of every
/// script in ASCII.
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
    /// The values that apply without an override, one per broker because brokers may differ; empty
    /// if unknown.
    pub inherited: Vec<ConfigValue>,
}

/// The state of a topic's or broker's configs before a change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownConfigs {
    /// The configs, indexed by [`GovernedKey`].
    pub by_key: [KnownValue; GovernedKey::ALL.len()],
}

impl KnownConfigs {
    fn of(&self, key: GovernedKey) -> Option<&KnownValue> {
        self.by_key.get(key as usize)
    }

    /// Returns whether `value` is the override in force.
    pub(super) fn has_override(&self, key: GovernedKey, value: &ConfigValue) -> bool {
        self.of(key)
            .is_some_and(|known| known.is_override && known.now.as_ref() == Some(value))
    }
}

/// The value of a config after a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ValueAfterChange {
    /// The value that the request sets.
    Set(ConfigValue),
    /// The inherited values, one per broker; empty if unknown.
    Inherited(Vec<ConfigValue>),
    /// The request does not affect the config.
    Kept,
}

/// Returns the value of `key` after `change`. If the request mentions a config twice, the last
/// operation wins.
pub(crate) fn value_after_change(
    change: &ConfigChange,
    key: GovernedKey,
    known: Option<&KnownConfigs>,
) -> ValueAfterChange {
    let before = known.and_then(|known| known.of(key));
    let inherited =
        || ValueAfterChange::Inherited(before.map_or_default(|before| before.inherited.clone()));
    let last = change.ops.iter().rev().find(|(of, _)| *of == key);
    match (last, change.kind) {
        (Some((_, ConfigOp::Set(text))), _) => ValueAfterChange::Set(ConfigValue::read(key, text)),
        (Some((_, ConfigOp::Delete)), _) | (None, ConfigRequestKind::Create) => inherited(),
        // An unknown value may be an override.
        (None, ConfigRequestKind::Replace) if before.is_none_or(|before| before.is_override) => {
            inherited()
        }
        (None, ConfigRequestKind::Replace | ConfigRequestKind::Change) => ValueAfterChange::Kept,
    }
}
