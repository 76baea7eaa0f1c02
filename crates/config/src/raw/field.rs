//! Wrappers that let deserialisation continue past an invalid value.

use std::fmt;
use std::marker::PhantomData;

use serde::Deserialize;
use serde::de::{Deserializer, Error, Visitor};

use crate::raw::scalars::{CommaList, Scalar};

/// The state of a key after parsing.
#[derive(Default)]
pub(crate) enum Field<T> {
    /// The key is not set.
    #[default]
    Absent,
    /// The value is invalid, and the mistake has been reported.
    Invalid,
    /// The value is valid.
    Valid(T),
}

/// A key with a scalar value.
pub(crate) type Key<T> = Field<Text<T>>;
/// A key with a list. An invalid entry does not invalidate the others.
pub(crate) type List<T> = Field<Vec<Field<T>>>;

impl<T> Field<T> {
    /// Returns the value if it is present and valid.
    pub(crate) fn valid(self) -> Option<T> {
        match self {
            Self::Valid(value) => Some(value),
            Self::Absent | Self::Invalid => None,
        }
    }

    pub(crate) fn is_absent(&self) -> bool {
        matches!(self, Self::Absent)
    }
}

impl<T: Default> Field<T> {
    /// Returns the section, or an empty one if it is absent or invalid.
    pub(crate) fn section(self) -> T {
        self.valid().unwrap_or_default()
    }
}

impl<T> Field<Text<T>> {
    /// Returns the value, or `default` if it is absent or invalid. An invalid value fails the load
    /// anyway.
    pub(crate) fn or(self, default: T) -> T {
        self.value().unwrap_or(default)
    }

    /// Returns the value if it is present and valid.
    pub(crate) fn value(self) -> Option<T> {
        self.valid().map(|text| text.0)
    }
}

impl<T> Field<Vec<Field<T>>> {
    /// Returns the valid entries.
    pub(crate) fn entries(self) -> Vec<T> {
        self.valid()
            .into_iter()
            .flatten()
            .filter_map(Field::valid)
            .collect()
    }
}

impl<T> Field<Vec<Field<Text<T>>>> {
    /// Returns the valid entries of a list of scalars.
    pub(crate) fn texts(self) -> Vec<T> {
        self.entries().into_iter().map(|text| text.0).collect()
    }
}

impl<T> Field<Vec<Field<Text<CommaList<T>>>>> {
    /// Returns the values of all valid entries, where each entry may hold several.
    pub(crate) fn flattened(self) -> Vec<T> {
        self.texts()
            .into_iter()
            .flat_map(|several| several.0)
            .collect()
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Field<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(T::deserialize(deserializer).map_or(Self::Invalid, Self::Valid))
    }
}

/// A wrapper that deserialises a [`Scalar`].
pub(crate) struct Text<T>(pub(crate) T);

impl<'de, T: Scalar> Deserialize<'de> for Text<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct TextVisitor<T>(PhantomData<T>);

        impl<T: Scalar> Visitor<'_> for TextVisitor<T> {
            type Value = Text<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&T::allowed())
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Text<T>, E> {
                // YAML's `>` and `|`, and variables from Kubernetes Secrets, end in a line break.
                let read = T::read(text).or_else(|reason| match text.trim() {
                    trimmed if trimmed == text => Err(reason),
                    trimmed => T::read(trimmed),
                });
                read.map(Text).map_err(|reason| {
                    let allowed = T::allowed();
                    if reason.is_empty() {
                        E::custom(format_args!("is not {allowed}"))
                    } else {
                        E::custom(format_args!("is not {allowed}: {reason}"))
                    }
                })
            }
        }

        deserializer.deserialize_str(TextVisitor(PhantomData))
    }
}
