//! Handles the requests that set topic or broker configs, so that no change breaks a rule or a family.
//!
//! The requests are CreateTopics, AlterConfigs, IncrementalAlterConfigs and StreamsGroupHeartbeat, which creates internal
//! topics. They are forwarded without parsing unless a rule has `topic_config` or the configuration names families.

mod governed;
mod handler;

pub(crate) use self::handler::{ConfigsHandler, ForwardedConfigs, is_governed};
