//! [`Generation`], which tells the connections and records of one cluster from those of the next.

/// The number of moves before a connection was opened or a record was accepted. A later move makes
/// it obsolete.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Generation(pub(crate) u64);

impl Generation {
    pub(crate) const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}
