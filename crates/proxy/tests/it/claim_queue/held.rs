//! Tests an idempotent producer whose first batch the broker fails while later ones wait for an
//! upload.

use kafka_protocol::messages::ProduceRequest;
use tokio_util::sync::CancellationToken;

use super::*;

const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const NOT_ENOUGH_REPLICAS: i16 = 19;

/// Starts a proxy whose broker answers the first Produce request with `error_code`, once the
/// returned token is cancelled.
fn failing_once(error_code: i16) -> (Setting, CancellationToken) {
    let fails = CancellationToken::new();
    let requests = AtomicU64::new(0);
    let told = fails.clone();
    let broker = Broker::start(&topics(), move |request, _| {
        let is_first = request.api_key == ApiKey::Produce as i16
            && requests.fetch_add(1, Ordering::SeqCst) == 0;
        let asked: ProduceRequest = is_first.then(|| request.decode())?;
        let mut response = scripted::produce_response(&asked, request.version);
        response.responses[0].partition_responses[0].error_code = error_code;
        let response = Step::Send(request.response(&response));
        Some(vec![Step::WaitFor(told.clone()), response])
    });
    (setting_before(broker), fails)
}

impl Setting {
    /// Returns a batch with one value of `bytes`. If it is offloaded, the store identifies it by
    /// its sequence number.
    fn sequenced(&self, partition: i32, sequence: u8, bytes: usize) -> Part {
        let records = batch([Record::value(vec![sequence; bytes])]);
        let records = records.producer(7, 0, sequence.into()).build();
        Part::at(&self.broker.topic("wide"), partition, records)
    }

    fn forwarded_ids(&self) -> Vec<i32> {
        let forwarded = self.forwarded("held").into_iter();
        forwarded.map(|(id, _)| id).collect()
    }
}

#[test]
fn an_offloaded_batch_and_one_that_is_read_after_the_error_are_held_but_their_retries_are_not() {
    for error_code in [NOT_ENOUGH_REPLICAS, NOT_LEADER_OR_FOLLOWER] {
        let (setting, fails) = failing_once(error_code);
        let mut connection = setting.connect("held");
        let parts = [(0, 100), (1, 100_000), (2, 100)]
            .map(|(sequence, bytes)| setting.sequenced(0, sequence, bytes));
        let sent = setting.send(&mut connection, parts[..2].to_vec());
        setting.store.wait_until_held([1]);
        fails.cancel();
        assert_eq!(next_code(&mut connection, sent[0]), error_code);
        let third = setting.send(&mut connection, [parts[2].clone()])[0];
        // The retry of the failed batch is queued behind the two that will be held.
        let retry = setting.send(&mut connection, [parts[0].clone()])[0];
        setting.proxy.wait_for_workers();
        setting.store.release([1]);
        let codes = [sent[1], third, retry].map(|id| next_code(&mut connection, id));
        assert_eq!(codes, [NOT_ENOUGH_REPLICAS, NOT_ENOUGH_REPLICAS, 0]);
        assert_eq!(setting.forwarded_ids(), [sent[0], retry]);
        // The object was written, and its batch will be sent again.
        let count = |name| setting.proxy.metric(name, &[]);
        assert_eq!(count("claim_offloaded_records_total"), 1.0);
        assert_eq!(count("claim_orphans_total"), 0.0);

        for id in setting.send(&mut connection, parts[1..].to_vec()) {
            assert_eq!(next_code(&mut connection, id), 0);
        }
        setting.proxy.wait_until_nothing_is_held();
    }
}

#[test]
fn a_small_batch_behind_another_partitions_upload_is_held_only_after_a_retriable_error() {
    const INVALID_TIMESTAMP: i16 = 32;
    for (error_code, expected) in [
        (NOT_ENOUGH_REPLICAS, NOT_ENOUGH_REPLICAS),
        (INVALID_TIMESTAMP, 0),
    ] {
        let (setting, fails) = failing_once(error_code);
        let mut connection = setting.connect("held");
        let parts = [(0, 0, 100), (1, 5, 100_000), (0, 1, 100)]
            .map(|(partition, sequence, bytes)| setting.sequenced(partition, sequence, bytes));
        let sent = setting.send(&mut connection, parts);
        setting.store.wait_until_held([5]);
        setting.proxy.wait_for_workers();
        fails.cancel();
        assert_eq!(next_code(&mut connection, sent[0]), error_code);
        setting.store.release([5]);
        let codes = [sent[1], sent[2]].map(|id| next_code(&mut connection, id));
        assert_eq!(codes, [0, expected]);
    }
}

#[test]
fn a_producer_that_has_retried_at_another_broker_retries_once_more_when_the_leader_returns() {
    let (setting, fails) = failing_once(NOT_LEADER_OR_FOLLOWER);
    let mut connection = setting.connect("held");
    let parts = [(0, 100), (1, 100_000)].map(|(at, bytes)| setting.sequenced(0, at, bytes));
    let sent = setting.send(&mut connection, parts);
    setting.store.wait_until_held([1]);
    fails.cancel();
    assert_eq!(next_code(&mut connection, sent[0]), NOT_LEADER_OR_FOLLOWER);
    setting.store.release([1]);
    assert_eq!(next_code(&mut connection, sent[1]), NOT_ENOUGH_REPLICAS);
    // The leadership has returned.
    setting.store.state.0.lock().unwrap().released.insert(9);
    let codes = [(8, 100), (8, 100), (9, 100_000)]
        .map(|(at, bytes)| connection.produce(9, -1, &[setting.sequenced(0, at, bytes)])[0].code);
    assert_eq!(codes, [NOT_ENOUGH_REPLICAS, 0, 0]);
}
