//! Reads the merged layers into `raw`: a serde data format in which a mistake does not end the reading: it is noted
//! with its key and place, and reading goes on with the next key.
//!
//! Invariant: whoever gets an error from here finds its text in the report already.

use std::borrow::Cow;
use std::cell::RefCell;
use std::fmt;

use ::config::{Value, ValueKind};
use serde::de::{DeserializeSeed, Deserializer, Expected, MapAccess, SeqAccess, Visitor};

use crate::interpolate::{interpolate, interpolate_secret};
use crate::layers::Env;
use crate::mistakes::{Report, below, nearest, shown, unknown};
use crate::raw;
use crate::redact::{is_secret_key, may_be_part_of_secret, without_credentials};
use crate::scalars::split_list;

/// What reading needs beside the values.
pub(crate) struct ReadContext<'a> {
    pub(crate) env: &'a Env,
    pub(crate) report: RefCell<Report>,
    /// Every key there is, dotted: for keys written in the wrong section.
    pub(crate) known: Vec<String>,
}

/// A value at a dotted path.
pub(crate) struct ValueAt<'a> {
    pub(crate) value: Cow<'a, Value>,
    pub(crate) path: String,
    /// The text this is a piece of, where a list was written as one text: `${VAR}` is replaced in it already.
    pub(crate) piece_of: Option<&'a str>,
    pub(crate) reading: &'a ReadContext<'a>,
}

/// A mistake already in the report; or, from a visitor, the text of one that will be.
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
    fn note(&self, text: impl Into<String>) -> Reported {
        let text = text.into();
        let place = self.value.origin().unwrap_or_default();
        let mut report = self.reading.report.borrow_mut();
        let place = if place.is_empty() {
            report.place_of(&self.path)
        } else {
            place.to_owned()
        };
        report.note_at(place, &self.path, text.clone());
        Reported(text)
    }

    /// Notes that the value is of another kind than the key takes.
    fn wrong_kind(&self, expected: &dyn Expected) -> Reported {
        // People take this section for a switch.
        let hint = match self.path.as_str() {
            "cluster.tls" => {
                "; for TLS with the system's CAs write `tls: {}`, for plaintext leave the key out"
            }
            _ => "",
        };
        match &self.value.kind {
            ValueKind::Nil => self.note(format!(
                "is empty: write {expected}, or remove the key{hint}"
            )),
            ValueKind::Table(_) => self.note(format!("is a section, not {expected}")),
            ValueKind::Array(_) => self.note(format!("is a list, not {expected}")),
            // The value itself is not shown: it may be a secret in the wrong place.
            _ => self.note(format!("is a single value, not {expected}{hint}")),
        }
    }

    /// One piece of text, `${VAR}` replaced where a file wrote it.
    fn text(&self, expected: &dyn Expected) -> Result<String, Reported> {
        let ValueKind::String(raw) = &self.value.kind else {
            return Err(self.wrong_kind(expected));
        };
        let in_file = self.value.origin().is_some_and(|place| place.contains(':'));
        if !in_file || self.piece_of.is_some() {
            return Ok(raw.clone());
        }
        let replaced = if is_secret_key(&self.path) {
            interpolate_secret(raw, self.reading.env)
        } else {
            interpolate(raw, self.reading.env)
        };
        replaced.map_err(|text| self.note(text))
    }

    /// Notes an unknown key of this section without naming it, if it may be a piece of a secret.
    fn hides_key(&self, key: &str, value: &Value) -> bool {
        if !may_be_part_of_secret(key, !matches!(value.kind, ValueKind::Nil)) {
            return false;
        }
        self.reading.report.borrow_mut().note_at(
            value.origin().unwrap_or_default(),
            &self.path,
            "has a key that is unknown or has no value; it is not shown because it may be part of a secret. Put a space \
             after each colon, and quote values that contain commas",
        );
        true
    }

    /// As written, never what `${VAR}` stood for.
    fn shown(&self) -> String {
        match (&self.value.kind, self.piece_of) {
            (_, Some(whole)) if whole.contains("${") => format!("an entry of {}", shown(whole)),
            (ValueKind::String(raw), _) => shown(&without_credentials(raw)),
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
            .map_err(|Reported(text)| self.note(format!("{} {text}", self.shown())))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Reported> {
        let list = match &self.value.kind {
            ValueKind::Array(list) => list.iter().map(Cow::Borrowed).collect(),
            ValueKind::String(_) => self.split(&visitor)?,
            _ => return Err(self.wrong_kind(&"a list")),
        };
        let piece_of = match &self.value.kind {
            ValueKind::String(whole) => Some(whole.as_str()),
            _ => None,
        };
        let (path, reading) = (&self.path, self.reading);
        visitor.visit_seq(List {
            list: list.into_iter().enumerate(),
            path,
            piece_of,
            reading,
        })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Reported> {
        let section = match &self.value.kind {
            ValueKind::Table(section) => section,
            _ => {
                let keys = fields.join(", ");
                return Err(
                    self.wrong_kind(&format!("a section with keys of its own ({keys})").as_str())
                );
            }
        };
        let mut keys: Vec<(&String, &Value)> = section.iter().collect();
        keys.sort_by_key(|(key, _)| *key);
        // People also write the secret itself where only its file is accepted, as in `token` for `token_file`.
        let has_secret = fields
            .iter()
            .any(|field| is_secret_key(field.trim_end_matches("_file")));
        let mut entries = Vec::new();
        for (key, value) in keys {
            let path = below(&self.path, key);
            match fields.iter().find(|field| *field == key) {
                Some(field) => {
                    let value = Cow::Borrowed(value);
                    entries.push((
                        Cow::Borrowed(*field),
                        ValueAt {
                            value,
                            path,
                            piece_of: None,
                            reading: self.reading,
                        },
                    ));
                }
                None if has_secret && self.hides_key(key, value) => {}
                None => {
                    let text = unknown(key, &self.path, fields, &self.reading.known);
                    if let Some(near) = nearest(key, fields.iter().copied()) {
                        self.reading
                            .report
                            .borrow_mut()
                            .misspelt(below(&self.path, near));
                    }
                    ValueAt {
                        value: Cow::Borrowed(value),
                        path,
                        piece_of: None,
                        reading: self.reading,
                    }
                    .note(text);
                }
            }
        }
        visitor.visit_map(Section {
            entries: entries.into_iter(),
            value: None,
        })
    }

    /// A section whose keys are not ours to know.
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Reported> {
        let ValueKind::Table(section) = &self.value.kind else {
            return Err(self.wrong_kind(&visitor));
        };
        let mut keys: Vec<(&String, &Value)> = section.iter().collect();
        keys.sort_by_key(|(key, _)| *key);
        let mut entries = Vec::new();
        for (key, value) in keys {
            if self.hides_key(key, value) {
                continue;
            }
            let at = ValueAt {
                value: Cow::Borrowed(value),
                path: below(&self.path, key),
                piece_of: None,
                reading: self.reading,
            };
            entries.push((Cow::Owned(key.clone()), at));
        }
        visitor.visit_map(Section {
            entries: entries.into_iter(),
            value: None,
        })
    }

    /// One piece of text, or a section with keys of its own: whichever is there.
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
    /// A list written as one text: comma-separated.
    fn split(&self, expected: &dyn Expected) -> Result<Vec<Cow<'static, Value>>, Reported> {
        let origin = self.value.origin().map(str::to_owned);
        let text = self.text(expected)?;
        Ok(split_list(&text)
            .map(|part| Cow::Owned(Value::new(origin.as_ref(), part)))
            .collect())
    }
}

struct List<'a> {
    list: std::iter::Enumerate<std::vec::IntoIter<Cow<'a, Value>>>,
    path: &'a str,
    piece_of: Option<&'a str>,
    reading: &'a ReadContext<'a>,
}

impl<'de> SeqAccess<'de> for List<'_> {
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
            piece_of: self.piece_of,
            reading: self.reading,
        })
        .map(Some)
    }
}

struct Section<'a> {
    entries: std::vec::IntoIter<(Cow<'static, str>, ValueAt<'a>)>,
    value: Option<ValueAt<'a>>,
}

impl<'de> MapAccess<'de> for Section<'_> {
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

/// Reads the merged layers; every mistake in them is in the report afterwards.
pub(crate) fn read(merged: &Value, env: &Env, report: Report) -> (raw::RawConfig, Report) {
    let reading = ReadContext {
        env,
        report: RefCell::new(report),
        known: raw::known_keys(),
    };
    let root = ValueAt {
        value: Cow::Borrowed(merged),
        path: String::new(),
        piece_of: None,
        reading: &reading,
    };
    let config: raw::Field<raw::RawConfig> =
        serde::Deserialize::deserialize(root).unwrap_or_default();
    (
        config.given().unwrap_or_default(),
        reading.report.into_inner(),
    )
}
