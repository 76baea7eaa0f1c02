//! Defines the keys and the values that a review shows, and how they are displayed.

use std::fmt;
use std::time::Duration;

use serde_json::{Value, json};
use sizegate_config::{
    Bounds, Compression, Lifetime, Redeem, StoreFailureAction, duration_text, size_text,
};
use sizegate_protocol::vocabulary::{Action, Codec, ErrorCode, Gate, OFFLOAD_MAX_BYTES};

/// The name of a setting in effect. It is displayed as the key of the configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Key {
    /// The name of the rule in effect.
    Rule,
    /// `action`
    Action,
    /// `listener.frame_bytes`
    FrameBytes,
    /// A gate's limit on a batch of one record.
    Limit(Gate),
    /// A gate's limit on a batch of several records.
    Total(Gate),
    /// The members whose unknown limits at the broker apply too.
    Members,
    /// A family's `trust_tickets`, which is shown only if it ends.
    TrustTickets,
    /// `topic_config.max_message_bytes`
    MaxMessageBytes,
    /// `topic_config.segment_bytes`
    SegmentBytes,
    /// `topic_config.compression_type`
    CompressionType,
    /// `topic_config.brokers`
    Brokers,
    /// `codecs.allow`
    CodecsAllow,
    /// `codecs.above`
    CodecsAbove,
    /// `codecs.unless_incompressible`
    UnlessIncompressible,
    /// `offload.above`
    OffloadAbove,
    /// `offload.max_bytes`
    OffloadMaxBytes,
    /// `offload.lifetime`
    Lifetime,
    /// `offload.on_store_failure`
    OnStoreFailure,
    /// `offload.redeem`
    Redeem,
    /// The largest record that is offloaded, because a member outlives the objects.
    OffloadRoom,
    /// `claim_check.retention`, which is shown only if it ends or may end offloading.
    Retention,
    /// `divert.topic`
    SideTopic,
    /// `divert.placeholder`
    Placeholder,
    /// `error_code`
    ErrorCode,
    /// `remedy`
    Remedy,
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Self::Rule => "rule",
            Self::Action => "action",
            Self::FrameBytes => "listener.frame_bytes",
            Self::Limit(gate) => gate.limit_key(),
            Self::Total(gate) => return write!(f, "total_{}", gate.limit_key()),
            Self::Members => "families.members",
            Self::TrustTickets => "families.trust_tickets",
            Self::MaxMessageBytes => "topic_config.max_message_bytes",
            Self::SegmentBytes => "topic_config.segment_bytes",
            Self::CompressionType => "topic_config.compression_type",
            Self::Brokers => "topic_config.brokers",
            Self::CodecsAllow => "codecs.allow",
            Self::CodecsAbove => "codecs.above",
            Self::UnlessIncompressible => "codecs.unless_incompressible",
            Self::OffloadAbove => "offload.above",
            Self::OffloadMaxBytes => OFFLOAD_MAX_BYTES,
            Self::Lifetime => "offload.lifetime",
            Self::OnStoreFailure => "offload.on_store_failure",
            Self::Redeem => "offload.redeem",
            Self::OffloadRoom => "offload.room_bytes",
            Self::Retention => "claim_check.retention",
            Self::SideTopic => "divert.topic",
            Self::Placeholder => "divert.placeholder",
            Self::ErrorCode => "error_code",
            Self::Remedy => "remedy",
        };
        f.write_str(name)
    }
}

/// The value of a [`Key`].
#[derive(Debug, Clone, PartialEq)]
pub enum Setting<'a> {
    /// A size in bytes, or a whole ratio.
    Number(u64),
    /// A ratio that is not a whole number.
    Fraction(f64),
    /// A size in bytes that is displayed with its unit.
    Size(u64),
    /// A length of time.
    Duration(Duration),
    /// A switch.
    Flag(bool),
    /// A name or a free text.
    Text(&'a str),
    /// The action above a limit.
    Action(Action),
    /// The error code of refusals.
    ErrorCode(ErrorCode),
    /// The members of the topic's families.
    Members(Vec<Member>),
    /// The allowed range of a topic's config.
    Bounds(Bounds),
    /// The allowed values of a topic's `compression.type`.
    Compression(&'a [Compression]),
    /// The allowed codecs.
    Codecs(&'a [Codec]),
    /// The event that ends an object's life.
    Lifetime(Lifetime),
    /// The action when the store is down.
    OnStoreFailure(StoreFailureAction),
    /// The consumers that receive original values.
    Redeem(&'a Redeem),
}

/// A family member, named so that it is equal for all main topics of one declaration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The member's name, with `{main}` in place of the main topic's.
    pub template: String,
    /// The margin to subtract from the member's limit.
    pub headroom_bytes: u64,
}

impl Setting<'_> {
    /// Renders the value for display.
    pub fn to_json(&self) -> Value {
        match self {
            Self::Number(number) => json!(number),
            Self::Fraction(number) => json!(number),
            Self::Size(bytes) => json!(size_text(*bytes)),
            Self::Duration(duration) => json!(duration_text(*duration)),
            Self::Flag(flag) => json!(flag),
            Self::Text(text) => json!(text),
            Self::Action(action) => json!(action),
            Self::ErrorCode(code) => json!(code),
            Self::Members(members) => members
                .iter()
                .map(|member| format!("{} - {}", member.template, member.headroom_bytes))
                .collect(),
            Self::Bounds(bounds) => bounds.to_json(),
            Self::Compression(types) => json!(types),
            Self::Codecs(codecs) => json!(codecs),
            Self::Lifetime(lifetime) => json!(lifetime),
            Self::OnStoreFailure(action) => json!(action),
            Self::Redeem(redeem) => redeem.to_json(),
        }
    }
}
