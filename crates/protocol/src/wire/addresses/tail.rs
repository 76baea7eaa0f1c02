//! Rewrites the addresses at the end of Fetch and ShareFetch responses.
//!
//! A streamed response's length is forwarded before its tail arrives, so the rewritten tail must
//! keep its length. A shorter tail is padded with an unknown tagged field. If the new addresses are
//! longer, they are omitted and the client requests metadata, as clients did before KIP-951. A
//! response that arrives in one piece is rewritten without these adjustments.

use super::{AddressMap, FieldCopier, NODE_ENDPOINTS_TAG, endpoints, rewrite_endpoint_tags};
use crate::wire::{Malformed, MalformedReason, Reader, Writer};

/// The format of a response's tail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TailKind {
    /// Tagged fields that may include `NodeEndpoints`.
    Fetch,
    /// A `NodeEndpoints` array followed by tagged fields.
    ShareFetch,
}

/// Returns whether the tail may contain a broker's address.
#[inline]
pub fn has_addresses(tail: &[u8], kind: TailKind) -> Result<bool, Malformed> {
    let r = &mut Reader::new(tail);
    match kind {
        TailKind::Fetch => Ok(r.unsigned_varint("tags")? > 0),
        TailKind::ShareFetch => Ok(r.count(true, "node_endpoints")?.unwrap_or(0) > 0),
    }
}

/// Returns the tail with its addresses replaced. Its length may change.
pub fn rewrite_tail(
    tail: &[u8],
    kind: TailKind,
    map: &dyn AddressMap,
) -> Result<Vec<u8>, Malformed> {
    if kind == TailKind::Fetch {
        return rewrite_endpoint_tags(tail, map);
    }
    let r = &mut Reader::new(tail);
    let mut w = Writer::part();
    endpoints(&mut FieldCopier {
        r,
        w: &mut w,
        flexible: true,
        map,
        records_addresses: false,
    })?;
    w.raw(r.rest());
    Ok(w.into_part())
}

/// Returns the tail with its addresses replaced, padded to its original length. If the new
/// addresses do not fit, they are omitted, and the client requests metadata as it does after any
/// other error.
pub fn rewrite_tail_in_place(
    tail: &[u8],
    kind: TailKind,
    map: &dyn AddressMap,
) -> Result<Vec<u8>, Malformed> {
    if !has_addresses(tail, kind)? {
        return Ok(tail.to_vec());
    }
    let rewritten = rewrite_tail(tail, kind, map)?;
    let rewritten = if rewritten.len() > tail.len() {
        without_endpoints(tail, kind)?
    } else {
        rewritten
    };
    let missing = tail.len().saturating_sub(rewritten.len());
    pad_tags(&rewritten, kind, missing)
}

fn without_endpoints(tail: &[u8], kind: TailKind) -> Result<Vec<u8>, Malformed> {
    let r = &mut Reader::new(tail);
    let mut w = Writer::part();
    if kind == TailKind::ShareFetch {
        skip_endpoints(r)?;
        w.count(true, 0);
        w.raw(r.rest());
        return Ok(w.into_part());
    }
    let mut others = Writer::part();
    let mut count = 0u32;
    for _ in 0..r.unsigned_varint("tags")? {
        let tag = r.unsigned_varint("tag")?;
        let size = r.unsigned_varint("tag_size")?;
        let content = r.take(size as usize, "tag_content")?;
        if tag != NODE_ENDPOINTS_TAG {
            count = count.saturating_add(1);
            others.unsigned_varint(tag);
            others.unsigned_varint(size);
            others.raw(content);
        }
    }
    w.unsigned_varint(count);
    w.raw(&others.into_part());
    w.raw(r.rest());
    Ok(w.into_part())
}

/// Skips the `NodeEndpoints` array.
fn skip_endpoints(r: &mut Reader<'_>) -> Result<(), Malformed> {
    endpoints(&mut FieldCopier {
        r,
        w: &mut Writer::part(),
        flexible: true,
        map: &NullAddressMap,
        records_addresses: false,
    })
}

/// An address map for output that is discarded.
struct NullAddressMap;

impl AddressMap for NullAddressMap {
    fn address(&self, _: i32) -> (Vec<u8>, i32) {
        (Vec::new(), 0)
    }

    fn learn(&self, _: i32, _: &[u8], _: i32) {}
}

/// The tag of the padding field: the highest one-byte tag, far above those that KIPs have assigned.
const PADDING_TAG: u32 = 127;

/// Pads the tagged fields at the end of a tail by `missing` bytes.
fn pad_tags(tail: &[u8], kind: TailKind, missing: usize) -> Result<Vec<u8>, Malformed> {
    let r = &mut Reader::new(tail);
    let mut w = Writer::part();
    if kind == TailKind::ShareFetch {
        skip_endpoints(r)?;
        w.raw(tail.get(..r.position()).unwrap_or_default());
    }
    let tags_at = r.rest();
    let count = r.unsigned_varint("tags")?;
    let fields = r.rest();
    let count_bytes = tags_at.len().saturating_sub(fields.len());
    let new_count = count.saturating_add(1);
    // An additional field may lengthen the count itself.
    let growth = varint_bytes(new_count).saturating_sub(count_bytes);
    match missing.saturating_sub(growth) {
        _ if missing == 0 => w.raw(tags_at),
        // There is no room for a field, so use a longer encoding of the count.
        ..=1 => {
            write_padded_varint(&mut w, count, count_bytes.saturating_add(missing))?;
            w.raw(fields);
        }
        padding_bytes => {
            write_padded_varint(&mut w, new_count, count_bytes.saturating_add(growth))?;
            let end = fields
                .len()
                .saturating_sub(bytes_after_tags(fields, count)?);
            w.raw(fields.get(..end).unwrap_or_default());
            w.unsigned_varint(PADDING_TAG);
            write_padding(&mut w, padding_bytes.saturating_sub(1));
            w.raw(fields.get(end..).unwrap_or_default());
        }
    }
    Ok(w.into_part())
}

/// Returns the size of the shortest UNSIGNED_VARINT that encodes `n`.
const fn varint_bytes(n: u32) -> usize {
    let bits = 32u32.saturating_sub((n | 1).leading_zeros());
    bits.div_ceil(7) as usize
}

/// Writes `n` as a varint of exactly `bytes` bytes, at most five.
fn write_padded_varint(w: &mut Writer, n: u32, bytes: usize) -> Result<(), Malformed> {
    if bytes > 5 {
        return Err(Malformed::new("tags", MalformedReason::InvalidValue));
    }
    let last = bytes.saturating_sub(1);
    let mut rest = n;
    for at in 0..bytes {
        let continuation = if at < last { 0x80 } else { 0 };
        w.raw(&[(rest & 0x7f) as u8 | continuation]);
        rest = rest.wrapping_shr(7);
    }
    Ok(())
}

/// Returns the number of bytes after `count` tagged fields.
fn bytes_after_tags(fields: &[u8], count: u32) -> Result<usize, Malformed> {
    let r = &mut Reader::new(fields);
    for _ in 0..count {
        r.unsigned_varint("tag")?;
        let size = r.unsigned_varint("tag_size")?;
        r.take(size as usize, "tag_content")?;
    }
    Ok(r.remaining())
}

/// Writes a field size and that many zeros, `bytes` bytes in total.
fn write_padding(w: &mut Writer, bytes: usize) {
    // The size is a five-byte varint if there is room, and a one-byte varint otherwise.
    if bytes < 5 {
        w.unsigned_varint(u32::try_from(bytes.saturating_sub(1)).unwrap_or(0));
        w.raw(&vec![0; bytes.saturating_sub(1)]);
        return;
    }
    let zeros = u32::try_from(bytes.saturating_sub(5)).unwrap_or(u32::MAX);
    for shift in [0u32, 7, 14, 21] {
        w.raw(&[(zeros.wrapping_shr(shift) & 0x7f) as u8 | 0x80]);
    }
    w.raw(&[zeros.wrapping_shr(28) as u8]);
    w.raw(&vec![0; zeros as usize]);
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::share_fetch_response::{NodeEndpoint, ShareFetchResponse};
    use kafka_protocol::protocol::{Decodable as _, Encodable as _};

    use super::*;

    struct Fixed(usize);

    impl AddressMap for Fixed {
        fn address(&self, _: i32) -> (Vec<u8>, i32) {
            (vec![b'h'; self.0], 19093)
        }

        fn learn(&self, _: i32, _: &[u8], _: i32) {}
    }

    /// Encodes the tagged fields at the end of a response: one that holds a broker's address, then
    /// `others` unknown fields.
    fn tail(others: u32) -> Vec<u8> {
        let mut w = Writer::part();
        w.unsigned_varint(others + 1);
        let mut endpoints = Writer::part();
        endpoints.count(true, 1);
        endpoints.int32(1);
        endpoints.raw(&[7]);
        endpoints.raw(b"broker");
        endpoints.int32(9092);
        // A null rack and no tagged fields.
        endpoints.raw(&[0, 0]);
        let endpoints = endpoints.into_part();
        w.unsigned_varint(NODE_ENDPOINTS_TAG);
        w.unsigned_varint(endpoints.len() as u32);
        w.raw(&endpoints);
        for tag in 0..others {
            w.unsigned_varint(tag + 1);
            w.unsigned_varint(0);
        }
        w.into_part()
    }

    #[test]
    fn an_in_place_rewrite_preserves_the_tail_length_for_any_field_count_and_host_length() {
        for others in [0, 1, 125, 126, 127, 128, 129, 300] {
            for host_bytes in 0..40 {
                let tail = tail(others);
                let rewritten = rewrite_tail_in_place(&tail, TailKind::Fetch, &Fixed(host_bytes));
                let rewritten = rewritten.unwrap();
                assert_eq!(rewritten.len(), tail.len(), "{others} and {host_bytes}");
                let r = &mut Reader::new(&rewritten);
                r.skip_tags("tags").unwrap();
                assert_eq!(r.remaining(), 0, "{others} and {host_bytes}");
            }
        }
    }

    #[test]
    fn an_address_that_does_not_fit_is_left_out_and_the_other_fields_stay() {
        let rewritten = rewrite_tail_in_place(&tail(2), TailKind::Fetch, &Fixed(40)).unwrap();
        // Three tagged fields remain: the two empty unknown fields, followed by the padding field.
        assert_eq!(rewritten[..6], [3, 1, 0, 2, 0, 127]);
    }

    #[test]
    fn a_share_fetch_response_has_the_proxy_address_or_none_but_never_the_broker_address() {
        let encoded = |endpoints| {
            let mut bytes = Vec::new();
            let response = ShareFetchResponse::default().with_node_endpoints(endpoints);
            response.encode(&mut bytes, 1).unwrap();
            bytes
        };
        let broker = NodeEndpoint::default().with_host("the.broker".into());
        let whole = encoded(vec![broker.with_port(9092)]);
        // The tail starts at the endpoint array. In a response without endpoints it takes two
        // bytes: one for the empty array and one for the count of tagged fields.
        let (body, tail) = whole.split_at(encoded(Vec::new()).len() - 2);
        let addresses = |tail: &[u8]| -> Vec<(String, i32)> {
            let mut bytes = bytes::Bytes::from([body, tail].concat());
            let response = ShareFetchResponse::decode(&mut bytes, 1).unwrap();
            assert!(bytes.is_empty());
            let endpoints = response.node_endpoints.iter();
            endpoints.map(|at| (at.host.to_string(), at.port)).collect()
        };
        for host_bytes in 1..20 {
            let map = Fixed(host_bytes);
            let ours = [("h".repeat(host_bytes), 19093)];
            let exact = rewrite_tail(tail, TailKind::ShareFetch, &map).unwrap();
            assert_eq!(addresses(&exact), ours);
            let fitted = rewrite_tail_in_place(tail, TailKind::ShareFetch, &map).unwrap();
            assert_eq!(fitted.len(), tail.len());
            let fits = host_bytes <= "the.broker".len();
            assert_eq!(addresses(&fitted), ours[..usize::from(fits)]);
        }
    }
}
