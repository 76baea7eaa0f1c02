//! Names a topic's fallback or side topic, and recognises such topics.

/// A topic name in which `{topic}` stands for another topic.
#[derive(Debug, Clone)]
pub(super) struct TopicTemplate(String);

impl TopicTemplate {
    pub(super) fn new(template: &str) -> Self {
        Self(template.to_owned())
    }

    /// Returns the name for `topic`.
    pub(super) fn of(&self, topic: &str) -> String {
        self.0.replace("{topic}", topic)
    }

    /// Returns whether the template can produce the name `topic`.
    pub(super) fn matches(&self, topic: &str) -> bool {
        match self.0.split_once("{topic}") {
            Some((before, after)) => topic.starts_with(before) && topic.ends_with(after),
            None => topic == self.0,
        }
    }

    /// Returns the topic for which the template produces `name`, if the template names one.
    pub(super) fn origin_of<'a>(&self, name: &'a str) -> Option<&'a str> {
        let (before, after) = self.0.split_once("{topic}")?;
        name.strip_prefix(before)?.strip_suffix(after)
    }

    /// Returns whether a topic's records must stay unchanged, because it is internal to Kafka or
    /// the template names it.
    pub(super) fn is_exempt(&self, topic: &str) -> bool {
        topic.starts_with("__") || self.matches(topic)
    }
}
