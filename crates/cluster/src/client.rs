//! Talks to one broker: connects, logs in, and validates the responses.

pub(crate) mod acls;
pub(crate) mod anonymous;
pub(crate) mod call_error;
pub(crate) mod connection;
pub(crate) mod describe_configs_v0;
pub(crate) mod link;
pub(crate) mod rejections;
pub(crate) mod responses;
pub(crate) mod sasl;
pub(crate) mod scram;
pub(crate) mod settings;
pub(crate) mod shape;

/// The source of a config that is set on its topic (`ConfigSource.TOPIC_CONFIG`).
pub(crate) const SOURCE_TOPIC: i8 = 1;
