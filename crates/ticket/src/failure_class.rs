//! Classifies object store failures by their consequence.

/// The class of an object store failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum FailureClass {
    /// The store is slow, busy or unreachable. A retry may succeed.
    Transient,
    /// The object does not exist.
    Missing,
    /// The object does not match its ticket.
    Corrupt,
    /// The failure persists until the store, its permissions or sizegate's configuration is changed.
    Config,
}

impl FailureClass {
    /// Returns the name used in metric labels and log fields.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Transient => "transient",
            Self::Missing => "missing",
            Self::Corrupt => "corrupt",
            Self::Config => "config",
        }
    }
}
