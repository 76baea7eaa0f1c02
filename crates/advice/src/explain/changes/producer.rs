//! Writes a plan's client settings as each library, framework or log shipper expects them.

use sizegate_protocol::text::grouped;

use super::{Change, Plan, Step, Target};
use crate::explain::Question;
use sizegate_policy::Framework;
use sizegate_policy::Library;
use sizegate_policy::libraries::large_values::{describe_upload, raising_rule};
use sizegate_policy::producer_codec_setting;

/// The default limit of franz-go and sarama for a whole request.
const GO_REQUEST_BYTES: u64 = 100 << 20;
/// The room for the other partitions of a request or a response.
const OTHER_PARTITIONS_BYTES: u64 = 1 << 20;

fn filled(template: &str, bytes: Option<u64>) -> Option<String> {
    Some(template.replace("$B", &bytes?.to_string())).filter(|line| !line.is_empty())
}

impl Plan {
    pub(super) fn producer_change(&self, question: &Question) -> Option<Change> {
        let profile = question.profile();
        let framework = question.framework();
        let limit_bytes = self.values.get(&Target::Producer).copied();
        let request_bytes = limit_bytes.map(|bytes| bytes.saturating_add(OTHER_PARTITIONS_BYTES));
        let request_bytes = request_bytes
            .filter(|bytes| *bytes > GO_REQUEST_BYTES && profile.request != profile.limit);
        let smaller_request_bytes = self
            .request_bytes
            .filter(|bytes| *bytes >= profile.min_request_bytes);
        let (batch_bytes, records) = self.batches.unzip();
        let batch_bytes = batch_bytes
            .and_then(|bytes| bytes.saturating_mul(100).checked_div(profile.batch_percent));
        // franz-go does not start if its limit for a batch exceeds that for a request.
        let bounded_batch_bytes = if profile.is_franz() {
            smaller_request_bytes.map(|bytes| bytes.min(profile.default_bytes))
        } else {
            None
        };
        let raised_bytes = if profile.batch == profile.limit && records.is_some() {
            None
        } else {
            limit_bytes
        };
        let settings = [
            filled(profile.limit, raised_bytes),
            filled(profile.buffer, self.values.get(&Target::Buffer).copied()),
            filled(
                &profile
                    .batch
                    .replace("$R", &records.unwrap_or(1).to_string()),
                batch_bytes.or(bounded_batch_bytes),
            ),
            filled(profile.request, smaller_request_bytes.or(request_bytes)),
            self.codec.map(|codec| match profile.codec {
                "" => producer_codec_setting(profile.label, codec),
                template => template.replace("$C", codec.label()),
            }),
        ];
        let upload_settings = if self.offloads == Some(true) {
            profile.upload_settings(&self.needs)
        } else {
            &[]
        };
        let settings = Vec::from_iter(
            settings
                .into_iter()
                .flatten()
                .chain(upload_settings.iter().map(|&setting| setting.to_owned())),
        );
        let prefix = framework.map_or("", Framework::settings_prefix);
        let mut lines = Vec::new();
        for line in settings.iter().flat_map(|setting| setting.lines()) {
            // Settings of the same section share its first line.
            let line = format!("{prefix}{line}");
            if !lines.contains(&line) {
                lines.push(line);
            }
        }
        let by_hand = if profile.batch.is_empty()
            && let Some(records) = records
        {
            Some(format!(
                "{}, with at most {} records each.",
                question.library().fewer_records(),
                grouped(records)
            ))
        } else {
            None
        };
        let place = settings
            .first()
            .map(|line| match (framework, question.known_profile()) {
                (Some(framework), _) => format!(
                    "{}:",
                    framework.setting_location(line.split('=').next().unwrap_or(line))
                ),
                (None, None) => {
                    "Set this in the producer if it uses the Java client (or name another client):"
                        .to_owned()
                }
                _ if self.codec.is_some() && profile.library == Some(Library::Kafkajs) => {
                    "Set this in send(), and register \
                any codec other than gzip in CompressionCodecs:"
                        .to_owned()
                }
                _ if profile.place.is_empty() => {
                    format!("Set this in the {} producer:", profile.label)
                }
                _ => format!("Set this in {}:", profile.place),
            });
        let caveats = [
            (batch_bytes.is_some() && profile.batch_percent > 100)
                .then_some("A chunk grows when it is encoded, so lower this value further if the output stalls."),
            (batch_bytes.is_some() && !profile.batch.is_empty() && profile.batch == profile.limit)
                .then_some("The setting below also limits a single record, so the client then rejects larger ones."),
            bounded_batch_bytes.map(|_| "The client does not start if its batch limit exceeds its write limit."),
        ];
        let upload = if place.is_some() {
            self.describe_upload()
        } else {
            None
        };
        let text = by_hand
            .into_iter()
            .chain(self.describe_room(question))
            .chain(upload)
            .chain(caveats.into_iter().flatten().map(str::to_owned))
            .chain(place)
            .reduce(|first, second| first + " " + &second)?;
        Some(Change::new(
            Step::Client,
            "producer",
            None,
            &text,
            lines.join("\n"),
        ))
    }

    /// Describes the room that the producer's full batches need, if the plan raises its limit or
    /// offers an alternative to that.
    fn describe_room(&self, question: &Question) -> Option<String> {
        let profile = question.profile();
        let rule = profile.raising_rule(&self.needs)?;
        if self.batches.is_some() {
            let full_bytes = self.needs.full_batch_bytes;
            let is_raised = full_bytes.is_some_and(|bytes| bytes > profile.default_bytes);
            return is_raised.then(|| {
                format!(
                    "{rule} If the producer has no large records, make its batches smaller instead."
                )
            });
        }
        let limit_bytes = self.values.get(&Target::Producer);
        limit_bytes.filter(|bytes| **bytes > profile.default_bytes)?;
        Some(if self.has_batch_limits {
            format!(
                "{} also sizes the batches of every topic, so give {} a producer of its own. If you cannot, raise each of the \
                 producer's topics in the same way.",
                profile.setting, question.topic
            )
        } else {
            rule
        })
    }

    /// Describes what an upload needs, if the defaults of the producer's library may not allow it.
    fn describe_upload(&self) -> Option<String> {
        self.needs.rule?;
        match self.offloads {
            Some(true) => Some(format!("For offloading, {}.", describe_upload())),
            None if self.values.contains_key(&Target::Producer) => Some(format!(
                "If sizegate offloads the values, {}.",
                describe_upload()
            )),
            _ => None,
        }
    }

    /// Describes the plan's client settings without naming an option, for a client that is not
    /// known.
    pub(in crate::explain) fn client_change_in_words(&self) -> Option<Change> {
        let bytes = |target| self.values.get(&target).copied();
        let sizes = [
            (
                "the producer's limit for one record",
                bytes(Target::Producer),
            ),
            ("the producer's total buffer", bytes(Target::Buffer)),
            (
                "the producer's batch size",
                self.batches.map(|(bytes, _)| bytes),
            ),
            ("the producer's request size", self.request_bytes),
            ("the consumer's fetch size", bytes(Target::Fetch)),
        ];
        let sizes = sizes
            .into_iter()
            .filter_map(|(what, bytes)| Some(format!("{what} to {} bytes", grouped(bytes?))));
        let settings = sizes.chain(
            self.codec
                .map(|codec| format!("the producer's compression to {codec}")),
        );
        let mut text = format!(
            "Set {}.",
            settings.reduce(|first, second| first + " and " + &second)?
        );
        if bytes(Target::Producer).is_some() {
            text.push_str(raising_rule!(
                " In franz-go, sarama and kafka-go, that limit"
            ));
        }
        let (step, kind) = if bytes(Target::Fetch).is_some() {
            (Step::Consumers, "consumer")
        } else {
            (Step::Client, "producer")
        };
        Some(Change::new(step, kind, None, &text, String::new()))
    }

    pub(super) fn consumer_change(&self, question: &Question) -> Option<Change> {
        let profile = question.profile();
        let bytes = |target| self.values.get(&target).copied();
        let response_bytes = bytes(Target::Response).map(|bytes| {
            bytes
                .saturating_add(OTHER_PARTITIONS_BYTES)
                .min(i32::MAX.unsigned_abs().into())
        });
        let paste = filled(profile.response, response_bytes)
            .or_else(|| filled(profile.fetch, bytes(Target::Fetch)))?;
        let text = format!("Set this in consumers that use {}:", profile.label);
        Some(Change::new(Step::Consumers, "consumer", None, &text, paste))
    }
}
