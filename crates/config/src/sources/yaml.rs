//! Parses YAML into a tree of values that record their line.
//!
//! Invariant: every scalar is kept as the text that was written (`007`, `no`, `1.0`), so its key
//! decides its type, not YAML's type inference. Duplicate keys are mistakes. Nesting depth and
//! alias expansion are bounded.

mod anchors;

use ::config::{Map, Value, ValueKind};
use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, Span, StrInput};
use sizegate_protocol::text::grouped;

use self::anchors::{AnchorError, Anchors, MAX_COPIED_VALUES};
use crate::files::redact::{is_secret_key, is_variable_name};
use crate::mistakes::{Report, child_path};

/// The maximum nesting depth, which bounds the recursion. No valid key is this deep.
const MAX_DEPTH: usize = 32;

const MERGE_KEY: &str = "<<";

/// Parses one document and reports syntax errors and duplicate keys. Returns `None` if no tree
/// could be built.
pub(crate) fn read(file: &str, text: &str, report: &mut Report) -> Option<Value> {
    let mut lines = text.lines().zip(1_usize..);
    if let Some((problem, line)) =
        lines.find_map(|(text, line)| Some((paste_artifact(text)?, line)))
    {
        report.set_probable_cause(format!("{file}:{line}"), problem);
    }
    let mut reader = YamlReader {
        parser: Parser::new_from_str(text),
        file,
        report,
        anchors: Anchors::default(),
    };
    match reader.document() {
        Ok(root) => Some(root),
        Err(YamlError { line, text: reason }) => {
            let quote = unquoted_variable(text, line).or_else(|| unquoted_pattern(text, line));
            let in_list = quote.map(|it| format!("; quote it: [\"{it}\"]"));
            let quote = unquoted_template(text, line)
                .map(|it| format!("; quote it: \"{it}\""))
                .or(in_list);
            let text = format!("{reason}{}", quote.unwrap_or_default());
            reader.report.add_at(format!("{file}:{line}"), "", text);
            None
        }
    }
}

/// Describes what copying from a web page or a chat has left on a line, if anything.
fn paste_artifact(line: &str) -> Option<&'static str> {
    if line.starts_with("```") {
        return Some("is a Markdown code fence: remove the lines with ```");
    }
    let is_key_or_indent = |c: char| c.is_ascii_alphanumeric() || " -_:".contains(c);
    let (before, _) = line.split_once('\u{a0}')?;
    let is_syntax = before.ends_with(':') || before.trim_matches([' ', '-']).is_empty();
    (is_syntax && before.chars().all(is_key_or_indent))
        .then_some("has a no-break space (U+00A0), which YAML does not treat as a space: replace it with a plain space")
}

/// Finds an unquoted `${NAME}` at the start of a list in brackets, where YAML reads its `{` as the
/// start of a mapping.
fn unquoted_variable(text: &str, line: usize) -> Option<&str> {
    let line = text.lines().nth(line.checked_sub(1)?)?;
    let (_, variable) = line.split_once('[')?;
    let variable = variable.trim_start();
    let (name, _) = variable.strip_prefix("${")?.split_once('}')?;
    // Anything else may be part of a secret.
    if is_variable_name(name) {
        variable.split_inclusive('}').next()
    } else {
        Some("${…}")
    }
}

/// Finds an unquoted topic pattern that starts with `*` or `{main}`, which YAML reads as an alias
/// or a mapping.
fn unquoted_pattern(text: &str, line: usize) -> Option<&str> {
    let line = text.lines().nth(line.checked_sub(1)?)?;
    let is_about_topics = ["topics", "main", "retry", "dead_letter", "- "]
        .iter()
        .any(|key| line.contains(key));
    if !is_about_topics {
        return None;
    }
    let mut words = line.split(['[', ']', ',', ' ']);
    let is_pattern = |c: char| c.is_ascii_alphanumeric() || "*?._-{}".contains(c);
    words.find(|word| {
        (word.starts_with('*') || word.contains("{main}")) && word.chars().all(is_pattern)
    })
}

/// Finds an unquoted topic name with `{topic}`, which YAML reads as a mapping.
fn unquoted_template(text: &str, line: usize) -> Option<&str> {
    let line = text.lines().nth(line.checked_sub(1)?)?;
    let word = line
        .split([' ', ','])
        .find(|word| word.contains("{topic}"))?;
    let is_name = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let (before, after) = word.split_once("{topic}")?;
    if !before.chars().all(is_name) {
        return None;
    }
    // The braces that close an enclosing mapping are not part of the name.
    let rest = after.trim_start_matches(is_name);
    word.strip_suffix(rest)
}

/// An error that stops parsing.
struct YamlError {
    line: usize,
    text: String,
}

impl From<ScanError> for YamlError {
    fn from(error: ScanError) -> Self {
        Self {
            line: error.marker().line(),
            text: format!("is not YAML: {}", error.info()),
        }
    }
}

impl YamlError {
    fn from_anchor_error(error: &AnchorError, line: usize) -> Self {
        let text = match error {
            AnchorError::TooLarge => format!(
                "anchors and aliases expand to more than {} values: is an alias repeated inside other anchors?",
                grouped(MAX_COPIED_VALUES as u64)
            ),
            AnchorError::TooDeep => format!("is nested deeper than {MAX_DEPTH} levels"),
            AnchorError::Recursive => "holds an alias inside its own anchor".to_owned(),
        };
        Self { line, text }
    }
}

struct YamlReader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    file: &'a str,
    report: &'a mut Report,
    anchors: Anchors,
}

impl<'a> YamlReader<'a> {
    fn next(&mut self) -> Result<(Event<'a>, usize), YamlError> {
        match self.parser.next_event() {
            Some(Ok((event, Span { start, .. }))) => Ok((event, start.line())),
            Some(Err(error)) => Err(error.into()),
            None => Ok((Event::StreamEnd, 0)),
        }
    }

    fn document(&mut self) -> Result<Value, YamlError> {
        let mut root = None;
        loop {
            let (event, line) = self.next()?;
            match event {
                Event::StreamEnd => break,
                Event::Nothing
                | Event::StreamStart
                | Event::DocumentStart(_)
                | Event::DocumentEnd => {}
                // An empty document, produced by a leading or trailing `---`.
                Event::Scalar(text, style, ..)
                    if matches!(scalar(&text, style), ValueKind::Nil) => {}
                _ if root.is_some() => {
                    return Err(YamlError {
                        line,
                        text: "a second document begins here: the file must contain only one YAML document".into(),
                    });
                }
                event => root = Some(self.node(event, line, "", 0)?.kind),
            }
        }
        let root = root.unwrap_or(ValueKind::Nil);
        if !matches!(root, ValueKind::Nil | ValueKind::Table(_)) {
            return Err(YamlError {
                line: 1,
                text: "must contain keys, such as `cluster:`".into(),
            });
        }
        // The root's location is the file itself, because a missing top-level key has no line.
        Ok(Value::new(Some(&self.file.to_owned()), root))
    }

    fn node(
        &mut self,
        event: Event<'a>,
        line: usize,
        path: &str,
        depth: usize,
    ) -> Result<Value, YamlError> {
        if depth > MAX_DEPTH {
            return Err(YamlError {
                line,
                text: format!("is nested deeper than {MAX_DEPTH} levels"),
            });
        }
        let (kind, anchor) = match event {
            Event::Alias(anchor) => {
                let copy = self.anchors.expand(anchor, MAX_DEPTH.saturating_sub(depth));
                (
                    copy.map_err(|error| YamlError::from_anchor_error(&error, line))?
                        .kind,
                    0,
                )
            }
            Event::Scalar(_, _, _, Some(_))
            | Event::SequenceStart(_, Some(_))
            | Event::MappingStart(_, Some(_)) => {
                return Err(YamlError {
                    line,
                    text: "contains a YAML tag (`!…`), which is not supported".into(),
                });
            }
            Event::Scalar(text, style, anchor, _) => (scalar(&text, style), anchor),
            Event::SequenceStart(anchor, _) => (self.list(path, depth)?, anchor),
            Event::MappingStart(anchor, _) => (self.section(path, depth)?, anchor),
            _ => (ValueKind::Nil, 0),
        };
        let value = Value::new(Some(&format!("{}:{line}", self.file)), kind);
        // The parser numbers anchors from 1.
        if anchor != 0 {
            let defined = self.anchors.define(anchor, &value);
            defined.map_err(|error| YamlError::from_anchor_error(&error, line))?;
        }
        Ok(value)
    }

    fn list(&mut self, path: &str, depth: usize) -> Result<ValueKind, YamlError> {
        let mut list = Vec::new();
        loop {
            let (event, line) = self.next()?;
            if matches!(event, Event::SequenceEnd | Event::StreamEnd) {
                return Ok(ValueKind::Array(list));
            }
            let path = format!("{path}[{}]", list.len());
            list.push(self.node(event, line, &path, depth.saturating_add(1))?);
        }
    }

    fn section(&mut self, path: &str, depth: usize) -> Result<ValueKind, YamlError> {
        let mut section = Map::<String, Value>::new();
        let mut merge_line = 0;
        loop {
            let (event, line) = self.next()?;
            let key = match event {
                Event::MappingEnd | Event::StreamEnd => {
                    return merge(section, merge_line).map(ValueKind::Table);
                }
                Event::Scalar(key, _, 0, None) => key.into_owned(),
                _ => {
                    return Err(YamlError {
                        line,
                        text: "a key must be a plain word".into(),
                    });
                }
            };
            if key == MERGE_KEY {
                merge_line = line;
            }
            // A secret in braces is read as a section, and its keys are pieces of the secret.
            let is_inside_secret = is_secret_key(path) && !path.ends_with("store_options");
            let path = if is_inside_secret {
                path.to_owned()
            } else {
                child_path(path, &key)
            };
            let (event, value_line) = self.next()?;
            let value = self.node(event, value_line, &path, depth.saturating_add(1))?;
            // A key's location is its own line, even if its value starts on the next.
            let location = format!("{}:{line}", self.file);
            if let Some(earlier) = section.get(&key) {
                let earlier = earlier
                    .origin()
                    .and_then(|location| location.rsplit(':').next())
                    .unwrap_or_default();
                self.report.add_at(
                    location,
                    &path,
                    format!("is written twice; the first is on line {earlier}"),
                );
            } else {
                section.insert(key, Value::new(Some(&location), value.kind));
            }
        }
    }
}

fn scalar(text: &str, style: ScalarStyle) -> ValueKind {
    match (style, text) {
        (ScalarStyle::Plain, "" | "~" | "null" | "Null" | "NULL") => ValueKind::Nil,
        _ => ValueKind::String(text.to_owned()),
    }
}

/// Replaces a section's merge key, written on `line`, by the keys of the sections that it names.
/// The section's own keys take precedence, then those of earlier sections
/// (<https://yaml.org/type/merge.html>).
fn merge(mut section: Map<String, Value>, line: usize) -> Result<Map<String, Value>, YamlError> {
    let sources = match section.remove(MERGE_KEY) {
        None => Vec::new(),
        Some(Value {
            kind: ValueKind::Array(sources),
            ..
        }) => sources,
        Some(source) => vec![source],
    };
    for source in sources {
        let ValueKind::Table(source) = source.kind else {
            return Err(YamlError {
                line,
                text: "`<<` merges a section or a list of sections, such as `<<: *defaults`"
                    .to_owned(),
            });
        };
        for (key, value) in source {
            section.entry(key).or_insert(value);
        }
    }
    Ok(section)
}
