//! Tests that one connection's requests are offloaded concurrently and forwarded in order. The
//! broker is scripted, and the object store holds every PUT until the test releases it.

mod held;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, MetadataRequest, MetadataResponse};
use sizegate_test_support::client::{frame, produce_request};
use sizegate_test_support::scripted::{Broker, Step};
use sizegate_test_support::{
    Connection, ErrorKind, HANG_TIMEOUT, Part, Record, batch, eventually, scripted,
};

use crate::inside::{Inside, MAX_CLOSE_TIME};

/// The maximum number of queued requests per connection.
const MAX_QUEUED: usize = 16;

/// A mock S3 server that delays its response to each PUT until the test releases the object. An
/// object is identified by its first byte.
#[derive(Clone, Default)]
struct HeldStore {
    state: Arc<(Mutex<State>, Condvar)>,
}

#[derive(Default)]
struct State {
    /// The number of unanswered PUTs for each object.
    held: BTreeMap<u8, usize>,
    released: BTreeSet<u8>,
    answered: BTreeSet<u8>,
}

impl HeldStore {
    /// Starts the store, and returns it with its port.
    fn start() -> (Self, u16) {
        let store = Self::default();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let serving = store.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let serving = serving.clone();
                std::thread::spawn(move || serving.serve(stream.unwrap()));
            }
        });
        (store, port)
    }

    fn serve(&self, stream: TcpStream) {
        let mut reader = BufReader::new(stream.try_clone().unwrap());
        let mut request = String::new();
        let _ = reader.read_line(&mut request);
        let mut length = 0;
        loop {
            let mut line = String::new();
            if reader.read_line(&mut line).unwrap_or(0) == 0 {
                return;
            }
            let line = line.trim_end().to_ascii_lowercase();
            if let Some(value) = line.strip_prefix("content-length: ") {
                length = value.parse().unwrap();
            }
            if line.is_empty() {
                break;
            }
        }
        let mut body = vec![0; length];
        if reader.read_exact(&mut body).is_err() {
            return;
        }
        // Listings are empty, reads find no object, and PUTs of markers succeed immediately.
        if request.starts_with("GET /bucket?") {
            return respond(stream, "200 OK", "<ListBucketResult></ListBucketResult>");
        } else if !request.starts_with("PUT") {
            return respond(
                stream,
                "404 Not Found",
                "<Error><Code>NoSuchKey</Code></Error>",
            );
        } else if request.contains("/%3D") {
            return respond(stream, "200 OK", "");
        }
        let object = body[0];
        let (state, changed) = &*self.state;
        let mut state = state.lock().unwrap();
        *state.held.entry(object).or_default() += 1;
        let mut state = changed
            .wait_while(state, |state| !state.released.contains(&object))
            .unwrap();
        state.held.remove(&object);
        state.answered.insert(object);
        drop(state);
        respond(stream, "200 OK", "");
    }

    fn held(&self) -> Vec<u8> {
        self.state.0.lock().unwrap().held.keys().copied().collect()
    }

    /// Waits until exactly these objects have unanswered PUTs.
    fn wait_until_held(&self, objects: impl IntoIterator<Item = u8>) {
        let objects: Vec<u8> = objects.into_iter().collect();
        eventually(
            HANG_TIMEOUT,
            &format!("the store holds {objects:?}"),
            || (self.held() == objects).then_some(()),
        );
    }

    /// Allows the current or future PUTs of these objects to succeed, and waits until they have
    /// been answered.
    fn release(&self, objects: impl IntoIterator<Item = u8>) {
        let objects: BTreeSet<u8> = objects.into_iter().collect();
        let (state, changed) = &*self.state;
        state.lock().unwrap().released.extend(&objects);
        changed.notify_all();
        eventually(HANG_TIMEOUT, &format!("{objects:?} are stored"), || {
            objects
                .is_subset(&state.lock().unwrap().answered)
                .then_some(())
        });
    }
}

fn respond(mut stream: TcpStream, status: &str, body: &str) {
    let length = body.len();
    let response = format!(
        "HTTP/1.1 {status}\r\ncontent-length: {length}\r\netag: \"e\"\r\nconnection: close\r\n\r\n{body}"
    );
    let _ = stream.write_all(response.as_bytes());
}

const RULE: &str = "limits: {record_bytes: 64KiB, batch_bytes: 1MiB, key_bytes: 1KiB}";

fn yaml(port: u16, rule: &str) -> String {
    format!(
        "claim_check:\n  store: s3://bucket/claims\n  store_options: {{endpoint: 'http://127.0.0.1:{port}', region: \
         eu-west-1, allow_http: 'true', access_key_id: k, secret_access_key: s}}\n  \
         keys: [{{id: k1, secret: 'a secret of thirty-two bytes, yes'}}]\n\
         rules:\n- name: large\n  topics: ['*']\n  {rule}\n  action: offload\n  offload: {{redeem: false}}\n"
    )
}

struct Setting {
    broker: Broker,
    store: HeldStore,
    port: u16,
    proxy: Inside,
}

fn setting() -> Setting {
    setting_before(Broker::healthy(&topics()))
}

fn setting_before(broker: Broker) -> Setting {
    let (store, port) = HeldStore::start();
    let proxy = Inside::start(&broker, &[], &yaml(port, RULE));
    Setting {
        broker,
        store,
        port,
        proxy,
    }
}

fn topics() -> [(&'static str, i32, u64); 1] {
    [("wide", 4, 200_000_000)]
}

impl Setting {
    fn part(&self, records: Bytes) -> Part {
        Part::new(&self.broker.topic("wide"), records)
    }

    /// Returns a batch with one value that is large enough to be offloaded. The store identifies
    /// the value by the byte `object`.
    fn large(&self, object: u8) -> Part {
        self.part(batch([Record::value(vec![object; 100_000])]).build())
    }

    /// Returns a batch of about `bytes` whose records are too small to be offloaded.
    fn plain(&self, bytes: usize) -> Part {
        let records = bytes.div_ceil(10_000);
        self.part(batch((0..records).map(|_| Record::filled(bytes / records))).build())
    }

    /// Returns a batch that the proxy refuses because its key is too large, which offloading cannot
    /// fix. `n` makes the key unique, because the proxy would treat identical batches as a retry
    /// loop.
    fn refused(&self, n: u8) -> Part {
        self.part(batch([Record::value("v").key(vec![n; 2_000])]).build())
    }

    /// Sends one Produce request for each part, and returns the correlation ids.
    fn send(&self, connection: &mut Connection, parts: impl IntoIterator<Item = Part>) -> Vec<i32> {
        let parts = parts.into_iter();
        parts
            .map(|part| connection.send_produce(9, -1, &[part]))
            .collect()
    }

    /// Lists the Produce requests that the broker has received from `client_id`. Each entry is a
    /// correlation id and whether the request still contained a large value.
    fn forwarded(&self, client_id: &str) -> Vec<(i32, bool)> {
        let received = self.broker.received_with_key(ApiKey::Produce);
        received
            .iter()
            .filter(|request| request.client_id() == Some(client_id.as_bytes()))
            .map(|request| (request.correlation_id, request.body.len() > 100_000))
            .collect()
    }

    /// Asserts that new connections are served on both workers.
    fn assert_others_work(&self) {
        for _ in 0..2 {
            let mut other = self.connect("other");
            let responses = other.produce(9, -1, &[self.plain(100)]);
            assert_eq!(responses[0].code, 0, "{responses:?}");
        }
    }

    fn connect(&self, client_id: &str) -> Connection {
        let mut connection = self.proxy.connect();
        connection.client_id = Some(client_id.to_owned());
        connection
    }
}

/// Asserts that the next response has this correlation id, and returns its error code.
fn next_code(connection: &mut Connection, correlation_id: i32) -> i16 {
    let (answered, responses) = connection.receive_produce(9).unwrap();
    assert_eq!(answered, correlation_id, "a response is out of order");
    responses[0].code
}

fn assert_closed(connection: &mut Connection) {
    let end = connection.read_frame_within(MAX_CLOSE_TIME);
    assert_eq!(end.err(), Some(ErrorKind::Closed));
}

#[test]
fn five_pipelined_requests_are_uploaded_concurrently_and_forwarded_in_order() {
    let setting = setting();
    let mut connection = setting.connect("five");
    let sent = setting.send(&mut connection, (1..=5).map(|object| setting.large(object)));
    setting.store.wait_until_held(1..=5);
    setting.assert_others_work();
    // Complete the uploads in reverse order. No request may overtake the first one.
    for object in (2..=5).rev() {
        setting.store.release([object]);
    }
    setting.assert_others_work();
    assert_eq!(setting.forwarded("five"), []);
    setting.store.release([1]);
    for correlation_id in &sent {
        assert_eq!(next_code(&mut connection, *correlation_id), 0);
    }
    let in_order: Vec<(i32, bool)> = sent.into_iter().map(|sent| (sent, false)).collect();
    assert_eq!(setting.forwarded("five"), in_order);
    setting.proxy.wait_until_nothing_is_held();
}

#[test]
fn mixed_pipelined_requests_are_forwarded_and_answered_in_order() {
    let setting = setting();
    let mut connection = setting.connect("mixed");
    let mut expected: Vec<(i32, Option<i16>)> = Vec::new();
    let mut forwarded = Vec::new();
    let mut bytes = Vec::new();
    let mut next = 1;
    let mut push = |part: Option<Part>, acks: i16, code: i16| {
        let metadata = MetadataRequest::default().with_topics(None);
        bytes.extend(match &part {
            Some(part) => {
                let request = produce_request(None, acks, std::slice::from_ref(part));
                frame(&request, 9, next, Some("mixed"))
            }
            None => frame(&metadata, 9, next, Some("mixed")),
        });
        match part {
            Some(_) if acks == 0 => {}
            Some(_) => expected.push((next, Some(code))),
            None => expected.push((next, None)),
        }
        if code == 0 && part.is_some() {
            forwarded.push(next);
        }
        next += 1;
    };
    for round in 0..3_u8 {
        let object = round * 2 + 1;
        push(Some(setting.plain(300)), -1, 0);
        push(Some(setting.large(object)), -1, 0);
        push(Some(setting.plain(300)), -1, 0);
        push(Some(setting.refused(object)), -1, 10);
        push(Some(setting.plain(300)), 0, 0);
        push(Some(setting.plain(300_000)), 1, 0);
        push(Some(setting.large(object + 1)), 1, 0);
        push(Some(setting.plain(100)), -1, 0);
        push(None, -1, 0);
        push(Some(setting.refused(object + 1)), -1, 10);
        push(None, -1, 0);
    }
    // Send the stream in pieces that are not aligned with the frames.
    for piece in bytes.chunks(70_001) {
        connection.send_bytes(piece);
    }
    // Only Produce requests are queued, so the requests after the first Metadata request cannot
    // start yet.
    setting.store.wait_until_held(1..=2);
    setting.store.release((1..=6).rev());
    for (correlation_id, code) in expected {
        match code {
            Some(code) => assert_eq!(next_code(&mut connection, correlation_id), code),
            None => {
                let (answered, _) = connection.receive::<MetadataResponse>(9);
                assert_eq!(answered, correlation_id);
            }
        }
    }
    let received = setting.forwarded("mixed");
    let received: Vec<i32> = received.iter().map(|(sent, _)| *sent).collect();
    assert_eq!(received, forwarded);
    setting.proxy.wait_until_nothing_is_held();
}

#[test]
fn at_most_16_requests_of_a_connection_upload_concurrently() {
    let setting = setting();
    let mut connection = setting.connect("many");
    let many = 2 * MAX_QUEUED as u8 + 5;
    let sent = setting.send(
        &mut connection,
        (1..=many).map(|object| setting.large(object)),
    );
    setting.store.wait_until_held(1..=MAX_QUEUED as u8);
    setting.assert_others_work();
    assert_eq!(setting.store.held().len(), MAX_QUEUED);
    // When one request leaves the queue, the next one starts its upload.
    setting.store.release([1]);
    setting.store.wait_until_held(2..=MAX_QUEUED as u8 + 1);
    setting.store.release(2..=many);
    for correlation_id in &sent {
        assert_eq!(next_code(&mut connection, *correlation_id), 0);
    }
    let in_order: Vec<(i32, bool)> = sent.into_iter().map(|sent| (sent, false)).collect();
    assert_eq!(setting.forwarded("many"), in_order);
}

#[test]
fn uploads_run_one_at_a_time_while_memory_is_low() {
    let setting = setting();
    let mut connection = setting.connect("short");
    let budget = &setting.proxy.shared.budget;
    let short = budget.charge(1 << 30);
    assert!(budget.is_short());
    let sent = setting.send(&mut connection, (1..=3).map(|object| setting.large(object)));
    for object in 1..=3 {
        setting.store.wait_until_held([object]);
        setting.assert_others_work();
        assert_eq!(setting.store.held(), [object]);
        setting.store.release([object]);
    }
    for correlation_id in sent {
        assert_eq!(next_code(&mut connection, correlation_id), 0);
    }
    drop(short);
    setting.proxy.wait_until_nothing_is_held();
}

#[test]
fn a_half_closed_client_gets_responses_to_all_queued_requests() {
    let setting = setting();
    // The client sends only the first `half` bytes of its last request.
    for (nth, half) in (0..).zip([0, 3, 11, 5_000, 700_000]) {
        let mut connection = setting.connect(&format!("half-{half}"));
        let objects = [1, 2, 3].map(|n| n + 3 * nth);
        let mut sent = setting.send(&mut connection, objects.map(|object| setting.large(object)));
        sent.extend(setting.send(&mut connection, [setting.plain(100)]));
        let last = produce_request(None, -1, &[setting.plain(900_000)]);
        connection.send_bytes(&frame(&last, 9, 99, None)[..half]);
        connection.half_close();
        setting.store.wait_until_held(objects);
        setting.store.release(objects);
        for correlation_id in &sent {
            assert_eq!(next_code(&mut connection, *correlation_id), 0);
        }
        assert_closed(&mut connection);
        assert_eq!(setting.forwarded(&format!("half-{half}")).len(), sent.len());
    }
    setting.proxy.wait_until_nothing_is_held();
}

#[test]
fn a_partially_received_frame_completes_while_earlier_requests_are_queued() {
    let setting = setting();
    let mut connection = setting.connect("half");
    let first = setting.send(&mut connection, [setting.large(1)])[0];
    setting.store.wait_until_held([1]);
    let last = produce_request(None, -1, &[setting.plain(900_000)]);
    let last = frame(&last, 9, 2, Some("half"));
    let (begin, end) = last.split_at(500_000);
    connection.send_bytes(begin);
    setting.assert_others_work();
    // First case: the queued request is forwarded before the next frame is complete.
    setting.store.release([1]);
    assert_eq!(next_code(&mut connection, first), 0);
    connection.send_bytes(end);
    assert_eq!(next_code(&mut connection, 2), 0);
    // Second case: the next frame is complete before the queued request is forwarded.
    let third = setting.send(&mut connection, [setting.large(3)])[0];
    connection.send_bytes(begin);
    setting.store.wait_until_held([3]);
    connection.send_bytes(end);
    setting.assert_others_work();
    setting.store.release([3]);
    assert_eq!(next_code(&mut connection, third), 0);
    assert_eq!(next_code(&mut connection, 2), 0);
    setting.proxy.wait_until_nothing_is_held();
}

#[test]
fn a_drain_waits_for_all_queued_requests() {
    let setting = setting();
    let mut connection = setting.connect("drain");
    let sent = setting.send(&mut connection, (1..=3).map(|object| setting.large(object)));
    setting.store.wait_until_held(1..=3);
    setting.proxy.drain();
    setting.store.release((1..=3).rev());
    for correlation_id in sent {
        assert_eq!(next_code(&mut connection, correlation_id), 0);
    }
    assert_closed(&mut connection);
}

#[test]
fn requests_queued_after_a_refused_acks_0_request_are_forwarded_in_order() {
    let setting = setting();
    let mut connection = setting.connect("closes");
    let first = setting.send(&mut connection, [setting.large(1)])[0];
    connection.send_produce(9, 0, &[setting.refused(1)]);
    let later = setting.send(&mut connection, [setting.large(2), setting.plain(100)]);
    setting.store.wait_until_held(1..=2);
    setting.store.release([2, 1]);
    let ids = [first, later[0], later[1]];
    assert_eq!(ids.map(|id| next_code(&mut connection, id)), [0; 3]);
    let forwarded = setting.forwarded("closes");
    assert_eq!(Vec::from_iter(forwarded.iter().map(|(id, _)| *id)), ids);
    setting.proxy.wait_until_nothing_is_held();
}

#[test]
fn a_malformed_request_closes_the_connection_after_queued_requests_are_answered() {
    let setting = setting();
    let mut connection = setting.connect("malformed");
    let first = setting.send(&mut connection, [setting.large(1)])[0];
    let plain = produce_request(None, -1, &[setting.plain(100)]);
    let mut malformed = frame(&plain, 9, 2, Some("malformed"));
    // Corrupt the topic count.
    let at = malformed.len() - (setting.plain(100).records.unwrap().len() + 20);
    malformed[at..at + 5].fill(0xff);
    connection.send_bytes(&malformed);
    connection.send_bytes(&frame(&plain, 9, 3, Some("malformed")));
    setting.store.wait_until_held([1]);
    setting.store.release([1]);
    assert_eq!(next_code(&mut connection, first), 0);
    assert_closed(&mut connection);
    setting
        .proxy
        .log_line(&connection, &["connection closed", "malformed_request"]);
    assert_eq!(setting.forwarded("malformed"), [(first, false)]);
}

#[test]
fn a_queued_request_is_evaluated_with_the_rules_in_effect_when_it_arrived() {
    let setting = setting();
    let mut connection = setting.connect("rules");
    let sent = setting.send(
        &mut connection,
        [setting.large(1), setting.plain(300), setting.large(2)],
    );
    setting.store.wait_until_held(1..=2);
    setting.assert_others_work();
    let strict = "limits: {batch_bytes: 100}\n  error_code: MESSAGE_TOO_LARGE";
    setting.proxy.reload(
        &yaml(setting.port, strict).replace("action: offload\n  offload: {redeem: false}", ""),
    );
    let last = setting.send(&mut connection, [setting.plain(300)])[0];
    setting.store.release(1..=2);
    for correlation_id in sent {
        assert_eq!(next_code(&mut connection, correlation_id), 0);
    }
    assert_eq!(next_code(&mut connection, last), 10);
}

#[test]
fn a_queued_request_is_not_refused_by_a_stale_broker_limit() {
    let limit = Arc::new(AtomicU64::new(1_000));
    let theirs = Arc::clone(&limit);
    let broker = Broker::start_with_control_script(
        &topics(),
        |_, _| None,
        move |request, cluster| {
            let mut cluster = cluster.clone();
            cluster.topics[0].max_message_bytes = Some(theirs.load(Ordering::SeqCst));
            scripted::default_response(request, &cluster).map(|bytes| vec![Step::Send(bytes)])
        },
    );
    let (store, port) = HeldStore::start();
    let proxy = Inside::start(&broker, &[], &yaml(port, "limits: {record_bytes: 64KiB}"));
    let setting = Setting {
        broker,
        store,
        port,
        proxy,
    };
    let mut connection = setting.connect("raised");
    // A ticket fits within the limit of 1,000 bytes, but 30 records of 100 bytes do not.
    let many = setting.part(batch((0..30).map(|_| Record::filled(100))).build());
    let refused = setting.send(&mut connection, [many.clone()])[0];
    assert_eq!(next_code(&mut connection, refused), 10);
    let sent = setting.send(&mut connection, [setting.large(1), many.clone(), many]);
    setting.store.wait_until_held([1]);
    setting.assert_others_work();
    // Wait for the pending lookups of the limit by sending another oversized request, which is
    // refused only after they have finished. No lookup can then return the old limit after it is
    // raised below.
    let more = setting.part(batch((0..31).map(|_| Record::filled(100))).build());
    assert_eq!(setting.connect("after").produce(9, -1, &[more])[0].code, 10);
    setting.assert_others_work();
    // The proxy caches a limit for 5 ms before it reads the limit again.
    eventually(HANG_TIMEOUT, "the cached limit is older than 5 ms", || {
        let age = setting.proxy.shared.cluster.topic("wide")?.limits_age()?;
        (age > Duration::from_millis(5)).then_some(())
    });
    limit.store(1_000_000, Ordering::SeqCst);
    setting.store.release([1]);
    for correlation_id in sent {
        assert_eq!(next_code(&mut connection, correlation_id), 0);
    }
}
