//! Tests brokers that change their addresses, and a broker that keeps answering with stale
//! metadata.

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use kafka_protocol::messages::{ApiKey, BrokerId};
use sizegate_test_support::client::text;
use sizegate_test_support::fixtures::bootstrap::with_metadata;
use sizegate_test_support::scripted::{Broker, Cluster, Request, Step, produce_response};
use sizegate_test_support::{Connection, HANG_TIMEOUT, Part, Record, Sizegate, batch, eventually};
use tokio_util::sync::CancellationToken;

use super::site::{Site, TOPICS, cluster_at, connect, proxy};
use super::{OFTEN, RARELY};

const NOT_LEADER_OR_FOLLOWER: i16 = 6;

/// Gives these brokers the ids 1, 2 and so on in the lists of `viewers`.
fn list(viewers: &[&Broker], brokers: &[&Broker]) {
    let addresses = brokers.iter().map(|broker| broker.cluster.address);
    let nodes: Vec<(i32, SocketAddr)> = (1..).zip(addresses).collect();
    for viewer in viewers {
        viewer.update(|cluster| cluster.nodes.clone_from(&nodes));
    }
}

fn small(broker: &Broker) -> Part {
    Part::new(&broker.topic("logs"), batch([Record::filled(9)]).build())
}

/// Starts a broker whose responses to Produce wait for the token.
fn slow_broker(token: &CancellationToken) -> Broker {
    let token = token.clone();
    Broker::start(&TOPICS, move |request, _| {
        (request.api_key == ApiKey::Produce as i16).then(|| {
            let response = produce_response(&request.decode(), request.version);
            vec![
                Step::WaitFor(token.clone()),
                Step::Send(request.response(&response)),
            ]
        })
    })
}

/// Sends a Produce request to broker 1 at `old`, and then lets brokers 1 and 2 swap their
/// addresses.
fn swap_during_a_request(old: &Broker, new: &Broker) -> (Sizegate, Connection) {
    list(&[old, new], &[old, new]);
    let sizegate = proxy(&old.bootstrap(), RARELY);
    let mut client = connect(&sizegate);
    client.send_produce(9, -1, &[small(old)]);
    eventually(HANG_TIMEOUT, "the request arrives", || {
        old.received_with_key(ApiKey::Produce).pop()
    });
    list(&[old, new], &[new, old]);
    cluster_at(&mut Connection::open(sizegate.bootstrap())).unwrap();
    (sizegate, client)
}

#[test]
fn a_session_to_a_brokers_old_address_closes_after_its_request_is_answered() {
    let answer = CancellationToken::new();
    let old = slow_broker(&answer);
    let new = Broker::healthy(&TOPICS);
    let (sizegate, mut client) = swap_during_a_request(&old, &new);
    answer.cancel();
    assert_eq!(client.receive_produce(9).unwrap().1[0].code, 0);
    assert!(client.is_closed_within(HANG_TIMEOUT));
    assert_eq!(connect(&sizegate).produce(9, -1, &[small(&new)])[0].code, 0);
    assert_eq!(new.received_with_key(ApiKey::Produce).len(), 1);
}

#[test]
fn a_session_to_a_brokers_old_address_closes_if_nothing_answers_there() {
    let old = slow_broker(&CancellationToken::new());
    let (_sizegate, mut client) = swap_during_a_request(&old, &Broker::healthy(&TOPICS));
    assert!(client.is_closed_within(HANG_TIMEOUT));
}

#[test]
fn nothing_closes_if_the_cluster_tells_each_client_another_host_of_the_same_broker() {
    let hosts = Arc::new(OnceLock::<[SocketAddr; 4]>::new());
    let brokers = [0; 4].map(|_| {
        let hosts = Arc::clone(&hosts);
        let script = move |request: &Request, cluster: &Cluster| {
            let id = request.body.windows(6).find(|id| id.starts_with(b"host-"));
            let host = hosts.get()?[id.map_or(0, |id| usize::from(id[5] - b'0'))];
            (request.api_key == ApiKey::Metadata as i16).then(|| {
                let mut metadata = cluster.metadata(&request.decode());
                metadata.brokers[0].port = host.port().into();
                vec![Step::Send(request.response(&metadata))]
            })
        };
        Broker::start_with_control_script(&TOPICS, script.clone(), script)
    });
    hosts.get_or_init(|| brokers.each_ref().map(|broker| broker.cluster.address));
    let sizegate = proxy(&brokers[0].bootstrap(), OFTEN);
    let mut clients = Vec::new();
    for choice in [1, 2, 3].repeat(4) {
        let mut client = Connection::open(sizegate.node(1));
        client.client_id = Some(format!("host-{choice}"));
        assert!(cluster_at(&mut client).is_some(), "{}", sizegate.log());
        clients.push(client);
    }
    // This is time for several refreshes, and for a drain to end.
    assert!(!clients[0].is_closed_within(Duration::from_secs(5)));
    assert!(
        clients
            .iter_mut()
            .all(|client| cluster_at(client).is_some())
    );
}

/// Starts a broker that follows the controller until the flag is set. From then on it names itself,
/// broker 3, as the leader of every partition, and refuses every write.
fn isolated_broker() -> (Broker, Arc<AtomicBool>) {
    let is_isolated = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_isolated);
    let script = move |request: &Request, cluster: &Cluster| {
        let response = match ApiKey::try_from(request.api_key).ok()? {
            ApiKey::Metadata => {
                let mut metadata = cluster.metadata(&request.decode());
                let topics = metadata.topics.iter_mut();
                for partition in topics.flat_map(|topic| &mut topic.partitions) {
                    partition.leader_id = BrokerId(3);
                }
                request.response(&metadata)
            }
            ApiKey::Produce if flag.load(SeqCst) => {
                let mut response = produce_response(&request.decode(), request.version);
                response.responses[0].partition_responses[0].error_code = NOT_LEADER_OR_FOLLOWER;
                request.response(&response)
            }
            _ => return None,
        };
        Some(vec![Step::Send(response)])
    };
    let broker = Broker::start_with_control_script(&TOPICS, script.clone(), script);
    (broker, is_isolated)
}

#[test]
fn a_broker_with_stale_metadata_neither_blocks_copies_nor_closes_sessions_again() {
    let old = Site::start("scripted");
    let new = Site::start("scripted");
    let (stale, is_isolated) = isolated_broker();
    let first = &old.broker;
    let second = &new.broker;
    list(&[first, second, &stale], &[first, second, &stale]);
    let sizegate = proxy(&stale.bootstrap(), RARELY);
    let divert = |client: &mut Connection| {
        let response = client.produce(9, -1, &[super::site::mixed(&old, "logs")]);
        assert_eq!(response[0].code, 0, "{:?}", response[0].text);
    };
    let mut before = connect(&sizegate);
    divert(&mut before);
    assert_eq!(stale.control_requests(ApiKey::Produce), 1);

    is_isolated.store(true, SeqCst);
    list(&[first, second], &[second, first, &stale]);
    cluster_at(&mut before).unwrap();
    assert!(before.is_closed_within(HANG_TIMEOUT));
    let mut of_stale = Connection::open(sizegate.node(3));
    let mut client = eventually(HANG_TIMEOUT, "a session at the new address", || {
        let count = second.received().len();
        let mut client = Connection::open(sizegate.node(1));
        cluster_at(&mut client)?;
        (second.received().len() > count).then_some(client)
    });
    for _ in 0..10 {
        cluster_at(&mut of_stale).unwrap();
        divert(&mut client);
        cluster_at(&mut client).unwrap();
    }
    assert_eq!(second.control_requests(ApiKey::Produce), 10);
}

#[test]
fn a_broker_whose_name_is_unknown_is_retried_before_its_client_is_disconnected() {
    // The resolver rejects an empty label itself, so no query leaves the machine.
    let broker = with_metadata(|response| {
        let mut unknown = response.brokers[0].clone();
        unknown.node_id = BrokerId(2);
        unknown.host = text("kafka..invalid");
        response.brokers.push(unknown);
    });
    let sizegate = Sizegate::builder(&broker.bootstrap()).start();
    let started = Instant::now();
    assert_eq!(cluster_at(&mut Connection::open(sizegate.node(2))), None);
    assert!(started.elapsed() > Duration::from_secs(6));
    sizegate.log_line(&["broker 2 is unreachable", "kafka..invalid"]);
}
