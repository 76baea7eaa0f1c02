//! Writes producer settings as each client library or framework expects them.

use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::Codec;

use super::Change;
use crate::explain::Question;
use crate::{Framework, Library, producer_codec_setting};

/// The default limit of franz-go and sarama for a whole request.
const GO_REQUEST_BYTES: u64 = 100 << 20;

/// The changed settings of a producer.
#[derive(Debug, Default)]
pub(in crate::explain) struct ProducerSettings {
    /// The library's limit for one record.
    pub limit_bytes: Option<u64>,
    /// Java's `buffer.memory`.
    pub buffer_bytes: Option<u64>,
    /// The size of a batch, and the number of records that fit into it.
    pub batch: Option<(u64, u64)>,
    pub codec: Option<Codec>,
}

impl ProducerSettings {
    /// Returns the change for the question's client, or `None` if no setting has changed.
    pub(in crate::explain) fn change(&self, question: &Question) -> Option<Change> {
        let (library, framework) = (question.library(), question.framework());
        let mut lines = self
            .limit_bytes
            .map_or_else(Vec::new, |bytes| limit(library, bytes));
        lines.extend(
            self.buffer_bytes
                .map(|bytes| format!("buffer.memory={bytes}")),
        );
        let batching = self.batch.and_then(|size| batch(library, size));
        let by_hand = self
            .batch
            .filter(|_| batching.is_none())
            .map(|(_, records)| {
                format!(
                    "{}, with at most {} records each.",
                    library.fewer_records(),
                    grouped(records)
                )
            });
        lines.extend(batching);
        lines.extend(self.codec.map(|codec| match library {
            Library::OtelCollector => format!("  compression: {codec}"),
            _ => producer_codec_setting(library.label(), codec),
        }));
        let place = lines
            .first()
            .map(|line| match (framework, question.known_library()) {
                (Some(framework), _) => format!(
                    "{}:",
                    framework.setting_location(line.split('=').next().unwrap_or(line))
                ),
                (None, Some(Library::OtelCollector)) => {
                    "Set this in the Collector's kafka exporter:".to_owned()
                }
                (None, Some(library)) => format!("Set this in the {library} producer:"),
                (None, None) => {
                    "Set this in the producer (Java is assumed; select another with --client):"
                        .to_owned()
                }
            });
        let text = by_hand
            .into_iter()
            .chain(place)
            .reduce(|first, second| first + " " + &second)?;
        let prefix = framework.map_or("", Framework::settings_prefix);
        let section = (library == Library::OtelCollector).then(|| "producer:".to_owned());
        let lines: Vec<String> = section
            .into_iter()
            .chain(lines.iter().map(|line| format!("{prefix}{line}")))
            .collect();
        Some(Change::new("producer", None, text, lines.join("\n")))
    }
}

fn limit(library: Library, bytes: u64) -> Vec<String> {
    let request_bytes = bytes.saturating_add(1 << 20);
    let (record, request) = match library {
        Library::Java => (format!("max.request.size={bytes}"), None),
        Library::Librdkafka => (format!("message.max.bytes={bytes}"), None),
        Library::KafkaPython | Library::Aiokafka => (format!("max_request_size={bytes}"), None),
        Library::FranzGo => (
            format!("kgo.ProducerBatchMaxBytes({bytes}),"),
            Some(format!("kgo.BrokerMaxWriteBytes({request_bytes}),")),
        ),
        Library::Sarama => (
            format!("config.Producer.MaxMessageBytes = {bytes}"),
            Some(format!("sarama.MaxRequestSize = {request_bytes}")),
        ),
        Library::KafkaGo => (format!("writer.BatchBytes = {bytes}"), None),
        Library::OtelCollector => (format!("  max_message_bytes: {bytes}"), None),
        Library::Kafkajs | Library::Platformatic | Library::Rskafka => return Vec::new(),
    };
    let request = request.filter(|_| request_bytes > GO_REQUEST_BYTES);
    std::iter::once(record).chain(request).collect()
}

/// Returns the setting that limits a batch, or `None` if the application forms the batches.
fn batch(library: Library, (bytes, records): (u64, u64)) -> Option<String> {
    match library {
        Library::Java | Library::Librdkafka => Some(format!("batch.size={bytes}")),
        Library::KafkaPython => Some(format!("batch_size={bytes}")),
        Library::Aiokafka => Some(format!("max_batch_size={bytes}")),
        Library::Sarama => Some(format!("config.Producer.Flush.MaxMessages = {records}")),
        // The other libraries have one limit for records and batches, or none.
        _ => limit(library, bytes).into_iter().next(),
    }
}
