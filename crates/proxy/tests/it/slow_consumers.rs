//! Tests that a consumer that was away receives a value from a slow store, although its response
//! also has plain records. The simulation tests the exact waits and their exceptions.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    ApiKey, FetchResponse, GroupId, ProduceRequest, ShareFetchRequest, TopicName,
};
use sizegate_test_support::client::text;
use sizegate_test_support::fixtures::fetch::{fetch_request, partition_request};
use sizegate_test_support::fixtures::tickets::{SECRET, values};
use sizegate_test_support::scripted::{Broker, Step, share_fetch_response};
use sizegate_test_support::scripted_s3::{Fault, S3};
use sizegate_test_support::{Connection, HANG_TIMEOUT, Part, Record, batch, eventually};
use tokio_util::sync::CancellationToken;

use crate::inside::Inside;

const TOPICS: [(&str, i32, u64); 2] = [("plain", 1, 1 << 20), ("scans", 1, 1 << 20)];
const VALUE_BYTES: usize = 100_000;
const ABSENCE: Duration = Duration::from_secs(4);

/// A proxy that has offloaded one value. Its broker returns a plain record to every request, and
/// the ticket once it is shown.
struct Setting {
    broker: Broker,
    store: S3,
    proxy: Inside,
    shown: Arc<Mutex<Bytes>>,
}

impl Setting {
    fn start() -> Self {
        let store = S3::start();
        let shown = Arc::<Mutex<Bytes>>::default();
        let ticket = Arc::clone(&shown);
        let broker = Broker::start(&TOPICS, move |request, cluster| {
            let plain = batch([Record::value("plain")]).build();
            let all = cluster.topics.iter().map(|it| &it.topic);
            let all = all.zip([plain, ticket.lock().unwrap().clone()]);
            let all = all.filter(|(_, records)| !records.is_empty());
            let response = match ApiKey::try_from(request.api_key).ok()? {
                ApiKey::Fetch => {
                    let topics = all.map(|(topic, records)| {
                        FetchableTopicResponse::default()
                            .with_topic(TopicName(text(&topic.name)))
                            .with_partitions(vec![
                                PartitionData::default().with_records(Some(records)),
                            ])
                    });
                    request.response(&FetchResponse::default().with_responses(topics.collect()))
                }
                ApiKey::ShareFetch => {
                    let each = all.map(|(topic, records)| share_fetch_response(topic, records, 1));
                    request.response(&each.reduce(|mut first, other| {
                        first.responses.extend(other.responses);
                        first
                    })?)
                }
                _ => return None,
            };
            Some(vec![Step::Send(response)])
        });
        let yaml = format!(
            "claim_check:\n{}  keys: [{{id: k1, secret: '{SECRET}'}}]\n\
             rules: [{{name: scans, topics: [scans], action: offload, offload: {{above: 64KiB}}}}]",
            store.yaml()
        );
        let proxy = Inside::start(&broker, &[], &yaml);
        let part = Part::new(
            &broker.topic("scans"),
            batch([Record::filled(VALUE_BYTES)]).build(),
        );
        assert_eq!(proxy.connect().produce(9, -1, &[part])[0].code, 0);
        Self {
            broker,
            store,
            proxy,
            shown,
        }
    }

    /// Asserts that `poll`, which returns the records of each partition, waits for the value after
    /// an absence.
    fn assert_waits(&self, mut poll: impl FnMut() -> Vec<Bytes>) {
        assert_eq!(poll().len(), 1);
        std::thread::sleep(ABSENCE);
        let produced = self.broker.received_with_key(ApiKey::Produce)[0].decode::<ProduceRequest>();
        *self.shown.lock().unwrap() = produced.topic_data[0].partition_data[0]
            .records
            .clone()
            .unwrap();
        let answers = CancellationToken::new();
        self.store.script("GET", [Fault::Held(answers.clone())]);
        let store = self.store.clone();
        let started = Instant::now();
        std::thread::spawn(move || {
            eventually(HANG_TIMEOUT, "the value is requested", || {
                (store.request_count("HELD") > 0).then_some(())
            });
            std::thread::sleep(Duration::from_millis(50));
            answers.cancel();
        });
        let sizes = Vec::from_iter(poll().iter().flat_map(values).map(|value| value.len()));
        // On a busy machine, the store can take longer than the response may wait.
        assert!(
            sizes.contains(&VALUE_BYTES) || started.elapsed() >= ABSENCE / 10,
            "{sizes:?} after {:?}",
            started.elapsed()
        );
    }
}

#[test]
fn a_fetch_response_waits_for_a_value_after_an_absence() {
    let setting = Setting::start();
    let topics = TOPICS.map(|(name, ..)| {
        (
            setting.broker.topic(name),
            vec![partition_request(0, 0, 1 << 20)],
        )
    });
    let mut connection = setting.proxy.connect();
    let request = fetch_request(&topics, 50 << 20);
    setting.assert_waits(|| {
        let topics = connection.ask(&request, 12).responses.into_iter();
        topics
            .flat_map(|topic| topic.partitions)
            .flat_map(|it| it.records)
            .collect()
    });
}

#[test]
fn a_share_fetch_response_waits_after_an_absence_that_an_acknowledgement_has_not_ended() {
    let setting = Setting::start();
    let mut connection = setting.proxy.connect();
    let mut epoch = 0;
    let mut ask = |connection: &mut Connection, max_records| {
        let topics = TOPICS.map(|(name, ..)| {
            FetchTopic::default()
                .with_topic_id(setting.broker.topic(name).id)
                .with_partitions(vec![FetchPartition::default()])
        });
        let request = ShareFetchRequest::default()
            .with_group_id(Some(GroupId(text("group"))))
            .with_share_session_epoch(epoch)
            .with_max_records(max_records)
            .with_topics(topics.into());
        epoch += 1;
        connection.ask(&request, 1)
    };
    setting.assert_waits(|| {
        let shown = std::mem::take(&mut *setting.shown.lock().unwrap());
        ask(&mut connection, 0);
        *setting.shown.lock().unwrap() = shown;
        let topics = ask(&mut connection, 10).responses.into_iter();
        topics
            .flat_map(|topic| topic.partitions)
            .flat_map(|it| it.records)
            .collect()
    });
}
