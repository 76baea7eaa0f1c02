//! Rewrites the broker addresses in responses. The tail of a Fetch or ShareFetch response must keep
//! its length, and only the addresses may change in a Metadata response.
#![no_main]

use libfuzzer_sys::fuzz_target;
use sizegate_fuzz::cursor::Cursor;
use sizegate_protocol::wire::addresses::{self, AddressMap, TailKind};
use sizegate_protocol::wire::{api, api_versions};

struct Fixed(usize);

impl AddressMap for Fixed {
    fn address(&self, _: i32) -> (Vec<u8>, i32) {
        (vec![b'h'; self.0], 19093)
    }

    fn learn(&self, _: i32, _: &[u8], _: i32) {}
}

#[derive(Debug, PartialEq)]
struct Broker<'a> {
    id: i64,
    address: (Vec<u8>, i32),
    rack: Option<&'a [u8]>,
}

/// Decodes the brokers of a Metadata response, and returns them with the bytes that follow.
fn brokers(frame: &[u8], version: i16) -> (Vec<Broker<'_>>, &[u8]) {
    let (mut r, flexible, mut brokers) = (Cursor(frame), version >= 9, Vec::new());
    assert_eq!(r.int(4) as usize, r.0.len());
    let _correlation_id = r.int(4);
    r.skip_tags(flexible);
    let _throttle_time_ms = (version >= 3).then(|| r.int(4));
    for _ in 0..r.length(flexible, 4).unwrap_or(0) {
        brokers.push(Broker {
            id: r.int(4),
            address: (
                r.bytes(flexible, 2).unwrap_or_default().to_vec(),
                r.int(4) as i32,
            ),
            rack: (version >= 1).then(|| r.bytes(flexible, 2)).flatten(),
        });
        r.skip_tags(flexible);
    }
    (brokers, r.0)
}

fn check_metadata(frame: &[u8], version: i16, map: &Fixed) {
    let Ok(Some((head, replaced))) = addresses::rewrite_metadata_head(frame, version, map) else {
        return;
    };
    let (mut expected, rest) = brokers(frame, version);
    for broker in &mut expected {
        // Kafka's placeholder for "no node" keeps its empty address.
        if broker.id >= 0 || !broker.address.0.is_empty() {
            broker.address = map.address(0);
        }
    }
    assert_eq!(
        brokers(&[&head, &frame[replaced..]].concat(), version),
        (expected, rest)
    );
}

fuzz_target!(|input: (u8, u8, u8, &[u8])| {
    let (kind, version, host_bytes, bytes) = input;
    let map = Fixed(usize::from(host_bytes));
    let version = i16::from(version % 14);
    let keys = [
        api::FIND_COORDINATOR,
        api::DESCRIBE_CLUSTER,
        api::SHARE_ACKNOWLEDGE,
    ];
    match kind % 8 {
        at @ 0..3 => drop(addresses::rewrite(
            bytes,
            keys[usize::from(at)],
            version,
            &map,
        )),
        3 => drop(addresses::rewrite_metadata_head(bytes, version, &map)),
        4 => check_metadata(
            &[&(bytes.len() as u32).to_be_bytes(), bytes].concat(),
            version,
            &map,
        ),
        5 => drop(api_versions::clamp(&mut bytes.to_vec(), version)),
        at => {
            let kind = if at == 6 {
                TailKind::Fetch
            } else {
                TailKind::ShareFetch
            };
            if let Ok(tail) = addresses::rewrite_tail_in_place(bytes, kind, &map) {
                assert_eq!(tail.len(), bytes.len());
            }
        }
    }
});
