//! Tests share consumers against a scripted broker. The tests cover draining, and tickets whose
//! objects cannot be read yet.

#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use kafka_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic,
};
use kafka_protocol::messages::{ApiKey, GroupId, ShareFetchRequest, ShareFetchResponse};
use sizegate_test_support::client::text;
use sizegate_test_support::fixtures::tickets::{TOPIC, TicketFixture, values};
use sizegate_test_support::scripted::{Broker, Step, share_fetch_response};
use sizegate_test_support::{Connection, HANG_TIMEOUT, batch, eventually};

use crate::claim_elsewhere::redeems;
use crate::inside::{Inside, MAX_CLOSE_TIME};

/// The duration of an acquisition lock, which must not expire during a test.
const LOCK_MS: i32 = 3_600_000;

/// A consumer that has acquired one ticket, whose object cannot be read.
struct Blocked {
    issued: TicketFixture,
    object: PathBuf,
    broker: Broker,
    proxy: Inside,
    connection: Connection,
    epoch: i32,
}

impl Blocked {
    fn start(delivery_count: i16) -> Self {
        let issued = TicketFixture::new();
        let object = PathBuf::from(issued.ticket().uri.trim_start_matches("file://"));
        // A symbolic link to itself makes reads fail with an error other than "not found".
        fs::remove_file(&object).unwrap();
        std::os::unix::fs::symlink(&object, &object).unwrap();
        let records = batch([issued.record(&issued.ticket())]).build();
        let fallback = format!("{TOPIC}.claim.missing");
        let topics = [(TOPIC, 1, 1 << 20), (&*fallback, 1, 1 << 20)];
        let broker = Broker::start(&topics, move |request, cluster| {
            let asked: ShareFetchRequest =
                (request.api_key == ApiKey::ShareFetch as i16).then(|| request.decode())?;
            let mut response =
                share_fetch_response(&cluster.topics[0].topic, records.clone(), delivery_count);
            response.acquisition_lock_timeout_ms = LOCK_MS;
            response.responses.retain(|_| !asked.topics.is_empty());
            Some(vec![Step::Send(request.response(&response))])
        });
        let proxy = Inside::start(&broker, &[], &redeems(&issued, TOPIC));
        let mut blocked = Self {
            connection: proxy.connect(),
            issued,
            object,
            broker,
            proxy,
            epoch: 0,
        };
        eventually(HANG_TIMEOUT, "the ticket is blocked", || {
            blocked.poll();
            (blocked.proxy.metric("claim_held_partitions", &[]) == 1.0).then_some(())
        });
        blocked
    }

    fn poll(&mut self) -> ShareFetchResponse {
        let topic = FetchTopic::default()
            .with_topic_id(self.broker.topic(TOPIC).id)
            .with_partitions(vec![FetchPartition::default()]);
        let request = ShareFetchRequest::default()
            .with_group_id(Some(GroupId(text("group"))))
            .with_share_session_epoch(self.epoch)
            .with_max_wait_ms(50)
            .with_max_records(10)
            .with_topics(Vec::from_iter((self.epoch == 0).then_some(topic)));
        self.epoch += 1;
        self.connection.ask(&request, 1)
    }
}

#[test]
fn a_redelivered_ticket_is_copied_at_its_first_failed_read() {
    let blocked = Blocked::start(2);
    // A first delivery would wait for half of the acquisition lock's duration, which is 30 minutes.
    eventually(HANG_TIMEOUT, "the ticket is copied", || {
        (blocked.proxy.metric("claim_fallback_records_total", &[]) > 0.0).then_some(())
    });
}

#[test]
fn a_withheld_record_arrives_with_the_time_that_remains_of_its_lock() {
    let mut blocked = Blocked::start(1);
    let since = std::time::Instant::now();
    blocked.poll();
    let withheld_ms = since.elapsed().as_millis() as i32;
    fs::remove_file(&blocked.object).unwrap();
    fs::write(&blocked.object, &blocked.issued.value).unwrap();
    let (lock_ms, records) = eventually(HANG_TIMEOUT, "the record is delivered", || {
        let response = blocked.poll();
        let records = response.responses.first()?.partitions[0]
            .records
            .clone()
            .filter(|records| !records.is_empty())?;
        Some((response.acquisition_lock_timeout_ms, records))
    });
    assert_eq!(values(&records), [&blocked.issued.value[..]]);
    assert!(
        (1..=LOCK_MS - withheld_ms.max(1)).contains(&lock_ms),
        "{lock_ms}"
    );
    assert_eq!(
        blocked.proxy.metric("claim_fallback_records_total", &[]),
        0.0
    );
}

#[test]
fn a_drain_waits_for_a_share_fetch_only_if_it_has_acknowledgements() {
    let answered = tokio_util::sync::CancellationToken::new();
    let held = answered.clone();
    let broker = Broker::start(&[(TOPIC, 1, 1 << 20)], move |request, _| {
        let response = || Step::Send(request.response(&ShareFetchResponse::default()));
        (request.api_key == ApiKey::ShareFetch as i16)
            .then(|| vec![Step::WaitFor(held.clone()), response()])
    });
    let proxy = Inside::start(&broker, &[], "");
    let accepted = AcknowledgementBatch::default().with_acknowledge_types(vec![1]);
    let [mut fetching, mut acknowledging] = [vec![], vec![accepted]].map(|batches| {
        let partition = FetchPartition::default().with_acknowledgement_batches(batches);
        let topic = FetchTopic::default().with_partitions(vec![partition]);
        let mut connection = proxy.connect();
        connection.send(&ShareFetchRequest::default().with_topics(vec![topic]), 1);
        connection
    });
    eventually(HANG_TIMEOUT, "both requests are forwarded", || {
        (broker.received_with_key(ApiKey::ShareFetch).len() == 2).then_some(())
    });
    proxy.drain();
    assert!(fetching.is_closed_within(MAX_CLOSE_TIME));
    assert!(!acknowledging.is_closed_within(Duration::from_millis(500)));
    answered.cancel();
    assert!(acknowledging.read_frame_within(HANG_TIMEOUT).is_ok());
}
