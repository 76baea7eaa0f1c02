//! Matches a pasted text against the table, and collects the facts of its most specific error.
//!
//! The text is matched without its whitespace, quotes and backslashes, so that it may be wrapped at
//! any column or escaped for a log. `tests/data/errors` holds the messages of the real clients.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::LazyLock;

use regex::bytes::{Captures, Regex};
use sizegate_protocol::error_code::INVALID_RECORD;
use sizegate_protocol::vocabulary::{
    Codec, Field, Fields, Gate, MAX_TOPIC_NAME_BYTES, Note, labelled,
};

use super::table::{Means, Suspect, TABLE};
use crate::explain::Question;
use crate::explain::clients::{library_of, program_of};
use sizegate_policy::Library;
use sizegate_policy::refusal::{MAX_TEXT_BYTES, MEMORY_LIMIT};

/// The maximum length of a message with its log fields.
const MAX_MESSAGE_BYTES: usize = 2048;

labelled! {
    /// A named capture group in the table's patterns that is not a [`Field`] of a refusal. Those
    /// from `Observed` on are flags.
    #[allow(unreachable_pub, reason = "the macro declares it")]
    Fact {
        ClientId = "client_id", Software = "software", Payload = "payload", Encoded = "encoded", Compressed = "compressed",
        Observed = "observed", Diverted = "diverted", Offloaded = "offloaded", Forwarded = "forwarded", Delivered = "delivered",
        Misspelt = "misspelt", Exceeds = "exceeds",
    }
}

/// All fields of a refusal, in its suffix or its log line. They end with its id or a bracket.
static WHOLE_FIELDS: LazyLock<Option<Regex>> = LazyLock::new(|| {
    const PATTERN: &str = concat!(
        r"(?-u)gate=[a-z].*?[^_.]id=[0-9a-f]{6}|",
        r"(gate=[a-z]|refused_by=broker)[^\[\]]*?([a-z0-9]\]|client_id=)",
    );
    Regex::new(PATTERN).ok()
});

/// The fields of a refusal that is cut off, without any bracketed text that follows them.
static CUT_FIELDS: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"(?-u)(gate=[a-z]|refused_by=broker)[^\[\]]*").ok());

/// The fields whose meaning no later field changes. Only these count in a refusal that is cut off.
const SELF_CONTAINED_FIELDS: [Field; 9] = [
    Field::Gate,
    Field::SizeBytes,
    Field::AtLeastBytes,
    Field::LimitBytes,
    Field::Topic,
    Field::Records,
    Field::Record,
    Field::Reason,
    Field::Library,
];

/// The first words of sizegate's own messages.
static OWN_START: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new("sizegate(refused|would|diverted|forwarded)").ok());

static COMPILED: LazyLock<Vec<(Regex, Means)>> = LazyLock::new(|| {
    let compile = |(pattern, means): &(&str, Means)| {
        let pattern = pattern
            .replace("<size>", "(?<size_bytes>#)")
            .replace("<limit>", "(?<limit_bytes>#)")
            .replace("TOPIC", "[a-z0-9._-]+?")
            .replace('#', "(?:[0-9]+(?:,[0-9]{3})*)")
            .replace(' ', "");
        Some((Regex::new(&format!("(?i-u){pattern}")).ok()?, *means))
    };
    TABLE.iter().filter_map(compile).collect()
});

/// A recognised error and the facts around it.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub suspects: &'static [Suspect],
    pub client: Option<&'static str>,
    /// The libraries that can have written the error; empty if any can.
    pub libraries: Vec<Library>,
    /// The size setting that an unknown sentence names.
    pub setting: Option<String>,
    /// The sentence's size as a frame's signed length field. It may be negative if the peer speaks
    /// another protocol.
    pub frame_length: Option<i32>,
    /// Whether the error is one of sizegate's own messages, and ends before the last of its fields.
    pub is_cut: bool,
    fields: Fields,
    facts: HashMap<Fact, String>,
}

impl Found {
    /// Returns whether the field `notes` has this word.
    pub(super) fn notes(&self, note: Note) -> bool {
        self.lists(Field::Notes, note.label())
    }

    /// Returns whether a list has this word.
    pub(super) fn lists(&self, field: Field, word: &str) -> bool {
        self.text(field)
            .is_some_and(|list| list.split(',').any(|listed| listed == word))
    }

    /// Returns whether the message is cut off, and does not show that its only record exceeds a
    /// limit. In a batch of several, another record may be larger than the one that it names.
    pub(super) fn lacks_basis(&self) -> bool {
        let is_of_records =
            |gate: Gate| gate.is_per_record() || matches!(gate, Gate::Batch | Gate::Uncompressed);
        let is_of_one =
            self.gate().is_some_and(is_of_records) && self.number(Field::Records) == Some(1);
        let is_exceeded = self.says(Fact::Exceeds) || self.has(Field::LimitBytes);
        self.is_cut && !(is_of_one && is_exceeded)
    }

    /// Returns whether only the configuration and the cluster's settings can tell what to change:
    /// several settings may have to, or the fields do not say which setting of a member, or which
    /// record of a batch, is at fault.
    pub(super) fn needs_plan(&self) -> bool {
        self.has(Field::AlsoGates) || self.notes(Note::Plan) || self.lacks_details()
    }

    /// Returns whether a refusal lacks the details that its advice depends on.
    pub(super) fn lacks_details(&self) -> bool {
        self.has(Field::Member) && !self.has(Field::MemberLimit) && !self.has(Field::MemberRule)
            || self.hides_records()
    }

    /// Returns whether the fields of a refused batch of several records say nothing about those
    /// records. One of them may be much larger than their average.
    pub(super) fn hides_records(&self) -> bool {
        let is_described =
            self.has(Field::LargestBytes) || self.notes(Note::Unmeasured) || self.is_unreadable();
        self.has(Field::Gate) && self.is_of_several() && !is_described
    }

    /// Returns whether the batch could not be decoded. No other batch is refused with a size within
    /// its limit.
    pub(super) fn is_unreadable(&self) -> bool {
        let sizes = self.stated_bytes().zip(self.number(Field::LimitBytes));
        let is_within = self.has(Field::Gate) && sizes.is_some_and(|(size, limit)| size <= limit);
        (self.has(Field::Reason) || is_within) && !self.lacks_memory()
    }

    pub(super) fn lacks_memory(&self) -> bool {
        self.text(Field::Reason).or(self.text(Field::Rule)) == Some(MEMORY_LIMIT)
            || self.notes(Note::Memory)
    }

    /// Returns whether a limit on batches was applied to one of several records.
    pub(super) fn is_alone(&self) -> bool {
        let is_of_batches = self
            .gate()
            .is_some_and(|gate| !gate.is_per_record() && gate != Gate::Frame);
        is_of_batches && self.has(Field::Record) && self.has_several_records()
    }

    /// Returns the size of the largest of several records, if it may be too large on its own.
    pub(super) fn blamed_bytes(&self) -> Option<u64> {
        if self.notes(Note::Total) {
            return None;
        }
        self.number(Field::LargestBytes)
    }

    pub(super) fn text(&self, field: Field) -> Option<&str> {
        self.fields.text(field)
    }

    pub(super) fn has(&self, field: Field) -> bool {
        self.fields.has(field)
    }

    pub(super) fn number(&self, field: Field) -> Option<u64> {
        self.fields.number(field)
    }

    pub(super) fn fact(&self, fact: Fact) -> Option<&str> {
        self.facts.get(&fact).map(String::as_str)
    }

    pub(super) fn says(&self, fact: Fact) -> bool {
        self.facts.contains_key(&fact)
    }

    pub(super) fn fact_bytes(&self, fact: Fact) -> Option<u64> {
        Fields::parse_number(self.fact(fact)?)
    }

    /// Returns the size or the lower bound that the message states.
    pub(super) fn stated_bytes(&self) -> Option<u64> {
        self.number(Field::SizeBytes)
            .or(self.number(Field::AtLeastBytes))
    }

    /// Returns the size that was refused, or its lower bound. A sentence may say only that it
    /// exceeds the limit.
    pub(super) fn size(&self) -> Option<u64> {
        self.stated_bytes().or(self.bound_from_limit())
    }

    /// Returns the smallest size above the limit, if measuring stopped early.
    pub(super) fn bound_from_limit(&self) -> Option<u64> {
        let limit_bytes = self.number(Field::LimitBytes)?;
        self.has(Field::AtLeastBytes)
            .then(|| limit_bytes.saturating_add(1))
    }

    pub(super) fn gate(&self) -> Option<Gate> {
        self.text(Field::Gate).and_then(Gate::from_label)
    }

    fn has_several_records(&self) -> bool {
        self.number(Field::Records)
            .is_some_and(|records| records > 1)
    }

    /// Returns whether the sizes are those of a whole batch of several records.
    fn is_of_several(&self) -> bool {
        matches!(self.gate(), None | Some(Gate::Batch | Gate::Uncompressed))
            && self.has_several_records()
            && !self.is_alone()
    }

    /// Returns whether the sizes are those of several records, none of which is known to be too
    /// large.
    pub(super) fn is_total(&self) -> bool {
        self.is_of_several() && self.blamed_bytes().is_none()
    }

    /// Returns the size before compression, or a lower bound, if a batch of several records was
    /// refused for its total size.
    pub(super) fn refused_batch_bytes(&self) -> Option<u64> {
        let is_other = [Fact::Observed, Fact::Diverted, Fact::Offloaded]
            .into_iter()
            .any(|fact| self.says(fact))
            || self.is_unreadable()
            || self.lacks_memory()
            || self.is_cut;
        if is_other || !self.is_of_several() {
            return None;
        }
        let sizes = [
            Field::BatchBytes,
            Field::UncompressedBytes,
            Field::UncompressedAtLeastBytes,
        ]
        .map(|field| self.number(field));
        sizes.into_iter().fold(self.size(), Option::max)
    }

    /// Returns whether the message says that the batch is compressed.
    pub(super) fn is_compressed(&self) -> bool {
        let codec = self.text(Field::Codec).and_then(Codec::from_label);
        codec.is_some_and(|codec| codec != Codec::None)
    }

    /// Returns whether the message gives only a lower bound on the size of the records. sizegate
    /// stops decoding soon after a limit, and decodes only the start of a batch that is too large
    /// on the wire.
    pub(super) fn is_inexact(&self) -> bool {
        let is_unmeasured = self.has(Field::BatchBytes)
            && !self.has(Field::UncompressedBytes)
            && (self.has_several_records()
                || self.is_compressed() && matches!(self.gate(), None | Some(Gate::Batch)));
        let may_be_compressed = self.is_cut && self.gate() == Some(Gate::Batch);
        self.has(Field::AtLeastBytes)
            || is_unmeasured
            || may_be_compressed
            || self.is_of_unnamed_record()
    }

    /// Returns whether the broker has refused one of several records for its decompressed size. It
    /// does not say which.
    pub(super) fn is_of_unnamed_record(&self) -> bool {
        self.is_total() && self.number(Field::Code) == u64::try_from(INVALID_RECORD).ok()
    }

    /// Returns the client's software, if sizegate has recorded it.
    pub(super) fn software(&self) -> Option<&str> {
        self.fact(Fact::Software)
            .filter(|software| !software.is_empty())
    }

    /// Identifies the client. The client that sizegate recorded or named takes precedence over
    /// hints in the text.
    fn identify(&mut self, text: &[u8], libraries: &[Library], given_topic: &str) {
        let client_id = self.fact(Fact::ClientId).unwrap_or_default();
        let software = self.software();
        let libraries = library_of(client_id, software)
            .or_else(|| Library::from_label(self.text(Field::Library)?))
            .map_or_else(|| libraries.to_vec(), |library| vec![library]);
        let names = [
            Field::Topic,
            Field::Rule,
            Field::Member,
            Field::MemberRule,
            Field::SideTopic,
        ];
        let names: Vec<&str> = names
            .into_iter()
            .filter_map(|field| self.text(field))
            .chain([given_topic])
            .collect();
        let by_sign = || {
            COMPILED.iter().find_map(|(regex, means)| match means {
                Means::Client(label) if can_write(label, &libraries) => {
                    let mut signs = regex.find_iter(text);
                    signs
                        .any(|sign| !names.iter().any(|name| is_inside(text, sign.range(), name)))
                        .then_some(*label)
                }
                _ => None,
            })
        };
        let known = program_of(client_id, software).or_else(by_sign);
        self.client = known.or(libraries.first().map(|library| library.label()));
        self.libraries = known
            .and_then(library_behind)
            .map_or(libraries, |library| vec![library]);
    }

    /// Adds the facts in the first sentence of a refusal.
    fn add_first_sentence(&mut self, message: &[u8]) {
        for (regex, means) in COMPILED.iter() {
            if matches!(means, Means::Sentence) {
                self.add(regex, regex.captures(message).as_ref());
            }
        }
    }

    /// Adds the facts of a match. The first value of each counts.
    fn add(&mut self, regex: &Regex, groups: Option<&Captures<'_>>) {
        for name in regex.capture_names().flatten() {
            let Some(value) = groups.and_then(|groups| groups.name(name)) else {
                continue;
            };
            let value = String::from_utf8_lossy(value.as_bytes());
            if let Some(field) = Field::from_label(name) {
                if field == Field::SizeBytes && !self.has(field) {
                    self.frame_length = value.parse().ok();
                }
                self.fields.add_parsed(field, &value);
            } else if let Some(fact) = Fact::from_label(name) {
                self.facts.entry(fact).or_insert(value.into_owned());
            }
        }
    }
}

/// Finds the most specific kind of error in a text, and its largest occurrence. One about `topic`
/// is preferred.
pub(super) fn find(text: &str, topic: &str) -> Option<Found> {
    let text = normalise(text).into_bytes();
    let (error, suspects, libraries) = COMPILED.iter().find_map(|(regex, means)| match means {
        Means::Error(suspects, libraries) if regex.is_match(&text) => {
            Some((regex, *suspects, *libraries))
        }
        _ => None,
    })?;
    let occurrences = error.captures_iter(&text).filter_map(|groups| {
        let sentence = groups.get(0)?;
        let end = error
            .find_at(&text, sentence.end())
            .map_or(text.len(), |next| next.start());
        let message = text
            .get(sentence.start()..end.min(sentence.start().saturating_add(MAX_MESSAGE_BYTES)))?;
        let mut found = Found {
            suspects,
            ..Found::default()
        };
        found.add(error, Some(&groups));
        if *suspects.first()? == Suspect::Refusal {
            let message = message.get(..own_bytes(message))?;
            let whole = WHOLE_FIELDS.as_ref().and_then(|regex| regex.find(message));
            found.is_cut = whole.is_none();
            if let Some(fields) = whole.or_else(|| CUT_FIELDS.as_ref()?.find(message)) {
                found
                    .fields
                    .parse(&String::from_utf8_lossy(fields.as_bytes()));
                for (regex, _) in COMPILED
                    .iter()
                    .filter(|(_, means)| matches!(means, Means::Logged))
                {
                    found.add(regex, regex.captures_at(message, fields.start()).as_ref());
                }
            }
            if found.is_cut {
                found.fields.retain(&SELF_CONTAINED_FIELDS);
            }
            if found.is_cut && !found.says(Fact::Forwarded) {
                found.add_first_sentence(message);
            }
        }
        Some((sentence.start(), found))
    });
    let (start, mut found) = occurrences.max_by_key(|(_, found)| {
        let sizes = [
            found.blamed_bytes(),
            found.stated_bytes(),
            found.fact_bytes(Fact::Payload),
            found.fact_bytes(Fact::Encoded),
            found.number(Field::BatchBytes),
        ];
        let fields = Field::ALL.iter().filter(|field| found.has(**field));
        (
            found.text(Field::Topic) == Some(topic),
            sizes.into_iter().flatten().next(),
            fields.count().saturating_add(found.facts.len()),
        )
    })?;
    for (regex, means) in COMPILED.iter() {
        // A log names the topic before the exception, so the nearest earlier mention is the best.
        if matches!(means, Means::Context) && !found.has(Field::Topic) {
            let earlier = regex.captures_iter(text.get(..start)?).last();
            found.add(regex, earlier.or_else(|| regex.captures(&text)).as_ref());
        }
    }
    found.identify(&without_advice(&text), libraries, topic);
    if suspects.contains(&Suspect::Program) {
        found.setting = size_setting(&text);
    }
    Some(found)
}

/// Returns whether a part of the text lies within an occurrence of a name. Users choose names, so
/// those identify no program.
fn is_inside(text: &[u8], part: Range<usize>, name: &str) -> bool {
    let around =
        part.end.saturating_sub(name.len())..part.start.saturating_add(name.len()).min(text.len());
    let contains = |around: &[u8]| {
        around
            .windows(name.len())
            .any(|window| window == name.as_bytes())
    };
    (1..=MAX_TOPIC_NAME_BYTES).contains(&name.len()) && text.get(around).is_some_and(contains)
}

/// Returns the first name of a size limit, such as `max-message-bytes` or `maxEventSize`. The text
/// has no whitespace, so only known words can begin a name.
fn size_setting(text: &[u8]) -> Option<String> {
    const PATTERN: &str = concat!(
        r"((batch|buffer|chunk|event|fetch|message|record|request)[._-])?",
        r"(max|limit)([._-][a-z]{1,16}){0,3}?[._-](bytes|size)|",
        r"[mM]ax([A-Z][a-z]{1,16}){0,3}?(Bytes|Size)",
    );
    static SETTING: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(PATTERN).ok());
    let name = SETTING.as_ref()?.find(text)?;
    Some(String::from_utf8_lossy(name.as_bytes()).into_owned())
}

/// Returns the length of a message without any later message of sizegate, whose fields are not its
/// own.
fn own_bytes(message: &[u8]) -> usize {
    let next = OWN_START
        .as_ref()
        .and_then(|regex| regex.find_at(message, 1));
    next.map_or(message.len(), |next| next.start())
}

/// Removes sizegate's messages up to their fields. Their advice names clients and settings, which
/// are no sign of the sender.
fn without_advice(text: &[u8]) -> Vec<u8> {
    const FIRST_FIELD: &[u8] = b"gate=";
    let mut kept = Vec::new();
    let mut rest = text;
    while let Some(start) = OWN_START.as_ref().and_then(|regex| regex.find(rest))
        && let Some((before, message)) = rest.split_at_checked(start.start())
    {
        kept.extend_from_slice(before);
        let mut places = message.windows(FIRST_FIELD.len()).take(MAX_TEXT_BYTES);
        let end = places.position(|place| place == FIRST_FIELD);
        rest = message
            .get(end.unwrap_or(MAX_TEXT_BYTES)..)
            .unwrap_or_default();
    }
    kept.extend_from_slice(rest);
    kept
}

/// Returns the library that a client uses, if it is known.
pub(super) fn library_behind(client: &str) -> Option<Library> {
    let question = Question {
        client: Some(client.to_owned()),
        ..Question::default()
    };
    question.profile().library
}

pub(super) fn can_write(client: &str, libraries: &[Library]) -> bool {
    libraries.is_empty()
        || library_behind(client).is_some_and(|library| libraries.contains(&library))
}

/// Removes colours, whitespace, escapes and a terminal's frames, and writes JSON members as
/// `key=value`.
fn normalise(text: &str) -> String {
    static COLOURS: LazyLock<Option<regex::Regex>> =
        LazyLock::new(|| regex::Regex::new(r"(\x1b|\\u001[bB]|\\x1b|\^\[)\[[0-9;]*[mK]").ok());
    // Whitespace is removed first, because a line may be wrapped inside an escaped colour.
    let text = &text.replace(char::is_whitespace, "");
    let mut text = COLOURS
        .as_ref()
        .map_or(text.into(), |regex| regex.replace_all(text, ""))
        .into_owned();
    text.retain(|c| !c.is_control() && !matches!(c, '\u{feff}' | '│'));
    let escapes = [
        (r"\n", ""),
        (r"\r", ""),
        (r"\t", ""),
        (r"\u003e", ">"),
        (r"\u003d", "="),
        (r"\", ""),
        ("\":", "="),
        ("\"", ""),
    ];
    escapes
        .into_iter()
        .fold(text, |text, (from, to)| text.replace(from, to))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pattern_compiles_and_names_only_known_facts() {
        assert_eq!(COMPILED.len(), TABLE.len());
        for name in COMPILED
            .iter()
            .flat_map(|(regex, _)| regex.capture_names().flatten())
        {
            assert!(
                Field::from_label(name).is_some() != Fact::from_label(name).is_some(),
                "{name}"
            );
        }
    }
}
