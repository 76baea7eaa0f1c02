//! Parses an acknowledged finding from the command line.

use sizegate_protocol::vocabulary::FindingRule;

use super::Scalar;
use crate::patterns::TopicPattern;
use crate::types::ignore::Ignore;

/// Parses the argument of `check --ignore`: `FINDING` or `FINDING:TOPIC`.
///
/// # Errors
/// The finding or the topic pattern is invalid. The message lists the allowed values.
pub fn parse_ignore(text: &str) -> Result<Ignore, String> {
    let (finding, topic) = match text.split_once(':') {
        Some((finding, topic)) => (finding, Some(topic)),
        None => (text, None),
    };
    let known = FindingRule::from_label(finding);
    Ok(Ignore {
        finding: known.ok_or_else(|| format!("it is not {}", FindingRule::allowed()))?,
        topic: topic
            .map(|topic| {
                let reason = |_| format!("`{topic}` is not {}", TopicPattern::allowed());
                TopicPattern::read(topic).map_err(reason)
            })
            .transpose()?,
        reason: "--ignore".to_owned(),
    })
}
