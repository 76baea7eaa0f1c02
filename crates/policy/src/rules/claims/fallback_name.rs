//! Names the fallback topics, and recognises them.

/// The template of `claim_check.fallback.topic`.
#[derive(Debug, Clone)]
pub(super) struct FallbackName(String);

impl FallbackName {
    pub(super) fn new(template: &str) -> Self {
        Self(template.to_owned())
    }

    /// Returns the name of the fallback topic of `topic`.
    pub(super) fn of(&self, topic: &str) -> String {
        self.0.replace("{topic}", topic)
    }

    /// Returns whether `topic` is a fallback topic.
    pub(super) fn matches(&self, topic: &str) -> bool {
        match self.0.split_once("{topic}") {
            Some((before, after)) => topic.starts_with(before) && topic.ends_with(after),
            None => topic == self.0,
        }
    }

    /// Returns whether a topic is exempt from offloading and redeeming. The readers of Kafka's internal topics cannot
    /// handle tickets, and those of fallback topics expect them.
    pub(super) fn is_exempt(&self, topic: &str) -> bool {
        topic.starts_with("__") || self.matches(topic)
    }
}
