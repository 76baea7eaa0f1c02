//! Converts YAML to JSON, as an editor or Helm does before it applies a schema.

use std::collections::HashMap;

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};
use serde_json::{Map, Value};

/// A parsed YAML document.
pub struct Document {
    /// The content. Aliases are expanded, but merge keys (`<<`) are not, because some editors do
    /// not expand them either.
    pub value: Value,
    /// The one-based line number of each key, by its dotted path. In a path, `[]` stands for a list
    /// entry.
    pub lines: HashMap<String, usize>,
}

/// Parses the first document of `text`.
pub fn parse(text: &str) -> Document {
    let mut reader = Reader {
        parser: Parser::new_from_str(text),
        anchors: HashMap::new(),
        lines: HashMap::new(),
    };
    Document {
        value: reader.node("").unwrap_or_default(),
        lines: reader.lines,
    }
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchors: HashMap<usize, Value>,
    lines: HashMap<String, usize>,
}

impl Reader<'_> {
    /// Reads the next value. Returns `None` at the end of a list or of the text.
    fn node(&mut self, path: &str) -> Option<Value> {
        let (event, _) = self.parser.next_event()?.unwrap();
        let (value, anchor) = match event {
            Event::StreamStart | Event::DocumentStart(_) => return self.node(path),
            Event::Alias(anchor) => return Some(self.anchors[&anchor].clone()),
            Event::Scalar(text, ScalarStyle::Plain, anchor, _) => (plain_scalar(&text), anchor),
            Event::Scalar(text, _, anchor, _) => (text.into_owned().into(), anchor),
            Event::SequenceStart(anchor, _) => {
                let path = format!("{path}[]");
                (std::iter::from_fn(|| self.node(&path)).collect(), anchor)
            }
            Event::MappingStart(anchor, _) => (self.mapping(path), anchor),
            _ => return None,
        };
        self.anchors.insert(anchor, value.clone());
        Some(value)
    }

    fn mapping(&mut self, parent: &str) -> Value {
        let mut mapping = Map::new();
        while let (Event::Scalar(key, ..), span) = self.parser.next_event().unwrap().unwrap() {
            let path = format!("{parent}.{key}").trim_start_matches('.').to_owned();
            mapping.insert(key.into_owned(), self.node(&path).unwrap());
            self.lines.insert(path, span.start.line());
        }
        mapping.into()
    }
}

fn plain_scalar(text: &str) -> Value {
    match text {
        "" | "~" => Value::Null,
        _ => serde_json::from_str(text).unwrap_or_else(|_| text.into()),
    }
}
