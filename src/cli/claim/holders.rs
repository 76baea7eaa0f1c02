//! Finds the topics of one cluster that may hold the tickets of some other topics, in the same
//! cluster or in another.
//!
//! A topic that is missing from the cluster's list may only be hidden from our credentials. It
//! counts as absent only if the broker answers a request for its name with
//! `UNKNOWN_TOPIC_OR_PARTITION (3)`.

use std::collections::BTreeSet;
use std::sync::Arc;

use sizegate_advice::findings::Comparison;
use sizegate_advice::findings::claims::{fallback_names, redeem_settings};
use sizegate_cluster::{Cluster, TopicSelection};
use sizegate_config::families::{COMMON_MEMBER_NAMES, Families};
use sizegate_config::patterns::MAIN;
use sizegate_config::{ClaimCheck, Redeem, TopicPattern};
use sizegate_policy::ClaimRules;
use sizegate_policy::commands::{AclResource, Commands};
use sizegate_policy::facts::ClusterFacts;
use sizegate_ticket::Origin;

use super::doubt::Doubt;

/// A cluster with its topics and the configuration that sizegate has there.
pub(super) struct ClusterView<'a> {
    pub id: &'a str,
    pub cluster: &'a Cluster,
    pub comparison: &'a Comparison<'a>,
    pub claim: &'a ClaimCheck,
    pub rules: &'a ClaimRules,
}

/// The tickets to search for.
#[derive(Debug, Clone, Copy)]
pub(super) struct Issuers<'a> {
    /// The id of the cluster that issued the tickets.
    pub cluster_id: &'a str,
    /// The topics that they were issued for.
    pub topics: &'a BTreeSet<String>,
}

/// The topics to read in one cluster.
pub(super) struct Holders {
    /// Existing topics that may hold the tickets.
    pub read: BTreeSet<String>,
    /// Names that the broker confirms do not exist.
    pub absent: BTreeSet<String>,
    /// Reasons to believe that `read` is incomplete.
    pub doubts: Vec<Doubt>,
    /// The topics that the doubts are about.
    pub unread: BTreeSet<String>,
}

impl ClusterView<'_> {
    /// Finds the topics that may hold these tickets. `also` names further ones.
    ///
    /// # Errors
    /// The cluster cannot be read.
    pub(super) async fn holders(
        &self,
        issuers: Issuers<'_>,
        also: &[String],
    ) -> Result<Holders, String> {
        let mains = self.mains(issuers);
        let mut candidates = self.with_relatives(&mains);
        candidates.extend(also.iter().cloned());
        let (mut read, unlisted): (BTreeSet<String>, BTreeSet<String>) = candidates
            .into_iter()
            .partition(|topic| self.comparison.topic(topic).is_some());

        let samples = self.member_samples(&mains);
        let requested: Vec<String> = unlisted
            .iter()
            .chain(samples.difference(&unlisted))
            .cloned()
            .collect();
        let commands = self.comparison.commands();
        let cluster = self.cluster;
        let (queues, answers) = tokio::try_join!(
            cluster.share_dead_letter_topics(self.comparison.facts),
            cluster.survey(TopicSelection::Named(&requested), commands)
        )
        .map_err(|error| format!("the cluster could not be read: {error}"))?;
        read.extend(queues);
        let absent: BTreeSet<String> = answers.absent.iter().cloned().collect();
        // The doubt about a topic that has objects is the most useful one to show first.
        let (first, rest): (Vec<_>, Vec<_>) = unlisted
            .difference(&absent)
            .partition(|topic| mains.contains(*topic));
        let doubts = first
            .into_iter()
            .chain(rest)
            .map(|topic| doubt(topic, &answers, commands));
        let hidden = answers
            .hidden
            .iter()
            .filter(|name| !unlisted.contains(*name));
        let hidden_members = hidden.clone().next().map(|name| Doubt::HiddenMembers {
            example: name.clone(),
            grant: commands.allow(&["Describe"], AclResource::Topic("*")),
        });
        Ok(Holders {
            doubts: doubts.chain(hidden_members).collect(),
            unread: unlisted
                .difference(&absent)
                .chain(hidden)
                .cloned()
                .collect(),
            read,
            absent,
        })
    }

    /// Returns the issuers whose tickets one of these topics may hold. A topic that is no issuer's
    /// relative may hold anyone's.
    pub(super) fn issuers_in(
        &self,
        issuers: Issuers<'_>,
        topics: &BTreeSet<String>,
    ) -> BTreeSet<String> {
        if topics.is_empty() {
            return BTreeSet::new();
        }
        let mut found = BTreeSet::new();
        let mut unexplained = topics.clone();
        for issuer in issuers.topics {
            let own = &BTreeSet::from([issuer.clone()]);
            let mains = self.mains(Issuers {
                topics: own,
                ..issuers
            });
            let holders = &self.with_relatives(&mains) | &self.member_samples(&mains);
            if !holders.is_disjoint(topics) {
                found.insert(issuer.clone());
                unexplained.retain(|topic| !holders.contains(topic));
            }
        }
        if unexplained.is_empty() {
            found
        } else {
            issuers.topics.clone()
        }
    }

    /// Returns these topics, the main topics that their records can come from, and the members of
    /// all of them. The other main topics of a shared member are not included, because they send it
    /// other records.
    pub(super) fn families_of(&self, topics: &[&str]) -> BTreeSet<String> {
        let listed = self.comparison.facts.topics.iter();
        let names = Vec::from_iter(
            listed
                .filter(|topic| !topic.is_internal)
                .map(|topic| Arc::clone(&topic.name)),
        );
        let families = self.comparison.config.families.among(&names);
        let mut found = BTreeSet::new();
        let mut open = Vec::from_iter(topics.iter().map(|topic| (*topic).to_owned()));
        while let Some(topic) = open.pop() {
            if found.insert(topic.clone()) {
                open.extend(
                    families
                        .of_member(&topic)
                        .map(|family| family.main.to_string()),
                );
            }
        }
        let members = Vec::from_iter(found.iter().flat_map(|topic| relatives(&families, topic)));
        found.extend(members);
        found
    }

    /// Returns the names that `claim_check.trusted_origins` gives to this cluster's copies of a
    /// topic.
    fn copies_of(&self, cluster_id: &str, topic: &str) -> Vec<String> {
        let origins = self.claim.trusted_origins.iter();
        origins
            .filter(|origin| origin.cluster_id().unwrap_or(self.id) == cluster_id)
            .filter_map(|origin| origin.local_topic(topic))
            .collect()
    }

    /// Returns the topics in which the tickets are valid, whether or not they exist.
    fn mains(&self, issuers: Issuers<'_>) -> BTreeSet<String> {
        let mut mains = BTreeSet::new();
        let mut origins = Vec::new();
        for topic in issuers.topics {
            if issuers.cluster_id == self.id {
                mains.insert(topic.clone());
            }
            mains.extend(self.copies_of(issuers.cluster_id, topic));
            origins.push(Origin {
                cluster: issuers.cluster_id.to_owned(),
                topic: topic.clone(),
            });
        }
        // Families grant trust by pattern, so only the proxy's own check tells which topics have
        // it.
        let listed = self.comparison.facts.topics.iter();
        for topic in listed.map(|topic| &*topic.name) {
            let trusts = |origin| self.rules.verifier.trusts(self.id, topic, origin);
            if !mains.contains(topic)
                && self.rules.accepts_copies(topic)
                && origins.iter().any(trusts)
            {
                mains.insert(topic.to_owned());
            }
        }
        mains
    }

    /// Returns these topics with every name under which their fallback, retry and dead-letter
    /// topics may exist.
    fn with_relatives(&self, mains: &BTreeSet<String>) -> BTreeSet<String> {
        // A deleted topic's retry and dead-letter topics outlive it, so it takes part in the search
        // for families.
        let listed = self.comparison.facts.topics.iter();
        let names: Vec<Arc<str>> = listed
            .filter(|topic| !topic.is_internal)
            .map(|topic| Arc::clone(&topic.name))
            .chain(mains.iter().map(|main| main.as_str().into()))
            .collect();
        let families = self.comparison.config.families.among(&names);
        let mut all = mains.clone();
        for main in mains {
            all.extend(fallback_names(self.claim, main));
            for member in relatives(&families, main) {
                // A member that redeems tickets has a fallback topic, which may outlive it.
                if self.rules.accepts_copies(&member) {
                    all.extend(fallback_names(self.claim, &member));
                }
                all.insert(member);
            }
        }
        all
    }

    /// Returns names that test whether the members of these topics' families would be visible.
    fn member_samples(&self, mains: &BTreeSet<String>) -> BTreeSet<String> {
        let copied = mains.iter().filter(|main| self.may_reach_members(main));
        copied
            .flat_map(|main| self.possible_members(main))
            .collect()
    }

    /// Returns whether a topic's tickets may be copied to its family. That needs a consumer that
    /// receives tickets, which is unknown for a topic that the configuration does not mention.
    fn may_reach_members(&self, main: &str) -> bool {
        let mut families = self.comparison.config.families.members.iter();
        families.any(|family| family.trusts_tickets && family.main.matches(main))
            || match redeem_settings(self.comparison, main) {
                Some(offload) => offload.redeem != Redeem::All,
                None => !self.rules.accepts_copies(main),
            }
    }

    /// Returns one name for each pattern by which a topic's members are found.
    fn possible_members(&self, main: &str) -> Vec<String> {
        let families = &self.comparison.config.families;
        let declared = families
            .members
            .iter()
            .filter(|family| family.main.matches(main));
        let mut is_open_ended = families.detect;
        let mut names = Vec::new();
        for pattern in declared.flat_map(|family| family.retry.iter().chain(&family.dead_letter)) {
            match pattern {
                TopicPattern::Exact(name) | TopicPattern::Glob(name) => {
                    names.push(name.replace(['*', '?'], "0"));
                }
                TopicPattern::Regex(_) => is_open_ended = true,
            }
        }
        if is_open_ended {
            names.extend(COMMON_MEMBER_NAMES.map(str::to_owned));
        }
        names.iter().map(|name| name.replace(MAIN, main)).collect()
    }
}

/// Returns the retry and dead-letter topics that a record of this topic can reach, over any number
/// of steps.
fn relatives(families: &Families, topic: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    // A record that fails in a retry topic moves on to the other members of the same family.
    let mut open: Vec<_> = families
        .of_main(topic)
        .into_iter()
        .chain(families.of_member(topic))
        .collect();
    while let Some(family) = open.pop() {
        found.extend(family.absent.iter().cloned());
        for member in &family.members {
            if found.insert(member.topic.to_string()) {
                open.extend(families.of_main(&member.topic));
            }
        }
    }
    found
}

fn doubt(topic: &String, answers: &ClusterFacts, commands: &Commands) -> Doubt {
    if answers.hidden.contains(topic) {
        Doubt::HiddenTopic {
            topic: topic.clone(),
            grant: commands.allow(&["Describe", "Read"], AclResource::Topic(topic)),
        }
    } else {
        Doubt::UnconfirmedTopic(topic.clone())
    }
}
