//! Resolves the names and patterns that `scan` is given into topics.

use std::collections::BTreeSet;

use sizegate_advice::findings::{InternalTopicOwner, internal_topic_owner};
use sizegate_config::TopicPattern;
use sizegate_proxy::Shared;

use crate::cli::suggest::{first_unmatched, pattern_hint};

/// Returns whether the arguments ask for a survey, because one of them is a glob or a regular
/// expression.
pub(super) fn is_survey(patterns: &[TopicPattern]) -> bool {
    !patterns.iter().all(TopicPattern::is_exact)
}

/// Returns the topics to scan. A pattern skips the topics that Kafka or sizegate writes itself.
pub(super) async fn topics(
    patterns: &[TopicPattern],
    shared: &Shared,
) -> Result<Vec<String>, String> {
    let named = patterns
        .iter()
        .filter(|it| it.is_exact())
        .map(TopicPattern::text);
    if !is_survey(patterns) {
        return Ok(named.collect());
    }
    let listed = shared.cluster.list_topics().await;
    let mut listed = listed.map_err(|error| format!("the topics could not be listed: {error}"))?;
    let policy = shared.policy.load();
    listed.retain(|topic| !is_kafkas(topic) && !policy.is_own_topic(topic));
    let wide = Vec::from_iter(patterns.iter().filter(|it| !it.is_exact()).cloned());
    if let Some(pattern) = first_unmatched(&wide, &listed) {
        return Err(format!(
            "no topic matches `{}`.{} A pattern skips side topics, fallback topics, Kafka's own, and those \
             without the Describe permission",
            pattern.text(),
            pattern_hint(pattern)
        ));
    }
    let matchers = Vec::from_iter(wide.iter().map(TopicPattern::compile));
    listed.retain(|topic| matchers.iter().any(|matcher| matcher.matches(topic)));
    let all = BTreeSet::from_iter(listed.iter().map(ToString::to_string).chain(named));
    Ok(Vec::from_iter(all))
}

/// Returns Kafka's own topics. They are not scanned, but a rule for a pattern must not limit them
/// either.
pub(super) fn kafkas_own(shared: &Shared) -> Vec<String> {
    let names = shared
        .cluster
        .topics()
        .into_iter()
        .map(|topic| topic.name.to_string());
    names.filter(|name| is_kafkas(name)).collect()
}

fn is_kafkas(topic: &str) -> bool {
    internal_topic_owner(topic, false) == Some(InternalTopicOwner::Kafka)
}
