//! The checks that `check --cluster` runs.

labelled! {
    /// The check that produced a finding. The `ignore` setting refers to checks by their labels.
    FindingRule {
        /// A family member's limit is below that of its main topic plus the headroom.
        FamilyMemberTooSmall = "family_member_too_small",
        /// The producer that writes to a family member may accept less than the main topic's limits
        /// allow.
        FamilyWriterTooSmall = "family_writer_too_small",
        /// Families contain each other as members.
        FamilyCircle = "family_circle",
        /// A main topic or member named in the configuration does not exist.
        FamilyMemberAbsent = "family_member_absent",
        /// A family member is stored with a different codec than its main topic.
        FamilyCodec = "family_codec",
        /// A record that fits the main topic when compressed may not fit its dead-letter topic
        /// uncompressed.
        FamilyUncompressed = "family_uncompressed",
        /// `segment.bytes` is below the limit.
        SegmentBelowLimit = "segment_below_limit",
        /// `max.decompressed.message.bytes` is below the size that sizegate's limits allow.
        DecompressedBelowLimit = "decompressed_below_limit",
        /// `socket.request.max.bytes` is too small for the limits.
        SocketBelowLimit = "socket_below_limit",
        /// `listener.frame_bytes` is too small for the limits.
        FrameBelowLimit = "frame_below_limit",
        /// `listener.frame_bytes` allows requests that make the broker close the connection.
        FrameAboveSocket = "frame_above_socket",
        /// A topic's override is above the broker default.
        OverrideAboveBroker = "override_above_broker",
        /// Brokers have different values of `message.max.bytes`.
        BrokersDiffer = "brokers_differ",
        /// The replica fetch settings are below the limit.
        ReplicaFetchBelowLimit = "replica_fetch_below_limit",
        /// The broker's `fetch.max.bytes` is below the limit.
        FetchBelowLimit = "fetch_below_limit",
        /// The topic has its own codec, so the broker recompresses batches and checks their size
        /// again.
        Recompressed = "recompressed",
        /// A batch limit is too small for clients that batch records.
        SmallBatchLimit = "small_batch_limit",
        /// A rule matches no topic.
        RuleMatchesNoTopic = "rule_matches_no_topic",
        /// Earlier rules match every topic that a rule matches.
        RuleNeverReached = "rule_never_reached",
        /// The effective limits refuse records that an internal topic of Kafka, Streams, Connect or
        /// MirrorMaker accepts.
        InternalTopic = "internal_topic",
        /// A topic has a config value that its rule forbids.
        TopicConfigBroken = "topic_config_broken",
        /// A topic retains tickets for longer than the store retains their objects.
        ClaimRetentionShort = "claim_retention_short",
        /// A topic that holds tickets is compacted.
        ClaimCompacted = "claim_compacted",
        /// A compacted topic is configured to omit records whose values are lost.
        ClaimCompactedFallback = "claim_compacted_fallback",
        /// A topic's fallback topic does not exist.
        ClaimFallbackMissing = "claim_fallback_missing",
        /// A topic is offloaded and redeemed, but its retry or dead-letter topic is not offloaded.
        ClaimMemberInline = "claim_member_inline",
        /// Brokers may copy tickets into a share group's dead-letter topic, where they cannot be
        /// redeemed.
        ClaimShareDeadLetters = "claim_share_dead_letters",
        /// A topic holds tickets, but the configuration has no `claim_check`.
        ClaimCheckMissing = "claim_check_missing",
        /// Tickets were signed with a key that is no longer configured.
        ClaimKeyMissing = "claim_key_missing",
        /// Tickets were signed with a different secret than their key currently has.
        ClaimKeyChanged = "claim_key_changed",
        /// The bootstrap servers belong to different clusters.
        BootstrapClustersDiffer = "bootstrap_clusters_differ",
        /// A broker's id is not in `listener.node_ports.node_ids`.
        BrokerOutsideNodeIds = "broker_outside_node_ids",
        /// An ACL names a host, but brokers see only sizegate's address.
        AclByHost = "acl_by_host",
        /// Clients that need no credentials reach the brokers with sizegate's certificate.
        ClientCertificateShared = "client_certificate_shared",
        /// One of a rule's patterns matches no topic, although another does.
        PatternMatchesNoTopic = "pattern_matches_no_topic",
        /// The brokers accept the control plane's connections, but not those made for clients.
        ClientsCannotConnect = "clients_cannot_connect",
        /// Two live brokers map to the same port of `listener.node_ports.count`.
        BrokerPortConflict = "broker_port_conflict",
        /// The side topic of a topic that diverts is missing, too small or not writable.
        DivertTopicUnusable = "divert_topic_unusable",
        /// A topic that diverts, or its side topic, is compacted.
        DivertCompacted = "divert_compacted",
        /// A rule's `batch_bytes` is above the limit of one of its topics, which it cannot raise.
        RuleAboveTopic = "rule_above_topic",
        /// A broker cannot be reached at the address that it advertises.
        BrokerUnreachable = "broker_unreachable",
        /// A side topic deletes diverted records earlier than their origin would.
        DivertRetentionShort = "divert_retention_short",
    }
}
