//! Describes a simulated cluster and its faults.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;

/// The input of one run.
#[derive(Debug)]
pub(super) struct Scenario {
    /// The seed of the faults that affect only some requests.
    pub seed: u64,
    pub brokers: i32,
    pub topics: Vec<TopicShape>,
    pub round_trip: Duration,
    pub faults: Vec<Fault>,
}

impl Scenario {
    /// Describes one broker with this many small topics.
    pub(super) fn plain(topics: usize, faults: impl IntoIterator<Item = Fault>) -> Self {
        let shape = |number| TopicShape {
            name: topic_name(number),
            batch_bytes: vec![vec![100, 100]],
        };
        Self {
            seed: 0,
            brokers: 1,
            topics: (0..topics).map(shape).collect(),
            round_trip: Duration::from_millis(2),
            faults: Vec::from_iter(faults),
        }
    }

    pub(super) fn names(&self) -> BTreeSet<String> {
        self.topics.iter().map(|it| it.name.clone()).collect()
    }
}

/// Returns the name of a main topic.
pub(super) fn topic_name(number: usize) -> String {
    format!("topic{number:03}")
}

/// The contents of a topic.
#[derive(Debug)]
pub(super) struct TopicShape {
    pub name: String,
    /// The approximate sizes of each partition's batches. Each batch references one object.
    pub batch_bytes: Vec<Vec<usize>>,
}

impl TopicShape {
    /// Returns the topic whose objects this topic references.
    pub(super) fn issuer(&self) -> &str {
        self.name.strip_suffix("-dlt").unwrap_or(&self.name)
    }
}

/// A deviation from a healthy broker. The first fault that matches a request applies.
#[derive(Debug, Clone)]
pub(super) struct Fault {
    /// The request. ApiVersions stands for a new connection.
    pub api: ApiKey,
    pub effect: Effect,
    pub broker: Option<i32>,
    /// The topic that the request must name.
    pub topic: Option<String>,
    pub links: Links,
    /// The period, counted from the first ListOffsets request. Without one, the fault also affects
    /// the requests before that.
    pub period: Option<Range<Duration>>,
    /// The fault affects one in this many matching requests.
    pub one_in: u64,
    /// The numbers of the matching requests that it affects.
    pub requests: Range<u64>,
}

impl Fault {
    /// Describes a fault that affects every request of an API.
    pub(super) const fn new(api: ApiKey, effect: Effect) -> Self {
        Self {
            api,
            effect,
            broker: None,
            topic: None,
            links: Links::All,
            period: None,
            one_in: 1,
            requests: 0..u64::MAX,
        }
    }

    pub(super) fn of_topic(self, number: usize) -> Self {
        Self {
            topic: Some(topic_name(number)),
            ..self
        }
    }

    pub(super) fn of_requests(self, requests: Range<u64>) -> Self {
        Self { requests, ..self }
    }
}

/// The connections that a fault affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Links {
    All,
    /// Those that have carried only ApiVersions.
    New,
    Reused,
}

/// The way in which a request fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Delay(Duration),
    /// The connection is closed instead of a response.
    Close,
    /// The connection is closed in the middle of the response, as for a truncated segment.
    Cut,
    /// No response is sent.
    Withhold,
    /// The response is shorter than its fields.
    Malformed,
    /// The partitions of the fault's topic, or all partitions, get this error.
    Error(i16),
    /// Those partitions get no records from a Fetch, as for a slow remote read, and the offset -1
    /// from a ListOffsets for their end.
    Empty,
    /// A Fetch response has this throttle time, and no topics.
    Throttle(Duration),
}
