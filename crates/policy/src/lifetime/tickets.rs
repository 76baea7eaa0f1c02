//! Determines the lifetime of the tickets that a topic may hold, from the configuration alone.
//!
//! Invariant: a topic that may receive tickets of both lifetimes is treated as if all of them
//! expired by age.

use std::time::Duration;

use sizegate_config::{Lifetime, Redeem, Rule, TopicPattern, TrustedOrigin};
use sizegate_ticket::Origin;

use crate::rules::clients::ClientRules;
use crate::rules::{Policy, TicketRule};

/// The placeholder in the names of fallback topics and copies.
const TOPIC: &str = "{topic}";

impl Policy {
    /// Returns a rule whose tickets may be written to a topic although their objects expire by age,
    /// and the retention of those objects. The tickets may be the topic's own, or copies from
    /// another topic of this cluster.
    pub fn expiring_tickets(&self, topic: &str) -> Option<(&Rule, Duration)> {
        let claims = self.claim_rules()?;
        let rule = if claims.is_fallback(topic) {
            let template = claims.fallback_topic(TOPIC);
            match filled_in(&template, topic) {
                Some(source) if !self.ticket_rules(source).is_empty() => self.expiring_rule(source),
                // The topic is shared, or its source has no rule of its own.
                _ => self.rules().iter().find(|rule| offloads_by_age(rule)),
            }
        } else {
            self.expiring_rule(topic)
        };
        Some((rule?, claims.retention()))
    }

    /// Returns the lifetime of the tickets that are issued for a topic; `None` if no rule offloads
    /// or redeems it.
    pub fn ticket_lifetime(&self, topic: &str) -> Option<Lifetime> {
        let rules = self.ticket_rules(topic);
        let lifetimes = rules.iter().filter_map(|rule| rule.offload.as_ref());
        let lifetimes = lifetimes.map(|offload| offload.lifetime);
        lifetimes.min_by_key(|lifetime| *lifetime != Lifetime::Age)
    }

    /// Returns the first rule that offloads a topic with lifetime by age.
    pub fn offloading_by_age(&self, topic: &str) -> Option<&Rule> {
        let mut rules = self.ticket_rules(topic).into_iter();
        rules.find(|rule| offloads_by_age(rule))
    }

    /// Returns whether the configuration makes the tickets of `source` valid in `topic`, both in
    /// this cluster.
    pub fn trusts_copies(&self, source: &str, topic: &str) -> bool {
        // The cluster's id is not known here. An empty one matches only the entries that name no
        // cluster.
        let origin = Origin {
            cluster: String::new(),
            topic: source.to_owned(),
        };
        self.claim_rules()
            .is_some_and(|claims| claims.verifier.trusts("", topic, &origin))
    }

    /// Like [`Policy::offloading_by_age`], but includes the topics whose tickets may be copied to
    /// this one.
    fn expiring_rule(&self, topic: &str) -> Option<&Rule> {
        self.offloading_by_age(topic)
            .or_else(|| self.expiring_copies(topic))
    }

    /// Returns a rule whose expiring tickets may be copied to this topic.
    pub fn expiring_copies(&self, topic: &str) -> Option<&Rule> {
        let of_family = || {
            self.mains_of(topic).into_iter().find_map(|main| {
                let redeem = &self.may_offload(main)?.redeem;
                let is_copied = *redeem != Redeem::All || self.trusts_copies(main, topic);
                if !is_copied {
                    return None;
                }
                self.offloading_by_age(main)
            })
        };
        let of_origin = || {
            let origins = self.claim_rules()?.trusted_origins().iter();
            let mut sources = origins.flat_map(|origin| local_sources(origin, topic));
            sources.find_map(|source| self.offloading_by_age(&source))
        };
        of_family().or_else(of_origin)
    }

    /// Returns the rules that decide the lifetime of a topic's own tickets: those that offload it
    /// for some producer, or else those that redeem it.
    fn ticket_rules(&self, topic: &str) -> Vec<&Rule> {
        let own = self.own_ticket_rules(topic);
        if own.is_empty() {
            self.own_ticket_rules(self.rule_owner(topic, &ClientRules::default()))
        } else {
            own
        }
    }

    /// Like [`Policy::ticket_rules`], without those that a family member inherits.
    fn own_ticket_rules(&self, topic: &str) -> Vec<&Rule> {
        let tickets = self.ticket_policy(topic);
        if tickets.is_none_or(|tickets| tickets.rule == TicketRule::Absent) {
            return Vec::new();
        }
        // The first rule for all clients shadows every later rule.
        let general = self.rule_for(topic);
        let position = |rule: &Rule| self.rules().element_offset(rule);
        let mut rules: Vec<&Rule> = self
            .rules_for_some_clients(topic)
            .filter(|rule| general.is_none_or(|general| position(rule) < position(general)))
            .chain(general)
            .filter(|rule| rule.offload.is_some())
            .collect();
        if rules.iter().any(|rule| rule.offloading().is_some()) {
            rules.retain(|rule| rule.offloading().is_some());
        } else if rules.is_empty() && self.may_offload(topic).is_some() {
            // A shadowed rule may have issued tickets earlier.
            rules.extend(self.holds_tickets(topic).map(|(rule, _)| rule));
        }
        rules
    }
}

fn offloads_by_age(rule: &Rule) -> bool {
    rule.offloading()
        .is_some_and(|offload| offload.lifetime == Lifetime::Age)
}

/// Returns the part of `name` that replaced the placeholder of `template`.
fn filled_in<'a>(template: &str, name: &'a str) -> Option<&'a str> {
    let (prefix, suffix) = template.split_once(TOPIC)?;
    name.strip_prefix(prefix)?.strip_suffix(suffix)
}

/// Returns the topics of this cluster whose tickets `origin` makes valid in `topic`. If the copy
/// has a fixed name, only the topics that the entry names exactly are known.
fn local_sources(origin: &TrustedOrigin, topic: &str) -> Vec<String> {
    if origin.cluster_id().is_some() || !origin.applies_to(topic) {
        return Vec::new();
    }
    match filled_in(origin.copied_to(), topic) {
        Some(source) => vec![source.to_owned()],
        None => {
            let patterns = origin.topics().iter();
            let names = patterns.filter_map(|pattern| match pattern {
                TopicPattern::Exact(name) => Some(name.clone()),
                TopicPattern::Glob(_) | TopicPattern::Regex(_) => None,
            });
            names.collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const AGE: &str = "action: offload";
    const REFERENCE: &str = "action: offload, offload: {lifetime: reference}";

    /// Compiles a policy that has both a `store` and a `reference_store`, and resolves its families
    /// among `topics`.
    fn policy(claim_check: &str, sections: &str, topics: &[&str]) -> Policy {
        let policy = crate::testing::policy(&format!(
            "claim_check:\n  store: file:///age\n  reference_store: file:///reference\n  \
             keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]\n  {claim_check}\n{sections}"
        ));
        let topics: Vec<Arc<str>> = topics.iter().copied().map(Arc::from).collect();
        policy.with_families_among(&topics).unwrap_or(policy)
    }

    /// If the topic may hold tickets that expire, returns the name of the rule that issues them.
    fn expiring<'a>(policy: &'a Policy, topic: &str) -> Option<&'a str> {
        let (rule, _) = policy.expiring_tickets(topic)?;
        Some(&rule.name)
    }

    #[test]
    fn tickets_expire_if_any_producer_can_reach_a_rule_with_lifetime_by_age() {
        let some = "clients: {client_ids: [importer]}";
        for (first, second, expected) in [
            (REFERENCE.to_owned(), AGE.to_owned(), None),
            (AGE.to_owned(), REFERENCE.to_owned(), Some("first")),
            (format!("{some}, {AGE}"), REFERENCE.into(), Some("first")),
            (format!("{some}, {REFERENCE}"), AGE.into(), Some("second")),
            (REFERENCE.to_owned(), format!("{some}, {AGE}"), None),
            ("action: redeem".to_owned(), AGE.to_owned(), None),
            (format!("{some}, action: redeem"), REFERENCE.into(), None),
            ("action: observe".to_owned(), AGE.into(), Some("second")),
        ] {
            let rules = format!(
                "rules: [{{name: first, topics: [orders], {first}}}, {{name: second, topics: ['*'], {second}}}]"
            );
            let policy = policy("", &rules, &[]);
            assert_eq!(expiring(&policy, "orders"), expected, "{rules}");
            assert_eq!(expiring(&policy, "__orders"), None, "{rules}");
        }
    }

    #[test]
    fn a_fallback_topic_holds_the_tickets_of_every_topic_that_uses_it() {
        let kept = format!("{{name: kept, topics: [table], {REFERENCE}}}");
        let both = format!("rules: [{kept}, {{name: aged, topics: [scans], {AGE}}}]");
        let separate = policy("", &both, &[]);
        assert_eq!(expiring(&separate, "table.claim.missing"), None);
        assert_eq!(expiring(&separate, "scans.claim.missing"), Some("aged"));
        let shared = "fallback: {topic: lost}";
        assert_eq!(expiring(&policy(shared, &both, &[]), "lost"), Some("aged"));
        let only_kept = format!("rules: [{kept}]");
        assert_eq!(expiring(&policy(shared, &only_kept, &[]), "lost"), None);
    }

    #[test]
    fn a_dead_letter_topic_holds_the_tickets_that_may_be_copied_to_it() {
        for (offload, is_trusted, expected) in [
            ("{}", false, None),
            ("{}", true, Some("main")),
            ("{redeem: false}", false, Some("main")),
            ("{redeem: false, lifetime: reference}", true, None),
        ] {
            let sections = format!(
                "families: {{members: [{{main: orders, dead_letter: [dlt], trust_tickets: {is_trusted}}}]}}\n\
                 rules: [{{name: main, topics: [orders], action: offload, offload: {offload}}}, \
                 {{name: member, topics: [dlt], {REFERENCE}}}]"
            );
            let policy = policy("", &sections, &["orders", "dlt"]);
            assert_eq!(expiring(&policy, "dlt"), expected, "{sections}");
        }
    }

    #[test]
    fn a_copy_in_this_cluster_holds_the_tickets_of_its_origin() {
        let origins = "trusted_origins: [{topics: ['*'], copied_to: 'archive.{topic}'}, \
                       {topics: [scans], copied_to: renamed}, {cluster_id: east, topics: [scans], copied_to: 'east.{topic}'}]";
        let rules = format!(
            "rules: [{{name: aged, topics: [scans], {AGE}}}, {{name: kept, topics: [table], {REFERENCE}}}]"
        );
        let policy = policy(origins, &rules, &[]);
        assert_eq!(expiring(&policy, "archive.scans"), Some("aged"));
        assert_eq!(expiring(&policy, "renamed"), Some("aged"));
        assert_eq!(expiring(&policy, "archive.table"), None);
        // This cluster's rules do not determine the lifetime of another cluster's tickets.
        assert_eq!(expiring(&policy, "east.scans"), None);
    }
}
