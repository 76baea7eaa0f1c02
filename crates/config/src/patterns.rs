//! Patterns for topic and client names: exact, glob or `/regex/`.
//!
//! In a glob, `*` matches any sequence and `?` one character; everything else is literal. Client
//! ids and user names may contain any character, so only topic patterns are checked for illegal
//! ones.

use globset::{Glob, GlobBuilder};
use regex::Regex;
use sizegate_protocol::vocabulary::MAX_TOPIC_NAME_BYTES;
use wildmatch::WildMatch;

/// The placeholder for the main topic's name in the patterns of a family's members.
pub const MAIN: &str = "{main}";

/// A pattern for topic names.
#[derive(Debug, Clone, PartialEq)]
pub enum TopicPattern {
    /// An exact name.
    Exact(String),
    /// A glob with `*` and `?`, as written in the configuration.
    Glob(String),
    /// A `/regex/` without its slashes. It must match the whole name.
    Regex(String),
}

/// A pattern for client ids, principals and client software.
#[derive(Debug, Clone, PartialEq)]
pub enum NamePattern {
    /// An exact name.
    Exact(String),
    /// A glob with `*` and `?`, as written in the configuration.
    Glob(String),
    /// A `/regex/` without its slashes. It must match the whole name.
    Regex(String),
}

/// The maximum length of a client pattern. Kafka allows client ids of 32,767 bytes, but a pattern
/// longer than this is a mistake.
const MAX_CLIENT_PATTERN_BYTES: usize = 256;

/// The characters that are special in a glob.
pub(crate) const WILDCARDS: [char; 2] = ['*', '?'];

impl TopicPattern {
    /// Returns an equivalent regular expression, anchored at both ends. Only the pattern of a
    /// family member may contain [`MAIN`]; pass the main topic's name as `main` to replace it.
    pub fn to_regex(&self, main: Option<&str>) -> String {
        let with_main = |text: &str| match main {
            Some(main) => text.replace(&regex::escape(MAIN), &regex::escape(main)),
            None => text.to_owned(),
        };
        match self {
            Self::Exact(name) => format!("^{}$", with_main(&regex::escape(name))),
            Self::Glob(glob) => glob_regex(&with_main(&regex::escape(glob))),
            Self::Regex(source) => {
                let source = match main {
                    Some(main) => source.replace(MAIN, &regex::escape(main)),
                    None => source.clone(),
                };
                format!("^(?:{source})$")
            }
        }
    }

    /// Returns the pattern as it is written in the configuration.
    pub fn text(&self) -> String {
        match self {
            Self::Exact(text) | Self::Glob(text) => text.clone(),
            Self::Regex(source) => format!("/{source}/"),
        }
    }

    /// Returns whether the pattern matches `topic`. Each call compiles the pattern, so use this
    /// only in commands, never on a path that a peer can trigger. To test many topics, use
    /// [`TopicPattern::compile`].
    pub fn matches(&self, topic: &str) -> bool {
        self.compile().matches(topic)
    }

    /// Compiles the pattern for repeated matching. An invalid pattern, which no loaded
    /// configuration contains, matches nothing.
    pub fn compile(&self) -> TopicMatcher<'_> {
        let compiled = match self {
            Self::Exact(name) => Some(Compiled::Exact(name)),
            Self::Glob(glob) => Some(Compiled::Glob(WildMatch::new(glob))),
            Self::Regex(_) => Regex::new(&self.to_regex(None)).ok().map(Compiled::Regex),
        };
        TopicMatcher(compiled)
    }

    /// Parses a command's argument. The command itself reports a name that no topic can have.
    ///
    /// # Errors
    /// The text is an invalid glob or regular expression.
    pub fn parse_argument(text: &str) -> Result<Self, String> {
        if regex_source(text).is_none() && !is_glob(text) {
            return Ok(Self::Exact(text.to_owned()));
        }
        Self::parse(text, None).map_err(|reason| match reason.as_str() {
            "" => "the pattern is longer than a topic's name".to_owned(),
            _ if regex_source(text).is_none() => {
                format!("{reason}; a regular expression needs slashes: `/{text}/`")
            }
            _ => reason,
        })
    }

    /// Returns whether this is a single name.
    pub const fn is_exact(&self) -> bool {
        matches!(self, Self::Exact(_))
    }

    pub(crate) fn parse(text: &str, main: Option<&str>) -> Result<Self, String> {
        if let Some(source) = regex_source(text) {
            let pattern = Self::Regex(source.to_owned());
            return validate_regex(source, &pattern.to_regex(main)).map(|()| pattern);
        }
        let name = if main.is_some() {
            text.replace(MAIN, "")
        } else {
            text.to_owned()
        };
        let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '*' | '?');
        if let Some(other) = name.chars().find(|c| !legal(*c)) {
            return Err(format!(
                "a topic name cannot contain `{}`",
                other.escape_debug()
            ));
        }
        if text.is_empty() || text.len() > MAX_TOPIC_NAME_BYTES || text == "." || text == ".." {
            return Err(String::new());
        }
        Ok(if is_glob(text) {
            Self::Glob(text.to_owned())
        } else {
            Self::Exact(text.to_owned())
        })
    }
}

/// A compiled [`TopicPattern`].
#[derive(Debug)]
pub struct TopicMatcher<'a>(Option<Compiled<'a>>);

#[derive(Debug)]
enum Compiled<'a> {
    Exact(&'a str),
    Glob(WildMatch),
    Regex(Regex),
}

impl TopicMatcher<'_> {
    /// Returns whether the pattern matches the whole of `topic`.
    pub fn matches(&self, topic: &str) -> bool {
        match &self.0 {
            Some(Compiled::Exact(name)) => *name == topic,
            Some(Compiled::Glob(glob)) => glob.matches(topic),
            Some(Compiled::Regex(regex)) => regex.is_match(topic),
            None => false,
        }
    }
}

impl NamePattern {
    /// Returns an equivalent regular expression, anchored at both ends.
    pub fn to_regex(&self) -> String {
        match self {
            Self::Exact(name) => format!("^{}$", regex::escape(name)),
            Self::Glob(glob) => glob_regex(&regex::escape(glob)),
            Self::Regex(source) => format!("^(?:{source})$"),
        }
    }

    /// Returns the pattern as it is written in the configuration.
    pub fn text(&self) -> String {
        match self {
            Self::Exact(text) | Self::Glob(text) => text.clone(),
            Self::Regex(source) => format!("/{source}/"),
        }
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if let Some(source) = regex_source(text) {
            let pattern = Self::Regex(source.to_owned());
            return validate_regex(source, &pattern.to_regex()).map(|()| pattern);
        }
        if text.is_empty() || text.len() > MAX_CLIENT_PATTERN_BYTES {
            return Err(String::new());
        }
        Ok(if is_glob(text) {
            Self::Glob(text.to_owned())
        } else {
            Self::Exact(text.to_owned())
        })
    }
}

/// Returns the source of a `/regex/` pattern, or `None` for any other pattern.
fn regex_source(text: &str) -> Option<&str> {
    text.strip_prefix('/')?.strip_suffix('/')
}

fn is_glob(text: &str) -> bool {
    text.contains(WILDCARDS)
}

/// Rewrites a regex-escaped glob as an anchored regular expression.
///
/// `globset` cannot do this: its expressions match bytes, so `?` would not match a non-ASCII
/// character of a client id, and [`Regex`] does not accept them.
fn glob_regex(escaped: &str) -> String {
    format!("^{}$", escaped.replace(r"\*", ".*").replace(r"\?", "."))
}

/// Checks that `regex` compiles and that its `source` is not empty.
fn validate_regex(source: &str, regex: &str) -> Result<(), String> {
    match Regex::new(regex) {
        Ok(_) if source.is_empty() => Err("the expression is empty".to_owned()),
        Ok(_) => Ok(()),
        // The first lines of the error show the pattern; the last states the problem.
        Err(error) => Err(last_line(&error.to_string())),
    }
}

fn last_line(error: &str) -> String {
    error
        .lines()
        .last()
        .unwrap_or_default()
        .trim()
        .trim_start_matches("error: ")
        .to_owned()
}

/// Parses a topic glob for a set, disabling the syntax that `globset` has beyond `*` and `?`:
/// classes, alternatives, backslash escapes and `**` next to a slash. `?` matches one byte, which
/// is one character because topic names are ASCII.
pub(crate) fn parse_glob(glob: &str) -> Result<Glob, globset::Error> {
    let mut escaped = String::with_capacity(glob.len());
    for c in glob.chars() {
        match c {
            '*' if escaped.ends_with('*') => {}
            '[' | ']' | '{' | '}' => escaped.extend(['[', c, ']']),
            _ => escaped.push(c),
        }
    }
    GlobBuilder::new(&escaped).backslash_escape(false).build()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::sample::select;

    use super::*;

    fn glob_matches(glob: &str, name: &str) -> bool {
        TopicPattern::Glob(glob.to_owned()).matches(name)
    }

    /// Matches a glob by naive recursion, over bytes or characters. This is the reference
    /// implementation.
    fn reference<T: Copy + PartialEq + From<u8>>(glob: &[T], name: &[T]) -> bool {
        match (glob, name) {
            ([], _) => name.is_empty(),
            ([first, rest @ ..], _) if *first == b'*'.into() => {
                (0..=name.len()).any(|skipped| reference(rest, &name[skipped..]))
            }
            ([first, rest @ ..], [got, name @ ..]) => {
                (*first == b'?'.into() || first == got) && reference(rest, name)
            }
            (_, []) => false,
        }
    }

    #[test]
    fn globs_match_whole_names() {
        for (glob, name, expected) in [
            ("orders-*", "orders-", true),
            ("orders-*", "orders", false),
            ("*-dlt", "a-dlt-dlt", true),
            ("*a*b?", "xaxxabbbc", true),
            ("*a*b?", "xaxxabb", true),
            ("*a*b?", "xaxxab", false),
            ("**", "", true),
            ("?", "", false),
            ("", "", true),
            ("", "a", false),
        ] {
            assert_eq!(glob_matches(glob, name), expected, "{glob} {name}");
        }
    }

    #[test]
    fn only_stars_and_question_marks_are_special() {
        for (glob, matching, other) in [
            ("[ab]*", "[ab]1", "a1"),
            ("{a,b}*", "{a,b}1", "a1"),
            (r"a\*", r"a\b", "a*"),
            ("**/a", "b/a", "a"),
            ("a/**/b", "a//b", "a/b"),
            ("*.", "a.", "a"),
        ] {
            assert!(glob_matches(glob, matching), "{glob} {matching}");
            assert!(!glob_matches(glob, other), "{glob} {other}");
        }
    }

    /// Pairs of a glob fragment and a name fragment. Most pairs match, so that many generated names
    /// match their glob.
    #[rustfmt::skip]
    const PARTS: [(&str, &str); 22] = [
        ("*", ""), ("*", "a"), ("*", "/b."), ("**", ""), ("**", "a/"), ("?", "a"), ("?", "/"), ("?", "é"), ("?", ""),
        ("a", "a"), ("a", "A"), (".", "."), (".", "b"), ("/", "/"), ("/", ""), ("é", "é"),
        ("[", "["), ("]", "]"), ("{", "{"), ("}", "}"), (",!", ",!"), ("\\", "\\"),
    ];

    proptest::proptest! {
        #[test]
        fn globs_agree_with_the_reference_matcher(parts in vec(select(&PARTS[..]), 0..7)) {
            let (glob, name): (String, String) = parts.into_iter().unzip();
            proptest::prop_assert_eq!(
                parse_glob(&glob)?.compile_matcher().is_match(&name),
                reference(glob.as_bytes(), name.as_bytes()),
                "set: {} {}", glob, name
            );

            let chars = |text: &str| text.chars().collect::<Vec<_>>();
            proptest::prop_assert_eq!(
                glob_matches(&glob, &name),
                reference(&chars(&glob), &chars(&name)),
                "topic: {} {}", glob, name
            );

            let client = Regex::new(&NamePattern::Glob(glob.clone()).to_regex())?;
            proptest::prop_assert_eq!(
                client.is_match(&name),
                reference(&chars(&glob), &chars(&name)),
                "client: {} {}", glob, name
            );
        }
    }
}
