//! The public paths of earlier releases. Each is a re-export or an alias of an item in a workspace crate.

#![allow(missing_docs, reason = "the items are documented in their crates")]

pub mod batch {
    pub use sizegate_protocol::batch::{
        BATCH_HEADER_BYTES, BatchHeader, BatchPrefix as Front, BatchPrefix as Prefix, Checksum,
        ESTIMATE_OVERHEAD_BYTES, ESTIMATE_SURPLUS_BYTES, HeaderParts, Headers, Message,
        MessageStream, RecordCursor, RecordError, RecordParts, RecordSizes, RecordStream,
        as_one_batch, is_crc_valid as is_crc_right, largest_message, messages, prefix as front,
        prefix, put_varint, walk_records,
    };

    #[deprecated]
    pub type Rewritten = sizegate_protocol::batch::RewrittenBatch;
}

pub mod claim {
    pub use sizegate_store::{
        Failure, MoveOutcome as Moved, PutOutcome as Put, ReadProgress as Progress, Store, Upload,
        Uploaded, WantedValue,
    };
    pub use sizegate_ticket::{
        Capacity, Claim, ContentType, Costs, Delivery, Digest, FailureClass as Class, ForeignUri,
        Issuer, KeyError, KeyLayout as Layout, Keys, Namespace, ObjectForm, ObjectKey, OpenBatch,
        OpenBatchError as Unopened, Plan, PlanOutcome as Planned, Prices,
        RetentionCoverage as Cover, RewriteError, SignedTicket, SigningKey, StoreError, StoreUri,
        TICKET_HEADER as MARK_HEADER, Ticket, TicketError, TicketVerifyError as Refuted, UsedKey,
        compression_margin_bytes as allowance, deliver, encoded_header, offload, offset_delta,
        plan_offload, prefix_of, redeem, ticket_bytes, tickets, tickets_from,
    };

    pub use crate::compat::adapters::StoreUriExt;

    #[deprecated]
    pub type Fit = sizegate_ticket::OffloadLimits;
    #[deprecated]
    pub type Handle = sizegate_store::StoreHandle;
    #[deprecated]
    pub type Listed = sizegate_store::ObjectInfo;
    #[deprecated]
    pub type MarkedRecord = sizegate_ticket::TicketRecord;
    #[deprecated]
    pub type Need = sizegate_ticket::RetentionRequirement;
    #[deprecated]
    pub type OwnKey = sizegate_ticket::ParsedKey;
    #[deprecated]
    pub type Patience = sizegate_store::RetryPolicy;
    #[deprecated]
    pub type Rates = sizegate_ticket::Workload;
    #[deprecated]
    pub type Service = sizegate_store::StoreService;
    #[deprecated]
    pub type Values = sizegate_store::ValueReader;
    #[deprecated]
    pub type Waiting = sizegate_store::PendingValue;

    pub mod fallen {
        pub use sizegate_ticket::fallback_record::{
            ERROR, ERROR_MESSAGE, FALLBACK_HEADERS as FALLEN_HEADERS, ORIGINAL_OFFSET,
            ORIGINAL_PARTITION, ORIGINAL_TOPIC, ORIGINAL_TOPIC_ID,
        };

        #[deprecated]
        pub type FallenFrom = sizegate_ticket::fallback_record::FallbackOrigin;
    }
}

pub mod cluster {
    pub use sizegate_cluster::{
        Batches, CallError, Cluster, LOOKUP_TIMEOUT as ASK_DEADLINE, LearnedLimit,
        LimitsError as LimitsUnread, Link, Lookup, NewRecord, Node, Origin, PendingWrite, Position,
        ProbeResponse, Producer, ReadError, Status, StoredBatch, Topic, TopicLimit, TopicName,
        TopicReader, TopicSelection as Wanted, WriteError as NotWritten,
    };
    pub use sizegate_protocol::vocabulary::CompressionType;

    #[deprecated]
    pub type Alteration<'a> = sizegate_cluster::TopicConfigChange<'a>;
    #[deprecated]
    pub type Learned = sizegate_cluster::TopicLimit;
    #[deprecated]
    pub type NotAltered = sizegate_cluster::AlterFailure;
    #[deprecated]
    pub type Written = sizegate_cluster::RecordLocation;
}

pub mod codec {
    pub use sizegate_protocol::codec::{
        DecodeError, DecodeOutcome as End, DecodeSink as Output, Decoder, Decoders, EncodeError,
        Encoder, Encoding, UpperBound, crc32, gain_percent, scan_cost_bytes, scanned_bound,
        upper_bound,
    };

    #[deprecated]
    pub type Bound = sizegate_protocol::codec::UpperBound;
}

pub mod config {
    pub use sizegate_config::{
        AcceptedValue as Takes, AdminToken, Advertise, BatchLimit, Bounds, ClaimCheck, ClaimKey,
        ClientTls, Clients, Cluster, Codecs, Compression, Config, ConfigErrors, ConfigOrigin,
        ConfiguredLimit as InsideLimit, ControlPlaneTls, Decode, ENV_PREFIX, Env, Fallback,
        Histograms, HostPort, Identity, Ignore, KnownKey, Limits, Listener, LogFormat, LogLevel,
        MAIN, Mistake, Mode, NamePattern, Offload, Overrides, OwnAddresses, RecordKey, Redeem,
        Reload, Rule, Sasl, SaslMechanism, Secret, ServerTls, StoreFailureAction as StoreFailure,
        StoreOption, Telemetry, TopicConfig, TopicPattern, UnredeemedAction as Unredeemed,
        key_table, known_keys, process_env, reload, unknown_variables,
    };

    pub use crate::compat::adapters::{ClaimCheckExt, load};

    #[deprecated]
    pub type Families = sizegate_config::FamiliesConfig;
    #[deprecated]
    pub type Family = sizegate_config::FamilyConfig;
    #[deprecated]
    pub type RefusalsTopic = sizegate_config::RefusalsConfig;
}

pub mod error_code {
    pub use sizegate_protocol::error_code::{
        CLUSTER_AUTHORIZATION_FAILED, DUPLICATE_SEQUENCE_NUMBER, FETCH_SESSION_ID_NOT_FOUND,
        ILLEGAL_SASL_STATE, INVALID_PRODUCER_EPOCH, INVALID_PRODUCER_ID_MAPPING, INVALID_RECORD,
        INVALID_TOPIC_EXCEPTION, LEADER_NOT_AVAILABLE, MESSAGE_TOO_LARGE, NOT_ENOUGH_REPLICAS,
        NOT_ENOUGH_REPLICAS_AFTER_APPEND, NOT_LEADER_OR_FOLLOWER, OFFSET_OUT_OF_RANGE,
        OUT_OF_ORDER_SEQUENCE_NUMBER, POLICY_VIOLATION, RECORD_LIST_TOO_LARGE, REQUEST_TIMED_OUT,
        TOPIC_AUTHORIZATION_FAILED, TRANSACTIONAL_ID_AUTHORIZATION_FAILED, UNKNOWN_PRODUCER_ID,
        UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION, UNSUPPORTED_VERSION, error_name,
        is_retriable,
    };
}

pub mod explain {
    pub use sizegate_policy::explain::{
        Advice, AdviceState as State, BadQuestion, Candidate, CandidateRole as Role, Check,
        CheckOutcome as Outcome, CheckOutcome, DEFAULT_MAX_REQUEST_SIZE, EstimatedRecord,
        Explanation, GateLimit, Party, Question, client_names, explain,
    };

    #[deprecated]
    pub type Facts<'a> = sizegate_policy::explain::ExplainInputs<'a>;
    #[deprecated]
    pub type Ground<'a> = sizegate_policy::explain::ExplainInputs<'a>;
    #[deprecated]
    pub type RecordSizes = sizegate_policy::explain::EstimatedRecord;
}

pub mod families {
    pub use sizegate_config::families::{
        Alignment, Families, Family, Member, MemberKind, Membership, infer_family as relative,
    };

    #[deprecated]
    pub type Relative = sizegate_config::families::ImpliedFamily;
}

pub mod findings {
    pub use sizegate_policy::findings::{
        Acknowledged, AclResource as Resource, AclResource, BrokerFacts, Cleanup, ClusterFacts,
        Commands, Comparison, Finding, InternalTopicOwner as Owner, MaxRecordAge as Stay, Setting,
        SettingSource, Severity, Synonym, TopicFacts, acknowledge, find,
        internal_topic_owner as side_kind,
    };
    pub use sizegate_protocol::vocabulary::{
        COMPRESSION_TYPE, FindingRule, MAX_DECOMPRESSED_MESSAGE_BYTES, MAX_MESSAGE_BYTES,
        SEGMENT_BYTES,
    };

    #[deprecated]
    pub type Kept = sizegate_policy::findings::TopicRetention;
    #[deprecated]
    pub type Step<T> = sizegate_policy::findings::facts::Synonym<T>;
    #[deprecated]
    pub type Unseen = sizegate_policy::findings::UnreadFact;
    #[deprecated]
    pub type Value = sizegate_policy::findings::ComparedValue;

    pub mod align {
        pub use sizegate_policy::findings::align::{AlignPlan, plan};

        #[deprecated]
        pub type Change = sizegate_policy::findings::align::ConfigIncrease;
        #[deprecated]
        pub type Plan = sizegate_policy::findings::align::AlignPlan;
        #[deprecated]
        pub type Raise = sizegate_policy::findings::align::ConfigIncrease;
    }

    pub mod claims {
        pub use sizegate_policy::findings::claims::{
            HolderRole as Role, format_days as days, holders, required_retention as need,
        };

        #[deprecated]
        pub type Holder<'a> = sizegate_policy::findings::claims::TicketHolder<'a>;
    }

    pub mod facts {
        pub use sizegate_policy::findings::facts::{
            BrokerFacts, Cleanup, ClusterFacts, MaxRecordAge as Stay, Setting, SettingSource,
            Synonym, TopicFacts,
        };

        #[deprecated]
        pub type Kept = sizegate_policy::findings::facts::TopicRetention;
        #[deprecated]
        pub type Step<T> = sizegate_policy::findings::facts::Synonym<T>;
        #[deprecated]
        pub type Unseen = sizegate_policy::findings::facts::UnreadFact;
    }

    pub mod governed {
        pub use sizegate_policy::findings::governed::{
            configs_before_change as known, in_force, topic_change as step,
        };
    }
}

pub mod inspect {
    pub use sizegate_protocol::inspect::{
        InspectVerdict as Finding, InspectVerdict as Judgement, Inspection, LargestParts,
        NearGates, Proof, Scratch, Sizes, Undecodable, inspect, inspect_message_set, key_of,
        within_by_header,
    };

    #[deprecated]
    pub type DeepLimits = sizegate_protocol::inspect::ContentLimits;
    #[deprecated]
    pub type Effort = sizegate_protocol::inspect::InspectOptions;
    #[deprecated]
    pub type Measures = sizegate_protocol::inspect::BatchMaxima;
    #[deprecated]
    pub type Over = sizegate_protocol::inspect::SizeViolation;
    #[deprecated]
    pub type RecordAt = sizegate_protocol::inspect::RecordSummary;
    #[deprecated]
    pub type SizesTally = sizegate_protocol::inspect::SizeBuckets;
}

pub mod net {
    pub use sizegate_net::{
        AcceptError as NotAccepted, Acceptor, Connector, Pipe, Stream, TlsConfigError,
        TlsPeer as Peer, TlsPeer as Side, explain_tls_error as explained, lend_pipe, tls_reason,
    };

    #[deprecated]
    pub type Own = sizegate_net::SelfConnectionGuard;
}

pub mod patterns {
    pub use sizegate_config::patterns::{MAIN, NamePattern, TopicPattern};
}

pub mod policy {
    pub use sizegate_policy::{
        BatchFacts, ClaimRules, Client, ClientRules, CodecRule, ConfigOp as Op,
        ConfigRequestKind as Manner, ConfigValue, ConsumerId, Enforcement as Blame, Enforcement,
        Framework, GovernedKey, Library, Limit, LoopDetector, MemberBound, MemberLimit, Policy,
        Refusal, RefusedCodec, ResendKey, SentBatch, Size, TRACKED_BATCH_BYTES as LARGE_BYTES,
        TopicPartition, TopicPolicy, Violation, error_code, producer_codec_setting as setting_for,
    };
    pub use sizegate_protocol::vocabulary::{
        Action, BATCHING_BYTES, Codec, ErrorCode, Gate, LimitSource as Source,
    };

    #[deprecated]
    pub type Arrival = sizegate_policy::RequestArrival;
    #[deprecated]
    pub type Change = sizegate_policy::ConfigChange;
    #[deprecated]
    pub type LargeServed = sizegate_policy::ServedLargeBatch;
    #[deprecated]
    pub type Learned = sizegate_policy::LearnedBatchLimit;
    #[deprecated]
    pub type LingerWatch<T> = sizegate_policy::LingerDetector<T>;
    #[deprecated]
    pub type Offloading = sizegate_policy::OffloadPolicy;
    #[deprecated]
    pub type Pass = sizegate_policy::ReadPass;
    #[deprecated]
    pub type Place = sizegate_policy::TopicPartition;
    #[deprecated]
    pub type RecordAt = sizegate_policy::RecordSummary;
    #[deprecated]
    pub type Sent = sizegate_policy::SentBatch;
    #[deprecated]
    pub type StuckWatch = sizegate_policy::StuckConsumerTracker;
    #[deprecated]
    pub type Suspect<T> = sizegate_policy::LingerSuspect<T>;
    #[deprecated]
    pub type Visits = sizegate_policy::BatchVisits;

    pub mod families {
        pub use sizegate_config::families::{
            Alignment, Families, Family, Member, MemberKind, Membership, infer_family as relative,
        };
        pub use sizegate_policy::families::{Gap, LimitOwner as Holder, MemberRecords, gaps};

        #[deprecated]
        pub type Reach<'a> = sizegate_policy::families::ReachableMember<'a>;
        #[deprecated]
        pub type Relative = sizegate_config::families::ImpliedFamily;

        pub mod opening {
            pub use sizegate_policy::families::opening::{
                FamilyVerdict, GapKind as Opening, OpenedGap, TopicChange, judge, refusal,
            };

            #[deprecated]
            pub type InForce = sizegate_policy::families::opening::BatchSettings;
        }
    }

    pub mod lifetime {
        pub use sizegate_policy::lifetime::{
            RetentionKey as LifeKey, refusal, retention_shortfall as outlives,
        };

        #[deprecated]
        pub type Life = sizegate_policy::lifetime::RetentionSettings;
        #[deprecated]
        pub type OwnSettings = sizegate_policy::lifetime::RetentionOverrides;
    }

    pub mod topic_config {
        pub use sizegate_policy::topic_config::{
            Breach, BreachKind as Fault, ConfigOp as Op, ConfigRequestKind as Manner, ConfigValue,
            GovernedKey, KnownConfigs, KnownValue, ValueAfterChange as After, breaches,
            needs_cluster_configs as needs_known, refusal, value_after_change as after,
        };

        #[deprecated]
        pub type Change = sizegate_policy::topic_config::ConfigChange;
    }
}

pub mod proxy {
    pub use sizegate_proxy::{
        Advertised, BoundSockets, Budget, Claims, ClientInfo, ConfirmationCache as SharedConfirmed,
        FamilyLock as FamilyTurns, Listeners, PredictedVerdict as Fate, RefusalTopic, Shared,
    };

    #[deprecated]
    pub type Book = sizegate_proxy::Advertised;
    #[deprecated]
    pub type Bound = sizegate_proxy::BoundSockets;
    #[deprecated]
    pub type Trial = sizegate_proxy::DryRun;
    #[deprecated]
    pub type Tried = sizegate_proxy::DryRunResult;
}

pub mod telemetry {
    pub use sizegate_protocol::error_code::error_name;
    pub use sizegate_protocol::text::rfc3339;
    pub use sizegate_telemetry::{
        BatchCounts, BrokerRefusal, ClaimCounts, ClaimMetrics, ClaimTopicView, ClaimsView,
        ClientConnection, ClientView, CodecMetrics, ConnectedClients, Counter, FetchSetting,
        GateCounts, HeldView, LargestSizes, LastSizes, LiveState as Known, LiveState, Metrics,
        MissingFallbackView, OTHER, OVERSIZED_NOTE, Observation as Sighting, Observation,
        Observations, OversizedFetch, Peer, RecentGroup, RefusalEntry as Refused, RefusalQuery,
        RefusalRecord, Refusals, SizeBounds, SizeBucket, SizeDistribution, SizeHistogram,
        StoreView, TimeHistogram, TopicMetrics, api_name, stuck_note,
    };

    #[deprecated]
    pub type Clients = sizegate_telemetry::ConnectedClients;
    #[deprecated]
    pub type FamilyFit = sizegate_telemetry::FamilyAlignment;
    #[deprecated]
    pub type Lingering = sizegate_telemetry::LingeringRecord;
    #[deprecated]
    pub type Observed = sizegate_telemetry::ObserverFindings;
    #[deprecated]
    pub type Oversized = sizegate_telemetry::OversizedFetch;
    #[deprecated]
    pub type Seen<S> = sizegate_telemetry::ObservationEntry<S>;
    #[deprecated]
    pub type Sightings<S> = sizegate_telemetry::Observations<S>;
    #[deprecated]
    pub type Stuck = sizegate_telemetry::StuckConsumer;

    pub mod log {
        pub use sizegate_telemetry::log::{
            CloseLog, LEVEL_VARIABLE, LevelHandle, LogError, OffloadLog, RedeemLog, RefusalJson,
            RefusalLog, RefusalRecords, init, validate_level_variable,
        };
    }
}

pub mod text {
    pub use sizegate_protocol::text::rfc3339;
}

pub mod vocabulary {
    pub use sizegate_protocol::vocabulary::{
        Action, BATCHING_BYTES, CLEANUP_POLICY, COMPRESSION_TYPE, Codec, CompressionType,
        DEFAULT_MAX_REQUEST_SIZE, ErrorCode, FEW_BYTES, FEW_SECONDS, FindingRule, Gate, Histograms,
        LIMITS, Limit, LimitSource as Source, LogFormat, LogLevel, MAX_DECOMPRESSED_MESSAGE_BYTES,
        MAX_MESSAGE_BYTES, MESSAGE_MAX_BYTES, MemberLimit, RETENTION_MS, RecordKey, SEGMENT_BYTES,
        SEGMENT_MS, SIZE_BOUNDS_BYTES, SOCKET_REQUEST_MAX_BYTES, Size, TIME_BOUNDS_NANOS,
        size_bucket,
    };
}

pub mod wire {
    pub use sizegate_protocol::wire::addresses::AddressMap as AddressBook;
    pub use sizegate_protocol::wire::{
        AddressMap, FrameHead, HEAD_BYTES, Malformed, MalformedReason as Reason, Reader, Walker,
        Writer,
    };

    pub mod addresses {
        pub use sizegate_protocol::wire::addresses::{
            AddressMap as AddressBook, AddressMap, TailKind, has_addresses, is_rewritten_whole,
            rewrite, rewrite_endpoint_tags, rewrite_metadata_head, rewrite_tail,
            rewrite_tail_in_place,
        };
    }

    pub mod api {
        pub use sizegate_protocol::wire::api::{
            ALTER_CONFIGS, API_VERSIONS, CONSUMER_GROUP_HEARTBEAT, CREATE_TOPICS, DESCRIBE_CLUSTER,
            DESCRIBE_QUORUM, FETCH, FIND_COORDINATOR, FrameHead, HEAD_BYTES,
            INCREMENTAL_ALTER_CONFIGS, JOIN_GROUP, LIST_OFFSETS, METADATA,
            MIN_REQUEST_BYTES as SHORTEST_REQUEST_BYTES, OFFSET_FETCH, PREFIX_BYTES, PRODUCE,
            SASL_AUTHENTICATE, SASL_HANDSHAKE, SHARE_ACKNOWLEDGE, SHARE_FETCH,
            STREAMS_GROUP_HEARTBEAT, client_id, foreign_protocol, frame_client_id, highest_version,
            request_bytes, whole_response,
        };
    }

    pub mod api_versions {
        pub use sizegate_protocol::wire::api_versions::{
            ClientSoftware, clamp, client_software, forwarded,
        };
    }

    pub mod config_requests {
        pub use sizegate_protocol::wire::config_requests::{
            ConfigApi, ConfigKey, MAX_ENTRIES as MOST_ENTRIES, Operation, RESOURCE_BROKER,
            RESOURCE_TOPIC, Resource,
        };

        #[deprecated]
        pub type Layout = sizegate_protocol::wire::config_requests::ConfigRequestLayout;
    }

    pub mod config_response {
        pub use sizegate_protocol::wire::config_response::{RefusedResource, merge, response};
    }

    pub mod consumer {
        pub use sizegate_protocol::wire::consumer::{
            ConsumerRequest, ConsumerRequestVisitor as Positioned,
        };
    }

    pub mod fetch {
        pub use sizegate_protocol::wire::fetch::{
            PartitionRequest, ResponseReader, ResponseVisitor as Served, ResponseVisitor, VERSIONS,
        };

        pub use crate::compat::fetch_reader::{
            RequestReader, RequestVisitor as Asked, RequestVisitor,
        };

        #[deprecated]
        pub type Ask = sizegate_protocol::wire::fetch::PartitionRequest;
        #[deprecated]
        pub type FetchAnswer = sizegate_protocol::wire::fetch::ResponseReader;
        #[deprecated]
        pub type FetchRequest = crate::compat::fetch_reader::RequestReader;
    }

    pub mod fetch_request {
        pub use sizegate_protocol::wire::fetch_request::{
            FIRST_FLEXIBLE_VERSION, FIRST_SESSION_VERSION, FIRST_TOPIC_ID_VERSION, FetchTopicEntry,
            INITIAL_EPOCH,
        };

        #[deprecated]
        pub type Layout = sizegate_protocol::wire::fetch_request::FetchRequestLayout;
        #[deprecated]
        pub type PartitionEntry = sizegate_protocol::wire::fetch_request::FetchRequestPartition;
    }

    pub mod fetch_response {
        pub use sizegate_protocol::wire::fetch_response::{Replacement, error_response};

        #[deprecated]
        pub type Aborted = sizegate_protocol::wire::fetch_response::AbortedTransaction;
        #[deprecated]
        pub type Layout = sizegate_protocol::wire::fetch_response::FetchResponseLayout;
        #[deprecated]
        pub type PartitionEntry = sizegate_protocol::wire::fetch_response::FetchResponsePartition;
    }

    pub mod produce {
        pub use sizegate_protocol::wire::produce::{
            FIRST_FLEXIBLE_VERSION, FIRST_TOPIC_ID_VERSION, MAX_ENTRIES as MOST_ENTRIES,
            PartialParse as Ahead, PartitionEntry, SameShape, TopicEntry, TopicKey, encoded_key,
        };
        pub use sizegate_protocol::wire::splice::Piece;

        #[deprecated]
        pub type Layout = sizegate_protocol::wire::produce::ProduceLayout;
    }

    pub mod produce_answer {
        pub use sizegate_protocol::wire::produce_response::{
            BatchIndexAndErrorMessage as RecordError, FIRST_MESSAGE_VERSION, PartitionResult,
            TopicResult, plain_throttle_ms,
        };

        #[deprecated]
        pub type ProduceAnswer = sizegate_protocol::wire::produce_response::ProduceResponse;
    }

    pub mod produce_response {
        pub use sizegate_protocol::wire::produce_response::{
            BatchIndexAndErrorMessage, FIRST_MESSAGE_VERSION, PartitionResult, ProduceResponse,
            TopicResult, plain_throttle_ms,
        };
    }

    pub mod record_batch {
        pub use sizegate_protocol::wire::record_batch::{
            ATTRIBUTES_AT, ATTRIBUTES_LOW_AT, BASE_OFFSET_AT, BASE_SEQUENCE_AT, BASE_TIMESTAMP_AT,
            BATCH_HEADER_BYTES, BATCH_LENGTH_AT, CRC_AT, LAST_OFFSET_DELTA_AT, LOG_OVERHEAD_BYTES,
            MAGIC_AT, MAX_TIMESTAMP_AT, MIN_LENGTH as LEAST_LENGTH, PARTITION_LEADER_EPOCH_AT,
            PRODUCER_EPOCH_AT, PRODUCER_ID_AT, RECORDS_COUNT_AT, UP_TO_MAGIC_BYTES,
        };
    }

    pub mod sasl {
        pub use sizegate_protocol::wire::sasl::{
            MAX_AUTHENTICATE_VERSION as HIGHEST_AUTHENTICATE, Mechanism, claimed_name,
            is_authenticated, mechanism,
        };
    }

    pub mod share_fetch {
        pub use sizegate_protocol::wire::share_fetch::{
            ShareRefusal, ShareTopic, refusal_response as refusing, topics,
        };
    }

    pub mod splice {
        pub use sizegate_protocol::wire::splice::{Piece, chain_bytes};

        #[deprecated]
        pub type Pieces = sizegate_protocol::wire::splice::SpliceBuilder;
    }

    pub mod walk {
        pub use sizegate_protocol::wire::walk::{
            CONSUMER_GROUP_HEARTBEAT_REQUEST, FETCH_REQUEST, FETCH_RESPONSE as FETCH_ANSWER,
            FETCH_RESPONSE, FieldKind as Kind, FieldKind, JOIN_GROUP_REQUEST, LIST_OFFSETS_REQUEST,
            METADATA_TOPICS, MessageField, OFFSET_FETCH_REQUEST, PRODUCE_REQUEST,
            SHARE_FETCH_RESPONSE as SHARE_FETCH_ANSWER, SHARE_FETCH_RESPONSE, Schema, Visitor,
            Walker,
        };

        #[deprecated]
        pub type Field = sizegate_protocol::wire::walk::MessageField;
        #[deprecated]
        pub type Message = sizegate_protocol::wire::walk::Schema;
    }
}
