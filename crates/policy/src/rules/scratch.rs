//! Names the scratch topics of `sizegate probe`.
//!
//! `probe --like TOPIC` needs the running proxy to treat its scratch topic like `TOPIC`, even where
//! a rule names that topic exactly. The scratch topic therefore carries the other name in its own:
//! `sizegate-probe-1a2b3c4d-like-orders.eu`.

use sizegate_protocol::vocabulary::MAX_TOPIC_NAME_BYTES;

const PREFIX: &str = "sizegate-probe-";
const LIKE: &str = "-like-";
/// The number of hexadecimal digits that make a name unique.
const ID_DIGITS: usize = 8;

/// Returns the name of a scratch topic, or `None` if `model` is too long to be part of a topic
/// name.
pub fn scratch_topic(id: u32, model: Option<&str>) -> Option<String> {
    let like = model.map_or_default(|model| format!("{LIKE}{model}"));
    let name = format!("{PREFIX}{id:0ID_DIGITS$x}{like}");
    (name.len() <= MAX_TOPIC_NAME_BYTES).then_some(name)
}

/// Returns whether a topic is named like a scratch topic.
pub fn is_scratch(topic: &str) -> bool {
    topic.starts_with(PREFIX)
}

/// Returns the name under which the policy knows `topic`: the model of a scratch topic, otherwise
/// its own.
pub(crate) fn policy_name(topic: &str) -> &str {
    let model = || {
        let (id, rest) = topic.strip_prefix(PREFIX)?.split_at_checked(ID_DIGITS)?;
        let is_id = id.bytes().all(|digit| digit.is_ascii_hexdigit());
        rest.strip_prefix(LIKE)
            .filter(|model| is_id && !model.is_empty())
    };
    model().unwrap_or(topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_scratch_topic_with_a_like_suffix_uses_another_topics_policy() {
        let like = scratch_topic(0x1f, Some("orders.eu")).unwrap();
        assert_eq!(like, "sizegate-probe-0000001f-like-orders.eu");
        assert_eq!(policy_name(&like), "orders.eu");
        for own in [
            "orders.eu",
            "sizegate-probe-0000001f",
            "sizegate-probe-0000001f-like-",
            "sizegate-probe-whatever-like-orders",
            "my-sizegate-probe-0000001f-like-orders",
        ] {
            assert_eq!(policy_name(own), own);
        }
    }

    #[test]
    fn a_scratch_name_is_never_longer_than_kafka_allows() {
        let length = |bytes| scratch_topic(0, Some(&"a".repeat(bytes))).map(|name| name.len());
        assert_eq!([219, 220, 221].map(length), [Some(248), Some(249), None]);
    }
}
