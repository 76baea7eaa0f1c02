//! Tests the inspection of message sets, the record format of Produce before version 3.

use std::assert_matches;

use sizegate_protocol::inspect::{
    ContentLimits, InspectOptions, InspectVerdict, Proof, Scratch, inspect_message_set,
};
use sizegate_protocol::vocabulary::{Codec, Gate, Size};
use sizegate_test_support::fixtures::message_sets::{
    COMPRESSED, message, message_of_bytes, wrapper,
};
use sizegate_test_support::{Record, batch};

use crate::inspect::all_gates::told;

#[test]
fn a_bomb_inside_a_message_is_not_decompressed() {
    let zeros = vec![0u8; 16 << 20];
    let limits = ContentLimits {
        record_bytes: Some(100_000),
        ..ContentLimits::NONE
    };
    for magic in 0..=1 {
        let bomb = [message(magic, Codec::None, None, &zeros)];
        for codec in COMPRESSED {
            let set = wrapper(magic, codec, &bomb);
            let found =
                inspect_message_set(&set, &limits, InspectOptions::VERDICT, &mut Scratch::new());
            let InspectVerdict::Over(over) = found.finding else {
                panic!("magic {magic} {codec}: {found:?}")
            };
            assert_eq!(over.gate, Gate::Record);
            assert!(
                found.decoded_bytes < 12 << 20,
                "magic {magic} {codec}: {found:?}"
            );
            let little = InspectOptions::VERDICT.decode_at_most(1_000);
            let found = inspect_message_set(&set, &limits, little, &mut Scratch::new());
            assert_eq!(
                found.finding,
                InspectVerdict::Unfinished,
                "magic {magic} {codec}"
            );
        }
    }
}

#[test]
fn a_record_batch_inside_a_message_set_is_inspected() {
    let limits = ContentLimits {
        value_bytes: Some(1_000),
        ..ContentLimits::NONE
    };
    for codec in [Codec::None, Codec::Gzip] {
        let found = |value_bytes| {
            let batch = batch([10, value_bytes].map(Record::filled)).codec(codec);
            let set = [message_of_bytes(1, 100), batch.build().to_vec()].concat();
            inspect_message_set(&set, &limits, InspectOptions::VERDICT, &mut Scratch::new()).finding
        };
        assert_eq!(found(1_000), InspectVerdict::Within);
        let InspectVerdict::Over(over) = found(1_001) else {
            panic!("{codec:?}: expected a violation")
        };
        assert_eq!((over.gate, over.record.unwrap().index), (Gate::Value, 2));
    }
}

#[test]
fn a_wrapper_with_a_declared_size_is_decoded_only_if_a_message_may_be_near_the_limit() {
    let set = wrapper(1, Codec::Snappy, &[message_of_bytes(1, 9_000)]);
    for (limit, is_near) in [(100_000, false), (10_000, true)] {
        let limits = ContentLimits {
            value_bytes: Some(limit),
            ..ContentLimits::NONE
        };
        let effort = InspectOptions::VERDICT.with_near_share(0.8);
        let found = inspect_message_set(&set, &limits, effort, &mut Scratch::new());
        assert_eq!(
            (found.finding, found.proof),
            (InspectVerdict::Within, Proof::UpperBound)
        );
        assert_eq!(found.near.has(Gate::Value), is_near);
        assert_eq!(found.decoded_bytes > 0, is_near);
    }
}

#[test]
fn a_converted_message_set_is_over_the_limit_only_if_its_checksums_are_valid() {
    let sound = [message_of_bytes(1, 1_000), message_of_bytes(1, 1_000)].concat();
    let stored = batch([966, 966].map(Record::filled)).build().len() as u64;
    let mut damaged = sound.clone();
    damaged[1_999] ^= 1;
    let limits = ContentLimits {
        uncompressed_bytes: Some(stored - 1),
        ..ContentLimits::NONE
    };
    let expected = (Gate::Uncompressed, Size::Exact(stored), None);
    for (effort, noted) in [
        (InspectOptions::VERDICT, 0),
        (InspectOptions::VERDICT.with_all_gates(), 1),
    ] {
        let scratch = &mut Scratch::new();
        let found = inspect_message_set(&sound, &limits, effort, scratch);
        assert_matches!(found.finding, InspectVerdict::Over(over) if told(&over) == expected,
            "{found:?}");
        assert_eq!(found.uncompressed, Some(Size::Exact(stored)));
        assert_eq!(scratch.violations().len(), noted);
        let found = inspect_message_set(&damaged, &limits, effort, scratch);
        assert_eq!(found.finding, InspectVerdict::BadCrc);
        assert_eq!(scratch.violations(), []);
    }
}

#[test]
fn checking_all_gates_continues_after_the_first_oversized_message() {
    let long_value = message(1, Codec::None, None, &[b'A'; 101]);
    let long_key = message(1, Codec::None, Some(&[b'k'; 11]), &[]);
    let set = [long_value, long_key].concat();
    let limits = ContentLimits {
        key_bytes: Some(10),
        value_bytes: Some(100),
        uncompressed_bytes: Some(150),
        ..ContentLimits::NONE
    };
    let scratch = &mut Scratch::new();
    let found = inspect_message_set(
        &set,
        &limits,
        InspectOptions::VERDICT.with_all_gates(),
        scratch,
    );
    assert_matches!(found.finding, InspectVerdict::Over(over) if over.gate == Gate::Value);
    let gates: Vec<Gate> = scratch.violations().iter().map(|over| over.gate).collect();
    assert_eq!(gates, [Gate::Value, Gate::Key, Gate::Uncompressed]);
}

#[test]
fn a_message_set_is_unfinished_if_a_wrapper_exhausts_the_decode_budget() {
    let wrapped = wrapper(1, Codec::Gzip, &[message_of_bytes(1, 9_000)]);
    let set = [wrapped, message_of_bytes(1, 100)].concat();
    let limits = ContentLimits {
        value_bytes: Some(10_000),
        ..ContentLimits::NONE
    };
    for (most, finding) in [
        (9_000, InspectVerdict::Within),
        (8_999, InspectVerdict::Unfinished),
    ] {
        let effort = InspectOptions::VERDICT
            .with_all_gates()
            .decode_at_most(most);
        let found = inspect_message_set(&set, &limits, effort, &mut Scratch::new());
        assert_eq!((found.finding, found.is_cut), (finding, most < 9_000));
    }
}

#[test]
fn two_messages_near_the_same_limit_report_the_gate() {
    let set = [message_of_bytes(1, 900), message_of_bytes(1, 950)].concat();
    let limits = ContentLimits {
        record_bytes: Some(1_000),
        ..ContentLimits::NONE
    };
    let effort = InspectOptions::VERDICT.with_near_share(0.5);
    let found = inspect_message_set(&set, &limits, effort, &mut Scratch::new());
    assert!(found.near.has(Gate::Record));
}
