//! Memory accounting for a decode that outlives its session.

#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use sizegate_protocol::vocabulary::Codec;
use sizegate_test_support::inspect::make::{batch, batch_of, value};
use sizegate_test_support::scripted::{Broker, Step};
use sizegate_test_support::{ErrorKind, Part, eventually};
use tokio_util::sync::CancellationToken;

use crate::inside::Inside;

/// A guard against hanging.
const PATIENCE: Duration = Duration::from_secs(120);

fn topics() -> [(&'static str, i32, u64); 1] {
    [("orders", 4, 200_000_000)]
}

fn part(broker: &Broker, batch: Vec<u8>) -> Part {
    Part::new(&broker.topic("orders"), batch.into())
}

/// A decode cannot be stopped, so whoever began it pays for it to its end, even if the session is gone by then: else a
/// bomb behind a request that makes its broker close would cost its client nothing.
#[test]
fn a_decode_whose_session_is_gone_keeps_its_turn_and_its_memory_until_its_end() {
    let close = CancellationToken::new();
    let until = Arc::new(Mutex::new(close));
    let told = Arc::clone(&until);
    let broker = Broker::start(&topics(), move |request, _| {
        let until = told.lock().unwrap().clone();
        (request.api_key == 0).then(|| vec![Step::Until(until), Step::Close])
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
    // A machine that is slow here and fast there may have decoded all of it before the session was gone.
    let was_kept = (0..10).any(|_| {
        let close = CancellationToken::new();
        *until.lock().unwrap() = close.clone();
        let mut connection = proxy.connect();
        connection.send_produce(9, -1, &[part(&broker, batch(Codec::None, &[value("a")]))]);
        connection.send_produce(9, -1, &[part(&broker, bomb.clone())]);
        eventually(PATIENCE, "the decode begins", || {
            is_decoding().then_some(())
        });
        close.cancel();
        assert_eq!(connection.read_frame().err(), Some(ErrorKind::Closed));
        let held = proxy.shared.budget.held_bytes();
        let was_kept = is_decoding() && held >= bomb.len();
        eventually(PATIENCE, "the decode ends", || has_ended().then_some(()));
        was_kept
    });
    assert!(was_kept, "turn and memory came back with the session");
}
