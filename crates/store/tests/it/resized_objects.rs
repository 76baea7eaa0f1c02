//! Tests the reading of compressed objects whose size differs from their ticket's `encSize`.

use std::time::{Duration, SystemTime};

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::batch::{compress, random};
use sizegate_test_support::eventually;
use sizegate_test_support::inspect::make::text;
use sizegate_test_support::scripted_s3::{Fault, S3};
use sizegate_ticket::{FailureClass, ObjectForm};
use tokio_util::sync::CancellationToken;

use crate::claim_store::{offloaded, quick, runtime, store_on};

/// Returns an object of exactly `bytes` with the same content, by appending a skippable frame (RFC
/// 8878, section 3.1.2).
fn padded(object: &[u8], bytes: usize) -> Vec<u8> {
    let padding = vec![0; bytes - object.len() - 8];
    let header = [0x184d_2a50, padding.len() as u32].map(u32::to_le_bytes);
    [object, &header.concat(), &padding].concat()
}

#[test]
fn the_digest_decides_about_an_object_that_is_not_larger_than_its_value() {
    let value = text(1, 100_000);
    let (ticket, key, object) = offloaded(&value, ObjectForm::Zstd);
    let other_value = compress(Codec::Zstd, &text(2, value.len()));
    assert_ne!(other_value.len(), object.len());
    for (name, stored, is_intact, is_read) in [
        ("size - 1", padded(&object, value.len() - 1), true, true),
        ("size", padded(&object, value.len()), true, true),
        ("size + 1", padded(&object, value.len() + 1), false, false),
        (
            "truncated",
            object[..object.len() - 1].to_vec(),
            false,
            true,
        ),
        ("empty", Vec::new(), false, true),
        ("another value", other_value, false, true),
        ("not zstd", random(1_000, 1), false, true),
    ] {
        // In the trash, each attempt first misses the object's own key.
        for (place, requests, class) in [
            (key.clone(), 1, FailureClass::Corrupt),
            (key.in_trash(), 2, FailureClass::Missing),
        ] {
            let s3 = S3::start();
            s3.put(&place, &stored, SystemTime::now());
            let read = runtime().block_on(store_on(&s3, quick()).value(&ticket, &key));
            let read = read.map(|read| read == value).map_err(|why| why.class);
            let expected = if is_intact { Ok(true) } else { Err(class) };
            assert_eq!(read, expected, "{name} at {}", place.key());
            let attempts = 1 + usize::from(is_read);
            assert_eq!(s3.request_count("GET"), attempts * requests, "{name}");
        }
    }
}

#[test]
fn an_object_that_is_replaced_between_two_reads_is_not_corrupt() {
    let value = text(1, 100_000);
    let (ticket, key, object) = offloaded(&value, ObjectForm::Zstd);
    let s3 = S3::start();
    let resume = CancellationToken::new();
    s3.put(&key, &padded(&object, 60_000), SystemTime::now());
    s3.script("GET", [Fault::NoFault, Fault::Held(resume.clone())]);
    let store = store_on(&s3, quick());
    let read = || runtime().block_on(store.value(&ticket, &key));
    std::thread::scope(|scope| {
        let reading = scope.spawn(read);
        eventually(Duration::from_mins(1), "the second read", || {
            (s3.request_count("HELD") == 1).then_some(())
        });
        s3.put(&key, &padded(&object, 70_000), SystemTime::now());
        resume.cancel();
        let failure = reading.join().unwrap().unwrap_err();
        assert_eq!(failure.class, FailureClass::Transient, "{failure}");
    });
    assert!(read().unwrap() == value);
}
