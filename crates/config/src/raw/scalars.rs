//! Parses single values: sizes, durations, addresses, keywords and names. Each type describes the
//! values that it allows and parses them from text.
//!
//! Invariant: a value that [`Scalar::read`] accepts needs no further validation, except against
//! other keys.

mod addresses;
mod amounts;
mod clients;
mod ignore;

use std::path::PathBuf;
use std::sync::LazyLock;

pub(crate) use addresses::{AwsRegion, BootstrapServer, HostName, HttpUrl, NodeIds, NodeName};
pub(crate) use amounts::{Count, Interval, OrNone, Ratio, Share, Size};
pub use amounts::{duration_text, parse_duration, parse_size, parse_size_or_zero};
pub use ignore::parse_ignore;
use regex::Regex;
use sizegate_protocol::vocabulary::{
    Action, Codec, ErrorCode, FindingRule, Histograms, LIMITS, LogFormat, LogLevel,
    MAX_TOPIC_NAME_BYTES, RecordKey,
};
use sizegate_ticket::{KeyLayout, StoreUri};

use crate::files::secret::Secret;
use crate::types::claim::{Lifetime, StoreFailureAction, UnredeemedAction};
use crate::types::restrictions::Compression;
use crate::types::{Decode, Mode, SaslMechanism};

/// A value that is written as one string.
pub(crate) trait Scalar: Sized {
    /// Describes the allowed values, in words that can follow "is not".
    fn allowed() -> String;

    /// Parses the value. The error gives the reason, or is empty if [`Scalar::allowed`] is
    /// explanation enough.
    fn read(text: &str) -> Result<Self, String>;
}

impl Scalar for bool {
    fn allowed() -> String {
        one_of(["true", "false"])
    }

    fn read(text: &str) -> Result<Self, String> {
        match text {
            "true" | "True" | "TRUE" => Ok(true),
            "false" | "False" | "FALSE" => Ok(false),
            _ => Err(String::new()),
        }
    }
}

/// Comma-separated values in one entry of a list.
pub(crate) struct CommaList<T>(pub(crate) Vec<T>);

impl<T: Scalar> Scalar for CommaList<T> {
    fn allowed() -> String {
        T::allowed()
    }

    fn read(text: &str) -> Result<Self, String> {
        split_list(text)
            .map(T::read)
            .collect::<Result<_, _>>()
            .map(Self)
    }
}

/// Splits a comma-separated list. A trailing comma is allowed.
pub(crate) fn split_list(text: &str) -> impl Iterator<Item = &str> {
    let text = text.trim();
    text.strip_suffix(',')
        .unwrap_or(text)
        .split(',')
        .map(str::trim)
}

/// Implements [`Scalar`] for enums that are written as one of their labels.
macro_rules! impl_scalar_by_label {
    ($($type:ty),+ $(,)?) => {
        $(impl Scalar for $type {
            fn allowed() -> String {
                one_of(Self::ALL.iter().map(|word| word.label()))
            }

            fn read(text: &str) -> Result<Self, String> {
                let mut words = Self::ALL.iter().copied();
                words.find(|word| word.label().eq_ignore_ascii_case(text)).ok_or_else(String::new)
            }
        })+
    };
}

impl Scalar for Action {
    fn allowed() -> String {
        one_of(Self::ALL.iter().map(|action| action.label()))
    }

    fn read(text: &str) -> Result<Self, String> {
        match &*text.to_ascii_lowercase() {
            // Messages say "refuse", so users write it too. Output and labels always use `reject`.
            "refuse" => Ok(Self::Reject),
            text => Self::from_label(text).ok_or_else(String::new),
        }
    }
}

impl_scalar_by_label!(
    Codec,
    Compression,
    Decode,
    ErrorCode,
    FindingRule,
    KeyLayout,
    Lifetime,
    LogFormat,
    RecordKey,
    Histograms,
    LogLevel,
    Mode,
    SaslMechanism,
    StoreFailureAction,
    UnredeemedAction,
);

impl Scalar for StoreUri {
    fn allowed() -> String {
        Self::ALLOWED.to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        text.parse()
            .map_err(|error: sizegate_ticket::StoreError| error.0)
    }
}

/// The id of a ticket signing key. Every ticket carries it.
#[derive(Debug, Clone)]
pub(crate) struct KeyId(pub(crate) String);

impl Scalar for KeyId {
    fn allowed() -> String {
        "1 to 32 letters, digits, `-` and `_`".to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        let word = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        if (1..=32).contains(&text.len()) && text.bytes().all(word) {
            Ok(Self(text.to_owned()))
        } else {
            Err(String::new())
        }
    }
}

/// A topic name in which `{topic}` may stand for the record's topic.
#[derive(Debug, Clone)]
pub(crate) struct TopicTemplate(pub(crate) String);

impl Scalar for TopicTemplate {
    fn allowed() -> String {
        "a topic name, in which `{topic}` stands for the record's original topic".to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        let name = text.replace("{topic}", "t");
        let letter = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        let is_name = (1..=MAX_TOPIC_NAME_BYTES).contains(&name.len()) && name.bytes().all(letter);
        if is_name && text != "{topic}" && name != "." && name != ".." {
            Ok(Self(text.to_owned()))
        } else {
            Err(String::new())
        }
    }
}

/// The value of a placeholder, or `None` if placeholders are turned off.
#[derive(Debug, Clone)]
pub(crate) struct PlaceholderText(pub(crate) Option<String>);

impl PlaceholderText {
    const MAX_BYTES: usize = 256;
    /// The words that turn placeholders off. Helm converts the last two to `false`.
    const OFF: [&str; 4] = ["none", "false", "off", "no"];
}

impl Scalar for PlaceholderText {
    fn allowed() -> String {
        format!(
            "`none` or a text of at most {} bytes in quotes, such as `\"{{}}\"` or `\"\"`",
            Self::MAX_BYTES
        )
    }

    fn read(text: &str) -> Result<Self, String> {
        let is_off = Self::OFF
            .iter()
            .any(|word| word.eq_ignore_ascii_case(text.trim()));
        (text.len() <= Self::MAX_BYTES)
            .then(|| Self((!is_off).then(|| text.to_owned())))
            .ok_or_else(String::new)
    }
}

/// The name of a topic's copy, in which `{topic}` may stand for the original's name.
#[derive(Debug, Clone)]
pub(crate) struct CopyName(pub(crate) String);

impl Scalar for CopyName {
    fn allowed() -> String {
        "a topic name, in which one `{topic}` may stand for the original topic".to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        match text.matches("{topic}").count() {
            1 if text == "{topic}" => Ok(Self(text.to_owned())),
            0 | 1 => TopicTemplate::read(text).map(|name| Self(name.0)),
            _ => Err(String::new()),
        }
    }
}

/// The name of the topic that receives refusals.
#[derive(Debug, Clone)]
pub(crate) struct RefusalTopicName(pub(crate) String);

impl Scalar for RefusalTopicName {
    fn allowed() -> String {
        "the name of a topic".to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        // Placeholders are not allowed, because all refusals go to one topic.
        match TopicTemplate::read(text) {
            Ok(TopicTemplate(name)) if !name.contains('{') => Ok(Self(name)),
            _ => Err(String::new()),
        }
    }
}

/// A family's `alignment`: `enforce` or `warn`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AlignmentSetting {
    pub(crate) enforce: bool,
}

impl Scalar for AlignmentSetting {
    fn allowed() -> String {
        one_of(["enforce", "warn"])
    }

    fn read(text: &str) -> Result<Self, String> {
        match &*text.to_ascii_lowercase() {
            "enforce" => Ok(Self { enforce: true }),
            "warn" => Ok(Self { enforce: false }),
            _ => Err(String::new()),
        }
    }
}

/// Formats alternatives as "`a`, `b` or `c`".
pub(crate) fn one_of<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    let mut words: Vec<String> = words.into_iter().map(|word| format!("`{word}`")).collect();
    let last = words.pop().unwrap_or_default();
    if words.is_empty() {
        last
    } else {
        format!("{} or {last}", words.join(", "))
    }
}

/// A non-blank line of text of at most `MAX` bytes.
#[derive(Debug, Clone)]
pub(crate) struct OneLine<const MAX: usize>(pub(crate) String);

impl<const MAX: usize> Scalar for OneLine<MAX> {
    fn allowed() -> String {
        format!("a single line of text of 1 to {MAX} bytes")
    }

    fn read(text: &str) -> Result<Self, String> {
        if text.trim().is_empty() || text.len() > MAX || text.chars().any(char::is_control) {
            return Err(String::new());
        }
        Ok(Self(text.to_owned()))
    }
}

/// The name of a rule. It is a single word because it appears in metric labels and in the `rule=`
/// field of a refusal.
#[derive(Debug, Clone)]
pub(crate) struct RuleName(pub(crate) String);

impl Scalar for RuleName {
    fn allowed() -> String {
        "a name of 1 to 100 letters, digits, `.`, `_`, `-` and visible characters outside ASCII"
            .to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        static WORD: LazyLock<Option<Regex>> = LazyLock::new(|| {
            Regex::new(r"^[A-Za-z0-9._\-[^\p{ASCII}\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]]+$")
                .ok()
        });
        // The expression takes a millisecond to compile, which the usual name does not need.
        let word = text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'))
            || WORD.as_ref().is_some_and(|word| word.is_match(text));
        if text == LIMITS {
            // Refusals and metrics use this name for the `limits` section.
            Err("the name `limits` is reserved for the default limits".to_owned())
        } else if word && (1..=100).contains(&text.chars().count()) {
            Ok(Self(text.to_owned()))
        } else {
            Err(String::new())
        }
    }
}

impl Scalar for PathBuf {
    fn allowed() -> String {
        "the path of a file".to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        match text.trim_end_matches(['\r', '\n']) {
            "" => Err(String::new()),
            path => Ok(Self::from(path)),
        }
    }
}

impl Scalar for Secret {
    fn allowed() -> String {
        "a password".to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            Err("it is empty".to_owned())
        } else {
            Ok(Self::new(text))
        }
    }
}
