//! Finds the hidden topics that would hold tickets, which the commands that compare retention
//! cannot check.

use std::collections::BTreeSet;
use std::time::Duration;

use sizegate_advice::findings::Comparison;
use sizegate_advice::findings::claims::holders;
use sizegate_policy::facts::UnreadFact;

use crate::cli::hidden;

/// A hidden topic that holds tickets if it exists.
pub(super) struct HiddenHolder {
    pub unread: UnreadFact,
    /// Whether the configuration has its name. A derived name, such as a fallback topic's, may
    /// never have been in use.
    pub is_named: bool,
}

/// Selects the holders among the `hidden` topics.
pub(super) fn among(
    hidden: &[String],
    comparison: &Comparison<'_>,
) -> Result<Vec<HiddenHolder>, String> {
    let facts = hidden::assume_present(comparison.facts, hidden);
    let assumed = Comparison::new(comparison.config, &facts)?;
    let held = holders(&assumed, Duration::ZERO);
    let held = BTreeSet::from_iter(held.iter().map(|holder| &*holder.holder));
    let named = hidden::named_in(comparison.config);
    let topics = hidden.iter().filter(|topic| held.contains(topic.as_str()));
    Ok(Vec::from_iter(topics.map(|topic| HiddenHolder {
        unread: hidden::unread(topic, "DescribeConfigs", comparison.commands()),
        is_named: named.contains(topic),
    })))
}
