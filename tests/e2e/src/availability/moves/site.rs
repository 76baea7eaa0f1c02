//! Provides a scripted cluster with a diverting and an offloading topic, and the raw clients that
//! use it.

use std::collections::HashSet;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex};

use kafka_protocol::messages::{ApiKey, MetadataRequest, MetadataResponse, ProduceRequest};
use sizegate_test_support::fixtures::tickets::values;
use sizegate_test_support::process::new_dir;
use sizegate_test_support::scripted::{Broker, Cluster, Request, Step};
use sizegate_test_support::{Connection, HANG_TIMEOUT, Part, Record, Sizegate, batch, eventually};

pub(super) const TOPICS: [(&str, i32, u64); 3] = [
    ("logs", 1, 1 << 20),
    ("logs.oversized", 1, 1 << 20),
    ("scans", 1, 1 << 20),
];

/// A cluster of one scripted broker.
pub(super) struct Site {
    pub broker: Broker,
    id: &'static str,
    hangs: Arc<AtomicBool>,
    /// The number of Metadata requests that the broker refused because they had no login.
    pub failed_logins: Arc<AtomicUsize>,
}

impl Site {
    pub(super) fn start(id: &'static str) -> Self {
        Self::start_with(id, false)
    }

    pub(super) fn start_with(id: &'static str, requires_login: bool) -> Self {
        let cluster = Cluster {
            id: Some(id.to_owned()),
            session_lifetime_ms: requires_login.then_some(0),
            ..Cluster::new(&TOPICS)
        };
        let hangs = Arc::new(AtomicBool::new(false));
        let failed_logins = Arc::new(AtomicUsize::new(0));
        let is_hanging = Arc::clone(&hangs);
        let failed = Arc::clone(&failed_logins);
        let logged_in = Arc::new(Mutex::new(HashSet::new()));
        let script = move |request: &Request, _: &Cluster| {
            let mut logged_in = logged_in.lock().unwrap();
            if request.api_key == ApiKey::SaslAuthenticate as i16 {
                logged_in.insert(request.connection);
            }
            let lacks_login = requires_login && !logged_in.contains(&request.connection);
            if is_hanging.load(SeqCst) {
                return Some(vec![Step::Hang]);
            }
            (lacks_login && request.api_key == ApiKey::Metadata as i16)
                .then(|| vec![Step::Increment(Arc::clone(&failed)), Step::Close])
        };
        Self {
            broker: Broker::start_with_cluster(cluster, script.clone(), script),
            id,
            hangs,
            failed_logins,
        }
    }

    /// Stops answering, and keeps all connections open.
    pub(super) fn hang(&self) {
        self.hangs.store(true, SeqCst);
    }

    /// Waits until sizegate has sent this many more Metadata requests of its own.
    pub(super) fn wait_for_metadata_requests(&self, more: usize) {
        let count = || self.broker.control_requests(ApiKey::Metadata);
        let wanted = count() + more;
        eventually(HANG_TIMEOUT, "more Metadata requests", || {
            (count() >= wanted).then_some(())
        });
    }

    /// Asserts that the cluster has the records, copies and tickets of exactly this many calls of
    /// [`produce`], and that each ticket names this cluster.
    #[track_caller]
    pub(super) fn assert_has_rounds(&self, rounds: usize) {
        let requests = self.broker.received_with_key(ApiKey::Produce);
        assert_eq!(requests.len(), 2 * rounds, "records in {}", self.id);
        let copies = self.broker.control_requests(ApiKey::Produce);
        assert_eq!(copies, rounds, "copies in {}", self.id);
        let topics = requests
            .iter()
            .flat_map(|request| request.decode::<ProduceRequest>().topic_data);
        for topic in topics.filter(|topic| topic.name.as_str() == "scans") {
            let ticket = values(topic.partition_data[0].records.as_ref().unwrap()).remove(1);
            let ticket = String::from_utf8_lossy(&ticket).into_owned();
            assert!(ticket.contains(&format!("/{}/scans/", self.id)), "{ticket}");
        }
    }
}

/// Starts a replica that diverts on `logs` and offloads on `scans`. `admin` is a line of the
/// `cluster` section.
pub(super) fn proxy(bootstrap: &str, admin: &str) -> Sizegate {
    let yaml = format!(
        "claim_check: {{store: 'file://{}', keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]}}\n\
         rules:\n\
         - {{name: logs, topics: [logs], limits: {{record_bytes: 10KiB}}, action: divert}}\n\
         - {{name: scans, topics: [scans], limits: {{record_bytes: 10KiB}}, action: offload}}",
        new_dir("store").display()
    );
    let builder = Sizegate::builder(bootstrap).cluster(admin);
    builder.yaml(&yaml).start()
}

/// Returns the cluster id in a Metadata response, or `None` if the connection is closed.
pub(super) fn cluster_at(connection: &mut Connection) -> Option<String> {
    connection.send(&MetadataRequest::default(), 12);
    let (_, response) = connection.try_receive::<MetadataResponse>(12).ok()?;
    Some(response.cluster_id?.to_string())
}

/// Opens a connection to broker 1, which makes the replica busy.
pub(super) fn connect(sizegate: &Sizegate) -> Connection {
    let mut connection = Connection::open(sizegate.node(1));
    assert!(cluster_at(&mut connection).is_some(), "{}", sizegate.log());
    connection
}

/// Bootstraps again and again, as a client does, until the replica serves this cluster.
pub(super) fn wait_for_cluster(sizegate: &Sizegate, id: &str) {
    eventually(HANG_TIMEOUT, &format!("cluster {id} is served"), || {
        let mut connection = Connection::open(sizegate.bootstrap());
        connection.send(&kafka_protocol::messages::ApiVersionsRequest::default(), 0);
        connection.read_frame().ok()?;
        (cluster_at(&mut connection)? == id).then_some(())
    });
}

/// Returns a batch with a small and an oversized record.
pub(super) fn mixed(site: &Site, topic: &str) -> Part {
    let records = batch([Record::filled(100), Record::random(20_000, 1)]);
    Part::new(&site.broker.topic(topic), records.build())
}

/// Sends one batch to divert and one to offload, and asserts that both are acknowledged.
#[track_caller]
pub(super) fn produce(connection: &mut Connection, site: &Site) {
    for topic in ["logs", "scans"] {
        let response = connection.produce(9, -1, &[mixed(site, topic)]).remove(0);
        assert_eq!(response.code, 0, "{topic}: {:?}", response.text);
    }
}
