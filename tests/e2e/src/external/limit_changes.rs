//! Helpers for tests that change a topic's limit at the broker.

use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, Part, Topic, batch_of_bytes, eventually,
};

/// The maximum number of batches that may be sent before a changed limit takes effect. Sending them
/// takes about a second on an idle machine. The tests count batches instead of time, so that they
/// also pass on a busy machine.
pub const SOON: usize = 100;

/// Returns a unique timestamp. Batches must differ, because sizegate treats repeated refusals of an
/// identical batch as a resend loop.
pub fn time() -> i64 {
    static TIME: AtomicI64 = AtomicI64::new(1_700_000_000_000);
    TIME.fetch_add(1, Ordering::Relaxed)
}

/// Returns a batch of this size that differs from all others.
pub fn fresh(bytes: usize) -> Bytes {
    batch_of_bytes(bytes).base_timestamp(time()).build()
}

/// Waits until the broker enforces a limit. The broker answers AlterConfigs before the new limit
/// takes effect.
pub fn applies(kafka: &Kafka, topic: &Topic, limit: usize) {
    applies_at(&kafka.bootstrap(), topic, 0, limit);
}

/// Waits until the broker at this address, which must lead the partition, enforces a limit.
pub fn applies_at(broker: &str, topic: &Topic, partition: i32, limit: usize) {
    let mut connection = Connection::open(broker);
    eventually(HANG_TIMEOUT, &format!("the broker applies {limit}"), || {
        let [fits, not] = [limit, limit + 1].map(|bytes| {
            let part = Part::at(topic, partition, fresh(bytes));
            connection.produce(8, -1, &[part]).remove(0).code
        });
        ((fits, not) == (0, 10)).then_some(())
    });
}
