//! Tests that a producer with acks=0 notices a closed connection as quickly through sizegate as on
//! a direct connection.

use std::io::Write as _;
use std::time::Duration;

use sizegate_test_support::client::{frame, produce_request};
use sizegate_test_support::{
    Connection, HANG_TIMEOUT, Kafka, LATEST_KAFKA, Part, Record, Sizegate, batch, batch_of_bytes,
};

/// Sends an oversized record with acks=0. Then keeps writing small records and never reads from the
/// socket, as kafka-go does. Returns the number of small records that were written without an
/// error.
fn written_after_refusal(address: &str, oversized: &Part) -> usize {
    let mut connection = Connection::open(address);
    connection.api_versions("raw", "1");
    connection.send_produce(9, 0, std::slice::from_ref(oversized));
    assert!(connection.is_closed_within(HANG_TIMEOUT));
    let small = Part::new(&oversized.topic, batch([Record::value("x")]).build());
    let request = frame(&produce_request(None, 0, &[small]), 9, 9, None);
    let written = (0..50).take_while(|_| {
        std::thread::sleep(Duration::from_millis(100));
        connection.stream().write_all(&request).is_ok()
    });
    written.count()
}

#[test]
fn a_producer_without_acks_loses_no_more_records_than_with_the_broker_alone() {
    let kafka = Kafka::shared(LATEST_KAFKA);
    let topic = kafka.topic("unacked", 1, &[("max.message.bytes", "1000")]);
    let oversized = Part::new(&topic, batch_of_bytes(2000).build());
    let direct = written_after_refusal(&kafka.bootstrap(), &oversized);
    // In observe mode, the broker refuses the batch and closes the connection.
    let sizegate = Sizegate::start(kafka, "mode: observe");
    let lost = written_after_refusal(&sizegate.node(1), &oversized);
    assert!(lost <= direct, "{lost} lost, directly {direct}");
}
