//! Translates between DescribeConfigs version 0 (Kafka 0.11 and 1.0) and the messages of
//! kafka-protocol, which start at version 1.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::DescribeConfigsResponse;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::protocol::{Encodable as _, StrBytes};
use sizegate_protocol::wire::config_requests::RESOURCE_TOPIC;
use sizegate_protocol::wire::{Malformed, MalformedReason, Reader};

use super::SOURCE_TOPIC;

/// `ConfigSource.STATIC_BROKER_CONFIG` and `DEFAULT_CONFIG`
const SOURCE_STATIC_BROKER: i8 = 4;
const SOURCE_DEFAULT: i8 = 5;

/// Turns a request frame of version 1, whose length prefix is not set yet, into one of version 0.
pub(crate) fn downgrade_request(frame: &mut BytesMut) {
    // The last byte is `include_synonyms`.
    frame.truncate(frame.len().saturating_sub(1));
    if let Some(version) = frame.get_mut(6..8) {
        version.fill(0);
    }
}

/// Turns a response body of version 0 into one of version 1. As in Kafka's admin client, a value
/// that is not a default counts as set on the resource itself.
pub(crate) fn upgrade_response(body: &[u8]) -> Result<Bytes, Malformed> {
    let r = &mut Reader::new(body);
    r.int32("throttle_time_ms")?;
    let mut response = DescribeConfigsResponse::default();
    for _ in 0..r.count(false, "results")?.unwrap_or(0) {
        let mut result = DescribeConfigsResult::default()
            .with_error_code(r.int16("error_code")?)
            .with_error_message(text(r, "error_message")?)
            .with_resource_type(r.int8("resource_type")?)
            .with_resource_name(text(r, "resource_name")?.unwrap_or_default());
        for _ in 0..r.count(false, "configs")?.unwrap_or(0) {
            result.configs.push(read_config(r, result.resource_type)?);
        }
        response.results.push(result);
    }
    let mut upgraded = BytesMut::new();
    response
        .encode(&mut upgraded, 1)
        .map_err(|_| Malformed::new("body", MalformedReason::InvalidValue))?;
    Ok(upgraded.freeze())
}

fn read_config(
    r: &mut Reader<'_>,
    resource_type: i8,
) -> Result<DescribeConfigsResourceResult, Malformed> {
    let config = DescribeConfigsResourceResult::default()
        .with_name(text(r, "name")?.unwrap_or_default())
        .with_value(text(r, "value")?)
        .with_read_only(r.int8("read_only")? != 0);
    let source = match (r.int8("is_default")?, resource_type) {
        (0, RESOURCE_TOPIC) => SOURCE_TOPIC,
        (0, _) => SOURCE_STATIC_BROKER,
        _ => SOURCE_DEFAULT,
    };
    Ok(config
        .with_config_source(source)
        .with_is_sensitive(r.int8("is_sensitive")? != 0))
}

fn text(r: &mut Reader<'_>, field: &'static str) -> Result<Option<StrBytes>, Malformed> {
    let bytes = r.string(false, field)?;
    Ok(bytes.map(|bytes| StrBytes::from_string(String::from_utf8_lossy(bytes).into_owned())))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::protocol::Decodable as _;

    use super::*;

    /// A v0 response, encoded according to Kafka 1.0's protocol guide. The topic `t` has the
    /// override `a=1` and the default `b=2`.
    const RESPONSE: &[u8] = b"\0\0\0\0\0\0\0\x01\0\0\xff\xff\x02\0\x01t\0\0\0\x02\
        \0\x01a\0\x011\0\0\0\0\x01b\0\x012\0\x01\0";

    #[test]
    fn a_value_that_is_not_a_default_is_an_override() {
        let mut upgraded = upgrade_response(RESPONSE).unwrap();
        let response = DescribeConfigsResponse::decode(&mut upgraded, 1).unwrap();
        let configs = response.results[0].configs.iter();
        let configs: Vec<_> = configs
            .map(|config| {
                (
                    config.name.as_str(),
                    config.value.as_deref(),
                    config.config_source,
                )
            })
            .collect();
        assert_eq!(configs, [("a", Some("1"), 1), ("b", Some("2"), 5)]);
    }

    #[test]
    fn a_truncated_response_is_malformed() {
        for cut in 0..RESPONSE.len() {
            assert!(upgrade_response(&RESPONSE[..cut]).is_err(), "{cut}");
        }
    }

    #[test]
    fn downgrading_a_request_to_v0_removes_include_synonyms() {
        let mut frame = BytesMut::from(&b"\0\0\0\0\0\x20\0\x01\0\0\0\x07\xff\xff\0\0\0\0\x01"[..]);
        downgrade_request(&mut frame);
        assert_eq!(&frame[..], b"\0\0\0\0\0\x20\0\0\0\0\0\x07\xff\xff\0\0\0\0");
    }
}
