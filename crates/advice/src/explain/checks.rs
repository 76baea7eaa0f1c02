//! Compares a record's sizes with every limit between the producer and the consumer.
//!
//! The checks of clients and brokers are modelled here. sizegate's own come from `gates`.

use serde::Serialize;
use sizegate_protocol::error_code::{INVALID_RECORD, MESSAGE_TOO_LARGE, RECORD_LIST_TOO_LARGE};
use sizegate_protocol::vocabulary::{
    COMPRESSION_TYPE, Codec, Gate, SOCKET_REQUEST_MAX_BYTES, labelled,
};

use self::CheckOutcome::{MayRefuse, Observes, Offloads, Passes, Refuses};
use super::case::Case;
use super::changes::{Cure, REQUEST_MARGIN_BYTES, Target, TopicKey};
use super::clients::{buffer_bytes, client_limit};
use super::{EstimatedRecord, Question, gates};
use sizegate_policy::facts::TopicFacts;
use sizegate_policy::lifetime::Placement;
use sizegate_policy::settings::Setting;

/// The default of librdkafka's `receive.message.max.bytes`. It is a hard limit: a larger response
/// closes the connection.
pub const LIBRDKAFKA_RECEIVE_BYTES: u64 = 100_000_000;
/// The Java consumer's default `max.partition.fetch.bytes`, a soft limit.
const MAX_PARTITION_FETCH_BYTES: u64 = 1_048_576;
/// The smallest Fetch response without its batch: header, topic id and partition fields
/// (`FetchResponse.json`, v16).
const MIN_ENVELOPE_BYTES: u64 = 70;

labelled! {
    /// The party that enforces a limit.
    Party {
        /// The producer, before anything is sent.
        Client = "client",
        /// The proxy.
        Sizegate = "sizegate",
        /// The Kafka broker.
        Broker = "broker",
        /// The consumer.
        Consumer = "consumer",
    }
}

labelled! {
    /// The result of a size check.
    CheckOutcome {
        /// The size is within the limit.
        Passes = "passes",
        /// The size exceeds the limit.
        Refuses = "refuses",
        /// The size exceeds the limit, but the violation is only counted and logged.
        Observes = "observes",
        /// The size exceeds the limit, so the value goes to the object store and a ticket replaces
        /// it.
        Offloads = "offloads",
        /// The result depends on details that are unknown until the record is sent.
        MayRefuse = "may refuse",
        /// The limit is not known.
        Unknown = "unknown",
        /// The record is accepted, but the consumer needs enough memory for it.
        Memory = "needs memory",
        /// The size exceeds the limit, so the record goes to the side topic.
        Diverts = "diverts",
    }
}

/// One comparison of a size with a limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    /// The party that enforces the limit.
    pub by: Party,
    /// The name of the gate or setting.
    pub what: String,
    /// The size that is compared.
    pub size_bytes: u64,
    /// The limit; `None` if it is unknown or there is none.
    pub limit_bytes: Option<u64>,
    /// The source of the limit.
    pub source: String,
    /// The result.
    pub outcome: CheckOutcome,
    /// An explanatory note.
    pub note: String,
}

/// A check, with the facts that the verdict and the advice are derived from.
#[derive(Debug, Clone)]
pub(super) struct Row {
    pub check: Check,
    /// The gate that measures the same size, if there is one.
    pub gate: Option<Gate>,
    pub cure: Option<Cure>,
    /// The way to raise the limit, if `cure` makes the batches smaller instead.
    pub raise: Option<Cure>,
    /// The error code of a refusal; `None` if the connection is closed instead.
    pub error_code: Option<i16>,
    /// The size is that of the record with a ticket in place of its value.
    pub has_ticket: bool,
}

impl Row {
    pub(super) fn new(
        by: Party,
        what: &str,
        size_bytes: u64,
        limit_bytes: Option<u64>,
        source: &str,
    ) -> Self {
        let outcome =
            limit_bytes.map_or(CheckOutcome::Unknown, |limit| compare(size_bytes, limit, 0));
        let what = what.to_owned();
        let source = source.to_owned();
        let note = String::new();
        let check = Check {
            by,
            what,
            size_bytes,
            limit_bytes,
            source,
            outcome,
            note,
        };
        Self {
            check,
            gate: None,
            cure: None,
            raise: None,
            error_code: Some(MESSAGE_TOO_LARGE),
            has_ticket: false,
        }
    }

    pub(super) fn noting(mut self, note: &str) -> Self {
        note.clone_into(&mut self.check.note);
        self
    }

    pub(super) fn cured_by(mut self, cure: Cure) -> Self {
        self.cure = Some(cure);
        self
    }

    /// Names the setting to raise. The real size may be smaller by up to `spread_bytes`.
    fn limited_by(mut self, target: Target, spread_bytes: u64) -> Self {
        let size_bytes = self.check.size_bytes;
        if let Some(limit_bytes) = self.check.limit_bytes {
            self.check.outcome = compare(size_bytes, limit_bytes, spread_bytes);
        }
        self.cured_by(Cure::Raise(target, size_bytes))
    }

    /// Marks a limit on a whole batch. If one record is within it, smaller batches are a cure, and
    /// so is [`Row::raise`]. [`Needs`](sizegate_policy::libraries::large_values::Needs) chooses
    /// between them.
    pub(super) fn of_total(mut self, record: &EstimatedRecord, gate: Gate) -> Self {
        self.gate = Some(gate);
        let overhead_bytes = record.request_bytes.saturating_sub(record.batch_bytes);
        let alone_bytes = record.single_batch_bytes.saturating_add(overhead_bytes);
        match self.check.limit_bytes {
            Some(bytes) if record.records > 1 && alone_bytes <= bytes => {
                self.raise = self.cure.take();
                self.cured_by(Cure::of_total(bytes, record.record_bytes))
            }
            _ => self,
        }
    }

    /// Returns whether several records exceed the limit only together.
    pub(super) const fn is_total(&self) -> bool {
        matches!(self.cure, Some(Cure::Batches(..)))
    }

    pub(super) fn is(&self, outcome: CheckOutcome) -> bool {
        self.check.outcome == outcome
    }

    /// Replaces a possible or certain refusal with the outcome of the rule's action.
    pub(super) fn resolve(&mut self, outcome: CheckOutcome) {
        if self.is(Refuses) || self.is(MayRefuse) {
            self.check.outcome = outcome;
        }
    }
}

/// The predicted way of a record from the producer to the consumer.
pub(super) struct Prediction {
    pub record: EstimatedRecord,
    /// The batch that the broker receives; `None` if its records are diverted.
    pub forwarded: Option<EstimatedRecord>,
    /// The number of offloaded values.
    pub offloaded: Option<u32>,
    /// The checks, in the order in which the record meets them.
    pub rows: Vec<Row>,
    /// A sentence on the effect of the rule's action, or on why it has none.
    pub remark: Option<String>,
    /// The result depends on a compressed size that was not measured.
    pub is_guessed: bool,
    /// The checks are those of the producer's batches of small records, instead of the record's.
    pub is_of_small_records: bool,
}

impl Prediction {
    pub(super) fn with(&self, outcome: CheckOutcome) -> impl Iterator<Item = &Row> {
        self.rows.iter().filter(move |row| row.is(outcome))
    }

    pub(super) fn has(&self, outcome: CheckOutcome) -> bool {
        self.with(outcome).next().is_some()
    }

    /// Returns the checks that refuse the record on its way to the topic, followed by those that
    /// may.
    pub(super) fn obstacles(&self) -> impl Iterator<Item = &Row> {
        let rows = self.with(Refuses).chain(self.with(MayRefuse));
        rows.filter(|row| row.check.by != Party::Consumer)
    }

    pub(super) fn refusal(&self) -> Option<&Row> {
        self.with(Refuses).next()
    }
}

pub(super) fn predict(case: &Case<'_>) -> Prediction {
    let mut record = EstimatedRecord::of(case.question);
    // Without a compressed size, compression is assumed to save nothing.
    let codec = case
        .question
        .producer
        .codec()
        .filter(|codec| *codec != Codec::None);
    let is_guessed = codec.is_some() && !record.is_compressed;
    record.codec = codec.or(record.codec);
    record.is_compressed |= is_guessed;
    let rows = client_rows(case, &record);
    let mut prediction = Prediction {
        record,
        forwarded: Some(record),
        offloaded: None,
        rows,
        remark: None,
        is_guessed,
        is_of_small_records: false,
    };
    gates::predict(case, &mut prediction);
    if matches!(case.placement, Some(Placement::LastResort(_))) {
        prefer_original(case, &mut prediction);
    }
    if let Some(forwarded) = prediction.forwarded {
        let has_ticket = prediction.offloaded.is_some();
        let rows = broker_rows(case, &forwarded).into_iter();
        prediction
            .rows
            .extend(rows.map(|row| Row { has_ticket, ..row }));
        // A response is cut between redeemed records, which are sent uncompressed.
        let is_redeemed = has_ticket && case.facts.policy.redeems_originals(&case.question.topic);
        prediction.rows.push(consumer_row(if is_redeemed {
            record.single_batch_bytes
        } else {
            forwarded.batch_bytes
        }));
    }
    prediction
}

/// Forwards the original instead of a batch that could be offloaded, if the broker accepts it.
fn prefer_original(case: &Case<'_>, prediction: &mut Prediction) {
    let at_broker = broker_rows(case, &prediction.record);
    let mut rows = prediction.rows.iter().chain(&at_broker);
    if prediction.offloaded.is_none()
        || rows.any(|row| row.is(Refuses) && row.check.by != Party::Client)
    {
        return;
    }
    prediction.offloaded = None;
    prediction.forwarded = Some(prediction.record);
    for row in prediction.rows.iter_mut().filter(|row| row.is(Offloads)) {
        row.check.outcome = Observes;
    }
}

/// Returns the checks that the producer makes before it sends anything.
fn client_rows(case: &Case<'_>, record: &EstimatedRecord) -> Vec<Row> {
    let question = case.question;
    if question.producer.skips_own_limits {
        return Vec::new();
    }
    let Some(own) = client_limit(question, record) else {
        return Vec::new();
    };
    let row = |what, given: Option<u64>, default_bytes, default: &str, target| {
        let source = if given.is_some() { "as given" } else { default };
        let row = Row::new(
            Party::Client,
            what,
            own.size_bytes,
            given.or(Some(default_bytes)),
            source,
        );
        row.limited_by(target, own.spread_bytes).noting(own.note)
    };
    let profile = question.profile();
    let default = format!("{}'s default", profile.label.replace("java", "Java"));
    let limit = row(
        profile.setting,
        question.max_request_size,
        profile.default_bytes,
        &default,
        Target::Producer,
    );
    let buffer = buffer_bytes(question).map(|bytes| {
        row(
            "buffer.memory",
            question.buffer_memory,
            bytes,
            "the client's default",
            Target::Buffer,
        )
    });
    std::iter::once(limit).chain(buffer).collect()
}

/// Compares a size with a limit. The real size may be smaller by up to `spread_bytes`.
pub(super) const fn compare(size: u64, limit: u64, spread_bytes: u64) -> CheckOutcome {
    if size <= limit {
        Passes
    } else if size.saturating_sub(spread_bytes) <= limit {
        MayRefuse
    } else {
        Refuses
    }
}

/// Compares the whole request with a limit. If the client id is given, the size of a request with
/// only this batch is exact.
pub(super) fn compare_request(
    question: &Question,
    record: &EstimatedRecord,
    limit: u64,
) -> CheckOutcome {
    match compare(record.request_bytes, limit, record.spread_at(Gate::Frame)) {
        outcome if question.client_id.is_some() => outcome,
        Refuses if record.min_request_bytes > limit => Refuses,
        Passes if record.request_bytes.saturating_add(REQUEST_MARGIN_BYTES) <= limit => Passes,
        _ => MayRefuse,
    }
}

fn broker_rows(case: &Case<'_>, record: &EstimatedRecord) -> Vec<Row> {
    let mut rows = Vec::new();
    if let Some(socket) = case.socket() {
        let mut row = Row::new(
            Party::Broker,
            SOCKET_REQUEST_MAX_BYTES,
            record.request_bytes,
            Some(socket.value()),
            socket.source().text(),
        );
        row.check.outcome = compare_request(case.question, record, socket.value());
        row.error_code = None;
        let cure = Cure::Raise(
            Target::SOCKET,
            record.request_bytes.saturating_add(REQUEST_MARGIN_BYTES),
        );
        let note = "the whole request; above this limit, the broker closes the connection without a response";
        rows.push(
            row.cured_by(cure)
                .of_total(record, Gate::Frame)
                .noting(note),
        );
    }
    let unknown = TopicFacts::absent("".into(), false);
    let topic = case.topic.as_ref().unwrap_or(&unknown);
    let row = |key: TopicKey, size_bytes, setting: Option<&Setting<u64>>, code| {
        let source = setting.map_or("not known", |setting| setting.source().text());
        let mut row = Row::new(
            Party::Broker,
            key.label(),
            size_bytes,
            setting.map(Setting::value),
            source,
        );
        row.error_code = Some(code);
        row.limited_by(
            Target::Topic(case.question.topic.clone(), key),
            record.spread_at(Gate::Batch),
        )
    };
    let message = |bytes, gate| {
        row(
            TopicKey::Message,
            bytes,
            topic.max_message_bytes(),
            MESSAGE_TOO_LARGE,
        )
        .of_total(record, gate)
    };
    rows.push(
        message(record.batch_bytes, Gate::Batch).noting("the batch as received, after compression"),
    );
    // A topic that recompresses batches checks their size again.
    if let Some(codec) = topic
        .stored_codec()
        .filter(|codec| record.codec != Some(*codec))
    {
        let bytes = record.uncompressed_bytes;
        let mut stored = message(bytes, Gate::Uncompressed);
        let mut label = "uncompressed";
        if codec != Codec::None {
            // Incompressible data grows slightly: gzip adds about 300 bytes to 1 MiB of random
            // data.
            let max_bytes = bytes.saturating_add(bytes / 1000).saturating_add(64);
            stored = message(max_bytes, Gate::Uncompressed)
                .noting("an upper bound for the batch in the topic's codec");
            stored.resolve(MayRefuse);
            label = codec.label();
        }
        stored.check.what.push_str(", as stored");
        stored.check.source = format!("{COMPRESSION_TYPE}={label}");
        rows.push(stored);
    }
    if topic.segment_bytes().is_some() {
        let row = row(
            TopicKey::Segment,
            record.batch_bytes,
            topic.segment_bytes(),
            RECORD_LIST_TOO_LARGE,
        );
        rows.push(
            row.of_total(record, Gate::Batch)
                .noting("a batch must fit into one segment"),
        );
    }
    if topic.max_decompressed_message_bytes().is_some() && record.is_compressed {
        let row = row(
            TopicKey::Decompressed,
            record.body_bytes,
            topic.max_decompressed_message_bytes(),
            INVALID_RECORD,
        );
        rows.push(row.noting("one decompressed record, in compressed batches only"));
    }
    rows
}

/// Compares a batch, as the consumer receives it, with the default limits of consumers.
fn consumer_row(batch_bytes: u64) -> Row {
    let row = |what, limit| {
        Row::new(
            Party::Consumer,
            what,
            batch_bytes,
            Some(limit),
            "the client's default",
        )
    };
    if batch_bytes.saturating_add(MIN_ENVELOPE_BYTES) > LIBRDKAFKA_RECEIVE_BYTES {
        let mut row = row("receive.message.max.bytes", LIBRDKAFKA_RECEIVE_BYTES);
        row.check.outcome = MayRefuse;
        return row
            .cured_by(Cure::Raise(Target::Response, batch_bytes))
            .noting("librdkafka's limit is hard; Java's fetch limits are soft");
    }
    let mut row = row("max.partition.fetch.bytes", MAX_PARTITION_FETCH_BYTES);
    row.resolve(CheckOutcome::Memory);
    row.noting("a soft limit since KIP-74: the first batch is always returned in full")
}
