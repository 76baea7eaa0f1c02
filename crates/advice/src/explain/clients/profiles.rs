//! The size settings of each client library and log shipper, in its own syntax.

use sizegate_policy::Library;
use sizegate_policy::libraries::large_values::{Needs, raising_rule};

/// The settings of one client. In a template, `$B` stands for bytes, `$R` for records and `$C` for
/// a codec. A template is empty if the client has no such setting.
#[derive(Debug)]
pub(in crate::explain) struct Profile {
    pub label: &'static str,
    /// The library that it uses, if that library's behaviour is known.
    pub library: Option<Library>,
    /// The place of a shipper's producer settings.
    pub place: &'static str,
    /// The name, the default and the template of the limit for one record.
    pub setting: &'static str,
    pub default_bytes: u64,
    pub limit: &'static str,
    pub buffer: &'static str,
    pub batch: &'static str,
    /// The size of a batch on the wire, as a percentage of what `batch` measures.
    pub batch_percent: u64,
    /// The limit for a request, and the smallest value with which the client starts.
    pub request: &'static str,
    pub min_request_bytes: u64,
    /// The default client ids of a program.
    pub client_ids: &'static [&'static str],
    /// A shipper's codec setting.
    pub codec: &'static str,
    /// A consumer's limits for one response and for one partition.
    pub response: &'static str,
    pub fetch: &'static str,
}

impl Profile {
    /// Returns whether the client is franz-go or is built on it.
    pub(in crate::explain) const fn is_franz(&self) -> bool {
        matches!(
            self.library,
            Some(Library::FranzGo | Library::OtelCollector)
        )
    }

    /// Returns the whole rule for making room, if the client needs one. A program has its own name
    /// for its library's setting.
    pub(in crate::explain) fn raising_rule(&self, needs: &Needs) -> Option<String> {
        const SHARED: &str =
            "If the topic cannot have its own producer, raise each of the producer's topics.";
        const DIVIDED: &str = " These limits stay if sizegate divides the batches, as a diverting rule does without idempotence.";
        let rule = match (needs.rule?, self.place) {
            (rule, "") => rule.to_owned(),
            _ => format!(raising_rule!("{}"), self.setting),
        };
        let divided = if needs.must_make_room { "" } else { DIVIDED };
        Some(format!("{rule} {SHARED}{divided}"))
    }

    /// Returns the code that lets an upload finish. A program has its own syntax, which is not
    /// known.
    pub(in crate::explain) const fn upload_settings(
        &self,
        needs: &Needs,
    ) -> &'static [&'static str] {
        if self.place.is_empty() {
            needs.upload_settings
        } else {
            &[]
        }
    }
}

/// Returns the name of the setting in a template.
pub(in crate::explain) fn name_in(template: &str) -> Option<&str> {
    let words = template.split_once('$')?.0;
    words
        .rsplit(|c: char| !c.is_alphanumeric() && !"._".contains(c))
        .find(|word| !word.is_empty())
}

const NONE: Profile = Profile {
    label: "",
    library: None,
    place: "",
    setting: "",
    default_bytes: 1 << 20,
    limit: "",
    buffer: "",
    batch: "",
    request: "",
    codec: "",
    response: "",
    fetch: "",
    batch_percent: 100,
    min_request_bytes: 0,
    client_ids: &[],
};

pub(in crate::explain) const JAVA: Profile = Profile {
    label: "java",
    library: Some(Library::Java),
    setting: "max.request.size",
    limit: "max.request.size=$B",
    buffer: "buffer.memory=$B",
    batch: "batch.size=$B",
    request: "max.request.size=$B",
    fetch: "max.partition.fetch.bytes=$B",
    ..NONE
};

const LIBRDKAFKA: Profile = Profile {
    label: "librdkafka",
    library: Some(Library::Librdkafka),
    setting: "message.max.bytes",
    default_bytes: 1_000_000,
    limit: "message.max.bytes=$B",
    batch: "batch.size=$B",
    response: "receive.message.max.bytes=$B",
    ..NONE
};

const PYTHON: Profile = Profile {
    label: "kafka-python",
    library: Some(Library::KafkaPython),
    setting: "max_request_size",
    limit: "max_request_size=$B",
    buffer: "buffer_memory=$B",
    batch: "batch_size=$B",
    request: "max_request_size=$B",
    response: "receive_message_max_bytes=$B",
    fetch: "max_partition_fetch_bytes=$B",
    ..NONE
};

pub(in crate::explain) static PROFILES: &[Profile] = &[
    JAVA,
    LIBRDKAFKA,
    PYTHON,
    Profile {
        label: "aiokafka",
        library: Some(Library::Aiokafka),
        batch: "max_batch_size=$B",
        request: "",
        ..PYTHON
    },
    Profile {
        label: "kafkajs",
        library: Some(Library::Kafkajs),
        ..NONE
    },
    Profile {
        label: "platformatic",
        library: Some(Library::Platformatic),
        ..NONE
    },
    Profile {
        label: "rskafka",
        library: Some(Library::Rskafka),
        response: "builder.max_message_size($B)",
        ..NONE
    },
    Profile {
        label: "franz-go",
        library: Some(Library::FranzGo),
        setting: "ProducerBatchMaxBytes",
        default_bytes: 1_000_012,
        limit: "kgo.ProducerBatchMaxBytes($B),",
        batch: "kgo.ProducerBatchMaxBytes($B),",
        request: "kgo.BrokerMaxWriteBytes($B),",
        response: "kgo.BrokerMaxReadBytes($B),",
        ..NONE
    },
    Profile {
        label: "sarama",
        library: Some(Library::Sarama),
        setting: "Producer.MaxMessageBytes",
        limit: "config.Producer.MaxMessageBytes = $B",
        batch: "config.Producer.Flush.MaxMessages = $R",
        request: "sarama.MaxRequestSize = $B",
        fetch: "config.Consumer.Fetch.Max = $B",
        ..NONE
    },
    Profile {
        label: "kafka-go",
        library: Some(Library::KafkaGo),
        setting: "BatchBytes",
        limit: "writer.BatchBytes = $B",
        batch: "writer.BatchBytes = $B",
        ..NONE
    },
    Profile {
        label: "otel-collector",
        library: Some(Library::OtelCollector),
        place: "the Collector's kafka exporter",
        setting: "producer.max_message_bytes",
        default_bytes: 1_000_000,
        limit: "producer:\n  max_message_bytes: $B",
        batch: "producer:\n  max_message_bytes: $B",
        request: "producer:\n  max_broker_write_bytes: $B",
        min_request_bytes: 100 << 20,
        codec: "producer:\n  compression: $C",
        client_ids: &["otel-collector"],
        ..NONE
    },
    Profile {
        label: "filebeat",
        library: Some(Library::Sarama),
        place: "the Beat's output.kafka section",
        setting: "max_message_bytes",
        default_bytes: 1_000_000,
        limit: "max_message_bytes: $B",
        batch: "max_message_bytes: $B",
        codec: "compression: $C",
        client_ids: &["beats", "filebeat", "metricbeat", "winlogbeat"],
        ..NONE
    },
    Profile {
        label: "fluent-bit",
        place: "Fluent Bit's kafka output",
        setting: "rdkafka.message.max.bytes",
        limit: "rdkafka.message.max.bytes $B",
        batch: "rdkafka.batch.size $B",
        codec: "rdkafka.compression.codec $C",
        response: "rdkafka.receive.message.max.bytes $B",
        client_ids: &["fluent-bit"],
        ..LIBRDKAFKA
    },
    // A chunk grows when it is converted from MessagePack to JSON: 700,000 bytes of short fields
    // fit a limit of 1 MiB.
    Profile {
        label: "fluentd",
        place: "Fluentd's kafka2 output",
        batch: "<buffer>\n  chunk_limit_size $B\n</buffer>",
        codec: "compression_codec $C",
        fetch: "max_bytes $B",
        batch_percent: 150,
        client_ids: &["fluentd"],
        ..NONE
    },
    Profile {
        label: "fluentd-rdkafka",
        place: "the rdkafka_options of Fluentd's rdkafka2 output",
        limit: "\"message.max.bytes\": $B",
        batch: "\"batch.size\": $B",
        codec: "\"compression.codec\": \"$C\"",
        client_ids: &["fluentd"],
        ..LIBRDKAFKA
    },
    Profile {
        label: "logstash",
        place: "Logstash's kafka output",
        setting: "max_request_size",
        limit: "max_request_size => $B",
        buffer: "buffer_memory => $B",
        batch: "batch_size => $B",
        request: "max_request_size => $B",
        codec: "compression_type => \"$C\"",
        fetch: "max_partition_fetch_bytes => $B",
        client_ids: &["logstash"],
        ..JAVA
    },
    Profile {
        label: "vector",
        place: "the librdkafka_options of Vector's kafka sink",
        limit: "\"message.max.bytes\": \"$B\"",
        batch: "\"batch.size\": \"$B\"",
        codec: "\"compression.codec\": \"$C\"",
        response: "librdkafka_options:\n  \"receive.message.max.bytes\": \"$B\"",
        ..LIBRDKAFKA
    },
];
