//! One config with the values that it overrides.
//!
//! Invariant: a setting has at least one synonym, and the first one is in force.

use serde::ser::SerializeStruct;
use serde::{Serialize, Serializer};
use sizegate_protocol::vocabulary::labelled;

labelled! {
    /// The source of a config value (`DescribeConfigsResponse.ConfigSource`).
    SettingSource {
        /// The topic's own override.
        Topic = "topic",
        /// One broker's dynamic config.
        Node = "node",
        /// The dynamic default of all brokers.
        Cluster = "cluster",
        /// `server.properties`.
        Static = "static",
        /// Kafka's built-in default.
        Default = "default",
        /// A value that is inherited from a source that the broker does not name.
        Broker = "broker",
    }
}

impl SettingSource {
    /// Returns a human-readable description.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Topic => "topic override",
            Self::Node => "one broker's dynamic config",
            Self::Cluster => "dynamic default of all brokers",
            Self::Static => "server.properties",
            Self::Default => "Kafka's default",
            Self::Broker => "inherited from the broker",
        }
    }

    /// Converts the protocol's source id.
    pub const fn from_protocol(source: i8) -> Self {
        match source {
            1 => Self::Topic,
            2 => Self::Node,
            3 => Self::Cluster,
            4 => Self::Static,
            5 => Self::Default,
            _ => Self::Broker,
        }
    }
}

/// A config value and its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
pub struct Synonym<T> {
    /// The value.
    pub value: T,
    /// The source of the value.
    pub source: SettingSource,
}

/// A config with all of its values in order of precedence. The first is in force.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Setting<T> {
    first: Synonym<T>,
    rest: Box<[Synonym<T>]>,
}

impl<T: Copy> Setting<T> {
    /// Creates a setting from its synonyms. Returns `None` if there are none.
    pub fn new(synonyms: impl IntoIterator<Item = Synonym<T>>) -> Option<Self> {
        let mut synonyms = synonyms.into_iter();
        let first = synonyms.next()?;
        Some(Self {
            first,
            rest: synonyms.collect(),
        })
    }

    /// Creates a setting with a single value.
    pub fn of(value: T, source: SettingSource) -> Self {
        Self {
            first: Synonym { value, source },
            rest: Box::default(),
        }
    }

    /// Returns the value in force.
    pub const fn value(&self) -> T {
        self.first.value
    }

    /// Returns the source of the value in force.
    pub const fn source(&self) -> SettingSource {
        self.first.source
    }

    /// Returns the value in force with its source.
    pub const fn in_force(&self) -> Synonym<T> {
        self.first
    }

    /// Returns all synonyms, starting with the one in force.
    pub fn synonyms(&self) -> impl Iterator<Item = &Synonym<T>> {
        std::iter::once(&self.first).chain(&self.rest)
    }

    /// Returns whether the topic overrides the value that it would inherit.
    pub fn is_override(&self) -> bool {
        self.first.source == SettingSource::Topic
    }

    /// Returns the value that would apply without the topic's override, if known.
    pub fn inherited(&self) -> Option<&Synonym<T>> {
        self.synonyms()
            .find(|synonym| synonym.source != SettingSource::Topic)
    }

    pub(super) fn without_override(&self) -> Option<Self> {
        Self::new(
            self.synonyms()
                .copied()
                .filter(|it| it.source != SettingSource::Topic),
        )
    }
}

impl<T: Copy + Serialize> Serialize for Setting<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_struct("Setting", 3)?;
        object.serialize_field("value", &self.value())?;
        object.serialize_field("source", &self.source())?;
        let chain: Vec<&Synonym<T>> = self.synonyms().collect();
        object.serialize_field("chain", &chain)?;
        object.end()
    }
}
