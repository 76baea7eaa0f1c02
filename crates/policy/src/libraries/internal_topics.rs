//! Recognises the internal topics of Kafka and its ecosystem by name.

use crate::libraries::framework::Framework;

/// The system that owns an internal topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum InternalTopicOwner {
    /// Kafka.
    Kafka,
    /// Kafka Streams.
    Streams,
    /// Kafka Connect.
    Connect,
    /// MirrorMaker 2.
    MirrorMaker,
    /// A schema registry.
    Registry,
    /// Debezium.
    Debezium,
}

impl InternalTopicOwner {
    /// Returns the owner's name in the possessive form.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Kafka => "Kafka's own",
            Self::Streams => "Kafka Streams'",
            Self::Connect => "Kafka Connect's",
            Self::MirrorMaker => "MirrorMaker's",
            Self::Registry => "a schema registry's",
            Self::Debezium => "Debezium's",
        }
    }
}

/// Returns whether Kafka itself writes to a topic of this name. Other names with two leading
/// underscores, such as `__GROUP__retry`, belong to applications.
pub(crate) fn is_internal_to_kafka(name: &str) -> bool {
    const KAFKA: [&str; 5] = [
        "__consumer_offsets",
        "__transaction_state",
        "__share_group_state",
        "__remote_log_metadata",
        "__cluster_metadata",
    ];
    KAFKA.contains(&name)
}

/// Returns the system that owns a topic of this name; `None` if the name is not recognised.
pub fn internal_topic_owner(name: &str, is_internal: bool) -> Option<InternalTopicOwner> {
    if is_internal || is_internal_to_kafka(name) {
        return Some(InternalTopicOwner::Kafka);
    }
    const STREAMS_ENDINGS: [&str; 4] = [
        "-changelog",
        "-repartition",
        // A foreign-key join that has a name
        "-subscription-registration-topic",
        "-subscription-response-topic",
    ];
    let is_unnamed_join =
        name.contains("-KTABLE-FK-JOIN-SUBSCRIPTION-") && name.ends_with("-topic");
    if is_unnamed_join || STREAMS_ENDINGS.iter().any(|ending| name.ends_with(ending)) {
        return Some(InternalTopicOwner::Streams);
    }
    let mirrors = name == "heartbeats"
        || name.ends_with(".heartbeats")
        || name.ends_with(".checkpoints.internal")
        || name.starts_with("mm2-") && name.ends_with(".internal");
    // Strimzi's names for the topics of MirrorMaker's workers are like
    // `mirrormaker2-cluster-configs`.
    if mirrors || is_worker_topic(name, "mirrormaker2") {
        return Some(InternalTopicOwner::MirrorMaker);
    }
    if Framework::is_schema_history(name) {
        return Some(InternalTopicOwner::Debezium);
    }
    if name == "_schemas" || name.starts_with("_schemas_") || name.starts_with("_schemas-") {
        return Some(InternalTopicOwner::Registry);
    }
    is_worker_topic(name, "connect").then_some(InternalTopicOwner::Connect)
}

/// Recognises names such as `connect-configs`, `my-connect-offsets`, `connect-cluster-status` and
/// `connect_statuses`: the last part names the content, and an earlier part is `program`.
fn is_worker_topic(name: &str, program: &str) -> bool {
    let parts: Vec<&str> = name.split(['-', '_', '.']).collect();
    let Some((last, before)) = parts.split_last() else {
        return false;
    };
    let contents = [
        "configs", "config", "offsets", "offset", "status", "statuses",
    ];
    contents.contains(last) && before.contains(&program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_owner_of_an_internal_topic_is_recognized_by_the_topic_name() {
        for (name, internal, owner) in [
            ("__consumer_offsets", true, Some(InternalTopicOwner::Kafka)),
            ("__consumer_offsets", false, Some(InternalTopicOwner::Kafka)),
            ("__billing__retry", false, None),
            (
                "app-KSTREAM-AGGREGATE-STATE-STORE-0000000003-changelog",
                false,
                Some(InternalTopicOwner::Streams),
            ),
            (
                "app-KSTREAM-KEY-SELECT-0000000002-repartition",
                false,
                Some(InternalTopicOwner::Streams),
            ),
            ("changelog", false, None),
            ("connect-configs", false, Some(InternalTopicOwner::Connect)),
            (
                "docker-connect-offsets",
                false,
                Some(InternalTopicOwner::Connect),
            ),
            (
                "connect-cluster-status",
                false,
                Some(InternalTopicOwner::Connect),
            ),
            (
                "my_connect_statuses",
                false,
                Some(InternalTopicOwner::Connect),
            ),
            (
                "mirrormaker2-cluster-offsets",
                false,
                Some(InternalTopicOwner::MirrorMaker),
            ),
            ("connected-status", false, None),
            ("connect", false, None),
            ("heartbeats", false, Some(InternalTopicOwner::MirrorMaker)),
            (
                "east.checkpoints.internal",
                false,
                Some(InternalTopicOwner::MirrorMaker),
            ),
            (
                "mm2-offset-syncs.west.internal",
                false,
                Some(InternalTopicOwner::MirrorMaker),
            ),
            ("_schemas", false, Some(InternalTopicOwner::Registry)),
            ("_schemas_europe", false, Some(InternalTopicOwner::Registry)),
            (
                "app-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-0000000014-topic",
                false,
                Some(InternalTopicOwner::Streams),
            ),
            ("orders", false, None),
        ] {
            assert_eq!(internal_topic_owner(name, internal), owner, "{name}");
        }
    }
}
