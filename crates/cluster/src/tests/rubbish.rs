//! Tests how the control plane handles malformed responses.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{ApiKey, DescribeConfigsRequest, MetadataRequest};
use kafka_protocol::protocol::Encodable;
use sizegate_test_support::client::text;
use sizegate_test_support::scripted::{Request, Step};

use super::run;
use super::setup::{cluster_with, config_for, put_topic, start_scripted, when};
use crate::client::responses::Metadata;
use crate::client::shape::check_shape;

/// Runs the control plane against a broker that follows `script`, and returns the first error.
async fn first_error(
    script: impl Fn(&Request) -> Option<Vec<Step>> + Send + Sync + 'static,
) -> String {
    let broker = start_scripted(script);
    put_topic(&broker, "orders", 1, None);
    let running = run(&config_for(&broker));
    running
        .until("an error is reported", |cluster| {
            cluster.status().error.is_some()
        })
        .await;
    running.cluster.status().error.unwrap()
}

#[tokio::test]
async fn impossible_array_counts_are_refused_before_decoding() {
    let huge_varint: &[u8] = &[0xff, 0xff, 0xff, 0xff, 0x0f];
    for (api, body) in [
        // An error code, then a compact array that claims 4 billion API keys.
        (ApiKey::ApiVersions, [&[0, 0], huge_varint].concat()),
        // A throttle time, then an array that claims 4 billion brokers.
        (ApiKey::Metadata, [&[0; 4], huge_varint].concat()),
        // A throttle time, then an array that claims 4 billion results.
        (ApiKey::DescribeConfigs, [&[0; 4], huge_varint].concat()),
        // A throttle time, then one result with no error and an empty name. The result claims 4
        // billion configs.
        (
            ApiKey::DescribeConfigs,
            [&[0; 4], &[2, 0, 0, 0, 2, 1][..], huge_varint].concat(),
        ),
    ] {
        let error = first_error(move |request| {
            (request.api_key == api as i16).then(|| vec![Step::Send(request.raw_response(&body))])
        })
        .await;
        assert!(error.contains("impossible_count"), "{api:?}: {error}");
    }
}

fn encoded(message: &impl Encodable, version: i16) -> Bytes {
    let mut body = BytesMut::new();
    message.encode(&mut body, version).unwrap();
    body.freeze()
}

#[test]
fn every_truncation_of_a_valid_response_is_refused() {
    let cluster = cluster_with(&[("orders", 3, 100)]);
    let orders = DescribeConfigsResource::default().with_resource_name(text("orders"));
    let configs =
        cluster.describe_configs(&DescribeConfigsRequest::default().with_resources(vec![orders]));
    let metadata = cluster.metadata(&MetadataRequest::default().with_topics(None));
    for version in 1..=4 {
        let response = encoded(&configs, version);
        let check = |body: &[u8]| check_shape(ApiKey::DescribeConfigs, version, body);
        assert_eq!(check(&response), Ok(()));
        for cut in 0..response.len() {
            assert!(check(&response[..cut]).is_err(), "v{version}, {cut} bytes");
        }
    }
    for version in 10..=13 {
        let response = encoded(&metadata, version);
        let whole = Metadata::check(response.clone(), version).unwrap();
        assert_eq!((whole.nodes().len(), whole.topics_count()), (1, 1));
        for cut in 0..response.len() {
            let check = Metadata::check(response.slice(..cut), version);
            assert!(check.is_err(), "v{version}, {cut} bytes");
        }
    }
}

#[tokio::test]
async fn a_partial_frame_is_reported_as_a_closed_connection() {
    for half in [vec![0, 0], vec![0, 0, 3, 232, 1, 2, 3]] {
        let error = first_error(when(ApiKey::Metadata, vec![Step::Send(half), Step::Close])).await;
        assert!(error.contains("closed the connection"), "{error}");
    }
}

#[tokio::test]
async fn a_response_with_the_wrong_correlation_id_is_refused() {
    let error = first_error(|received| {
        (received.api_key == ApiKey::Metadata as i16).then(|| {
            let mut frame = vec![0, 0, 0, 5];
            frame.put_i32(received.correlation_id + 1);
            frame.push(0);
            vec![Step::Send(frame)]
        })
    })
    .await;
    assert!(error.contains("unexpected_correlation_id"), "{error}");
}

#[tokio::test]
async fn an_oversized_length_prefix_is_refused_with_a_hint_for_tls_and_http() {
    for (prefix, hint) in [
        (vec![0x7f, 0xff, 0xff, 0xff], "too_long"),
        (vec![0xff, 0xff, 0xff, 0xff], "too_long"),
        // The first prefix is a TLS alert, and the second is an HTTP response.
        (vec![0x15, 3, 3, 0, 2, 2, 70], "cluster.tls"),
        (b"HTTP/1.1 400 Bad Request".to_vec(), "HTTP server"),
    ] {
        let error = first_error(when(ApiKey::ApiVersions, vec![Step::Send(prefix)])).await;
        assert!(error.contains(hint), "{error}");
    }
}

#[tokio::test]
async fn a_connection_closed_before_the_response_is_reported_with_the_likely_cause() {
    let error = first_error(when(ApiKey::Metadata, vec![Step::Close])).await;
    assert!(error.contains("cluster.admin.sasl missing"), "{error}");
    let error = first_error(when(ApiKey::ApiVersions, vec![Step::Close])).await;
    assert!(error.contains("cluster.tls missing"), "{error}");
}
