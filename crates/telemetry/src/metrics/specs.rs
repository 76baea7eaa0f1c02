//! The name, help text and labels of each metric that `scrape.rs` writes.

use crate::prometheus_text::MetricSpec;

pub(super) const PRODUCE_BATCHES: MetricSpec = (
    "produce_batches_total",
    "Record batches that producers sent, by what became of them: forwarded, refused, observed (forwarded although \
     enforcing would have refused them), offloaded (values put into the object store).",
    &["topic", "verdict"],
);
pub(super) const VIOLATIONS: MetricSpec = (
    "violations_total",
    "Sizes above a limit, by gate, by where the limit comes from, and by what was done about it. One batch may break \
     several limits.",
    &["topic", "gate", "source", "action"],
);
pub(super) const NEAR_LIMIT: MetricSpec = (
    "near_limit_total",
    "Sizes within a limit but above the share of it that near_limit in the configuration sets (0.8 by default).",
    &["topic", "gate"],
);
pub(super) const LIMIT_BYTES: MetricSpec = (
    "limit_bytes",
    "The limit in force for a gate, in bytes, and where it comes from.",
    &["topic", "gate", "source"],
);
pub(super) const BATCH_WIRE_BYTES: MetricSpec = (
    "batch_wire_bytes",
    "Bytes of each record batch as it travels, its 61-byte header included: what Kafka compares with max.message.bytes.",
    &["topic"],
);
pub(super) const BATCH_UNCOMPRESSED_BYTES: MetricSpec = (
    "batch_uncompressed_bytes",
    "Bytes of each record batch after decompression (61 + records), where that is known exactly.",
    &["topic"],
);
pub(super) const RECORD_BYTES: MetricSpec = (
    "record_bytes",
    "Encoded bytes of each record, of the batches whose records were walked.",
    &["topic"],
);
pub(super) const ESTIMATE_BYTES: MetricSpec = (
    "estimate_bytes",
    "What a Java producer would compare with its max.request.size for each record, of the batches whose records were \
     walked.",
    &["topic"],
);
pub(super) const LARGEST_BYTES: MetricSpec = (
    "largest_bytes",
    "The largest size since the start that went on to the broker, by the gate that compares it: batch, uncompressed, record, \
     estimate.",
    &["topic", "gate"],
);
pub(super) const UNMEASURED_MAX_BYTES: MetricSpec = (
    "unmeasured_max_bytes",
    "Upper bound on the sizes that were forwarded but are missing from the histograms, by gate. +Inf: a compressed batch was \
     forwarded without being decompressed. Absent while every batch was measured.",
    &["topic", "gate"],
);
pub(super) const BATCHES_BY_CODEC: MetricSpec = (
    "batches_by_codec_total",
    "Record batches by the compression they arrived with.",
    &["topic", "codec"],
);
pub(super) const RECORDS: MetricSpec = (
    "records_total",
    "Records in the batches that producers sent, as the batches declare them.",
    &["topic", "codec"],
);
pub(super) const WIRE_BYTES: MetricSpec = (
    "wire_bytes_total",
    "Bytes of record batches as they travel.",
    &["topic", "codec"],
);
pub(super) const UNCOMPRESSED_BYTES: MetricSpec = (
    "uncompressed_bytes_total",
    "Bytes of record batches after decompression, where that is known exactly.",
    &["topic", "codec"],
);
pub(super) const BROKER_REFUSALS: MetricSpec = (
    "broker_refusals_total",
    "Batches that passed every gate here and were refused by the broker, by Kafka's name of the error.",
    &["topic", "code"],
);
pub(super) const REFUSAL_LOOPS: MetricSpec = (
    "refusal_loops_total",
    "Refused batches that a client kept sending unchanged; answered with INVALID_RECORD to end its loop.",
    &["topic"],
);
pub(super) const LINGER_SUSPECTS: MetricSpec = (
    "linger_suspects_total",
    "Records that most likely waited in their producer for its whole linger.ms although they were larger than its \
     batch.size, so that nothing could join them (KAFKA-21068).",
    &["topic"],
);
pub(super) const LINGER_SECONDS: MetricSpec = (
    "linger_seconds",
    "How long those records were kept by their producer: about its linger.ms.",
    &["topic"],
);
pub(super) const FETCH_BATCH_BYTES: MetricSpec = (
    "fetch_batch_bytes",
    "Bytes of each record batch served to consumers, as it travels; of large responses without TLS on a sample, whose batches stand for those that were not looked at.",
    &["topic"],
);
pub(super) const FETCH_OVERSIZED: MetricSpec = (
    "fetch_oversized_total",
    "Batches served to a consumer that were larger than its own max.partition.fetch.bytes or fetch.max.bytes. They \
     pass: Kafka serves the first batch whole, and it lands in the consumer's memory.",
    &["topic"],
);
pub(super) const FETCH_STUCK: MetricSpec = (
    "fetch_stuck_total",
    "Times a consumer came back to a large batch that it had been served at least twice before: out of memory, a record \
     it cannot deserialise, a failing handler.",
    &["topic"],
);
pub(super) const INSPECTION: MetricSpec = (
    "inspection_total",
    "Inspected batches, by the cheapest proof that decided (header, bound, walk, decode, sampled for metrics only) and \
     by codec.",
    &["proof", "codec"],
);
pub(super) const INSPECTION_SECONDS: MetricSpec = (
    "inspection_seconds",
    "Time taken to measure one batch.",
    &["codec"],
);
pub(super) const REQUEST_SECONDS: MetricSpec = (
    "request_seconds",
    "Time from a request's first byte to the last byte of its response, broker included.",
    &["api"],
);
pub(super) const PROXY_SECONDS: MetricSpec = (
    "proxy_seconds",
    "The proxy's own part of a request: from its last byte read until it was judged and handed on.",
    &["api"],
);
pub(super) const CONTROL_PLANE_UP: MetricSpec = (
    "control_plane_up",
    "1 while topics and limits can be read from the cluster, 0 while they cannot.",
    &[],
);
pub(super) const READY: MetricSpec = (
    "ready",
    "1 while clients can be served as the configuration says (/readyz says why not), else 0.",
    &[],
);
pub(super) const CERTIFICATE_EXPIRES: MetricSpec = (
    "certificate_expires_timestamp_seconds",
    "When the first certificate of a file in force ends, in seconds since 1970, by the key that names the file.",
    &["key"],
);
pub(super) const LIMITS_AGE: MetricSpec = (
    "limits_age_seconds",
    "Time since topic and broker limits were last read from the cluster; absent until the first time.",
    &[],
);

pub(super) const FAMILY_ALIGNED: MetricSpec = (
    "family_aligned",
    "1 where a retry or dead-letter topic, and what writes it, takes all that its main topic's own limits take, with headroom; else 0.",
    &["main", "member"],
);
pub(super) const FAMILY_GAP_BYTES: MetricSpec = (
    "family_gap_bytes",
    "What a family member's own limits, or what writes it, lack to take all that its main topic's take, with headroom; 0: nothing.",
    &["main", "member"],
);

pub(super) const BROKER_UNUSABLE: MetricSpec = (
    "broker_unusable",
    "1 for each broker that clients cannot be sent to, by why: outside_node_ids (listener.node_ports.node_ids), \
     own_address (the broker advertises an address of sizegate itself). Absent while all can be used.",
    &["node_id", "reason"],
);
