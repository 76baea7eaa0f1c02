//! Tests that forged tickets and corrupted Fetch responses cause no panic and no unbounded memory
//! use, and that an invalid ticket is never redeemed.

#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::fixtures::tickets::{
    SECRET, TOPIC, TicketFixture, VERSION, broker, fetch, request, response, values,
};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Record, Sizegate, batch, env_number, eventually,
};
use sizegate_ticket::{Digest, ObjectForm, Ticket};

/// Returns the proxy's memory budget in bytes: 64 MiB, unless `CLAIM_BUDGET_MIB` overrides it.
pub fn budget() -> u64 {
    env_number("CLAIM_BUDGET_MIB", 64) << 20
}

fn yaml(folder: &std::path::Path) -> String {
    let store = folder.display();
    let budget = budget();
    format!(
        "memory: {{budget: {budget}}}\nclaim_check:\n  store: file://{store}\n  keys: [{{id: k1, secret: '{SECRET}'}}]\n  grace: 10ms\n\
         rules:\n- name: large\n  topics: ['claims*']\n  limits: {{record_bytes: 64KiB, batch_bytes: 1MiB}}\n  action: offload\n"
    )
}

pub fn sizegate(bootstrap: &str, folder: &std::path::Path) -> Sizegate {
    Sizegate::builder(bootstrap)
        .listener("frame_bytes: 32MiB")
        .yaml(&yaml(folder))
        .start()
}

#[track_caller]
fn assert_no_panic_and_bounded_memory(sizegate: &mut Sizegate) {
    assert_eq!(sizegate.log().matches("panicked").count(), 0);
    let peak = sizegate.process().peak_rss_bytes();
    assert!(peak <= 2 * budget(), "peak RSS is {} MiB", peak >> 20);
}

#[test]
fn a_forged_or_inconsistent_ticket_is_never_redeemed_and_memory_stays_bounded() {
    let issued = TicketFixture::new();
    let answer = Arc::new(Mutex::new(Vec::new()));
    let broker = broker(&answer);
    let mut sizegate = sizegate(&broker.bootstrap(), &issued.folder);
    let bootstrap = sizegate.bootstrap();
    let ask = |records: Bytes| {
        *answer.lock().unwrap() = response(records);
        fetch(&bootstrap).expect("a response")
    };
    let sound = issued.ticket();
    let records = batch([issued.record(&sound)]).build();
    assert!(values(&ask(records)) == [&issued.value[..]]);

    // These tickets have invalid signatures. One names another topic's object, and the other names
    // a missing object. Both are delivered unredeemed, with an error header.
    let unsigned = |ticket: &Ticket, key_id: &str| {
        let mut record = issued.record(ticket);
        record.headers[0].1 = Some(format!("1;{key_id};AAAAAAAAAAAAAAAAAAAAAA").into());
        record
    };
    let elsewhere = Ticket {
        uri: sound.uri.replace(TOPIC, "another"),
        ..sound.clone()
    };
    let sha256 = Digest::of(b"never stored");
    let absent = Ticket {
        uri: sound.uri.replace(&sound.sha256.hex(), &sha256.hex()),
        sha256,
        ..sound.clone()
    };
    for ticket in [&elsewhere, &absent] {
        for key_id in ["k1", "k9"] {
            let sent = batch([unsigned(ticket, key_id)]).build();
            let passed = eventually(HANG_TIMEOUT, "the ticket is delivered", || {
                Some(ask(sent.clone())).filter(|passed| !passed.is_empty())
            });
            assert_eq!(values(&passed), [ticket.to_json()]);
            assert!(passed.ends_with(b"x-claim-error\x14unverified"));
        }
    }
    // A record that has the header but contains no ticket is delivered unchanged.
    let sent = batch([Record::value("text").header("x-claim-check", "1")]).build();
    assert_eq!(ask(sent.clone()), sent);

    // These tickets are signed but state the wrong size, so they must go to the fallback topic.
    // That topic does not exist, so the partition waits and the response has no records.
    let huge = |size, object_bytes: Option<u64>| Ticket {
        size,
        object_bytes,
        form: match object_bytes {
            Some(_) => ObjectForm::Zstd,
            None => ObjectForm::Plain,
        },
        ..sound.clone()
    };
    let mut lies: Vec<Record> = [
        huge(1 << 40, None),
        huge(u64::MAX, None),
        huge(199_999, None),
        huge(0, None),
    ]
    .iter()
    .map(|ticket| issued.record(ticket))
    .collect();
    // Three more tickets also block the partition. Two name an existing object, but have an unknown
    // signing key or a wrong signature. The third is correctly signed, but names another topic's
    // object.
    lies.extend([unsigned(&sound, "k9"), unsigned(&sound, "k1")]);
    lies.push(issued.record(&elsewhere));
    for (at, lie) in lies.into_iter().enumerate() {
        let sent = batch([lie]).build();
        assert_eq!(ask(sent), Bytes::new(), "{at}");
    }

    // The batch is truncated before the unredeemable ticket, and the preceding record is delivered.
    let both = batch([Record::value("small"), issued.record(&huge(1 << 40, None))]).build();
    assert_eq!(values(&ask(both)), ["small"]);

    // The proxy still redeems a valid ticket. The ticket needs a new offset, because the record at
    // offset 0 is still waiting to be written to the fallback topic.
    let later = batch([issued.record(&sound)]).base_offset(1).build();
    assert!(values(&ask(later)) == [&issued.value[..]]);
    assert_no_panic_and_bounded_memory(&mut sizegate);
}

#[test]
fn a_decompression_bomb_without_tickets_is_delivered_unchanged_and_memory_stays_bounded() {
    let issued = TicketFixture::new();
    let bomb = batch([Record::filled(200_000_000)])
        .codec(Codec::Zstd)
        .build();
    let answer = Arc::new(Mutex::new(response(bomb.clone())));
    let broker = broker(&answer);
    let mut sizegate = sizegate(&broker.bootstrap(), &issued.folder);
    assert_eq!(fetch(&sizegate.bootstrap()), Some(bomb));

    *answer.lock().unwrap() = response(batch([issued.record(&issued.ticket())]).build());
    let records = fetch(&sizegate.bootstrap()).expect("a response");
    assert!(values(&records) == [&issued.value[..]]);
    assert_no_panic_and_bounded_memory(&mut sizegate);
}

#[test]
fn a_corrupted_fetch_response_causes_no_panic_and_memory_stays_bounded() {
    let issued = TicketFixture::new();
    let answer = Arc::new(Mutex::new(Vec::new()));
    let broker = broker(&answer);
    let mut sizegate = sizegate(&broker.bootstrap(), &issued.folder);
    let sound = issued.ticket();
    let plain = batch([Record::value("small"), issued.record(&sound)]).build();
    let packed = batch([issued.record(&sound), Record::value("small")])
        .codec(Codec::Lz4)
        .base_offset(2)
        .build();
    let whole = response([plain, packed].concat().into());
    let random = sizegate_test_support::batch::random(4 * 120, 7);
    for chunk in random.as_chunks::<4>().0 {
        let mut changed = whole.clone();
        let at = 8 + usize::from(u16::from_be_bytes([chunk[0], chunk[1]])) % (changed.len() - 8);
        match chunk[2] % 4 {
            0 => changed[at] ^= 1 << (chunk[3] % 8),
            1 => changed[at] = chunk[3],
            2 => changed[at..].fill(0xff),
            // Truncate the frame and correct its length prefix, so that only the inner lengths are
            // wrong.
            _ => {
                changed.truncate(at);
                let length = (changed.len() - 4) as u32;
                changed[..4].copy_from_slice(&length.to_be_bytes());
            }
        }
        *answer.lock().unwrap() = changed;
        let mut connection = Connection::open(sizegate.bootstrap());
        connection.send(&request(TOPIC, 0), VERSION);
        if let Ok(frame) = connection.read_frame() {
            assert!(frame.len() < 1 << 20);
        }
    }
    *answer.lock().unwrap() = whole;
    let records = fetch(&sizegate.bootstrap()).expect("a response");
    let expected: [&[u8]; 4] = [b"small", &issued.value, &issued.value, b"small"];
    assert!(values(&records) == expected);
    assert_no_panic_and_bounded_memory(&mut sizegate);
}

/// Before the proxy writes to the fallback topic, it asks the cluster whether the record's topic is
/// compacted. That lookup may finish after the Fetch response has been sent.
#[test]
fn the_fallback_write_is_attempted_even_after_the_fetch_response_was_sent() {
    let issued = TicketFixture::new();
    let shorter = Ticket {
        size: 1_000,
        ..issued.ticket()
    };
    let batches = [
        batch([Record::value("small")]).build(),
        batch([issued.record(&shorter)]).base_offset(1).build(),
    ];
    let broker = broker(&Arc::new(Mutex::new(response(batches.concat().into()))));
    let sizegate = sizegate(&broker.bootstrap(), &issued.folder);
    let held = broker.hold_control_plane();
    let counted = |name| (sizegate.metrics().sum(name, &[]) > 0.0).then_some(());
    // Read the counter before fetching. This ensures that the last fetch starts after the proxy has
    // found the value to be corrupt.
    eventually(HANG_TIMEOUT, "the corruption is detected", || {
        let was_found = counted("claim_redeem_failures_total");
        assert_eq!(fetch(&sizegate.bootstrap()).unwrap(), batches[0]);
        was_found
    });
    held.cancel();
    // This broker has no fallback topic, so the attempted write counts as a failure.
    eventually(HANG_TIMEOUT, "the fallback write is attempted", || {
        counted("claim_fallback_failures_total")
    });
}
