//! The reasons why the set of referenced objects may be incomplete. A doubt protects every object
//! that it could affect.

/// Doubts beyond this number are only counted.
const MAX_SHOWN: usize = 10;

/// A reason not to call any object unreferenced.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Doubt {
    #[error(
        "topic {topic} may hold tickets, but these credentials are not authorized to describe it, so it is unknown \
         whether it exists. Grant: {grant}"
    )]
    HiddenTopic { topic: String, grant: String },
    #[error(
        "retry and dead-letter topics may hold tickets, but these credentials are not authorized to describe names \
         such as {example}, so some may be hidden. List them by name in families.members and set families.detect to \
         false, or grant: {grant}"
    )]
    HiddenMembers { example: String, grant: String },
    #[error(
        "topic {0} may hold tickets, and the cluster neither lists it nor confirms that it does not exist. Try again"
    )]
    UnconfirmedTopic(String),
    #[error(
        "tickets in topic {topic} refer to the store {theirs}, but claim_check.store is {ours}. Use the same address \
         as the proxy. If the objects were moved, list the old address in claim_check.earlier_stores or \
         claim_check.earlier_reference_stores"
    )]
    ForeignStore {
        topic: String,
        theirs: String,
        ours: String,
    },
    #[error(
        "the store {store} is empty: it has no object and no marker of cluster {cluster}, although there are tickets. \
         Either {key} is wrong, or its volume is not mounted"
    )]
    EmptyStore {
        key: &'static str,
        store: String,
        cluster: String,
    },
    #[error(
        "topic {0} has objects and values above its offload threshold, but no ticket. If cluster.bootstrap_servers \
         points to a proxy that redeems tickets, use the brokers' addresses instead"
    )]
    NoTickets(String),
    #[error("{0}")]
    Unreadable(String),
    #[error("mirror {cluster_id}: {why}")]
    Mirror { cluster_id: String, why: String },
}

impl Doubt {
    /// Creates a doubt about the tickets in a mirror.
    pub(super) fn in_mirror(cluster_id: &str, why: impl std::fmt::Display) -> Self {
        Self::Mirror {
            cluster_id: cluster_id.to_owned(),
            why: why.to_string(),
        }
    }
}

/// Returns one line for each doubt.
pub(super) fn describe(doubts: &[Doubt]) -> Vec<String> {
    let mut lines: Vec<String> = doubts
        .iter()
        .take(MAX_SHOWN)
        .map(ToString::to_string)
        .collect();
    if let Some(more @ 1..) = doubts.len().checked_sub(MAX_SHOWN) {
        lines.push(format!("and {more} more"));
    }
    lines
}
