//! Tests memory accounting for a decode that outlives its session.

#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::inspect::make::{batch, batch_of, value};
use sizegate_test_support::scripted::{Broker, Step};
use sizegate_test_support::{ErrorKind, HANG_TIMEOUT, Part, eventually};
use tokio_util::sync::CancellationToken;

use crate::inside::Inside;

fn topics() -> [(&'static str, i32, u64); 1] {
    [("orders", 4, 200_000_000)]
}

fn part(broker: &Broker, batch: Vec<u8>) -> Part {
    Part::new(&broker.topic("orders"), batch.into())
}

/// Covers a decompression bomb that is being decoded when the broker closes the connection. The
/// abandoned decode must not keep its thread or its memory.
#[test]
fn a_decode_releases_its_thread_and_its_memory_after_its_connection_has_closed() {
    let close = CancellationToken::new();
    let told = close.clone();
    let broker = Broker::start(&topics(), move |request, _| {
        let until = told.clone();
        (request.api_key == 0).then(|| vec![Step::WaitFor(until), Step::Close])
    });
    let rules = "rules: [{name: r, topics: [orders], limits: {uncompressed_bytes: 1GB}}]";
    let proxy = Inside::start(&broker, &[], rules);
    let (codec, payload) = sizegate_test_support::inspect::bomb::small_bombs()
        .into_iter()
        .next()
        .unwrap();
    let bomb = batch_of(codec, &payload, 1);
    let turns = proxy.shared.decoding.available_permits();
    let is_decoding = || proxy.shared.decoding.available_permits() < turns;
    let has_ended = || !is_decoding() && proxy.shared.budget.held_bytes() == 0;
    let mut connection = proxy.connect();
    connection.send_produce(9, -1, &[part(&broker, batch(Codec::None, &[value("a")]))]);
    connection.send_produce(9, -1, &[part(&broker, bomb)]);
    eventually(HANG_TIMEOUT, "the decode begins", || {
        is_decoding().then_some(())
    });
    close.cancel();
    assert_eq!(connection.read_frame().err(), Some(ErrorKind::Closed));
    eventually(HANG_TIMEOUT, "the decode ends", || {
        has_ended().then_some(())
    });
}
