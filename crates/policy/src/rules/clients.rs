//! Matches clients against the `clients` and `redeem` settings of the rules.
//!
//! Matching runs only if some rule names clients, and only when the proxy learns something new
//! about a client, never per request.

use regex::RegexSet;
use sizegate_config::{Clients, NamePattern, Redeem, Rule};

/// The known identity of a client.
#[derive(Debug, Clone, Copy, Default)]
pub struct Client<'a> {
    /// The `client.id`.
    pub client_id: Option<&'a str>,
    /// The authenticated user name.
    pub principal: Option<&'a str>,
    /// The client software that it reports, as `name/version`.
    pub software: Option<&'a str>,
}

/// The rules whose `clients` setting matches one client. Topics are matched separately.
///
/// The default value represents an unidentified client, to which only rules without `clients`
/// apply.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClientRules {
    /// Whether the rule's `clients` setting matches, by rule index. A missing entry means no match.
    applies: Vec<bool>,
    /// Whether the rule's `redeem` setting lists this client, by rule index.
    redeems: Vec<bool>,
}

/// The compiled client patterns of all rules.
#[derive(Debug, Clone)]
pub(crate) struct ClientMatchers {
    /// The `clients` matchers, by rule index; `None` if the rule applies to every client.
    rules: Vec<Option<Matcher>>,
    /// The `redeem` matchers, by rule index; `None` if the rule redeems for every client or for
    /// none.
    redeem: Vec<Option<Matcher>>,
    /// Whether any rule names clients. Precomputed, because it is read for every request.
    names_clients: bool,
}

#[derive(Debug, Clone)]
struct Matcher {
    client_ids: Option<RegexSet>,
    principals: Option<RegexSet>,
    software: Option<RegexSet>,
}

impl ClientMatchers {
    pub(crate) fn compile(rules: &[Rule]) -> Result<Self, String> {
        let compiled = rules
            .iter()
            .map(|rule| rule.clients.as_ref().map(Matcher::compile).transpose());
        let redeem_matcher =
            |rule: &Rule| match rule.offload.as_ref().map(|offload| &offload.redeem) {
                Some(Redeem::Clients(clients) | Redeem::Except(clients)) => {
                    Matcher::compile(clients).map(Some)
                }
                _ => Ok(None),
            };
        let redeem = rules
            .iter()
            .map(redeem_matcher)
            .collect::<Result<Vec<_>, String>>()?;
        let rules = compiled.collect::<Result<Vec<_>, _>>()?;
        Ok(Self {
            names_clients: rules.iter().chain(&redeem).any(Option::is_some),
            rules,
            redeem,
        })
    }

    /// Returns whether any rule names clients.
    #[inline]
    pub(crate) const fn names_clients(&self) -> bool {
        self.names_clients
    }

    pub(crate) fn names_principals(&self) -> bool {
        self.rules
            .iter()
            .chain(&self.redeem)
            .flatten()
            .any(|matcher| matcher.principals.is_some())
    }

    pub(crate) fn rules_for(&self, client: Client<'_>) -> ClientRules {
        let is_match = |matcher: &Option<Matcher>| {
            matcher
                .as_ref()
                .is_some_and(|matcher| matcher.matches(client))
        };
        ClientRules {
            applies: self.rules.iter().map(is_match).collect(),
            redeems: self.redeem.iter().map(is_match).collect(),
        }
    }

    /// Returns whether the rule's `redeem` setting is a list of clients that includes this one.
    pub(crate) fn redeems(&self, rule: usize, client: &ClientRules) -> bool {
        let has_client_list = self.redeem.get(rule).is_some_and(Option::is_some);
        has_client_list && client.redeems.get(rule).copied().unwrap_or(false)
    }

    /// Returns whether the rule applies to this client, regardless of the topic.
    pub(crate) fn applies_to(&self, rule: usize, client: &ClientRules) -> bool {
        let applies_to_all = self.rules.get(rule).is_some_and(Option::is_none);
        applies_to_all || client.applies.get(rule).copied().unwrap_or(false)
    }
}

impl Matcher {
    fn compile(clients: &Clients) -> Result<Self, String> {
        let set = |patterns: &[NamePattern], to_regex: fn(&NamePattern) -> String| match patterns {
            [] => Ok(None),
            patterns => RegexSet::new(patterns.iter().map(to_regex))
                .map(Some)
                .map_err(|error| error.to_string()),
        };
        Ok(Self {
            client_ids: set(&clients.client_ids, NamePattern::to_regex)?,
            principals: set(&clients.principals, principal_regex)?,
            software: set(&clients.software, NamePattern::to_regex)?,
        })
    }

    /// Returns whether every configured kind of name matches. An unknown name matches nothing.
    fn matches(&self, client: Client<'_>) -> bool {
        let matches_name = |set: &Option<RegexSet>, name: Option<&str>| match set {
            None => true,
            Some(set) => name.is_some_and(|name| set.is_match(name)),
        };
        matches_name(&self.client_ids, client.client_id)
            && matches_name(&self.principals, client.principal)
            && matches_name(&self.software, client.software)
    }
}

/// Returns the regular expression for a principal. Kafka's ACLs write `User:bob` for the name
/// `bob`, so that prefix is optional.
fn principal_regex(pattern: &NamePattern) -> String {
    ["(?:", "^", "|"]
        .iter()
        .fold(pattern.to_regex(), |regex, start| {
            regex.replace(&format!("{start}User:"), &format!("{start}(?:User:)?"))
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::Policy;
    use crate::testing;

    fn policy(rules: &str) -> Policy {
        testing::policy(&format!("rules:\n{rules}"))
    }

    #[test]
    fn client_specific_rules_of_a_topic_are_listed_once_in_configuration_order() {
        let policy = policy(
            "- {name: regex, topics: ['/t[0-9]/'], clients: {client_ids: [a]}}\n\
             - {name: twice, topics: [t1, 't*', '*1'], clients: {principals: ['*']}}\n\
             - {name: exact, topics: [t1], clients: {software: [/.*/]}}\n\
             - {name: other, topics: ['x*'], clients: {client_ids: [a]}}\n\
             - {name: for-all, topics: ['t*']}\n",
        );
        for (topic, expected) in [
            ("t1", &["regex", "twice", "exact"][..]),
            ("tx", &["twice"]),
            ("x", &["other"]),
            ("y", &[]),
        ] {
            let rules = policy.rules_for_some_clients(topic);
            let names: Vec<&str> = rules.map(|rule| rule.name.as_str()).collect();
            assert_eq!(names, expected, "{topic}");
        }
    }

    #[test]
    fn a_principal_may_be_written_as_in_kafkas_acls() {
        for pattern in [
            "User:bob",
            "User:b*",
            "/User:b.b/",
            "/User:eve|User:bob/",
            "/(?:User:bob)/",
        ] {
            let policy = policy(&format!(
                "- {{name: r, topics: [t], clients: {{principals: ['{pattern}']}}}}\n"
            ));
            for (principal, matches) in [
                ("bob", true),
                ("User:bob", true),
                ("alice", false),
                ("", false),
            ] {
                let client = policy.client_rules(Client {
                    principal: Some(principal),
                    ..Client::default()
                });
                assert_eq!(
                    policy.rule_for_client("t", &client).is_some(),
                    matches,
                    "{pattern} {principal}"
                );
            }
        }
    }

    #[test]
    fn the_first_rule_that_matches_both_topic_and_client_wins() {
        let policy = policy(
            "- {name: both, topics: [t], clients: {client_ids: ['a*'], principals: [p, q]}}\n\
             - {name: java, topics: ['t*'], clients: {software: ['apache-kafka-java/*']}}\n\
             - {name: exact, topics: [t]}\n\
             - {name: rest, topics: [/.*/]}\n",
        );
        assert!(policy.has_client_rules());
        let java = Some("apache-kafka-java/4.3.0");
        for (topic, client_id, principal, software, rule) in [
            ("t", Some("abc"), Some("q"), java, "both"),
            ("t", Some("abc"), Some("x"), java, "java"),
            ("t", Some("abc"), None, None, "exact"),
            ("t", None, Some("p"), None, "exact"),
            ("t", None, None, None, "exact"),
            ("t2", Some("abc"), Some("q"), java, "java"),
            ("t2", Some("abc"), Some("q"), None, "rest"),
            ("u", Some("abc"), Some("q"), java, "rest"),
        ] {
            let client = policy.client_rules(Client {
                client_id,
                principal,
                software,
            });
            let found = policy
                .rule_for_client(topic, &client)
                .map(|rule| rule.name.as_str());
            assert_eq!(
                found,
                Some(rule),
                "{topic} {client_id:?} {principal:?} {software:?}"
            );
        }
        assert_eq!(
            policy.rule_for("t").map(|rule| rule.name.as_str()),
            Some("exact")
        );
    }

    #[test]
    fn a_policy_without_client_rules_needs_no_client_identity() {
        let policy = policy("- {name: all, topics: ['*']}\n");
        assert!(!policy.has_client_rules());
        let rules = policy.client_rules(Client::default());
        assert_eq!(
            policy
                .rule_for_client("t", &rules)
                .map(|rule| rule.name.as_str()),
            Some("all")
        );
    }
}
