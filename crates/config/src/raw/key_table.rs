//! Lists every configuration key by walking the serde types in [`super`], so that the list cannot
//! get out of date.

use std::cell::RefCell;
use std::fmt;

use serde::de::value::{Error as WalkError, StrDeserializer};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, forward_to_deserialize_any};

use super::RawConfig;
use crate::mistakes::child_path;

/// Returns the dotted path of every key and section, in declaration order. List entries are written
/// `[]`, as in `rules[].name`.
pub fn known_keys() -> Vec<String> {
    key_table().into_iter().map(|key| key.path).collect()
}

/// A configuration key and the values that it accepts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownKey {
    /// The dotted path, as in [`known_keys`].
    pub path: String,
    /// The kind of value.
    pub takes: AcceptedValue,
    /// Whether the key takes a list of such values rather than one.
    pub is_list: bool,
}

/// The kind of value that a key accepts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AcceptedValue {
    /// A section of sizegate's own keys.
    Section,
    /// A section of string values whose keys the object store or the broker defines.
    Options,
    /// A scalar, with a description of the allowed values.
    Text(String),
    /// A section or a scalar, with a description of the allowed values.
    SectionOr(String),
}

/// Returns every key with the values that it accepts, in the order of [`known_keys`].
pub fn key_table() -> Vec<KnownKey> {
    let keys = RefCell::new(Vec::new());
    // This cannot fail, because `Field` absorbs every error.
    let _: Result<RawConfig, WalkError> = RawConfig::deserialize(KeyWalker {
        path: String::new(),
        keys: &keys,
        at: None,
    });
    keys.into_inner()
}

/// A deserializer for an imaginary document in which every key is set and every list has one entry.
/// It records each key that serde asks for.
struct KeyWalker<'a> {
    path: String,
    keys: &'a RefCell<Vec<KnownKey>>,
    /// The position of the current key in `keys`; `None` at the root.
    at: Option<usize>,
}

impl KeyWalker<'_> {
    fn takes(&self, takes: AcceptedValue) {
        self.key(|key| key.takes = takes);
    }

    fn key(&self, update: impl FnOnce(&mut KnownKey)) {
        let mut keys = self.keys.borrow_mut();
        if let Some(key) = self.at.and_then(|at| keys.get_mut(at)) {
            update(key);
        }
    }
}

/// Displays a visitor's `expecting` text.
struct Expected<V>(V);

impl<'de, V: Visitor<'de>> fmt::Display for Expected<&V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }
}

impl<'de> Deserializer<'de> for KeyWalker<'_> {
    type Error = WalkError;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, WalkError> {
        Err(WalkError::custom("a key without nested keys"))
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, WalkError> {
        self.takes(AcceptedValue::Text(Expected(&visitor).to_string()));
        self.deserialize_any(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, WalkError> {
        self.takes(AcceptedValue::Options);
        self.deserialize_any(visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, WalkError> {
        self.key(|key| key.is_list = true);
        visitor.visit_seq(ListWalker {
            entry: Some(KeyWalker {
                path: self.path + "[]",
                keys: self.keys,
                at: self.at,
            }),
        })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, WalkError> {
        visitor.visit_map(SectionWalker {
            fields: fields.iter(),
            field: "",
            walk: self,
        })
    }

    /// Treats the value as a section, so that its keys are listed.
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, WalkError> {
        self.takes(AcceptedValue::SectionOr(Expected(&visitor).to_string()));
        visitor.visit_newtype_struct(self)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char string bytes byte_buf
        option unit unit_struct tuple tuple_struct enum identifier ignored_any
    }
}

struct ListWalker<'a> {
    entry: Option<KeyWalker<'a>>,
}

impl<'de> SeqAccess<'de> for ListWalker<'_> {
    type Error = WalkError;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, WalkError> {
        self.entry
            .take()
            .map(|entry| seed.deserialize(entry))
            .transpose()
    }
}

struct SectionWalker<'a> {
    fields: std::slice::Iter<'static, &'static str>,
    field: &'static str,
    walk: KeyWalker<'a>,
}

impl<'de> MapAccess<'de> for SectionWalker<'_> {
    type Error = WalkError;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, WalkError> {
        let Some(field) = self.fields.next() else {
            return Ok(None);
        };
        self.field = field;
        seed.deserialize(StrDeserializer::new(field)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, WalkError> {
        let path = child_path(&self.walk.path, self.field);
        let at = {
            let mut keys = self.walk.keys.borrow_mut();
            keys.push(KnownKey {
                path: path.clone(),
                takes: AcceptedValue::Section,
                is_list: false,
            });
            keys.len().checked_sub(1)
        };
        seed.deserialize(KeyWalker {
            path,
            keys: self.walk.keys,
            at,
        })
    }
}
