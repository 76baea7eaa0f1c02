//! Writes a plan's client settings as each library, framework or log shipper expects them.

use sizegate_protocol::text::grouped;

use super::{Change, Plan, Step, Target};
use crate::explain::Question;
use crate::{Framework, Library, producer_codec_setting};

/// The default limit of franz-go and sarama for a whole request.
const GO_REQUEST_BYTES: u64 = 100 << 20;
/// The room for the other partitions of a request or a response.
const OTHER_PARTITIONS_BYTES: u64 = 1 << 20;

/// franz-go's limit for one topic. `$D` stands for its default, and `$T` for the topic.
const FRANZ_TOPIC_LIMIT: &str = "kgo.ProducerBatchMaxBytesFn(func(topic string) int32 {\n  \
    if topic == $T { return $B }\n  return $D\n}),";
/// The number of records of 2 kB that fit into Kafka's default limit, as sarama's `Flush.MaxMessages`.
const SARAMA_BATCH_RECORDS: u64 = 500;

fn filled(template: &str, bytes: Option<u64>) -> Option<String> {
    Some(template.replace("$B", &bytes?.to_string())).filter(|line| !line.is_empty())
}

impl Plan {
    pub(super) fn producer_change(&self, question: &Question) -> Option<Change> {
        let (profile, framework) = (question.profile(), question.framework());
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
        let is_franz = profile.is_franz();
        let bounded_batch_bytes = smaller_request_bytes
            .filter(|_| is_franz)
            .map(|bytes| bytes.min(profile.default_bytes));
        let raised_bytes =
            limit_bytes.filter(|_| profile.batch != profile.limit || records.is_none());
        // The setting that allows a large record also sizes these clients' batches, including those of their other topics.
        let is_sarama = profile.library == Some(Library::Sarama) && profile.place.is_empty();
        let bounds_records = is_sarama && raised_bytes.is_some() && records.is_none();
        let limit = match profile.library {
            Some(Library::FranzGo) => {
                let topic = Some(&*question.topic).filter(|topic| !topic.is_empty());
                FRANZ_TOPIC_LIMIT
                    .replace("$D", &profile.default_bytes.to_string())
                    .replace("$T", &format!("{:?}", topic.unwrap_or("TOPIC")))
            }
            _ => profile.limit.to_owned(),
        };
        let settings = [
            filled(&limit, raised_bytes),
            bounds_records.then(|| {
                profile
                    .batch
                    .replace("$R", &SARAMA_BATCH_RECORDS.to_string())
            }),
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
        let prefix = framework.map_or("", Framework::settings_prefix);
        let mut lines = Vec::new();
        for line in settings
            .iter()
            .flatten()
            .flat_map(|setting| setting.lines())
        {
            // Settings of the same section share its first line.
            let line = format!("{prefix}{line}");
            if !lines.contains(&line) {
                lines.push(line);
            }
        }
        let by_hand = records.filter(|_| profile.batch.is_empty()).map(|records| {
            format!(
                "{}, with at most {} records each.",
                question.library().fewer_records(),
                grouped(records)
            )
        });
        let place = settings.iter().flatten().next().map(|line| match (framework, question.known_profile()) {
            (Some(framework), _) => format!("{}:", framework.setting_location(line.split('=').next().unwrap_or(line))),
            (None, None) => "Set this in the producer if it uses the Java client (select another with --client):".to_owned(),
            _ if self.codec.is_some() && profile.library == Some(Library::Kafkajs) => "Set this in send(), and register \
                any codec other than gzip in CompressionCodecs:".to_owned(),
            _ if profile.place.is_empty() => format!("Set this in the {} producer:", profile.label),
            _ => format!("Set this in {}:", profile.place),
        });
        let caveats = [
            (is_franz && raised_bytes.is_some())
                .then_some("This limit also sizes the batches of small records, \
                so the topic's max.message.bytes must be as large."),
            bounds_records.then_some(
                "MaxMessageBytes also sizes the batches of every topic, so Flush.MaxMessages must keep them within 1 MB: lower \
                 it if ordinary records average more than 2 kB.",
            ),
            (batch_bytes.is_some() && profile.batch_percent > 100)
                .then_some("A chunk grows when it is encoded, so lower this value further if the output stalls."),
            (batch_bytes.is_some() && !profile.batch.is_empty() && profile.batch == profile.limit)
                .then_some("The setting below also limits a single record, so the client then rejects larger ones."),
            bounded_batch_bytes.map(|_| "The client does not start if its batch limit exceeds its write limit."),
        ];
        let text = by_hand
            .into_iter()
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

    /// Describes the plan's client settings without naming an option, for a client that is not known.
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
        let text = format!(
            "Set {}.",
            settings.reduce(|first, second| first + " and " + &second)?
        );
        let (step, kind) = bytes(Target::Fetch).map_or((Step::Client, "producer"), |_| {
            (Step::Consumers, "consumer")
        });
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
