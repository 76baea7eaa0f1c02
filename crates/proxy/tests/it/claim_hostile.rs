//! Tests that redeeming leaves batches without tickets unchanged, and keeps a Fetch response within
//! the size that clients accept.

#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use kafka_protocol::messages::fetch_response::FetchResponse;
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::fixtures::batches::batches;
use sizegate_test_support::fixtures::tickets::{
    TOPIC, TicketFixture, VERSION, broker, fetch, request, response, values,
};
use sizegate_test_support::{HANG_TIMEOUT, Record, batch, eventually};

use crate::claim_elsewhere::redeems;
use crate::inside::Inside;

#[test]
fn batches_without_tickets_are_unchanged_between_redeemed_batches() {
    let issued = TicketFixture::new();
    let answer = Arc::new(Mutex::new(Vec::new()));
    let broker = broker(&answer);
    let proxy = Inside::start(&broker, &[], &redeems(&issued, TOPIC));
    let ticket = || issued.record(&issued.ticket());
    let plain = || Record::value("small");
    // Compaction can leave an empty batch: a producer's last batch keeps its offsets even if all
    // its records are removed.
    let empty = batch((0..5).map(|_| plain())).payload([]).count(0);
    let commit = batch([Record::value([0; 6]).key([0, 0, 0, 1])])
        .producer(7, 0, -1)
        .transactional()
        .attributes(1 << 5);
    let others = [
        empty.base_offset(1).build(),
        commit.base_offset(6).build(),
        batch([ticket()]).magic(1).base_offset(7).build(),
        batch([ticket()]).invalid_crc().base_offset(8).build(),
        batch([plain()]).codec(Codec::Zstd).base_offset(9).build(),
    ];
    // Attribute bit 6 means that the base timestamp is the delete horizon of the batch's
    // tombstones.
    let deletes = batch([plain(), ticket()]).attributes(1 << 6);
    let bearing = [
        batch([ticket()]).build(),
        deletes.base_offset(10).build(),
        batch([ticket(), plain()]).base_offset(12).build(),
    ];
    let mut sent: Vec<Bytes> = [&bearing[..1], &others, &bearing[1..]].concat();
    *answer.lock().unwrap() = response(sent.concat().into());
    // Some clients mishandle an empty batch, so a redeemed partition has none.
    sent.remove(1);
    let fetched = eventually(HANG_TIMEOUT, "a response has all batches", || {
        // On a busy machine, the proxy may respond when it has redeemed only the first ticket.
        let fetched = batches(&fetch(&proxy.address().to_string()).expect("a response"));
        (fetched.len() >= sent.len()).then_some(fetched)
    });
    assert_eq!(fetched.len(), sent.len());
    for (fetched, sent) in fetched.iter().zip(&sent) {
        if others.contains(sent) {
            assert_eq!(fetched, sent);
            continue;
        }
        let own = BatchHeader::read(fetched).unwrap();
        let stored = BatchHeader::read(sent).unwrap();
        assert_eq!(own.base_offset, stored.base_offset);
        assert_eq!(own.last_offset_delta, stored.last_offset_delta);
        assert_eq!(own.attributes, stored.attributes);
        assert_eq!(own.records_count, stored.records_count);
        assert!(values(fetched).contains(&issued.value.clone().into()));
    }
}

#[test]
fn a_redeemed_response_is_capped_at_48_mib_regardless_of_max_bytes() {
    const MOST: usize = 48 << 20;
    let issued = TicketFixture::new();
    let answer = Arc::new(Mutex::new(Vec::new()));
    let broker = broker(&answer);
    let proxy = Inside::start(&broker, &[], &redeems(&issued, TOPIC));
    let ticket = issued.record(&issued.ticket());
    let records = batch((0..400).map(|_| ticket.clone())).build();
    *answer.lock().unwrap() = response(records);
    let mut asked = request(TOPIC, 0);
    asked.max_bytes = i32::MAX;
    asked.topics[0].partitions[0].partition_max_bytes = i32::MAX;
    let mut connection = proxy.connect();
    let fetched = eventually(HANG_TIMEOUT, "a response is filled up to the cap", || {
        // On a busy machine, the proxy may respond before it has read the original value from the
        // store.
        let response: FetchResponse = connection.ask(&asked, VERSION);
        let records = response.responses[0].partitions[0].records.clone()?;
        assert!(records.len() <= MOST, "{}", records.len());
        (records.len() > MOST - 2 * issued.value.len()).then_some(records)
    });
    assert!(
        values(&fetched)
            .iter()
            .all(|value| value[..] == issued.value[..])
    );
}
