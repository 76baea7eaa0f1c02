//! Lists the possible causes of a recognised error, each with the change that removes it.

use sizegate_config::size_text;
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{
    Codec, Gate, LIMITS, LimitSource, MAX_DECOMPRESSED_MESSAGE_BYTES, MAX_MESSAGE_BYTES,
    SEGMENT_BYTES, SOCKET_REQUEST_MAX_BYTES,
};
use sizegate_protocol::wire::api::foreign_protocol;

use super::Cause;
use super::table::{Found, Kind};
use crate::MEMORY_LIMIT;
use crate::explain::changes::draft::{config_change, rule_change, socket_change, topic_change};
use crate::explain::changes::producer::ProducerSettings;
use crate::explain::clients::{BUFFER_MEMORY, client_limit};
use crate::explain::consumer::RECEIVE_SETTING;
use crate::explain::{Change, EstimatedRecord, Question, changes, with_margin};
use crate::findings::Commands;

/// The way to find out whether sizegate refused a record.
const SEE_THE_LOG: &str =
    "sizegate logs its refusals: search its log for \"sizegate refused\", and explain that line.";

/// Returns the verdict and the causes.
pub(super) fn list(found: &Found, question: &Question) -> (String, Vec<Cause>) {
    let record = question.has_sizes().then(|| EstimatedRecord::of(question));
    let error = Error {
        found,
        question,
        record,
    };
    let sizes = match (found.number("size"), found.number("limit")) {
        (Some(size), Some(limit)) => format!(
            ": it is {} bytes, and the limit is {}",
            grouped(size),
            grouped(limit)
        ),
        (Some(size), None) => format!(": it is {} bytes", grouped(size)),
        (None, _) => String::new(),
    };
    let one = |verdict: &str, cause| (format!("{verdict}{sizes}."), vec![cause]);
    let ambiguous = |verdict: &str, causes| {
        (
            format!("The message does not say who refused the record. {verdict}"),
            causes,
        )
    };
    let by_sizegate = |text: &str| cause("sizegate", None, text, None);
    let by_rule = || {
        by_sizegate(
            "sizegate refused it, because it exceeds a limit of a rule, the topic or its family.",
        )
    };
    if let Some(cause) = error.wrong_protocol() {
        return (
            "No record is too large: the peer does not speak the expected protocol.".to_owned(),
            vec![cause],
        );
    }
    match (found.kind, found.text("code")) {
        (Kind::Sizegate, _) if found.text("gate") == Some("config") => one("sizegate refused the change of a topic's configuration", error.sizegate()),
        (Kind::Sizegate, _) if found.text("gate") == Some("codec") => ("sizegate refused the batch because of its codec.".to_owned(), vec![error.sizegate()]),
        (Kind::Sizegate, _) => one("sizegate refused the record", error.sizegate()),
        (Kind::Client | Kind::BufferMemory, _) => one("The producer refused the record before it sent anything", error.client()),
        (Kind::Segment, _) | (Kind::Broker, Some("18")) => one("The broker refused the record", error.topic(SEGMENT_BYTES)),
        (Kind::Broker, Some("87")) => one("The broker refused the record", error.topic(MAX_DECOMPRESSED_MESSAGE_BYTES)),
        (Kind::Topic | Kind::Broker, _) => one("The broker refused the record", error.topic(MAX_MESSAGE_BYTES)),
        (Kind::Request, _) => one("The broker closed the connection instead of reading a request", error.socket()),
        (Kind::Response, _) => {
            let change = found.number("size").map(changes::consumer);
            let text = format!("The response exceeds the consumer's {RECEIVE_SETTING}.");
            one("The consumer refused a response", cause("consumer", Some(RECEIVE_SETTING), &text, change))
        }
        (Kind::TooLarge, _) => ambiguous(
            &format!("{SEE_THE_LOG} If there is none, the broker refused it."),
            vec![by_rule(), error.topic(MAX_MESSAGE_BYTES)],
        ),
        (Kind::TooLargeAnywhere, _) => ambiguous(
            &format!("{SEE_THE_LOG} If there is none, compare the record's size with the producer's own limit."),
            vec![error.client(), by_rule(), error.topic(MAX_MESSAGE_BYTES)],
        ),
        (Kind::Policy, _) => ambiguous(
            SEE_THE_LOG,
            vec![
                by_sizegate("sizegate refused it, because a rule requires another codec or has error_code: POLICY_VIOLATION."),
                cause("other", None, "The broker or the managed service has a policy of its own.", None),
            ],
        ),
        (Kind::Invalid, _) => ambiguous(
            &format!("{SEE_THE_LOG} If there is none, the broker's log has the reason."),
            vec![
                by_sizegate("sizegate refused it, because the client kept resending an oversized batch or a rule has error_code: INVALID_RECORD."),
                error.topic(MAX_DECOMPRESSED_MESSAGE_BYTES),
                cause("other", None, "The record is invalid, for example because it has no key and the topic is compacted.", None),
            ],
        ),
        (Kind::Closed, _) => (
            "The connection was closed or timed out, which may have nothing to do with size. To find out, search the \
             broker's log for \"Invalid receive\", and explain that line."
                .to_owned(),
            vec![error.socket(), cause("other", None, "The broker was unreachable, restarting or overloaded.", None)],
        ),
    }
}

fn cause(by: &'static str, setting: Option<&str>, text: &str, change: Option<Change>) -> Cause {
    Cause {
        by,
        setting: setting.map(str::to_owned),
        text: text.to_owned(),
        change,
    }
}

/// Adds advice without a number to a cause whose size is unknown.
fn advised(mut cause: Cause) -> Cause {
    if cause.change.is_none() {
        cause.text.push_str(" Raise it, or send smaller records.");
    }
    cause
}

fn raise_topic(topic: &str, key: &str, size_bytes: u64) -> Change {
    let topic = if topic.is_empty() { "TOPIC" } else { topic };
    topic_change(
        &Commands::for_unknown_cluster(),
        topic,
        &[(key, with_margin(size_bytes))],
    )
}

/// A recognised error and the record that it is about.
struct Error<'a> {
    found: &'a Found,
    question: &'a Question,
    record: Option<EstimatedRecord>,
}

impl Error<'_> {
    /// Recognises a frame length that is really the first four bytes of another protocol.
    fn wrong_protocol(&self) -> Option<Cause> {
        let size = self
            .found
            .number("size")
            .filter(|_| matches!(self.found.kind, Kind::Request | Kind::Response))?;
        let first = u32::try_from(size).ok()?.to_be_bytes();
        let (what, fix) = match (foreign_protocol(first), &first) {
            (Some("tls"), _) => (
                "a TLS handshake",
                "Connect the client to a TLS listener, or set its security.protocol to PLAINTEXT or SASL_PLAINTEXT",
            ),
            (Some("http"), _) => (
                "an HTTP request",
                "Find the health check, metrics scraper or browser that connects to the Kafka port, and give it another address",
            ),
            (Some(_), _) => (
                "a PROXY protocol header",
                "Turn off the PROXY protocol in the load balancer, or point it at sizegate and set listener.proxy_protocol",
            ),
            (None, b"HTTP") => (
                "an HTTP response",
                "Point bootstrap.servers at the Kafka port instead of an HTTP port",
            ),
            (None, [0x15, 0x03, ..]) => (
                "a TLS alert",
                "Set the client's security.protocol to SSL or SASL_SSL",
            ),
            _ => return None,
        };
        let text = format!(
            "The \"size\" {size} is the first four bytes of {what}. {fix}. Do not raise any limit."
        );
        Some(cause("protocol", None, &text, None))
    }

    fn client(&self) -> Cause {
        let own = client_limit(
            self.question.library(),
            &self
                .record
                .unwrap_or_else(|| EstimatedRecord::of(self.question)),
        );
        let bytes = own
            .filter(|_| self.record.is_some())
            .map(|own| with_margin(own.size_bytes));
        let is_buffer = self.found.kind == Kind::BufferMemory;
        let buffer_bytes = self
            .question
            .framework()
            .and_then(crate::Framework::buffer_memory_bytes)
            .unwrap_or(crate::explain::clients::DEFAULT_BUFFER_MEMORY);
        let settings = ProducerSettings {
            limit_bytes: bytes.filter(|_| !is_buffer),
            buffer_bytes: bytes.filter(|bytes| {
                is_buffer
                    || self.question.library() == crate::Library::Java && *bytes > buffer_bytes
            }),
            ..ProducerSettings::default()
        };
        let setting = match is_buffer {
            true => Some(BUFFER_MEMORY),
            false => own
                .map(|own| own.setting)
                .filter(|_| self.question.client.is_some()),
        };
        let text = format!(
            "The record exceeds the producer's {}.",
            setting.unwrap_or("own limit")
        );
        advised(cause(
            "client",
            setting,
            &text,
            settings.change(self.question),
        ))
    }

    /// Describes one of a topic's limits at the broker.
    fn topic(&self, key: &'static str) -> Cause {
        let size = self.record.map(|record| match key {
            MAX_DECOMPRESSED_MESSAGE_BYTES => record.body_bytes,
            _ => record.batch_bytes,
        });
        let text = format!("The record exceeds the topic's {key}.");
        advised(cause(
            "broker",
            Some(key),
            &text,
            size.map(|size| raise_topic(&self.question.topic, key, size)),
        ))
    }

    fn socket(&self) -> Cause {
        let change = self
            .record
            .map(|record| socket_change(with_margin(record.request_bytes)));
        let text = format!("The request exceeds the broker's {SOCKET_REQUEST_MAX_BYTES}.");
        advised(cause(
            "broker",
            Some(SOCKET_REQUEST_MAX_BYTES),
            &text,
            change,
        ))
    }

    /// Describes sizegate's own refusal by the source of its limit.
    fn sizegate(&self) -> Cause {
        let found = self.found;
        let gate = found.text("gate").and_then(Gate::from_label);
        let source = found.text("source").and_then(LimitSource::from_label);
        let size = found.number("size").max(
            self.record
                .zip(gate)
                .map(|(record, gate)| record.size_at(gate)),
        );
        let described =
            |setting: &str, text: &str, change| cause("sizegate", Some(setting), text, change);
        let on_behalf = |broker: Cause| Cause {
            by: "sizegate",
            ..broker
        };
        match (gate, source) {
            _ if found.text("memory").is_some() => described(
                MEMORY_LIMIT,
                "The request does not fit into sizegate's memory. Raise memory.limit, or the container's memory limit.",
                None,
            ),
            (Some(Gate::Config), _) => described(
                "topic_config",
                "The change violates the topic's rule or family. Test a value with sizegate explain TOPIC --set KEY=VALUE.",
                None,
            ),
            (Some(Gate::Codec), _) => {
                let settings = ProducerSettings {
                    codec: found.text("allow").and_then(Codec::from_label),
                    ..ProducerSettings::default()
                };
                described(
                    "codecs",
                    "The topic's rule allows only certain codecs for large batches.",
                    settings.change(self.question),
                )
            }
            (Some(gate), _) if found.text("many").is_some() => {
                let batch = found
                    .number("limit")
                    .zip(self.record)
                    .map(|(limit, record)| {
                        let bytes = limit.saturating_sub(limit / 10);
                        (
                            bytes,
                            bytes.checked_div(record.record_bytes).unwrap_or(1).max(1),
                        )
                    });
                let settings = ProducerSettings {
                    batch,
                    ..ProducerSettings::default()
                };
                described(
                    gate.limit_key(),
                    "No single record is too large, but their batch is.",
                    settings.change(self.question),
                )
            }
            (Some(Gate::Frame), Some(LimitSource::Broker)) => on_behalf(self.socket()),
            (Some(Gate::Frame), _) => {
                let change = size.map(|size| {
                    config_change(&format!(
                        "listener:\n  frame_bytes: {}",
                        size_text(with_margin(size))
                    ))
                });
                advised(described(
                    "listener.frame_bytes",
                    "The request exceeds listener.frame_bytes.",
                    change,
                ))
            }
            (_, Some(LimitSource::Topic | LimitSource::Broker)) => {
                on_behalf(self.topic(MAX_MESSAGE_BYTES))
            }
            (_, Some(LimitSource::Segment)) => on_behalf(self.topic(SEGMENT_BYTES)),
            (_, Some(LimitSource::Family)) => {
                let member = found.text("member").unwrap_or("a member");
                let text = format!(
                    "The record would not fit {member} as a retry or dead letter. Raise that topic's limit, its rule's limit or the \
                     family's writer_max_request_size, whichever the refusal names."
                );
                described("families", &text, None)
            }
            (Some(gate), _) => {
                let key = gate.limit_key();
                let value = match gate {
                    Gate::Ratio => size
                        .zip(found.number("batch"))
                        .map(|(size, wire)| with_margin(size.div_ceil(wire.max(1))).to_string()),
                    _ => size.map(|size| size_text(with_margin(size))),
                };
                let change = value
                    .map(|value| format!("limits:\n  {key}: {value}"))
                    .map(|paste| match found.text("rule") {
                        Some(rule) if rule != LIMITS => rule_change(rule, &paste),
                        _ => Change::new(
                            "rule",
                            None,
                            "Set this in sizegate's rule for the topic:".to_owned(),
                            paste,
                        ),
                    });
                advised(described(
                    key,
                    &format!("The record exceeds {key} in sizegate's configuration."),
                    change,
                ))
            }
            (None, _) => cause(
                "sizegate",
                None,
                "The message is cut off before the limit. Explain the whole line from sizegate's log.",
                None,
            ),
        }
    }
}
