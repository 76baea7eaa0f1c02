//! Builds responses to CreateTopics, AlterConfigs and IncrementalAlterConfigs, or adds refusals to
//! a broker's response.
//!
//! Refusals are inserted before the broker's entries. This is safe because clients match entries by
//! name, and the broker does not preserve their order either.

use super::config_requests::ConfigApi;
use super::{Malformed, Reader, Writer};

/// The response entry for a topic or broker that was not forwarded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedResource {
    /// The `resource_type`. CreateTopics responses omit it.
    pub resource_type: i8,
    /// The name, exactly as in the request.
    pub name: Vec<u8>,
    /// `error_code`
    pub error_code: i16,
    /// The error message.
    pub message: String,
}

/// Builds a response frame that consists only of these entries.
pub fn response(
    kind: ConfigApi,
    version: i16,
    correlation_id: i32,
    refused: &[RefusedResource],
) -> Vec<u8> {
    let flexible = kind.is_flexible(version);
    let mut w = Writer::frame(256);
    w.int32(correlation_id);
    if flexible {
        w.unsigned_varint(0);
    }
    if has_throttle(kind, version) {
        w.int32(0);
    }
    w.count(flexible, refused.len());
    for resource in refused {
        write(&mut w, kind, version, resource);
    }
    if flexible {
        w.unsigned_varint(0);
    }
    w.into_frame()
}

/// Returns a broker's whole response frame with these entries added. The broker's entries are
/// copied unchanged.
pub fn merge(
    frame: &[u8],
    kind: ConfigApi,
    version: i16,
    refused: &[RefusedResource],
) -> Result<Vec<u8>, Malformed> {
    let flexible = kind.is_flexible(version);
    let r = &mut Reader::new(frame);
    r.int32("response_length")?;
    let mut w = Writer::frame(frame.len());
    w.copy(r, |r| {
        r.int32("correlation_id")?;
        if flexible {
            r.skip_tags("response_header_tags")?;
        }
        if has_throttle(kind, version) {
            r.int32("throttle_time_ms")?;
        }
        Ok(())
    })?;
    let broker_count = r.count(flexible, "responses")?.unwrap_or(0);
    w.count(flexible, broker_count.saturating_add(refused.len()));
    for resource in refused {
        write(&mut w, kind, version, resource);
    }
    w.raw(r.rest());
    Ok(w.into_frame())
}

const fn has_throttle(kind: ConfigApi, version: i16) -> bool {
    match kind {
        ConfigApi::Create => version >= 2,
        ConfigApi::Replace | ConfigApi::Change => true,
    }
}

fn write(w: &mut Writer, kind: ConfigApi, version: i16, resource: &RefusedResource) {
    let flexible = kind.is_flexible(version);
    let message = Some(resource.message.as_bytes());
    if kind == ConfigApi::Create {
        w.string(flexible, Some(&resource.name));
        if version >= 7 {
            // topic_id: no topic was created.
            w.raw(&[0; 16]);
        }
        w.int16(resource.error_code);
        if version >= 1 {
            w.string(flexible, message);
        }
        if version >= 5 {
            // num_partitions, replication_factor and empty configs, as in the controller's error
            // responses.
            w.int32(-1);
            w.int16(-1);
            w.count(flexible, 0);
        }
    } else {
        w.int16(resource.error_code);
        w.string(flexible, message);
        w.raw(&resource.resource_type.to_be_bytes());
        w.string(flexible, Some(&resource.name));
    }
    if flexible {
        w.unsigned_varint(0);
    }
}
