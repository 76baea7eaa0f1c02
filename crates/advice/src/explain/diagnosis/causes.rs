//! Describes each possible cause of a recognised error, and passes its cure to the generator of
//! changes.
//!
//! Invariant: a value is advised without a condition only if the message proves that the current
//! one is lower.

mod refusal;

use sizegate_protocol::vocabulary::{Field, Gate, Note, SOCKET_REQUEST_MAX_BYTES};
use sizegate_protocol::wire::api::foreign_protocol;

use super::reader::{Fact, Found};
use super::table::Suspect;
use super::{By, Cause};
use crate::explain::changes::{Cure, Plan, Target, TopicKey};
use crate::explain::clients::{buffer_bytes, client_limit, name_in};
use crate::explain::{EstimatedRecord, Question};
use sizegate_policy::Library;
use sizegate_policy::commands::Commands;
use sizegate_policy::libraries::large_values::{Needs, Situation, needs};
use sizegate_policy::libraries::margin::MAX_LIMIT_BYTES;

const SASL_LIMIT: &str = "sasl.server.max.receive.size";

/// The warning for a change that is proposed without knowing the current value.
pub(super) const KEEP_HIGHER: &str = " Keep any current value that is higher than the one below.";

/// Returns the possible causes.
pub(super) fn list(found: &Found, question: &Question) -> Vec<Cause> {
    let error = Error {
        found,
        question,
        record: question.has_sizes().then(|| EstimatedRecord::of(question)),
        needs: needs(Situation {
            library: Some(question.library()),
            offloads: found.notes(Note::NotShrinkable),
            limit_bytes: question.max_request_size,
            batch_bytes: found.refused_batch_bytes(),
        }),
    };
    if let Some(text) = error.wrong_protocol() {
        return vec![error.cause(By::Protocol, "", &text, [])];
    }
    let is_above_own = found
        .fact_bytes(Fact::Payload)
        .zip(found.number(Field::LimitBytes))
        .is_some_and(|(size, limit)| size > limit);
    let is_possible = |suspect: &&Suspect| match suspect {
        Suspect::Producer => !question.profile().limit.is_empty() || found.suspects.len() == 1,
        _ => !is_above_own,
    };
    let causes = found.suspects.iter().filter(is_possible);
    let mut causes: Vec<Cause> = causes.map(|suspect| error.describe(*suspect)).collect();
    if found.is_cut {
        return causes;
    }
    // A higher limit would hold this batch, but not the producer's next one.
    if found.says(Fact::Forwarded) && found.is_total() && !found.is_of_unnamed_record() {
        causes.insert(0, error.describe(Suspect::Batch));
    }
    if found.gate() == Some(Gate::Frame) && error.record.is_none() {
        let is_batch_small = found
            .number(Field::BatchBytes)
            .zip(found.number(Field::LimitBytes))
            .is_some_and(|(bytes, limit_bytes)| bytes < limit_bytes);
        if is_batch_small {
            causes.clear();
        }
        causes.insert(
            0,
            Cause {
                by: By::Sizegate,
                ..error.describe(Suspect::Requests)
            },
        );
    }
    causes
}

/// A recognised error and the record that it is about.
struct Error<'a> {
    found: &'a Found,
    question: &'a Question,
    record: Option<EstimatedRecord>,
    needs: Needs,
}

impl Error<'_> {
    fn cause(
        &self,
        party: By,
        setting: &str,
        text: &str,
        cures: impl IntoIterator<Item = Cure>,
    ) -> Cause {
        let mut plan = Plan::new(self.needs, None);
        for cure in cures {
            plan.add(cure);
        }
        self.planned(party, setting, text, &plan)
    }

    fn planned(&self, party: By, setting: &str, text: &str, plan: &Plan) -> Cause {
        let in_words = if self.question.known_profile().is_none() {
            plan.client_change_in_words()
        } else {
            None
        };
        let change = in_words.or_else(|| {
            plan.changes(self.question, &Commands::for_server("BROKER:9092"))
                .pop()
        });
        let setting = (!setting.is_empty()).then(|| setting.to_owned());
        Cause {
            by: party,
            setting,
            text: text.to_owned(),
            change,
        }
    }

    /// Describes a limit to raise. `size_bytes` is the record's size by the limit's measure.
    fn exceeded(
        &self,
        party: By,
        text: &str,
        setting: &str,
        target: Target,
        size_bytes: Option<u64>,
        default_bytes: u64,
    ) -> Cause {
        let found = self.found;
        let is_stated = found
            .stated_bytes()
            .or(found.fact_bytes(Fact::Payload))
            .or(found.number(Field::BatchBytes))
            .is_some();
        let limit_bytes = if party == By::Client || !found.suspects.contains(&Suspect::Producer) {
            found.number(Field::LimitBytes)
        } else {
            None
        };
        let may_be_recompressed = found.notes(Note::Recompressed)
            || found.says(Fact::Forwarded)
                && found.is_compressed()
                && !matches!(target, Target::Topic(_, TopicKey::Segment));
        let is_proven =
            limit_bytes.is_some() || is_stated && found.suspects.len() == 1 && !may_be_recompressed;
        let floor_bytes = limit_bytes.unwrap_or(if is_proven { 0 } else { default_bytes });
        let size_bytes = size_bytes
            .max(found.stated_bytes())
            .filter(|bytes| *bytes > floor_bytes);
        let buffer = size_bytes.filter(|bytes| {
            target == Target::Producer
                && buffer_bytes(self.question).is_some_and(|default| *bytes > default)
        });
        let advice = match size_bytes {
            Some(bytes) if is_proven && buffer.is_none() || bytes > MAX_LIMIT_BYTES => "",
            Some(_) => KEEP_HIGHER,
            None if party == By::Consumer => " Raise it above the largest batch in the topic.",
            None => " Raise it, or send less.",
        };
        // With a size, the change states the rule.
        let rule = if target == Target::Producer
            && size_bytes.is_none()
            && let Some(rule) = self.question.profile().raising_rule(&self.needs)
        {
            format!(" {rule}")
        } else {
            String::new()
        };
        let cures = [(target, size_bytes), (Target::Buffer, buffer)];
        let cures = cures
            .into_iter()
            .filter_map(|(target, bytes)| Some(Cure::Raise(target, bytes?)));
        let place = match (self.question.framework(), self.question.profile().place) {
            _ if party != By::Client || size_bytes.is_some() => String::new(),
            (Some(framework), _) => format!(" {}.", framework.setting_location(setting)),
            (None, "") => String::new(),
            (None, place) => format!(" The option is in {place}."),
        };
        let name = if setting.is_empty() {
            "own limit"
        } else {
            setting
        };
        self.cause(
            party,
            setting,
            &format!("{text} {name}.{advice}{place}{rule}"),
            cures,
        )
    }

    fn topic(&self) -> String {
        let topic = &self.question.topic;
        if topic.is_empty() { "TOPIC" } else { topic }.to_owned()
    }

    fn describe(&self, suspect: Suspect) -> Cause {
        let profile = self.question.profile();
        let record = self.record;
        let known = |name: Option<&'static str>| {
            if self.question.client.is_some() {
                name
            } else {
                None
            }
        };
        let name = |template| known(name_in(template)).unwrap_or_default();
        let own_bytes =
            record.and_then(|record| Some(client_limit(self.question, &record)?.size_bytes));
        let wire_bytes = record.map(|record| record.batch_bytes);
        match suspect {
            Suspect::Refusal => self.refusal(),
            Suspect::Fixed(party, setting, text) => self.cause(party, setting, text, []),
            Suspect::Producer => self.exceeded(
                By::Client,
                "The record exceeds the producer's",
                known(Some(profile.setting)).unwrap_or_default(),
                Target::Producer,
                own_bytes,
                profile.default_bytes,
            ),
            Suspect::Program => {
                let setting = self.found.setting.as_deref();
                let named = setting.map_or_default(|setting| {
                    format!(" The message names {setting}, so check that setting first.")
                });
                let text = format!(
                    "The program has a size limit of its own, which it checks before it sends a record.{named}"
                );
                self.cause(By::Client, setting.unwrap_or_default(), &text, [])
            }
            Suspect::Overfetch => {
                let text = "A response exceeds sarama's limit. Lower Consumer.Fetch.Default and Consumer.Fetch.Max, so that the \
                            fetches of all partitions fit it together. A higher limit does not help with that, because older \
                            versions then ask for larger responses. If one batch alone exceeds the limit, raise \
                            sarama.MaxResponseSize above that batch's size.";
                self.cause(By::Consumer, "Consumer.Fetch", text, [])
            }
            Suspect::Buffer => self.exceeded(
                By::Client,
                "The record exceeds the producer's",
                name(profile.buffer),
                Target::Buffer,
                own_bytes,
                32 << 20,
            ),
            Suspect::Response => self.exceeded(
                By::Consumer,
                "A response exceeds the consumer's",
                name(profile.response),
                Target::Response,
                wire_bytes,
                100 << 20,
            ),
            Suspect::Fetch => self.exceeded(
                By::Consumer,
                "A batch exceeds the consumer's",
                name(profile.fetch),
                Target::Fetch,
                wire_bytes,
                1 << 20,
            ),
            Suspect::Socket => self.exceeded(
                By::Broker,
                "The request exceeds the broker's",
                SOCKET_REQUEST_MAX_BYTES,
                Target::SOCKET,
                wire_bytes,
                100 << 20,
            ),
            Suspect::Sasl => {
                let text = "First check that the client's security.protocol uses SASL: a request \
                            before the login exceeds the broker's";
                self.exceeded(
                    By::Broker,
                    text,
                    SASL_LIMIT,
                    Target::Brokers(SASL_LIMIT),
                    None,
                    0,
                )
            }
            Suspect::Topic(key) => {
                // A value from a bound below the limit would lower that limit.
                let limit_bytes = self.found.number(Field::LimitBytes).unwrap_or(u64::MAX);
                let bound = self
                    .found
                    .number(Field::UncompressedAtLeastBytes)
                    .filter(|bytes| *bytes > limit_bytes);
                let uncompressed = self.found.number(Field::UncompressedBytes).or(bound);
                let (size_bytes, default_bytes) = match key {
                    TopicKey::Decompressed => (uncompressed, u64::MAX),
                    TopicKey::Message if self.found.notes(Note::Recompressed) => {
                        (uncompressed, 1_048_588)
                    }
                    TopicKey::Message => (wire_bytes, 1_048_588),
                    TopicKey::Segment => (wire_bytes, 1 << 30),
                };
                self.exceeded(
                    By::Broker,
                    "The batch exceeds the topic's",
                    key.label(),
                    Target::Topic(self.topic(), key),
                    size_bytes,
                    default_bytes,
                )
            }
            Suspect::Batch => {
                let place = if profile.place.is_empty() {
                    "the producer"
                } else {
                    profile.place
                };
                let advice = known(name_in(profile.batch))
                    .map_or("Send fewer records at once".to_owned(), |name| {
                        format!("Limit {name} in {place} so that a batch fits the topic")
                    });
                let unless = if self.needs.rule.is_some() {
                    ", unless it has large records"
                } else {
                    ""
                };
                let text = format!(
                    "The limit applies to a whole batch, so small records may be too large together. {advice}{unless}."
                );
                self.cause(By::Broker, name(profile.batch), &text, [])
            }
            Suspect::Requests => {
                let limit_bytes = self.found.number(Field::LimitBytes).unwrap_or(0);
                let can_lower =
                    !profile.request.is_empty() && limit_bytes >= profile.min_request_bytes;
                let setting = name(if can_lower {
                    profile.request
                } else {
                    profile.batch
                });
                let advice = match (
                    self.question
                        .known_profile()
                        .and_then(|known| known.library),
                    profile.place,
                ) {
                    (Some(library), "") => library.smaller_requests().to_owned(),
                    _ if setting.is_empty() => Library::SMALLER_REQUESTS_ANY.to_owned(),
                    (_, place) => format!("Lower {setting} in {place}"),
                };
                let text = format!(
                    "A request holds the batches of several partitions, which may be too large only together. {advice}."
                );
                self.cause(
                    By::Broker,
                    setting,
                    &text,
                    self.found.number(Field::LimitBytes).map(Cure::Requests),
                )
            }
        }
    }

    /// Recognises a frame length that is really the first four bytes of another protocol.
    fn wrong_protocol(&self) -> Option<String> {
        let is_frame = matches!(
            self.found.suspects.first()?,
            Suspect::Socket | Suspect::Sasl | Suspect::Response | Suspect::Overfetch
        );
        if !is_frame {
            return None;
        }
        let size = self.found.frame_length?;
        let first = size.to_be_bytes();
        let is_text = first
            .iter()
            .all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace());
        let advice = match (foreign_protocol(first), &first) {
            (_, [0x16, 0x03, ..]) => {
                "a TLS handshake. Connect the client to a TLS listener, or set its \
                 security.protocol to PLAINTEXT or SASL_PLAINTEXT"
            }
            (_, [0x15, 0x03, ..]) => {
                "a TLS alert. Set the client's security.protocol to SSL or SASL_SSL"
            }
            (_, b"HTTP") => {
                "an HTTP response. Point bootstrap.servers at the Kafka port instead of an HTTP port"
            }
            (_, b"PROX" | b"\r\n\r\n") => {
                "a PROXY protocol header. Turn that protocol off in the load balancer, or point \
                 it at sizegate and set listener.proxy_protocol"
            }
            (Some(_), _) => {
                "an HTTP request. Find the health check, metrics scraper or browser that connects \
                 to the Kafka port, and give it another address"
            }
            _ if is_text || size <= 4 => {
                "another protocol. Check the peer's address, port and security.protocol"
            }
            _ => return None,
        };
        Some(format!(
            "The \"size\" {size} is the first four bytes of {advice}. Do not raise any limit."
        ))
    }
}
