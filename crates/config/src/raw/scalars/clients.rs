//! Parses the patterns of a rule's `clients` section.
//!
//! Invariant: every [`NamePattern`] in a [`Config`](crate::Config) compiles.

use super::Scalar;
use crate::patterns::NamePattern;

impl Scalar for NamePattern {
    fn allowed() -> String {
        "a name (`checkout`), a glob (`checkout-*`) or a regular expression (`/checkout-[0-9]+/`)"
            .to_owned()
    }

    fn read(text: &str) -> Result<Self, String> {
        Self::parse(text)
    }
}

#[cfg(test)]
mod tests {
    use regex::Regex;

    use super::*;

    #[test]
    fn patterns_match_whole_names_only() {
        for (pattern, name, expected) in [
            ("checkout", "checkout", true),
            ("checkout", "checkout-1", false),
            ("checkout-*", "checkout-1", true),
            ("apache-kafka-java/4.*", "apache-kafka-java/4.3.0", true),
            ("apache-kafka-java/4.*", "apache-kafka-java/3.9.1", false),
            ("a b (c)", "a b (c)", true),
            ("/billing|checkout/", "checkout", true),
            ("/billing|checkout/", "checkout-1", false),
        ] {
            let parsed = NamePattern::read(pattern).expect(pattern);
            let regex = Regex::new(&parsed.to_regex()).expect(pattern);
            assert_eq!(regex.is_match(name), expected, "{pattern} {name}");
            assert_eq!(parsed.text(), pattern);
        }
    }

    #[test]
    fn an_invalid_name_pattern_is_refused_with_the_reason() {
        for (pattern, why) in [
            ("/(/", "unclosed group"),
            ("//", "the expression is empty"),
            ("", ""),
        ] {
            assert_eq!(
                NamePattern::read(pattern).expect_err(pattern),
                why,
                "{pattern}"
            );
        }
    }
}
