//! Classifies object store failures by their consequence.

/// What follows from a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Class {
    /// Try again: the store is slow, busy, or was not reached.
    Transient,
    /// There is no such object.
    Missing,
    /// There is one, and it is not what the ticket says.
    Corrupt,
    /// Nothing will change until somebody changes the store, its rights or our configuration.
    Config,
}

impl Class {
    /// All of them.
    pub const ALL: &'static [Self] = &[Self::Transient, Self::Missing, Self::Corrupt, Self::Config];

    /// The metric label and log field.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Transient => "transient",
            Self::Missing => "missing",
            Self::Corrupt => "corrupt",
            Self::Config => "config",
        }
    }
}
