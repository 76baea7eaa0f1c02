//! Parses the topic patterns of rules and families.
//!
//! Invariant: every [`TopicPattern`] in a [`Config`](crate::Config) compiles.

use crate::patterns::TopicPattern;
use crate::raw::scalars::Scalar;

impl Scalar for TopicPattern {
    fn allowed() -> String {
        "a topic (`orders`), a glob (`orders.*`) or a regular expression (`/orders-[0-9]+/`)"
            .to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        Self::parse(text, None)
    }
}

/// The pattern of a family member, which may contain [`MAIN`](crate::MAIN).
#[derive(Debug, Clone)]
pub(crate) struct MemberPattern(pub(crate) TopicPattern);

impl Scalar for MemberPattern {
    fn allowed() -> String {
        "a topic (`orders-dlt`, `{main}-dlt`), a glob (`{main}-retry*`) or a regular expression (`/{main}-retry-[0-9]+/`)"
            .to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        TopicPattern::parse(text, Some("main")).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use regex::Regex;

    use super::*;

    #[test]
    fn patterns_match_whole_names_only() {
        for (pattern, topic, expected) in [
            ("orders", "orders", true),
            ("orders", "orders2", false),
            ("orders.*", "orders.eu", true),
            ("orders.*", "orders.", true),
            ("orders.*", "orders", false),
            ("orders.*", "ordersXeu", false),
            ("o?ders", "orders", true),
            ("o?ders", "oders", false),
            ("*", "anything", true),
            ("/orders|payments/", "payments", true),
            ("/orders|payments/", "payments2", false),
            ("/a.c/", "abc", true),
        ] {
            let parsed = TopicPattern::read(pattern).expect(pattern);
            let regex = Regex::new(&parsed.to_regex(None)).expect(pattern);
            assert_eq!(regex.is_match(topic), expected, "{pattern} {topic}");
            assert_eq!(parsed.text(), pattern);
        }
    }

    #[test]
    fn a_member_pattern_matches_the_main_topic_name_literally() {
        for (pattern, member, expected) in [
            ("{main}-dlt", "orders.v1-dlt", true),
            ("{main}-dlt", "ordersXv1-dlt", false),
            ("{main}-retry*", "orders.v1-retry-2", true),
            ("/{main}-retry-[0-9]+/", "orders.v1-retry-2", true),
            ("/{main}-retry-[0-9]+/", "orders.v1-retry-x", false),
        ] {
            let parsed = MemberPattern::read(pattern).expect(pattern).0;
            let regex = Regex::new(&parsed.to_regex(Some("orders.v1"))).expect(pattern);
            assert_eq!(regex.is_match(member), expected, "{pattern} {member}");
        }
    }

    #[test]
    fn an_invalid_topic_pattern_is_refused_with_the_reason() {
        for (pattern, why) in [
            ("orders eu", "a topic name cannot contain ` `"),
            ("orders{1}", "a topic name cannot contain `{`"),
            ("{main}-dlt", "a topic name cannot contain `{`"),
            ("/(/", "unclosed group"),
            ("//", "the expression is empty"),
            ("", ""),
            ("..", ""),
        ] {
            assert_eq!(
                TopicPattern::read(pattern).expect_err(pattern),
                why,
                "{pattern}"
            );
        }
    }
}
