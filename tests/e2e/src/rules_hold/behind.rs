//! Tests that rules are enforced in three situations: a broker's metadata lags behind its log, a
//! topic is hidden from the control plane, and the metadata has changed since the proxy read it.

use std::assert_matches;
use std::net::SocketAddr;
use std::sync::{Arc, Barrier, Mutex};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{ApiKey, BrokerId, MetadataRequest, MetadataResponse, TopicName};
use sizegate_test_support::client::{produce_request, text};
use sizegate_test_support::scripted::{Broker, Cluster, Request, Step};
use sizegate_test_support::{
    Connection, ErrorKind, HANG_TIMEOUT, Part, Record, Response, Sizegate, Topic, batch, eventually,
};

const RULE: &str = "rules: [{name: small, topics: [orders], limits: {record_bytes: 1000}}]";
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const MESSAGE_TOO_LARGE: i16 = 10;
const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
const UNKNOWN_TOPIC_ID: i16 = 100;

/// The metadata that the broker reports for the topic `orders`. It may omit partitions to which the
/// broker accepts writes.
#[derive(Clone)]
struct View {
    partitions: i32,
    /// Whether a Metadata response for all topics includes the topic.
    is_listed: bool,
    /// The error code for a Metadata request that asks for the topic.
    error: i16,
    /// The brokers of the cluster. If the list is empty, only this broker is reported.
    nodes: Vec<(i32, SocketAddr)>,
    /// The delay before each Metadata response.
    delay: Duration,
    /// The number of Metadata requests for all topics. `asks` counts those for specific topics.
    lists: usize,
    asks: usize,
}

impl View {
    fn of(partitions: i32) -> Arc<Mutex<Self>> {
        Arc::new(Mutex::new(Self {
            partitions,
            is_listed: true,
            error: 0,
            nodes: Vec::new(),
            delay: Duration::ZERO,
            lists: 0,
            asks: 0,
        }))
    }

    fn nothing() -> Arc<Mutex<Self>> {
        let view = Self::of(1);
        {
            let mut view = view.lock().unwrap();
            view.is_listed = false;
            view.error = UNKNOWN_TOPIC_OR_PARTITION;
        }
        view
    }

    fn response(&mut self, request: &Request, cluster: &Cluster) -> Option<Vec<Step>> {
        if request.api_key != ApiKey::Metadata as i16 {
            return None;
        }
        let orders = &cluster.topics[0].topic;
        let here = || {
            let partitions = (0..self.partitions).map(|index| {
                MetadataResponsePartition::default()
                    .with_partition_index(index)
                    .with_leader_id(BrokerId(1))
            });
            MetadataResponseTopic::default()
                .with_name(Some(TopicName(text(&orders.name))))
                .with_topic_id(orders.id)
                .with_partitions(partitions.collect())
        };
        let asked: MetadataRequest = request.decode();
        let one = |wanted: &MetadataRequestTopic| {
            let is_by_id = wanted.name.is_none();
            let is_orders = wanted
                .name
                .as_ref()
                .map_or(wanted.topic_id == orders.id, |name| {
                    name.as_str() == orders.name
                });
            match self.error {
                0 if is_orders => here(),
                error => MetadataResponseTopic::default()
                    .with_error_code(match error {
                        TOPIC_AUTHORIZATION_FAILED if is_orders => error,
                        _ if is_by_id => UNKNOWN_TOPIC_ID,
                        _ => UNKNOWN_TOPIC_OR_PARTITION,
                    })
                    .with_name(wanted.name.clone())
                    .with_topic_id(wanted.topic_id),
            }
        };
        let topics = match &asked.topics {
            None if self.is_listed => vec![here()],
            None => Vec::new(),
            Some(wanted) => wanted.iter().map(one).collect(),
        };
        match asked.topics {
            None => self.lists += 1,
            Some(_) => self.asks += 1,
        }
        let nodes = match &self.nodes[..] {
            [] => vec![(1, cluster.address)],
            nodes => nodes.to_vec(),
        };
        let brokers = nodes.iter().map(|(id, address)| {
            MetadataResponseBroker::default()
                .with_node_id(BrokerId(*id))
                .with_host(text(&address.ip().to_string()))
                .with_port(address.port().into())
        });
        let response = MetadataResponse::default()
            .with_brokers(brokers.collect())
            .with_cluster_id(Some(text("behind")))
            .with_controller_id(BrokerId(1))
            .with_topics(topics);
        Some(vec![
            Step::Wait(self.delay),
            Step::Send(request.response(&response)),
        ])
    }
}

/// Starts a broker that accepts every batch and answers the control plane's Metadata requests from
/// `view`.
fn broker(view: &Arc<Mutex<View>>) -> Broker {
    let view = Arc::clone(view);
    Broker::start_with_control_script(
        &[("orders", 9, 5_000)],
        |_, _| None,
        move |request, cluster| view.lock().unwrap().response(request, cluster),
    )
}

/// Starts a proxy in front of `broker`. The proxy refreshes its list of topics at the interval
/// `refresh`.
fn proxy(broker: &Broker, refresh: &str, yaml: &str) -> Sizegate {
    Sizegate::builder(&broker.bootstrap())
        .cluster(&format!("admin: {{refresh_interval: {refresh}}}"))
        .yaml(yaml)
        .start()
}

/// Returns the topic `orders`, whether or not the broker's metadata reports it.
fn orders(broker: &Broker) -> Topic {
    broker.topic("orders")
}

/// Builds a batch with one value of `bytes` bytes. Each batch gets a unique timestamp, because the
/// proxy would mistake identical batches for a retry loop.
pub fn value(bytes: usize) -> Bytes {
    static TIME: Mutex<i64> = Mutex::new(1_700_000_000_000);
    let mut time = TIME.lock().unwrap();
    *time += 1;
    batch([Record::filled(bytes)]).base_timestamp(*time).build()
}

fn small() -> Bytes {
    value(500)
}

fn large() -> Bytes {
    value(2_000)
}

fn send(connection: &mut Connection, version: i16, parts: &[Part]) -> Vec<i16> {
    let responses = connection.produce(version, -1, parts);
    responses.iter().map(|response| response.code).collect()
}

/// Returns the sizes of the batches that the broker received.
fn stored(broker: &Broker) -> Vec<usize> {
    let requests = broker.received_with_key(ApiKey::Produce);
    let requests = requests.iter().map(|request| {
        let asked: kafka_protocol::messages::ProduceRequest = request.decode();
        asked
    });
    requests
        .flat_map(|asked| asked.topic_data)
        .flat_map(|topic| topic.partition_data)
        .map(|part| part.records.map_or(0, |records| records.len()))
        .collect()
}

/// The proxy's cached metadata does not include a new partition until the next refresh.
#[test]
fn a_rule_is_enforced_on_a_newly_added_partition() {
    for by_name in [true, false] {
        let version = if by_name { 9 } else { 13 };
        let view = View::of(1);
        let broker = broker(&view);
        let sizegate = proxy(&broker, "10m", RULE);
        let topic = orders(&broker);
        let mut old = Connection::open(sizegate.node(1));
        assert_eq!(
            send(&mut old, version, &[Part::at(&topic, 0, small())]),
            [0]
        );
        view.lock().unwrap().partitions = 2;
        let mut new = Connection::open(sizegate.node(1));
        for connection in [&mut old, &mut new] {
            let parts = [Part::at(&topic, 1, large()), Part::at(&topic, 0, small())];
            let responses = connection.produce(version, -1, &parts);
            let codes: Vec<i16> = responses.iter().map(|response| response.code).collect();
            assert_eq!(codes, [0, MESSAGE_TOO_LARGE], "v{version}");
            let text = responses[1].text.as_deref().unwrap_or_default();
            assert!(text.contains("gate=record"), "{text}");
            // Partitions 7 and 8 are not in the broker's metadata, although the broker accepts
            // writes to them.
            let parts = [Part::at(&topic, 7, large()), Part::at(&topic, 8, small())];
            let codes = send(connection, version, &parts);
            assert_eq!(codes, [UNKNOWN_TOPIC_OR_PARTITION, 0], "v{version}");
            for nowhere in [-1, i32::MIN] {
                let part = [Part::at(&topic, nowhere, large())];
                assert_eq!(
                    send(connection, version, &part),
                    [UNKNOWN_TOPIC_OR_PARTITION]
                );
            }
        }
        // With `acks=0`, an error other than a size refusal closes the connection, as it does on a
        // broker. Here that is the unknown partition. The other partition's batch is still stored.
        let parts = [Part::at(&topic, 7, large()), Part::at(&topic, 8, small())];
        new.send_produce(version, 0, &parts);
        assert_eq!(new.read_frame(), Err(ErrorKind::Closed));
        let all = eventually(HANG_TIMEOUT, "the batch with acks=0 is stored", || {
            Some(stored(&broker)).filter(|all| all.len() == 6)
        });
        assert!(
            all.iter().all(|bytes| *bytes < 1_000),
            "v{version}: {all:?}"
        );
    }
}

/// The broker accepts writes to a new topic before its metadata lists it.
#[test]
fn a_rule_is_enforced_when_a_brokers_metadata_lags_behind_its_log() {
    let view = View::nothing();
    let broker = broker(&view);
    let sizegate = proxy(&broker, "10m", RULE);
    let topic = orders(&broker);
    // Test the bootstrap address too, although it may lead to any broker.
    for address in [sizegate.node(1), sizegate.bootstrap()] {
        let mut connection = Connection::open(&address);
        for _ in 0..3 {
            let parts = [Part::at(&topic, 0, large()), Part::at(&topic, 1, small())];
            assert_eq!(
                send(&mut connection, 9, &parts),
                [UNKNOWN_TOPIC_OR_PARTITION, 0]
            );
            // Version 13 identifies the topic by id. The proxy cannot resolve that id to a name, so
            // it cannot find the rule and refuses both batches.
            assert_eq!(
                send(&mut connection, 13, &parts),
                [UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_ID]
            );
        }
    }
    let all = stored(&broker);
    assert!(
        all.len() == 6 && all.iter().all(|bytes| *bytes < 1_000),
        "{all:?}"
    );
    view.lock().unwrap().error = 0;
    let mut connection = Connection::open(sizegate.node(1));
    for version in [9, 13] {
        eventually(HANG_TIMEOUT, "the proxy finds the topic", || {
            let parts = [Part::at(&topic, 0, large())];
            let codes = send(&mut connection, version, &parts);
            assert_matches!(
                &codes[..],
                [UNKNOWN_TOPIC_OR_PARTITION | UNKNOWN_TOPIC_ID | MESSAGE_TOO_LARGE]
            );
            (codes == [MESSAGE_TOO_LARGE]).then_some(())
        });
        assert_eq!(
            send(&mut connection, version, &[Part::at(&topic, 0, small())]),
            [0]
        );
    }
    let all = stored(&broker);
    assert!(all.iter().all(|bytes| *bytes < 1_000), "{all:?}");
}

/// The broker that the control plane queries has older metadata than the broker that the client is
/// connected to.
#[test]
fn an_unknown_partition_is_looked_up_on_the_sessions_own_broker() {
    for version in [9, 13] {
        let behind = View::nothing();
        let ahead = View::of(1);
        let one = broker(&behind);
        let two = broker(&ahead);
        let nodes = vec![(1, one.cluster.address), (2, two.cluster.address)];
        for view in [&behind, &ahead] {
            view.lock().unwrap().nodes = nodes.clone();
        }
        let sizegate = proxy(&one, "10m", RULE);
        let topic = orders(&two);
        let mut connection = Connection::open(sizegate.node(2));
        let parts = [Part::at(&topic, 0, large())];
        assert_eq!(send(&mut connection, version, &parts), [MESSAGE_TOO_LARGE]);
        let parts = [Part::at(&topic, 0, small())];
        assert_eq!(send(&mut connection, version, &parts), [0]);
        // The session's broker gains a partition, while the other broker still does not know the
        // topic.
        ahead.lock().unwrap().partitions = 2;
        eventually(
            HANG_TIMEOUT,
            "the cached metadata expires after 5 ms",
            || {
                let codes = send(&mut connection, version, &[Part::at(&topic, 1, large())]);
                assert_matches!(&codes[..], [UNKNOWN_TOPIC_OR_PARTITION | MESSAGE_TOO_LARGE]);
                (codes == [MESSAGE_TOO_LARGE]).then_some(())
            },
        );
        let all = stored(&two);
        assert!(all.len() == 1 && all[0] < 1_000, "{all:?}");
        assert!(stored(&one).is_empty());
    }
}

/// Waits for two more listings of all topics, because the first may already have been in progress.
fn listed_anew(view: &Mutex<View>) {
    let before = view.lock().unwrap().lists;
    eventually(HANG_TIMEOUT, "all topics are listed again", || {
        (view.lock().unwrap().lists >= before + 2).then_some(())
    });
}

/// The control plane loses and regains the Describe permission while sessions stay open.
#[test]
fn a_rule_is_enforced_while_and_after_the_topic_is_hidden_from_the_control_plane() {
    let view = View::of(1);
    let broker = broker(&view);
    let sizegate = proxy(&broker, "100ms", RULE);
    let topic = orders(&broker);
    let mut sessions = [9, 13].map(|version| (version, Connection::open(sizegate.node(1))));
    let mut holds = |partition: i32, case: &str| {
        for (version, connection) in &mut sessions {
            let parts = [Part::at(&topic, partition, large())];
            assert_eq!(
                send(connection, *version, &parts),
                [MESSAGE_TOO_LARGE],
                "v{version} {case}"
            );
            let parts = [Part::at(&topic, partition, small())];
            assert_eq!(send(connection, *version, &parts), [0], "v{version} {case}");
        }
    };
    holds(0, "before");
    {
        let mut view = view.lock().unwrap();
        view.is_listed = false;
        view.error = TOPIC_AUTHORIZATION_FAILED;
    }
    listed_anew(&view);
    holds(0, "hidden");
    // A partition is added while the topic is hidden.
    view.lock().unwrap().partitions = 2;
    holds(1, "hidden, added");
    {
        let mut view = view.lock().unwrap();
        view.is_listed = true;
        view.error = 0;
    }
    holds(1, "given back");
    listed_anew(&view);
    holds(1, "listed again");
    view.lock().unwrap().partitions = 3;
    holds(2, "added after");
    let all = stored(&broker);
    assert!(all.iter().all(|bytes| *bytes < 1_000), "{all:?}");
}

/// A session's cached entry for a topic must expire, so that its limits and counters stay current.
/// This applies whether the session resolved the topic by id or by name.
#[test]
fn open_sessions_resolve_a_topic_again_after_it_was_missing_from_a_listing() {
    let view = View::of(1);
    let broker = broker(&view);
    let sizegate = proxy(&broker, "100ms", RULE);
    let topic = orders(&broker);
    let mut sessions = [9, 13].map(|version| (version, Connection::open(sizegate.node(1))));
    for (version, connection) in &mut sessions {
        assert_eq!(
            send(connection, *version, &[Part::at(&topic, 0, small())]),
            [0]
        );
    }
    // Simulate a lagging broker that does not know the topic. Scraping the metrics during that time
    // removes the topic's counters.
    {
        let mut view = view.lock().unwrap();
        view.is_listed = false;
        view.error = UNKNOWN_TOPIC_OR_PARTITION;
    }
    let counted = |verdict: &str| {
        let labels = [("topic", "orders"), ("verdict", verdict)];
        sizegate.metrics().sum("produce_batches_total", &labels)
    };
    eventually(HANG_TIMEOUT, "the topic is gone", || {
        (counted("forwarded") == 0.0).then_some(())
    });
    {
        let mut view = view.lock().unwrap();
        view.is_listed = true;
        view.error = 0;
        view.partitions = 2;
    }
    listed_anew(&view);
    for (version, connection) in &mut sessions {
        let forwarded = counted("forwarded");
        let refused = counted("refused");
        assert_eq!(
            send(connection, *version, &[Part::at(&topic, 1, small())]),
            [0]
        );
        let parts = [Part::at(&topic, 1, large())];
        assert_eq!(send(connection, *version, &parts), [MESSAGE_TOO_LARGE]);
        let counts = (counted("forwarded"), counted("refused"));
        assert_eq!(counts, (forwarded + 1.0, refused + 1.0), "v{version}");
        // These records are within the rule, but the batch exceeds the topic's learned limit of
        // 5,000 bytes.
        let parts = [Part::at(
            &topic,
            1,
            batch(vec![Record::filled(900); 6]).build(),
        )];
        let response: Response = connection.produce(*version, -1, &parts).remove(0);
        let text = response.text.as_deref().unwrap_or_default();
        assert!(
            text.contains("limit_bytes=5000 source=topic"),
            "v{version}: {response:?}"
        );
    }
}

/// Many oversized batches for unknown partitions must cause only a few Metadata requests. The proxy
/// has at most one such request in flight per broker.
#[test]
fn concurrent_lookups_of_unknown_partitions_share_a_metadata_request() {
    const ASKERS: usize = 40;
    const ROUNDS: usize = 3;
    let view = View::of(1);
    let broker = broker(&view);
    let sizegate = proxy(&broker, "10m", RULE);
    let topic = orders(&broker);
    view.lock().unwrap().delay = Duration::from_millis(300);
    let before = view.lock().unwrap().asks;
    let barrier = Barrier::new(ASKERS);
    std::thread::scope(|scope| {
        for asker in 0..ASKERS {
            let sizegate = &sizegate;
            let topic = &topic;
            let barrier = &barrier;
            scope.spawn(move || {
                let mut connection = Connection::open(sizegate.node(1));
                for round in 0..ROUNDS {
                    let parts: Vec<Part> = (0..20)
                        .map(|n| Part::at(topic, 10 + (asker * round + n) as i32, large()))
                        .collect();
                    // Wait at the barrier only after building the batches. `value` takes a lock, so
                    // it would stagger the threads again.
                    barrier.wait();
                    let codes = send(&mut connection, 9, &parts);
                    assert_eq!(codes, [UNKNOWN_TOPIC_OR_PARTITION; 20]);
                }
            });
        }
    });
    let asks = view.lock().unwrap().asks - before;
    // Each round needs one Metadata request for its first lookup, and one more for the lookups that
    // arrive while it is in flight. A busy machine may need more.
    assert!((ROUNDS..=ROUNDS * 5).contains(&asks), "{asks} requests");
    assert!(stored(&broker).is_empty());
}

/// In some cases, the proxy leaves it to the broker to enforce a learned limit. A batch that
/// exceeds that limit must still be checked against the rules.
#[test]
fn rules_still_apply_when_an_exceeded_learned_limit_is_left_to_the_broker() {
    let view = View::of(2);
    let broker = broker(&view);
    let sizegate = proxy(&broker, "10m", RULE);
    let topic = orders(&broker);
    let mut connection = Connection::open(sizegate.node(1));
    for version in [9, 13] {
        // Partition 7 does not exist.
        let parts = [Part::at(&topic, 7, value(6_000))];
        assert_eq!(
            send(&mut connection, version, &parts),
            [UNKNOWN_TOPIC_OR_PARTITION]
        );
        // A transactional batch without a transactional id makes the broker refuse the whole
        // request.
        let spoils = batch([Record::filled(10)])
            .producer(7, 0, 0)
            .transactional();
        let parts = [
            Part::at(&topic, 0, spoils.build()),
            Part::at(&topic, 1, value(6_000)),
        ];
        let responses = connection.produce(version, -1, &parts);
        let text = responses[1].text.as_deref().unwrap_or_default();
        assert!(
            responses[1].code == MESSAGE_TOO_LARGE && text.contains("gate=record"),
            "{responses:?}"
        );
    }
    let all = stored(&broker);
    assert!(
        all.len() == 2 && all.iter().all(|bytes| *bytes < 1_000),
        "{all:?}"
    );
}

/// The broker validates a batch's transaction before its size, and only the broker knows whether
/// the transaction has begun. The proxy cannot predict the broker's error, so it leaves learned
/// limits to the broker.
#[test]
fn a_transactional_batch_bypasses_learned_limits_but_not_rules() {
    let view = View::of(1);
    let broker = broker(&view);
    let sizegate = proxy(&broker, "10m", RULE);
    let topic = orders(&broker);
    let mut connection = Connection::open(sizegate.node(1));
    for (version, records, code) in [
        (9, vec![Record::filled(900); 6], 0),
        (13, vec![Record::filled(900); 6], 0),
        (9, vec![Record::filled(2_000)], MESSAGE_TOO_LARGE),
        (13, vec![Record::filled(2_000)], MESSAGE_TOO_LARGE),
        (9, vec![Record::filled(6_000)], MESSAGE_TOO_LARGE),
    ] {
        let records = batch(records).producer(7, 0, 0).transactional().build();
        let request = produce_request(Some("tx"), -1, &[Part::at(&topic, 0, records)]);
        connection.send(&request, version);
        let (_, responses) = connection.receive_produce(version).unwrap();
        assert_eq!(responses[0].code, code, "v{version}: {responses:?}");
        if code != 0 {
            let text = responses[0].text.as_deref().unwrap_or_default();
            assert!(text.contains("gate=record"), "{text}");
        }
    }
    assert_eq!(stored(&broker).len(), 2);
}
