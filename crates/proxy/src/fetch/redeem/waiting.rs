//! Keeps a consumer at its position while sizegate leaves its partition empty.
//!
//! A broker returns at least one batch to a consumer that asks for a single partition and is behind
//! the last stable offset. Some clients, such as brod, therefore take an empty response for a
//! record that compaction has removed, and skip an offset. Such a client is told that the last
//! stable offset is its own position, as a broker would tell it during an open transaction.
//!
//! Other clients keep the real offset, because librdkafka would report the end of the partition,
//! and Java a lag of zero.

use bytes::Bytes;
use sizegate_protocol::wire::fetch_response::FetchResponseLayout;

use crate::client::ClientInfo;

/// Returns whether the client may skip a record if this response has none. Only a client that is
/// known not to is exempt. A broker also leaves partitions empty in a response with several, so no
/// client concludes anything from that.
pub(super) fn may_skip(client: &ClientInfo, layout: &FetchResponseLayout) -> bool {
    layout.partitions.len() == 1 && client.software.is_none() && client.library().is_none()
}

/// Lowers the last stable offset to `position` in a response whose only partition was left empty.
/// `layout` describes the broker's response, which has that field in the same place.
pub(super) fn end_at(position: i64, layout: &FetchResponseLayout, response: &[Bytes]) -> Bytes {
    let mut response = response.concat();
    if let Some(partition) = layout.partitions.first() {
        partition.lower_last_stable_offset(&mut response, position);
    }
    response.into()
}
