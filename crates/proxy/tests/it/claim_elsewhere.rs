//! Tests that fetches of topics without tickets stream through unchanged while other topics are
//! redeemed. This must also hold when a fetch session changes its topics or the configuration is
//! reloaded.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::fetch_response::{
    FetchResponse, FetchableTopicResponse, PartitionData,
};
use kafka_protocol::messages::{ApiKey, BrokerId, FetchRequest, TopicName};
use sizegate_test_support::client::{frame, text};
use sizegate_test_support::fixtures::tickets::{SECRET, TOPIC, TicketFixture, values};
use sizegate_test_support::scripted::{Broker, Cluster, Request, Step};
use sizegate_test_support::{Connection, HANG_TIMEOUT, Topic, batch, batch_of_bytes, eventually};
use tokio_util::sync::CancellationToken;

use crate::inside::Inside;

/// A delay that gives a faulty proxy time to misbehave. A correct proxy passes regardless of
/// timing.
const SETTLE_TIME: Duration = Duration::from_millis(200);
/// A topic whose values are never offloaded.
const OTHER: &str = "others";
/// The size of each batch that the broker returns for [`OTHER`].
const OTHER_BYTES: usize = 400_000;
/// The fetch limit, for a partition and for the whole response.
const MAX_BYTES: i32 = 50 << 20;
/// The limits to which the proxy lowers a fetch of topics with tickets, per partition and in total.
/// They equal `MIN_PARTITION_BYTES` and `MAX_REQUESTED_BYTES` in `fetch::redeem::request`.
const LOWERED: (i32, i32) = (64 << 10, 8 << 20);

/// Returns a configuration with a `claim_check` section and no rules.
fn store(issued: &TicketFixture) -> String {
    format!(
        "claim_check: {{store: 'file://{}', keys: [{{id: k1, secret: '{SECRET}'}}]}}\n",
        issued.folder.display()
    )
}

/// Returns a configuration with a `claim_check` section and a rule that offloads and redeems
/// `topics`.
pub fn redeems(issued: &TicketFixture, topics: &str) -> String {
    let rule = format!(
        "{{name: large, topics: ['{topics}'], limits: {{record_bytes: 64KiB}}, action: offload}}"
    );
    format!("{}rules: [{rule}]\n", store(issued))
}

/// A broker that has one fetch session and sends each Fetch response in two halves.
struct Halves {
    broker: Broker,
    /// The size of the first half of the latest response.
    first: Arc<AtomicUsize>,
    /// The token that the test cancels to make the broker send the second half.
    resume: Arc<Mutex<CancellationToken>>,
}

impl Halves {
    fn start(ticket: Bytes) -> Self {
        let first_bytes = Arc::new(AtomicUsize::new(0));
        let first_half = Arc::clone(&first_bytes);
        let resume = Arc::new(Mutex::new(CancellationToken::new()));
        let session = Mutex::new(BTreeSet::new());
        let told = Arc::clone(&resume);
        let other = batch_of_bytes(OTHER_BYTES).build();
        let topics = [(TOPIC, 1, 1 << 20), (OTHER, 1, 1 << 20)];
        let broker = Broker::start(&topics, move |request, cluster| {
            if request.api_key != ApiKey::Fetch as i16 {
                return None;
            }
            let asked = asked(request, cluster, &mut session.lock().unwrap());
            let served = asked.iter().map(|name| match name.as_str() {
                OTHER => serves(cluster, OTHER, other.clone()),
                name => serves(cluster, name, ticket.clone()),
            });
            let response = FetchResponse::default()
                .with_session_id(7)
                .with_responses(served.collect());
            let mut first = request.response(&response);
            let second = first.split_off(first.len() / 2);
            first_half.store(first.len(), SeqCst);
            let until = told.lock().unwrap().clone();
            Some(vec![
                Step::Send(first),
                Step::WaitFor(until),
                Step::Send(second),
            ])
        });
        Self {
            broker,
            first: first_bytes,
            resume,
        }
    }

    fn topic(&self, name: &str) -> Topic {
        self.broker.topic(name)
    }

    /// Sends a request and returns its response. If `streams` is true, the request must reach the
    /// broker unchanged, and the first half of the response must arrive before the broker sends the
    /// second. Otherwise, no byte may arrive early.
    ///
    /// While the proxy's listing of the object store is stale, it inspects all topics instead of
    /// streaming them. This happens at startup and on a busy machine, so a request that should
    /// stream is retried until it does.
    fn ask(
        &self,
        connection: &mut Connection,
        request: &FetchRequest,
        version: i16,
        streams: bool,
    ) -> FetchResponse {
        eventually(HANG_TIMEOUT, "the response streams", || {
            let resume = CancellationToken::new();
            *self.resume.lock().unwrap() = resume.clone();
            let before = self.broker.received_with_key(ApiKey::Fetch).len();
            connection.send(request, version);
            eventually(HANG_TIMEOUT, "the broker receives the request", || {
                (self.broker.received_with_key(ApiKey::Fetch).len() > before).then_some(())
            });
            let stream = connection.stream();
            stream.set_read_timeout(Some(SETTLE_TIME)).unwrap();
            let began = stream.peek(&mut [0; 1]).is_ok();
            assert!(streams || !began, "{version}: {request:?}");
            if began {
                eventually(HANG_TIMEOUT, "the first half arrives", || {
                    let mut here = vec![0; self.first.load(SeqCst).min(20_000)];
                    let bytes = stream.peek(&mut here).ok()?;
                    (bytes > 0 && bytes == here.len()).then_some(())
                });
            }
            stream.set_read_timeout(None).unwrap();
            resume.cancel();
            let (_, response) = connection.receive(version);
            (!streams || (began && self.is_last_unchanged())).then_some(response)
        })
    }

    fn is_last_unchanged(&self) -> bool {
        self.last().decode::<FetchRequest>().max_bytes == MAX_BYTES
    }

    /// Returns the latest Fetch request that the broker has received.
    fn last(&self) -> Request {
        let received = self.broker.received_with_key(ApiKey::Fetch);
        received.last().unwrap().clone()
    }
}

/// Applies a request to the fetch session, and returns all topics of that session.
fn asked(request: &Request, cluster: &Cluster, session: &mut BTreeSet<String>) -> Vec<String> {
    let asked: FetchRequest = request.decode();
    let name = |name: &TopicName, id| {
        let mut topics = cluster.topics.iter().map(|known| &known.topic);
        let known = topics.find(|topic| topic.id == id || topic.name == name.as_str());
        known.unwrap().name.clone()
    };
    if asked.session_epoch <= 0 {
        session.clear();
    }
    for gone in &asked.forgotten_topics_data {
        session.remove(&name(&gone.topic, gone.topic_id));
    }
    let named = asked.topics.iter();
    session.extend(named.map(|topic| name(&topic.topic, topic.topic_id)));
    session.iter().cloned().collect()
}

fn serves(cluster: &Cluster, name: &str, records: Bytes) -> FetchableTopicResponse {
    let mut topics = cluster.topics.iter().map(|known| &known.topic);
    let topic = topics.find(|topic| topic.name == name).unwrap();
    let partition = PartitionData::default()
        .with_high_watermark(1_000)
        .with_last_stable_offset(1_000)
        .with_records(Some(records));
    FetchableTopicResponse::default()
        .with_topic(TopicName(text(name)))
        .with_topic_id(topic.id)
        .with_partitions(vec![partition])
}

/// Returns a Fetch request for partition 0 of these topics, with this session epoch.
fn request(topics: &[&Topic], session_epoch: i32) -> FetchRequest {
    let topics = topics.iter().map(|topic| {
        let partition = FetchPartition::default()
            .with_partition_max_bytes(MAX_BYTES)
            .with_fetch_offset(0);
        FetchTopic::default()
            .with_topic(TopicName(text(&topic.name)))
            .with_topic_id(topic.id)
            .with_partitions(vec![partition])
    });
    FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_wait_ms(500)
        .with_min_bytes(1)
        .with_max_bytes(MAX_BYTES)
        .with_session_id(if session_epoch > 0 { 7 } else { 0 })
        .with_session_epoch(session_epoch)
        .with_topics(topics.collect())
}

/// Returns the record values that a response contains for a topic.
fn served(response: &FetchResponse, topic: &Topic) -> Vec<Bytes> {
    let of_topic =
        |of: &&FetchableTopicResponse| of.topic_id == topic.id || of.topic.as_str() == topic.name;
    let topics = response.responses.iter().filter(of_topic);
    let partitions = topics.flat_map(|of| &of.partitions);
    let records = partitions.filter_map(|of| of.records.as_ref());
    records.flat_map(values).collect()
}

#[test]
fn one_connection_streams_topics_without_tickets_and_redeems_the_others() {
    let issued = TicketFixture::new();
    let record = issued.record(&issued.ticket());
    let halves = Halves::start(batch([record]).build());
    let proxy = Inside::start(&halves.broker, &[], &redeems(&issued, "claims*"));
    let claims = halves.topic(TOPIC);
    let other = halves.topic(OTHER);
    for version in [12, 13, 15, 16, 18] {
        let mut connection = proxy.connect();
        let client_id = connection.client_id.clone();
        let mut had_tickets = false;
        let mut ask = |request: &FetchRequest, streams: bool| {
            let response = halves.ask(&mut connection, request, version, streams);
            let sent = frame(request, version, 0, client_id.as_deref());
            let got = halves.last();
            // Compare the bytes after the correlation id.
            let is_as_sent = got.body[8..] == sent[12..];
            assert_eq!(streams, is_as_sent, "{version}: {request:?}");
            let redeemed = served(&response, &claims);
            let others = served(&response, &other).len();
            assert!(redeemed.is_empty() || redeemed == [&issued.value[..]]);
            let got: FetchRequest = got.decode();
            for topic in &got.topics {
                let is_lowered = topic.partitions[0].partition_max_bytes == LOWERED.0;
                let is_claims = topic.topic_id == claims.id || topic.topic.as_str() == TOPIC;
                assert!(is_claims || !is_lowered, "{version}: {request:?}");
                assert!(
                    is_lowered || !(is_claims && had_tickets),
                    "{version}: {request:?}"
                );
            }
            assert_eq!(got.max_bytes <= LOWERED.1, !streams);
            had_tickets = !streams;
            (redeemed.len(), others)
        };
        // Fetch without a session.
        assert_eq!(ask(&request(&[&other], -1), true), (0, 1), "{version}");
        for _ in 0..2 {
            assert_eq!(ask(&request(&[&claims], -1), false), (1, 0), "{version}");
        }
        assert_eq!(ask(&request(&[&other], -1), true), (0, 1), "{version}");
        // Start a session, continue it, add the topic with tickets, continue again, and then remove
        // that topic.
        assert_eq!(ask(&request(&[&other], 0), true), (0, 1), "{version}");
        assert_eq!(ask(&request(&[], 1), true), (0, 1), "{version}");
        assert_eq!(ask(&request(&[&claims], 2), false), (1, 1), "{version}");
        assert_eq!(ask(&request(&[], 3), false), (1, 1), "{version}");
        let gone = ForgottenTopic::default()
            .with_topic(TopicName(text(&claims.name)))
            .with_topic_id(claims.id)
            .with_partitions(vec![0]);
        let without = request(&[], 4).with_forgotten_topics_data(vec![gone]);
        assert_eq!(ask(&without, true), (0, 1), "{version}");
        assert_eq!(ask(&request(&[&other], 5), true), (0, 1), "{version}");
        // Start a new session with both topics.
        let both = request(&[&claims, &other], 0);
        assert_eq!(ask(&both, false), (1, 1), "{version}");
    }
    proxy.wait_until_nothing_is_held();
}

#[test]
fn a_fragmented_fetch_request_is_handled_like_a_complete_one() {
    let issued = TicketFixture::new();
    let record = issued.record(&issued.ticket());
    let halves = Halves::start(batch([record]).build());
    halves.resume.lock().unwrap().cancel();
    let proxy = Inside::start(&halves.broker, &[], &redeems(&issued, "claims*"));
    let claims = halves.topic(TOPIC);
    let other = halves.topic(OTHER);
    for version in [12, 16] {
        let mut connection = proxy.connect();
        for (nth, at) in [3, 11, 20, 60].into_iter().enumerate() {
            for (topic, is_claims) in [(&claims, true), (&other, false)] {
                let sent = frame(&request(&[topic], -1), version, nth as i32, Some("pieces"));
                let (first, second) = sent.split_at(at);
                let response = eventually(HANG_TIMEOUT, "the store has been listed", || {
                    connection.send_bytes(first);
                    // The pause makes it likely that the proxy reads the first piece separately.
                    // The test passes either way.
                    std::thread::sleep(Duration::from_millis(20));
                    connection.send_bytes(second);
                    let (correlation, response): (_, FetchResponse) = connection.receive(version);
                    assert_eq!(correlation, nth as i32);
                    (is_claims || halves.is_last_unchanged()).then_some(response)
                });
                assert_eq!(halves.last().body[..] == sent[4..], !is_claims, "{at}");
                let served = served(&response, topic);
                assert_eq!(served.len(), 1, "{version} {at}");
                assert_eq!(served[0][..] == issued.value[..], is_claims);
            }
        }
    }
    proxy.wait_until_nothing_is_held();
}

#[test]
fn a_fetch_session_continues_across_reloads_and_follows_the_redeem_setting() {
    let issued = TicketFixture::new();
    let record = issued.record(&issued.ticket());
    let stored = record.value.clone().unwrap();
    let halves = Halves::start(batch([record]).build());
    let by_rule = redeems(&issued, "claims*");
    let excluded = by_rule.replace(
        "action: offload",
        "action: offload, offload: {redeem: false}",
    );
    let proxy = Inside::start(&halves.broker, &[], &excluded);
    let claims = halves.topic(TOPIC);
    // The topic is redeemed in all three configurations: with a matching rule, with no rules, and
    // with a rule for another topic.
    for redeeming in [by_rule, store(&issued), redeems(&issued, "nothing")] {
        for version in [12, 16] {
            let connection = &mut proxy.connect();
            let mut requests = vec![request(&[], 3), request(&[], 2), request(&[], 1)];
            requests.push(request(&[&claims], 0));
            for is_redeemed in [false, true, false, true] {
                proxy.reload(if is_redeemed { &redeeming } else { &excluded });
                let request = requests.pop().unwrap();
                let response = halves.ask(connection, &request, version, !is_redeemed);
                let expected = if is_redeemed { &issued.value } else { &stored };
                assert!(served(&response, &claims) == [&expected[..]]);
            }
        }
    }
}
