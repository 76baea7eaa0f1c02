//! A rule's `clients` section.

use crate::patterns::NamePattern;

/// The clients that a rule applies to. An empty list matches every client; every other list must
/// contain a match.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Clients {
    /// Patterns for `client.id`.
    pub client_ids: Vec<NamePattern>,
    /// Patterns for the authenticated user name.
    pub principals: Vec<NamePattern>,
    /// Patterns for the reported client library, as `name/version`.
    pub software: Vec<NamePattern>,
}
