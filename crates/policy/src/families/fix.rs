//! Chooses the change that closes a gap, for the findings, the admin API and the log.

use sizegate_config::families::{Family, Member};

use super::{Declaration, Gap, LimitOwner};
use crate::rules::Policy;

/// The change that closes an open gap.
#[derive(Debug)]
pub enum GapFix {
    /// Enforce the family, whose member only shares a limit with its main topic.
    Declare(Declaration),
    /// Raise the `max.request.size` of the member's writer to this many bytes. `None` if the main
    /// topic offloads, because then only the operator knows the largest value.
    Writer(Option<u64>),
    /// Raise this config of the member to this many bytes.
    TopicConfig(&'static str, u64),
    /// Raise the member's limit in the configuration to this many bytes.
    Rule(u64),
    /// Limit the main topic too, or lift the member's limit.
    MainIsUnlimited,
}

impl Policy {
    /// Returns the change that closes a gap. A gap of zero needs no change, unless it is zero only
    /// because of the room for dead letters. That room may not cover older, larger records.
    pub fn gap_fix(&self, family: &Family, member: &Member, gap: &Gap) -> Option<GapFix> {
        if let Some(declaration) = self.declaration(family, member, gap) {
            return Some(GapFix::Declare(declaration));
        }
        let needed = match gap.missing_bytes {
            Some(0) => return None,
            Some(missing) => gap.member_bytes.saturating_add(missing),
            None => return Some(GapFix::MainIsUnlimited),
        };
        Some(match (gap.holder, gap.topic_config) {
            (LimitOwner::Writer, _) => {
                let is_unbounded = self.redeems_originals(&family.main)
                    && gap.main_bytes == Some(self.frame_bytes);
                GapFix::Writer((!is_unbounded).then_some(needed))
            }
            (LimitOwner::Member, Some(key)) => GapFix::TopicConfig(key, needed),
            (LimitOwner::Member, None) => GapFix::Rule(needed),
        })
    }
}

impl GapFix {
    /// Describes the change to one member, starting in lowercase. Returns `None` if the operator
    /// has to choose one.
    pub fn text(&self, topic: &str, gap: &Gap) -> Option<String> {
        Some(match self {
            Self::Declare(Declaration {
                entry: Some(entry),
                after,
            }) => {
                format!("declare the family in families.members, as in {entry}{after}")
            }
            Self::Declare(Declaration { entry: None, after }) => format!("list {topic}{after}"),
            Self::Writer(None) => format!(
                "its main topic offloads, so raise max.request.size above the largest value plus the headroom in the \
                 producer that writes {topic}, and set families.members[].writer_max_request_size to `none`"
            ),
            Self::Writer(Some(needed)) => format!(
                "raise max.request.size to {needed} in the producer that writes {topic}, and set \
                 families.members[].writer_max_request_size to match (or to `none` if it is known to be large enough)"
            ),
            Self::TopicConfig(key, needed) => format!("raise {topic}'s {key} to at least {needed}"),
            Self::Rule(needed) => format!(
                "give {topic} a rule with {}: {needed}",
                gap.gate.limit_key()
            ),
            Self::MainIsUnlimited => return None,
        })
    }
}
