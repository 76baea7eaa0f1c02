//! Reads the topics that a StreamsGroupHeartbeat asks the broker to create (KIP-1071), and writes
//! its refusal.
//!
//! Source: StreamsGroupHeartbeatRequest.json and StreamsGroupHeartbeatResponse.json of Apache Kafka
//! 4.4.0, versions 0 and 1. Both are flexible.

use super::{
    ConfigApi, ConfigRequestLayout, MAX_ENTRIES, RESOURCE_TOPIC, Resource, count, read_config,
};
use crate::wire::{Malformed, MalformedReason, Reader, Writer, api};

impl ConfigRequestLayout {
    /// Lays out the changelog and repartition topics of a whole StreamsGroupHeartbeat frame as
    /// topics to be created. Most heartbeats have no topology, and so no topics. The result cannot
    /// be spliced: a topology is one unit.
    pub fn read_streams_heartbeat(frame: &[u8], version: i16) -> Result<Self, Malformed> {
        let r = &mut Reader::new(frame);
        r.take(api::HEAD_BYTES, "request_header")?;
        api::client_id(r)?;
        r.skip_tags("request_header_tags")?;
        r.string(true, "group_id")?;
        r.string(true, "member_id")?;
        r.int32("member_epoch")?;
        r.int32("endpoint_information_epoch")?;
        r.string(true, "instance_id")?;
        r.string(true, "rack_id")?;
        r.int32("rebalance_timeout_ms")?;
        let mut layout = Self {
            kind: ConfigApi::Create,
            version,
            is_dry_run: false,
            resources: Vec::new(),
            configs: Vec::new(),
            resources_at: 0,
            rest: 0..0,
        };
        // A nullable struct begins with a byte that is negative for null.
        if r.int8("topology")? >= 0 {
            r.int32("topology_epoch")?;
            for _ in 0..count(r, true, "subtopologies")? {
                layout.read_subtopology(r)?;
            }
        }
        Ok(layout)
    }

    fn read_subtopology(&mut self, r: &mut Reader<'_>) -> Result<(), Malformed> {
        r.string(true, "subtopology_id")?;
        skip_strings(r, "source_topics")?;
        skip_strings(r, "source_topic_regex")?;
        self.read_internal_topics(r, "state_changelog_topics")?;
        skip_strings(r, "repartition_sink_topics")?;
        self.read_internal_topics(r, "repartition_source_topics")?;
        for _ in 0..count(r, true, "copartition_groups")? {
            for field in [
                "source_topics",
                "source_topic_regex",
                "repartition_source_topics",
            ] {
                let indexes = count(r, true, field)?;
                r.take(indexes.saturating_mul(2), field)?;
            }
            r.skip_tags("copartition_group_tags")?;
        }
        r.skip_tags("subtopology_tags").map(drop)
    }

    fn read_internal_topics(
        &mut self,
        r: &mut Reader<'_>,
        field: &'static str,
    ) -> Result<(), Malformed> {
        for _ in 0..count(r, true, field)? {
            let entry_at = r.position();
            let name = r.string(true, "name")?.unwrap_or_default();
            let name = r.position().saturating_sub(name.len())..r.position();
            r.int32("partitions")?;
            r.int16("replication_factor")?;
            let first = self.configs.len();
            for _ in 0..count(r, true, "topic_configs")? {
                self.configs
                    .extend(read_config(r, ConfigApi::Create, RESOURCE_TOPIC, true)?);
                self.check_entries(field)?;
            }
            r.skip_tags("topic_tags")?;
            self.resources.push(Resource {
                resource_type: RESOURCE_TOPIC,
                name,
                entry: entry_at..r.position(),
                configs: first..self.configs.len(),
            });
            self.check_entries(field)?;
        }
        Ok(())
    }

    fn check_entries(&self, field: &'static str) -> Result<(), Malformed> {
        if self.resources.len().saturating_add(self.configs.len()) > MAX_ENTRIES {
            return Err(Malformed::new(field, MalformedReason::TooLong));
        }
        Ok(())
    }
}

fn skip_strings(r: &mut Reader<'_>, field: &'static str) -> Result<(), Malformed> {
    (0..count(r, true, field)?).try_for_each(|_| r.string(true, field).map(drop))
}

/// Builds a whole StreamsGroupHeartbeat response frame that carries only an error.
pub fn heartbeat_refusal(
    version: i16,
    correlation_id: i32,
    error_code: i16,
    message: &str,
) -> Vec<u8> {
    /// A null array, or no tagged fields.
    const NONE: u32 = 0;
    let mut w = Writer::frame(message.len().saturating_add(64));
    w.int32(correlation_id);
    w.unsigned_varint(NONE);
    // throttle_time_ms
    w.int32(0);
    w.int16(error_code);
    w.string(true, Some(message.as_bytes()));
    // member_id, member_epoch, heartbeat_interval_ms
    w.string(true, Some(b""));
    w.int32(0);
    w.int32(0);
    if version == 0 {
        // acceptable_recovery_lag, task_offset_interval_ms
        w.int32(0);
        w.int32(0);
    } else {
        // task_offset_interval_ms, acceptable_recovery_lag
        w.int32(0);
        w.int64(-1);
    }
    // status, active_tasks, standby_tasks, warmup_tasks
    w.count(true, 0);
    (0..3).for_each(|_| w.unsigned_varint(NONE));
    if version >= 1 {
        // topology_description_required
        w.raw(&[0]);
    }
    // endpoint_information_epoch, partitions_by_user_endpoint, tagged fields
    w.int32(0);
    w.unsigned_varint(NONE);
    w.unsigned_varint(NONE);
    w.into_frame()
}
