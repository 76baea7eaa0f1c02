//! The name, help text and labels of each metric that `scrape.rs` writes.

use crate::prometheus_text::MetricSpec;

pub(super) const PRODUCE_BATCHES: MetricSpec = (
    "produce_batches_total",
    "Record batches sent by producers, by verdict: forwarded, refused, observed (over a limit that is not enforced yet, and \
     forwarded), exempt (over a limit that a declared family member only inherits, and forwarded), offloaded (values moved to \
     the object store), diverted (records moved to a side topic). A batch is also refused if it cannot be offloaded. The log \
     then names the store or the memory, and the client may have retried successfully.",
    &["topic", "verdict"],
);
pub(super) const REFUSED_RECORDS: MetricSpec = (
    "refused_records_total",
    "Records in batches that were refused (action reject) or would have been (action observe).",
    &["topic", "action"],
);
pub(super) const COLLATERAL_RECORDS: MetricSpec = (
    "collateral_records_total",
    "Refused records other than the one that exceeded a limit, from clients that do not resend them. With action \
     observe, the records that enforcing would cost.",
    &["topic", "action"],
);
pub(super) const DEAD_LETTERS_REFUSED: MetricSpec = (
    "dead_letters_refused_total",
    "Batches that sizegate or the broker refused at a limit, for a declared family member or a topic that is named like one. \
     A batch that its client splits counts only if a part of it is refused for good.",
    &["topic", "refused_by"],
);
pub(super) const DIVERTED_RECORDS: MetricSpec = (
    "diverted_records_total",
    "Oversized records that were written to a side topic instead of their own topic.",
    &["topic"],
);
pub(super) const VIOLATIONS: MetricSpec = (
    "violations_total",
    "Limit violations, by gate, source of the limit and action taken. One batch can violate several limits.",
    &["topic", "gate", "source", "action"],
);
pub(super) const NEAR_LIMIT: MetricSpec = (
    "near_limit_total",
    "Sizes within a limit but above the fraction of it that near_limit sets (0.8 by default). A batch of several records and at \
     most 1 MiB is not near a limit of 1 MiB or more on its total size, because producers fill batches to that size. Set \
     record_bytes to be warned about large records. Under an offloading rule, the gates record, value and estimate count \
     nothing.",
    &["topic", "gate"],
);
pub(super) const LIMIT_BYTES: MetricSpec = (
    "limit_bytes",
    "The effective limit of a gate in bytes, with its source.",
    &["topic", "gate", "source"],
);
pub(super) const TOPIC_RULE_INFO: MetricSpec = (
    "topic_rule_info",
    "Always 1. Names the rule that applies to a topic, or `limits` if none does.",
    &["topic", "rule"],
);
pub(super) const BATCH_WIRE_BYTES: MetricSpec = (
    "batch_wire_bytes",
    "Wire size of each record batch in bytes, including the 61-byte header. Kafka compares this size with \
     max.message.bytes.",
    &["topic"],
);
pub(super) const BATCH_UNCOMPRESSED_BYTES: MetricSpec = (
    "batch_uncompressed_bytes",
    "Size of each record batch after decompression in bytes (61-byte header plus records). By default, this is a sample.",
    &["topic"],
);
pub(super) const RECORD_BYTES: MetricSpec = (
    "record_bytes",
    "Encoded size of each record in bytes. By default, this is a sample.",
    &["topic"],
);
pub(super) const ESTIMATE_BYTES: MetricSpec = (
    "estimate_bytes",
    "Size of each record as the Java producer estimates it for max.request.size. By default, this is a sample.",
    &["topic"],
);
pub(super) const LARGEST_BYTES: MetricSpec = (
    "largest_bytes",
    "The largest size forwarded to the broker since startup, by gate: batch, uncompressed, record, estimate. All except \
     batch can come from a sample, and are then lower bounds.",
    &["topic", "gate"],
);
pub(super) const UNMEASURED_MAX_BYTES: MetricSpec = (
    "unmeasured_max_bytes",
    "Upper bound on the sizes that were forwarded but are missing from the histograms, by gate. +Inf: a compressed batch was \
     forwarded without being decompressed to its end. Absent while every batch was measured.",
    &["topic", "gate"],
);
pub(super) const BATCHES_BY_CODEC: MetricSpec = (
    "batches_by_codec_total",
    "Record batches, by the compression codec that the producer used.",
    &["topic", "codec"],
);
pub(super) const RECORDS: MetricSpec = (
    "records_total",
    "Records sent by producers, as declared in the batch headers.",
    &["topic", "codec"],
);
pub(super) const WIRE_BYTES: MetricSpec = (
    "wire_bytes_total",
    "Bytes of record batches on the wire.",
    &["topic", "codec"],
);
pub(super) const UNCOMPRESSED_BYTES: MetricSpec = (
    "uncompressed_bytes_total",
    "Bytes of the measured record batches after decompression. By default, these are a sample.",
    &["topic", "codec"],
);
pub(super) const MEASURED_WIRE_BYTES: MetricSpec = (
    "measured_wire_bytes_total",
    "Wire bytes of the batches that sizegate_uncompressed_bytes_total counts. The quotient of the two is the compression ratio.",
    &["topic", "codec"],
);
pub(super) const BROKER_REFUSALS: MetricSpec = (
    "broker_refusals_total",
    "Batches that passed every gate but were refused by the broker, by Kafka error name.",
    &["topic", "code"],
);
pub(super) const REFUSAL_LOOPS: MetricSpec = (
    "refusal_loops_total",
    "Refused batches that a client kept resending unchanged. sizegate answers with INVALID_RECORD to end the retry \
     loop.",
    &["topic"],
);
pub(super) const LINGER_SUSPECTS: MetricSpec = (
    "linger_suspects_total",
    "Records that probably waited in the producer although they exceeded its batch.size, so their batch was already full \
     (KAFKA-21068). Only waits that the connection's other batches confirm are counted.",
    &["topic"],
);
pub(super) const LINGER_SECONDS: MetricSpec = (
    "linger_seconds",
    "Time that lingering records waited in the producer, which is at most about its linger.ms. Only confirmed waits count.",
    &["topic"],
);
pub(super) const FETCH_BATCH_BYTES: MetricSpec = (
    "fetch_batch_bytes",
    "Wire size of each record batch served to consumers, in bytes. Large responses without TLS are sampled, and the \
     sampled batches are weighted to represent the others.",
    &["topic"],
);
pub(super) const FETCH_OVERSIZED: MetricSpec = (
    "fetch_oversized_total",
    "Batches served to a consumer that exceeded its max.partition.fetch.bytes or fetch.max.bytes. They are not \
     refused: Kafka always returns the first batch in full, and the consumer must hold it in memory.",
    &["topic"],
);
pub(super) const FETCH_STUCK: MetricSpec = (
    "fetch_stuck_total",
    "Times a consumer refetched a large batch that it had already received at least twice. Typical causes are running \
     out of memory, a deserialisation error or a failing handler. A consumer that pauses and resumes can count too.",
    &["topic"],
);
pub(super) const INSPECTION: MetricSpec = (
    "inspection_total",
    "Inspected batches, by codec and by the cheapest method that decided the verdict (header, bound, walk, decode, or \
     sampled for metrics only).",
    &["proof", "codec"],
);
pub(super) const INSPECTION_SECONDS: MetricSpec = (
    "inspection_seconds",
    "Time taken to measure one batch.",
    &["codec"],
);
pub(super) const REQUEST_SECONDS: MetricSpec = (
    "request_seconds",
    "Time from reading a request to the last byte of its response, including the broker's time. For Produce, it starts at the \
     request's last byte, so it excludes the upload and any wait for memory to read the request.",
    &["api"],
);
pub(super) const PROXY_SECONDS: MetricSpec = (
    "proxy_seconds",
    "Time that a request spends in the proxy, from reading its last byte until it is evaluated and forwarded. It excludes \
     any wait for memory to read the request.",
    &["api"],
);
pub(super) const LOG_LINES_DROPPED: MetricSpec = (
    "log_lines_dropped_total",
    "Log lines that were dropped because standard error was not read fast enough.",
    &[],
);
pub(super) const CONTROL_PLANE_UP: MetricSpec = (
    "control_plane_up",
    "1 if topics and limits can be read from the cluster, otherwise 0.",
    &[],
);
pub(super) const CONTROL_PLANE_DISABLED: MetricSpec = (
    "control_plane_disabled",
    "1 if the brokers require a login and cluster.admin.sasl is not set, otherwise 0.",
    &[],
);
pub(super) const READY: MetricSpec = (
    "ready",
    "1 if clients can be served as configured, otherwise 0 (/readyz gives the reason).",
    &[],
);
pub(super) const CERTIFICATE_EXPIRES: MetricSpec = (
    "certificate_expires_timestamp_seconds",
    "Earliest expiry of the certificates in each loaded file, as a Unix timestamp in seconds, by the configuration \
     key of the file.",
    &["key"],
);
pub(super) const LIMITS_AGE: MetricSpec = (
    "limits_age_seconds",
    "Time since topic and broker limits were last read from the cluster. Absent until the first read.",
    &[],
);

pub(super) const FAMILY_ALIGNED: MetricSpec = (
    "family_aligned",
    "1 if a retry or dead-letter topic and its producer accept everything that the main topic's own limits allow, \
     plus headroom; otherwise 0.",
    &["main", "member"],
);
pub(super) const FAMILY_DETECTED: MetricSpec = (
    "family_detected",
    "1 for a family member that is only detected by its name. Absent for a declared member.",
    &["main", "member"],
);
pub(super) const FAMILY_GAP_BYTES: MetricSpec = (
    "family_gap_bytes",
    "Bytes by which a family member's own limits, or its producer's, fall short of the main topic's limits plus \
     headroom. 0 means no gap.",
    &["main", "member"],
);

pub(super) const BROKER_PORT_CONFLICTS: MetricSpec = (
    "broker_port_conflicts",
    "Live brokers whose port (the id modulo listener.node_ports.count) is used by another broker. Absent unless count \
     is set.",
    &[],
);

pub(super) const WIDE_SLOTS_IN_USE: MetricSpec = (
    "wide_slots_in_use",
    "Connections to brokers that have a wide receive buffer. Absent unless memory.socket_buffer is auto and there is \
     a memory limit.",
    &[],
);

pub(super) const BROKER_UNUSABLE: MetricSpec = (
    "broker_unusable",
    "1 for each broker that clients cannot be routed to, by reason: outside_node_ids (listener.node_ports.node_ids), \
     own_address (the broker advertises an address of sizegate itself), other_cluster (node_id is bootstrap: a \
     bootstrap server belongs to another cluster than this replica serves). Absent when all brokers are usable.",
    &["node_id", "reason"],
);
