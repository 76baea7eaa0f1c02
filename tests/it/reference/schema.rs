//! Generates `config/sizegate.schema.json` and the `config` part of the chart's
//! `values.schema.json`.
//!
//! Invariant: the schemas accept everything that sizegate accepts. sizegate reads every scalar as
//! text, so the schemas must allow whichever JSON type a YAML parser would give the value. They
//! must also allow a `${VARIABLE}` in place of any value.

use serde_json::{Value, json};
use sizegate_config::AcceptedValue;

use super::generated;
use super::keys::{KEYS, Key};

pub const FILE_SCHEMA: &str = "config/sizegate.schema.json";
pub const CHART_SCHEMA: &str = "deploy/helm/sizegate/values.schema.json";

/// Values that sizegate accepts in addition to the keywords that it lists.
const ALIASES: [(&str, &str); 1] = [("rules[].action", "refuse")];

// These patterns are valid in both ECMAScript (editors) and RE2 (Helm).
const VARIABLE: &str = r"\$\{";
const SIZE: &str = r"[0-9][0-9_.]*\s*([KkMmGg]([Ii][Bb]?|[Bb])|[Bb])?";
const DURATION: &str = r"([0-9][0-9_.]*\s*(ms|[dhms])\s*)+";
const BOOLEAN: &str = "true|True|TRUE|false|False|FALSE";

const SCALAR: [&str; 3] = ["string", "number", "boolean"];

/// The document that a schema validates.
#[derive(Clone, Copy, PartialEq)]
enum Target {
    /// A configuration file in an editor.
    File,
    /// The chart's `config` value, in which Helm has already resolved merge keys. This schema is
    /// lenient, because a schema error blocks an upgrade: only sizegate checks the syntax of sizes,
    /// durations, booleans and list entries.
    Chart,
}

impl Target {
    /// Builds the schema of a mapping in which undeclared keys must match `others`.
    fn mapping(self, others: Value) -> Value {
        let mut mapping = json!({"type": "object", "additionalProperties": others});
        if self == Self::File {
            mapping["patternProperties"] = json!({"^<<$": {"type": ["object", "array"]}});
        }
        mapping
    }

    /// Builds the schema of the section whose keys start with `prefix`.
    fn section(self, prefix: &str) -> Value {
        let mut section = self.mapping(false.into());
        if prefix.is_empty() {
            section["patternProperties"]["^x-"] =
                json!({"description": "Ignored, so that it can hold YAML anchors."});
        }
        for key in KEYS.iter() {
            let name = key.path.strip_prefix(prefix);
            if let Some(name) = name.filter(|name| !name.contains('.')) {
                section["properties"][name] = self.property(key);
            }
        }
        section
    }

    fn property(self, key: &Key) -> Value {
        let mut schema = match (&key.takes, key.is_list) {
            (AcceptedValue::Section, false) => self.section(&format!("{}.", key.path)),
            (AcceptedValue::Section, true) => {
                json!({"type": "array", "items": self.section(&format!("{}[].", key.path))})
            }
            (AcceptedValue::Options, _) => self.mapping(json!({"type": SCALAR})),
            (AcceptedValue::SectionOr(_), _) => {
                json!({"anyOf": [self.section(&format!("{}.", key.path)), self.boolean()]})
            }
            (AcceptedValue::Text(allowed), false) => self.scalar(key, allowed),
            // A list may also be written as one comma-separated value.
            (AcceptedValue::Text(allowed), true) => {
                let entry = match self {
                    Self::File => self.scalar(key, allowed),
                    Self::Chart => json!({"type": SCALAR}),
                };
                json!({"type": ["array", "string", "number", "boolean"], "items": entry})
            }
        };
        schema["description"] = match &key.takes {
            AcceptedValue::Text(allowed) => {
                format!("{} Values: {allowed}.", key.description).into()
            }
            _ => key.description.clone().into(),
        };
        if let Some(default) = &key.default {
            schema["default"] = default.clone();
        }
        schema
    }

    /// Builds the schema of a scalar. `allowed` is the text that describes the values that the key
    /// accepts.
    fn scalar(self, key: &Key, allowed: &str) -> Value {
        let mut words = key.keywords();
        let prose: String = allowed.split('`').step_by(2).collect();
        let is_keyword =
            !words.is_empty() && prose.replace(" or ", "").replace(", ", "").is_empty();
        if words == ["true", "false"] {
            self.boolean()
        } else if is_keyword {
            let aliases = ALIASES.iter().filter(|(path, _)| *path == key.path);
            words.extend(aliases.map(|(_, alias)| *alias));
            let padded = json!({"type": "string", "pattern": pattern(&words.join("|"))});
            json!({"anyOf": [{"enum": words}, padded]})
        } else if self == Self::File && allowed.contains("`64KiB`") {
            words.push(SIZE);
            json!({"type": ["string", "number"], "minimum": 0, "pattern": pattern(&words.join("|"))})
        } else if self == Self::File && allowed.contains("`30s`") {
            json!({"type": "string", "pattern": pattern(DURATION)})
        } else {
            json!({"type": SCALAR})
        }
    }

    fn boolean(self) -> Value {
        match self {
            Self::File => json!({"type": ["boolean", "string"], "pattern": pattern(BOOLEAN)}),
            Self::Chart => json!({"type": ["boolean", "string"]}),
        }
    }
}

/// Returns a regular expression that matches `value`, ignoring surrounding whitespace. It also
/// matches any text that contains a `${VARIABLE}`.
fn pattern(value: &str) -> String {
    format!(r"^\s*({value})\s*$|{VARIABLE}")
}

/// Formats a schema as JSON, with each leaf key on a single line.
fn format(value: &Value, indent: &str, is_key_list: bool) -> String {
    let inner = format!("{indent}  ");
    let (brackets, items): (_, Vec<String>) = match value {
        Value::Array(items) => {
            let items = items.iter().map(|item| format(item, &inner, false));
            (['[', ']'], items.collect())
        }
        Value::Object(members) => {
            let members = members.iter().map(|(name, member)| {
                let member = format(member, &inner, name == "properties");
                format!("{}: {member}", json!(name))
            });
            (['{', '}'], members.collect())
        }
        scalar => return scalar.to_string(),
    };
    let [open, close] = brackets;
    if is_key_list || items.iter().any(|item| item.contains('\n')) {
        let items = items.join(&format!(",\n{inner}"));
        format!("{open}\n{inner}{items}\n{indent}{close}")
    } else {
        format!("{open}{}{close}", items.join(", "))
    }
}

fn check(file: &str, schema: &Value) {
    generated::check_file(file, &(format(schema, "", false) + "\n"));
}

/// Builds the schema of a configuration file.
pub fn file_schema() -> Value {
    let mut schema = json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "$comment": "Generated by `make update-reference`.",
        "title": "sizegate configuration",
    });
    for (name, member) in Target::File.section("").as_object().unwrap() {
        schema[name] = member.clone();
    }
    // The file may be empty if flags and the environment provide the settings.
    schema["type"] = json!(["object", "null"]);
    schema
}

/// Builds the chart's schema. Only its `config` property is generated.
pub fn chart_schema() -> Value {
    let mut config = Target::Chart.section("");
    config["description"] = "The content of sizegate's configuration file.".into();
    config["$comment"] = "Generated by `make update-reference`.".into();
    let mut schema: Value = serde_json::from_str(&generated::read(CHART_SCHEMA)).unwrap();
    schema["properties"]["config"] = config;
    schema
}

#[test]
fn the_schema_of_the_configuration_file_is_current() {
    check(FILE_SCHEMA, &file_schema());
}

#[test]
fn the_schema_of_the_helm_chart_is_current() {
    check(CHART_SCHEMA, &chart_schema());
}
