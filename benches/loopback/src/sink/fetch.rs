//! Answers Fetch requests with `partition_max_bytes` of records for each partition, in batches of
//! `min_bytes`.
//!
//! The response body is built once for each shape of request and cached. Only the correlation id
//! changes.

use std::cell::RefCell;
use std::collections::HashMap;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use kafka_protocol::protocol::Encodable;

use crate::frames::{self, Content, TOPIC_ID};

thread_local! {
    static CACHE: RefCell<HashMap<Shape, Bytes>> = RefCell::default();
}

/// The properties of a request that determine its response.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Shape {
    partitions: usize,
    /// The bytes of records in each partition.
    records_bytes: i32,
    batch_bytes: i32,
}

/// Returns the body of the response to a Fetch request.
pub fn response(request: &FetchRequest, version: i16) -> Option<Bytes> {
    let partitions = &request.topics.first()?.partitions;
    let shape = Shape {
        partitions: partitions.len(),
        records_bytes: partitions.first()?.partition_max_bytes,
        batch_bytes: request.min_bytes,
    };
    CACHE.with_borrow_mut(|cache| {
        if let Some(body) = cache.get(&shape) {
            return Some(body.clone());
        }
        let body = make(shape, version)?;
        cache.insert(shape, body.clone());
        Some(body)
    })
}

fn make(shape: Shape, version: i16) -> Option<Bytes> {
    let Shape {
        partitions,
        records_bytes,
        batch_bytes,
    } = shape;
    let count = usize::try_from(records_bytes.checked_div(batch_bytes)?).ok()?;
    let batch = |n| frames::batch(batch_bytes as usize, Content::Json, n as u64);
    let records = Bytes::from((0..count).flat_map(batch).collect::<Vec<u8>>());
    let partition = |index| {
        PartitionData::default()
            .with_partition_index(index)
            .with_high_watermark(1 << 40)
            .with_last_stable_offset(1 << 40)
            .with_log_start_offset(0)
            .with_aborted_transactions(None)
            .with_records(Some(records.clone()))
    };
    let topic = FetchableTopicResponse::default()
        .with_topic_id(TOPIC_ID)
        .with_partitions((0..partitions as i32).map(partition).collect());
    let response = FetchResponse::default().with_responses(vec![topic]);
    let mut body = BytesMut::new();
    response.encode(&mut body, version).ok()?;
    Some(body.freeze())
}
