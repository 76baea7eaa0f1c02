//! Sends requests to the broker directly and through sizegate, and compares the responses.

use std::collections::HashMap;
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{ProduceResponse, ResponseHeader};
use kafka_protocol::protocol::{Decodable, HeaderVersion};
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::wire::produce::{PartitionEntry, ProduceLayout};
use sizegate_test_support::client::responses;
use sizegate_test_support::{
    Connection, ErrorKind, HANG_TIMEOUT, Kafka, Response, Sizegate, Topic, lock,
};

use super::raw::{RawProduce, any_frame};

/// The time to wait for an expected response, after which its absence is the result to compare.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The time to wait for a response when none is expected.
pub const SILENCE: Duration = Duration::from_millis(700);
/// The correlation id of the probe request that follows each case.
const PROBE: i32 = 0x7072_6f62;

/// A broker and the proxy in front of it.
pub struct Ways {
    pub kafka: &'static Kafka,
    pub sizegate: Sizegate,
}

/// The state of a connection after a case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The probe was answered.
    Alive,
    /// The peer closed the connection.
    Closed,
    /// The connection stayed open, but the probe was not answered in time.
    Silent,
}

/// The result of a case: the responses and the connection's final state. The responses have no
/// length prefix, and the probe's response is omitted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heard {
    pub frames: Vec<Vec<u8>>,
    pub end: End,
}

/// An intended difference between sizegate's response and the broker's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intended {
    /// Only sizegate's text in `error_message` differs.
    TextOnly,
    /// The broker neither answers nor closes the connection, whereas sizegate returns
    /// INVALID_RECORD (87).
    AnsweredInsteadOfSilence,
}

/// Returns the shared broker of this release and the proxy in front of it.
pub fn ways(version: &str) -> &'static Ways {
    static SHARED: Mutex<Option<HashMap<String, &'static Ways>>> = Mutex::new(None);
    let mut shared = lock(&SHARED);
    let shared = shared.get_or_insert_default();
    if let Some(ways) = shared.get(version) {
        return ways;
    }
    let kafka = Kafka::shared(version);
    let ways = Box::leak(Box::new(Ways {
        kafka,
        sizegate: Sizegate::start(kafka, ""),
    }));
    shared.insert(version.to_string(), ways);
    ways
}

impl Ways {
    /// Creates two identical sets of topics, one for the direct path and one for the proxied path.
    /// Each entry of `descriptions` gives one topic's partition count and configs.
    pub fn mirrored(&self, descriptions: &[(i32, &[(&str, &str)])]) -> [Vec<Topic>; 2] {
        let make = |side: &str| {
            let topic = |(partitions, configs): &(i32, &[(&str, &str)])| {
                // Disable retention, because the records' timestamps are older than the default
                // retention time.
                let configs = [&[("retention.ms", "-1")], *configs].concat();
                self.kafka.topic(side, *partitions, &configs)
            };
            descriptions.iter().map(topic).collect()
        };
        let topics: [Vec<Topic>; 2] = [make("a"), make("b")];
        for (topic, (partitions, _)) in topics.iter().flat_map(|side| side.iter().zip(descriptions))
        {
            (0..*partitions).for_each(|partition| self.wait_for_leader(topic, partition));
        }
        topics
    }

    /// Waits until the broker leads a new topic's partition. Only a leader answers an empty batch
    /// with INVALID_RECORD (87).
    fn wait_for_leader(&self, topic: &Topic, partition: i32) {
        let nothing = RawProduce::one(9, -1, topic, partition, Bytes::new()).frame();
        sizegate_test_support::eventually(HANG_TIMEOUT, "the partition has a leader", || {
            let heard = talk(
                &self.kafka.bootstrap(),
                std::slice::from_ref(&nothing),
                RESPONSE_TIMEOUT,
            );
            let responses = produce_responses(&heard, 9, std::slice::from_ref(topic), "leader");
            (responses.first()?.code == 87).then_some(())
        });
    }

    /// Waits until the topics of both paths have the same end offsets. `partitions` has each
    /// topic's partition count. Waiting is necessary with acks=0: a refusal can close the
    /// connection while the broker is still appending other batches.
    pub fn stored_the_same(&self, topics: &[Vec<Topic>; 2], partitions: &[i32]) {
        for (place, partition) in partitions
            .iter()
            .enumerate()
            .flat_map(|(place, count)| (0..*count).map(move |partition| (place, partition)))
        {
            let stored = |side: &Vec<Topic>| self.kafka.latest_offset(&side[place].name, partition);
            let what = format!("equal offsets in partition {partition} of topic {place}");
            sizegate_test_support::eventually(HANG_TIMEOUT, &what, || {
                let [direct, proxied] = topics.each_ref().map(stored);
                (direct == proxied).then_some(())
            });
        }
    }

    /// Sends a case over both paths, and asserts that the Produce responses and connection states
    /// differ only as `intended`.
    pub fn compare(
        &self,
        topics: &[Vec<Topic>; 2],
        case: &str,
        intended: Intended,
        frame: impl Fn(&[Topic]) -> Vec<u8>,
    ) -> Vec<Response> {
        let patience = if intended == Intended::AnsweredInsteadOfSilence {
            SILENCE
        } else {
            RESPONSE_TIMEOUT
        };
        let direct = talk(&self.kafka.bootstrap(), &[frame(&topics[0])], patience);
        let proxied = talk(
            &self.sizegate.bootstrap(),
            &[frame(&topics[1])],
            RESPONSE_TIMEOUT,
        );
        let version = i16::from_be_bytes(frame(&topics[0])[6..8].try_into().unwrap());
        let direct = produced(&direct, version, &topics[0], case);
        let mut proxied = produced(&proxied, version, &topics[1], case);
        self.close_after_dropping(&frame(&topics[1]), &topics[1], &direct, &mut proxied);
        match intended {
            Intended::TextOnly => assert_same_but_for_text(version, case, &direct, &proxied),
            Intended::AnsweredInsteadOfSilence => {
                assert_eq!(
                    (direct.0.len(), direct.1),
                    (0, End::Silent),
                    "{case}: the broker"
                );
                let codes: Vec<i16> = proxied.0.iter().map(|response| response.code).collect();
                assert_eq!(
                    (codes, proxied.1),
                    (vec![87], End::Alive),
                    "{case}: sizegate"
                );
            }
        }
        proxied.0
    }

    /// Hides an intended difference. After refusing a batch with `acks=0`, the broker closes the
    /// connection but sizegate keeps it open. If sizegate has reported such a refusal, this marks
    /// the proxied connection as closed too.
    fn close_after_dropping(
        &self,
        frame: &[u8],
        topics: &[Topic],
        direct: &Produced,
        proxied: &mut Produced,
    ) {
        let mut layout = ProduceLayout::default();
        let version = i16::from_be_bytes([frame[6], frame[7]]);
        if (direct.1, proxied.1) != (End::Closed, End::Alive)
            || layout.read(frame, version).is_err()
            || layout.acks != 0
        {
            return;
        }
        let refusals = self.sizegate.get("/api/v1/refusals?limit=1000").1;
        let is_reported = |entry: &PartitionEntry| {
            let records = &frame[entry.records.clone().unwrap_or_default()];
            let Ok(header) = BatchHeader::read(records) else {
                return false;
            };
            let bytes = format!("batch_bytes={}", header.wire_bytes());
            let mut texts = refusals.split("sizegate refused ");
            texts.any(|text| {
                text.contains(&bytes) && topics.iter().any(|topic| text.starts_with(&topic.name))
            })
        };
        if layout.partitions.iter().any(is_reported) {
            proxied.1 = End::Closed;
        }
    }

    /// Compares like [`Self::compare`], but takes one frame per path and sends sizegate's frame in
    /// `pieces`.
    pub fn compare_in_pieces(
        &self,
        topics: &[Vec<Topic>; 2],
        case: &str,
        [direct, proxied]: [&[u8]; 2],
        pieces: &[Range<usize>],
    ) -> (Vec<Response>, End) {
        let version = i16::from_be_bytes(direct[6..8].try_into().unwrap());
        let mut connection = Connection::open(self.kafka.bootstrap());
        connection.send_bytes(direct);
        let direct = hear(connection, RESPONSE_TIMEOUT);
        let mut connection = Connection::open(self.sizegate.bootstrap());
        for piece in pieces {
            connection.send_bytes(&proxied[piece.clone()]);
            std::thread::sleep(Duration::from_micros(300));
        }
        let frame = proxied;
        let proxied = hear(connection, RESPONSE_TIMEOUT);
        let mut direct = produced(&direct, version, &topics[0], case);
        let mut proxied = produced(&proxied, version, &topics[1], case);
        self.close_after_dropping(frame, &topics[1], &direct, &mut proxied);
        // A corrupted topic name differs between the two paths, so normalize it.
        for response in direct.0.iter_mut().chain(&mut proxied.0) {
            if !response.topic.starts_with("topic ") {
                response.topic = "another".to_owned();
            }
        }
        assert_same_but_for_text(version, case, &direct, &proxied);
        proxied
    }
}

type Produced = (Vec<Response>, End);

fn produced(heard: &Heard, version: i16, topics: &[Topic], case: &str) -> Produced {
    let responses = produce_responses(heard, version, topics, case);
    (responses, heard.end)
}

fn assert_same_but_for_text(version: i16, case: &str, direct: &Produced, proxied: &Produced) {
    let (responses, end) = proxied;
    let proxied = (without_our_text(responses, version, case), *end);
    assert_same(case, direct, &proxied);
}

/// Asserts that both paths have the same result, and prints both on failure.
pub fn assert_same<T: PartialEq + Debug>(case: &str, direct: &T, proxied: &T) {
    assert!(
        direct == proxied,
        "{case}\n  broker:   {direct:?}\n  sizegate: {proxied:?}"
    );
}

/// Sends frames and a probe request on a new connection, and collects the responses.
pub fn talk(address: &str, frames: &[Vec<u8>], patience: Duration) -> Heard {
    let mut connection = Connection::open(address);
    for frame in frames {
        connection.send_bytes(frame);
    }
    hear(connection, patience)
}

/// Sends a probe request, and collects responses until the probe is answered, the connection closes
/// or a read times out.
fn hear(mut connection: Connection, patience: Duration) -> Heard {
    // The probe is a Metadata request for no topics. An ApiVersions request would take the broker
    // longer than most cases do.
    connection.send_bytes(&any_frame(3, 1, PROBE, &0_i32.to_be_bytes()));
    let mut heard = Heard {
        frames: Vec::new(),
        end: End::Alive,
    };
    loop {
        match connection.read_frame_within(patience) {
            Ok(frame) if frame[..4] == PROBE.to_be_bytes() => return heard,
            Ok(frame) => heard.frames.push(frame),
            Err(ErrorKind::Closed) => heard.end = End::Closed,
            Err(ErrorKind::TimedOut) => heard.end = End::Silent,
        }
        if heard.end != End::Alive {
            return heard;
        }
    }
}

/// Decodes the results of all partitions. Each topic is renamed after its index in `topics`, so
/// that the paths can be compared.
fn produce_responses(heard: &Heard, version: i16, topics: &[Topic], case: &str) -> Vec<Response> {
    let mut found = Vec::new();
    for frame in &heard.frames {
        let mut body = Bytes::from(frame.clone());
        ResponseHeader::decode(&mut body, ProduceResponse::header_version(version)).unwrap();
        let response = ProduceResponse::decode(&mut body, version)
            .unwrap_or_else(|error| panic!("{case}: {error}"));
        assert!(
            body.is_empty(),
            "{case}: {} trailing bytes after the response",
            body.len()
        );
        assert_eq!(response.throttle_time_ms, 0, "{case}");
        found.extend(responses(&response, version));
    }
    for response in &mut found {
        let is =
            |topic: &Topic| response.topic == topic.name || response.topic == topic.id.to_string();
        if let Some(at) = topics.iter().position(is) {
            response.topic = format!("topic {at}");
        }
    }
    found.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    found
}

/// Removes sizegate's error messages, so that the responses can be compared with the broker's. From
/// Produce v8 on, also asserts that every MESSAGE_TOO_LARGE (10) comes with a message from
/// sizegate.
fn without_our_text(responses: &[Response], version: i16, case: &str) -> Vec<Response> {
    let mut responses = responses.to_vec();
    for response in &mut responses {
        let is_ours = |text: &String| text.starts_with("sizegate: ");
        if response.code == 3 && response.text.as_ref().is_some_and(is_ours) {
            response.text = None;
        }
        if response.code == 10 && version >= 8 {
            let text = response.text.take().unwrap_or_default();
            assert!(
                text.starts_with("sizegate refused ")
                    || text.starts_with("sizegate forwarded a batch "),
                "{case}: {response:?}: {text}"
            );
        }
    }
    responses
}
