//! Describes how long a scenario's topics keep their records, their family, and whether there is a
//! reference store.

use std::fmt;

use super::claims::SCANS;
use super::{KIB, MIB, Topic};

/// A topic whose name marks it as a member of the family of [`SCANS`].
pub(in crate::simulation) const DEAD_LETTERS: Topic = Topic {
    name: "scans-dlt",
    max_message_bytes: 128 * KIB,
    codec: None,
};
/// A topic that is a member only if it is declared.
pub(in crate::simulation) const PARKED: Topic = Topic {
    name: "parked",
    ..DEAD_LETTERS
};
pub(in crate::simulation) const MEMBERS: [Topic; 2] = [DEAD_LETTERS, PARKED];
pub(in crate::simulation) const OVERSIZED_LOGS: Topic = Topic {
    name: "logs.oversized",
    max_message_bytes: 7 * MIB,
    codec: None,
};

/// `families.headroom`
pub(in crate::simulation) const HEADROOM_BYTES: usize = 8 * KIB;
/// Kafka's default `segment.ms`, which every topic has.
pub(in crate::simulation) const SEGMENT_DAYS: i64 = 7;
/// The default `claim_check.retention`.
const OBJECT_DAYS: i64 = 16;

#[derive(Debug, Clone, Default)]
pub(in crate::simulation) struct LifetimePlan {
    /// The topics that depart from Kafka's defaults. They exist even if the scenario would not have
    /// them otherwise.
    pub topics: Vec<(Topic, TopicSettings)>,
    pub family: Option<FamilyPlan>,
    pub has_reference_store: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::simulation) struct TopicSettings {
    pub retention: Retention,
    /// Whether DescribeConfigs answers `TOPIC_AUTHORIZATION_FAILED (29)` for the topic.
    pub is_denied: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::simulation) enum Retention {
    Days(i64),
    Forever,
    Compacted,
}

/// The declared family of [`SCANS`].
#[derive(Debug, Clone, Copy)]
pub(in crate::simulation) struct FamilyPlan {
    pub member: Topic,
    pub trusts_tickets: bool,
}

impl TopicSettings {
    pub(in crate::simulation) const DEFAULT: Self = Self::of(Retention::Days(7));

    pub(in crate::simulation) const fn of(retention: Retention) -> Self {
        Self {
            retention,
            is_denied: false,
        }
    }

    /// Returns whether the topic outlives the objects, as the manual defines that.
    pub(in crate::simulation) const fn outlives(self) -> bool {
        match self.retention {
            Retention::Days(days) => days + SEGMENT_DAYS + 1 > OBJECT_DAYS,
            Retention::Forever | Retention::Compacted => true,
        }
    }

    pub(in crate::simulation) fn is_compacted(self) -> bool {
        self.retention == Retention::Compacted
    }
}

impl LifetimePlan {
    pub(in crate::simulation) fn settings(&self, topic: &str) -> TopicSettings {
        let listed = self.topics.iter().find(|(it, _)| it.name == topic);
        listed.map_or(TopicSettings::DEFAULT, |(_, settings)| *settings)
    }

    /// Returns whether a topic is declared as a member, or is detected as one and not compacted.
    pub(in crate::simulation) fn is_member(&self, topic: Topic) -> bool {
        self.family.is_some_and(|family| family.member == topic)
            || (topic == DEAD_LETTERS && !self.settings(topic.name).is_compacted())
    }

    /// Returns the declared family whose main topic this is.
    pub(in crate::simulation) fn family_of(&self, main: Topic) -> Option<FamilyPlan> {
        self.family.filter(|_| main == SCANS)
    }

    /// Returns the configuration's `families` section.
    pub(in crate::simulation) fn families_yaml(&self) -> String {
        self.family.map_or(String::new(), |family| {
            format!(
                "families: {{headroom: {HEADROOM_BYTES}, members: [{{main: {}, dead_letter: [{}], trust_tickets: {}}}]}}\n",
                SCANS.name, family.member.name, family.trusts_tickets
            )
        })
    }
}

impl fmt::Display for LifetimePlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (topic, settings) in &self.topics {
            writeln!(f, "{}: {settings:?}", topic.name)?;
        }
        if self.has_reference_store {
            writeln!(f, "a reference store")?;
        }
        f.write_str(&self.families_yaml())
    }
}
