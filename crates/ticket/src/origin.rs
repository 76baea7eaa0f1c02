//! Identifies where a ticket was issued.

use std::fmt;

/// The cluster and topic for which a ticket was issued.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Origin {
    /// The cluster id.
    pub cluster: String,
    /// The topic's name.
    pub topic: String,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "topic {} of cluster {}", self.topic, self.cluster)
    }
}
