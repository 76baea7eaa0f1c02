//! Deserialises the merged layers into the `raw` types. A mistake does not stop this serde format:
//! it is reported with its key and location, and parsing continues with the next key.
//!
//! Invariant: every error that this deserializer returns is already in the report.

use std::borrow::Cow;
use std::cell::RefCell;
use std::fmt;

use ::config::{Value, ValueKind};
use serde::de::{DeserializeSeed, Deserializer, Expected, MapAccess, SeqAccess, Visitor};

use crate::files::redact::{is_secret_key, may_be_part_of_secret, quoted, without_credentials};
use crate::mistakes::suggestions::{nearest, unknown_key_message};
use crate::mistakes::{Report, child_path};
use crate::raw;
use crate::raw::scalars::split_list;
use crate::sources::interpolate::{interpolate, interpolate_secret};
use crate::sources::layers::Env;

/// The state that is shared while deserialising.
pub(crate) struct ReadContext<'a> {
    pub(crate) env: &'a Env,
    pub(crate) report: RefCell<Report>,
    /// The dotted paths of all keys, to make suggestions for keys in the wrong section.
    pub(crate) known: Vec<String>,
}

/// A value at a dotted path.
pub(crate) struct ValueAt<'a> {
    pub(crate) value: Cow<'a, Value>,
    pub(crate) path: String,
    /// The comma-separated string that this list entry was split from. Its `${VAR}` references are
    /// already replaced.
    pub(crate) split_from: Option<&'a str>,
    pub(crate) context: &'a ReadContext<'a>,
}

/// A mistake that is already in the report or, if a visitor returns it, is about to be added.
#[derive(Debug)]
pub(crate) struct Reported(String);

impl fmt::Display for Reported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Reported {}

impl serde::de::Error for Reported {
    fn custom<T: fmt::Display>(text: T) -> Self {
        Self(text.to_string())
    }
}

impl ValueAt<'_> {
    fn report_error(&self, text: impl Into<String>) -> Reported {
        let text = text.into();
        let location = self.value.origin().unwrap_or_default();
        let mut report = self.context.report.borrow_mut();
        let location = if location.is_empty() {
            report.location_of(&self.path)
        } else {
            location.to_owned()
        };
        report.add_at(location, &self.path, text.clone());
        Reported(text)
    }

    /// Reports that the value has the wrong type for its key.
    fn wrong_type(&self, expected: &dyn Expected) -> Reported {
        // Users often mistake this section for a boolean.
        let hint = match self.path.as_str() {
            "cluster.tls" => {
                "; for TLS with the system's CAs set it to `{}`, for plaintext leave the key out"
            }
            _ => "",
        };
        match &self.value.kind {
            ValueKind::Nil => self.report_error(format!(
                "is empty: write {expected}, or remove the key{hint}"
            )),
            ValueKind::Table(_) => self.report_error(format!("is a section, not {expected}")),
            ValueKind::Array(_) => self.report_error(format!("is a list, not {expected}")),
            // The value itself is not shown: it may be a secret in the wrong place.
            _ => self.report_error(format!("is a single value, not {expected}{hint}")),
        }
    }

    /// Returns the value as a string, with `${VAR}` replaced if it comes from the file.
    fn text(&self, expected: &dyn Expected) -> Result<String, Reported> {
        let ValueKind::String(raw) = &self.value.kind else {
            return Err(self.wrong_type(expected));
        };
        let in_file = self
            .value
            .origin()
            .is_some_and(|location| location.contains(':'));
        if !in_file || self.split_from.is_some() {
            return Ok(raw.clone());
        }
        let replaced = if is_secret_key(&self.path) {
            let may_be_unset = self.context.report.borrow().skips_secrets;
            interpolate_secret(raw, self.context.env, may_be_unset)
        } else {
            interpolate(raw, self.context.env)
        };
        replaced.map_err(|text| self.report_error(text))
    }

    /// If an unknown key may be part of a secret, reports it without its name and returns true.
    fn report_if_secret(&self, key: &str, value: &Value) -> bool {
        if !may_be_part_of_secret(key, !matches!(value.kind, ValueKind::Nil)) {
            return false;
        }
        self.context.report.borrow_mut().add_at(
            value.origin().unwrap_or_default(),
            &self.path,
            "has a key that is unknown or has no value; it is not shown because it may be part of a secret. Put a space \
             after each colon, and quote values that contain commas",
        );
        true
    }

    /// Formats the value for a message as it was written, before `${VAR}` is replaced.
    fn quoted(&self) -> String {
        match (&self.value.kind, self.split_from) {
            (_, Some(whole)) if whole.contains("${") => format!("an entry of {}", quoted(whole)),
            (ValueKind::String(raw), _) => quoted(&without_credentials(raw)),
            _ => String::new(),
        }
    }
}

impl<'a, 'de> Deserializer<'de> for ValueAt<'a> {
    type Error = Reported;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Reported> {
        let text = self.text(&visitor)?;
        visitor
            .visit_string(text)
            .map_err(|Reported(text)| self.report_error(format!("{} {text}", self.quoted())))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Reported> {
        let list = match &self.value.kind {
            ValueKind::Array(list) => list.iter().map(Cow::Borrowed).collect(),
            ValueKind::String(_) => self.split(&visitor)?,
            // Every entry is commented out. Other lists must not be empty, or mean something else
            // if they are.
            ValueKind::Nil if matches!(&*self.path, "rules" | "ignore" | "families.members") => {
                Vec::new()
            }
            _ => return Err(self.wrong_type(&"a list")),
        };
        let split_from = match &self.value.kind {
            ValueKind::String(whole) => Some(whole.as_str()),
            _ => None,
        };
        let path = &self.path;
        let context = self.context;
        visitor.visit_seq(ListAccess {
            list: list.into_iter().enumerate(),
            path,
            split_from,
            context,
        })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Reported> {
        visitor.visit_map(self.section(fields)?)
    }

    /// Reads a section with arbitrary keys.
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Reported> {
        let ValueKind::Table(section) = &self.value.kind else {
            return Err(self.wrong_type(&visitor));
        };
        let mut keys: Vec<(&String, &Value)> = section.iter().collect();
        keys.sort_by_key(|(key, _)| *key);
        let mut entries = Vec::new();
        for (key, value) in keys {
            if self.report_if_secret(key, value) {
                continue;
            }
            let at = ValueAt {
                value: Cow::Borrowed(value),
                path: child_path(&self.path, key),
                split_from: None,
                context: self.context,
            };
            entries.push((Cow::Owned(key.clone()), at));
        }
        visitor.visit_map(SectionAccess {
            entries: entries.into_iter(),
            value: None,
        })
    }

    /// Reads either a scalar or a section, whichever is present.
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Reported> {
        match self.value.kind {
            ValueKind::Table(_) => visitor.visit_newtype_struct(self),
            _ => self.deserialize_any(visitor),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf
        option unit unit_struct tuple tuple_struct enum identifier ignored_any
    }
}

impl ValueAt<'_> {
    /// Returns the entries of a section with these keys, and reports any others. It is not generic,
    /// so it is compiled only once.
    fn section(&self, fields: &'static [&'static str]) -> Result<SectionAccess<'_>, Reported> {
        let mut keys: Vec<(&String, &Value)> = match &self.value.kind {
            ValueKind::Table(section) => section.iter().collect(),
            // A variable's value is always a string.
            ValueKind::String(text) if text == "{}" => Vec::new(),
            _ => {
                let keys = fields.join(", ");
                return Err(
                    self.wrong_type(&format!("a section with nested keys ({keys})").as_str())
                );
            }
        };
        keys.sort_by_key(|(key, _)| *key);
        // Users also write the secret itself where only its file is accepted, as in `token` for
        // `token_file`.
        let has_secret = fields
            .iter()
            .any(|field| is_secret_key(field.trim_end_matches("_file")));
        let mut entries = Vec::new();
        for (key, value) in keys {
            let path = child_path(&self.path, key);
            match fields.iter().find(|field| *field == key) {
                Some(field) => {
                    let value = Cow::Borrowed(value);
                    entries.push((
                        Cow::Borrowed(*field),
                        ValueAt {
                            value,
                            path,
                            split_from: None,
                            context: self.context,
                        },
                    ));
                }
                None if has_secret && self.report_if_secret(key, value) => {}
                None => {
                    let text = unknown_key_message(key, &self.path, fields, &self.context.known);
                    if let Some(near) = nearest(key, fields.iter().copied()) {
                        self.context
                            .report
                            .borrow_mut()
                            .mark_misspelt(child_path(&self.path, near));
                    }
                    ValueAt {
                        value: Cow::Borrowed(value),
                        path,
                        split_from: None,
                        context: self.context,
                    }
                    .report_error(text);
                }
            }
        }
        Ok(SectionAccess {
            entries: entries.into_iter(),
            value: None,
        })
    }

    /// Splits a list that is written as one comma-separated string.
    fn split(&self, expected: &dyn Expected) -> Result<Vec<Cow<'static, Value>>, Reported> {
        let origin = self.value.origin().map(str::to_owned);
        let text = self.text(expected)?;
        Ok(split_list(&text)
            .map(|part| Cow::Owned(Value::new(origin.as_ref(), part)))
            .collect())
    }
}

struct ListAccess<'a> {
    list: std::iter::Enumerate<std::vec::IntoIter<Cow<'a, Value>>>,
    path: &'a str,
    split_from: Option<&'a str>,
    context: &'a ReadContext<'a>,
}

impl<'de> SeqAccess<'de> for ListAccess<'_> {
    type Error = Reported;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Reported> {
        let Some((i, value)) = self.list.next() else {
            return Ok(None);
        };
        let path = format!("{}[{i}]", self.path);
        seed.deserialize(ValueAt {
            value,
            path,
            split_from: self.split_from,
            context: self.context,
        })
        .map(Some)
    }
}

struct SectionAccess<'a> {
    entries: std::vec::IntoIter<(Cow<'static, str>, ValueAt<'a>)>,
    value: Option<ValueAt<'a>>,
}

impl<'de> MapAccess<'de> for SectionAccess<'_> {
    type Error = Reported;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Reported> {
        let Some((key, value)) = self.entries.next() else {
            return Ok(None);
        };
        self.value = Some(value);
        seed.deserialize(serde::de::value::StrDeserializer::new(&key))
            .map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Reported> {
        let value = self
            .value
            .take()
            .ok_or_else(|| Reported("a value without its key".to_owned()))?;
        seed.deserialize(value)
    }
}

/// Deserialises the merged layers and adds every mistake in them to the report.
pub(crate) fn raw_config(merged: &Value, env: &Env, report: Report) -> (raw::RawConfig, Report) {
    let context = ReadContext {
        env,
        report: RefCell::new(report),
        known: raw::known_keys(),
    };
    let root = ValueAt {
        value: Cow::Borrowed(merged),
        path: String::new(),
        split_from: None,
        context: &context,
    };
    let config: raw::Field<raw::RawConfig> =
        serde::Deserialize::deserialize(root).unwrap_or_default();
    (
        config.valid().unwrap_or_default(),
        context.report.into_inner(),
    )
}
