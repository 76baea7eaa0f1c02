//! Acknowledged findings, from the file (`ignore`) and from the command line (`--ignore`).

use sizegate_protocol::vocabulary::FindingRule;

use crate::patterns::TopicPattern;

/// An acknowledged finding.
#[derive(Debug, Clone, PartialEq)]
pub struct Ignore {
    /// The kind of finding.
    pub finding: FindingRule,
    /// The topics that the entry covers. `None` covers every finding of this kind.
    pub topic: Option<TopicPattern>,
    /// The reason why the finding is accepted.
    pub reason: String,
}
