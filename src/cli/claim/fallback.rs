//! `sizegate claim fallback`: lists the records in a fallback topic, whose tickets could not be redeemed.

use std::collections::BTreeMap;
use std::process::ExitCode;

use bytes::Bytes;
use clap::Args;
use serde_json::{Value, json};
use sizegate_cluster::{Cluster, ReadError};
use sizegate_policy::findings::Commands;
use sizegate_protocol::batch::{Headers, RecordParts};
use sizegate_protocol::codec::Decoders;
use sizegate_protocol::text::{grouped, row, table};
use sizegate_ticket::fallback_record::{
    ERASED, ERROR, ERROR_MESSAGE, FALLBACK_HEADERS, ORIGINAL_OFFSET, ORIGINAL_PARTITION,
    ORIGINAL_TOPIC,
};
use sizegate_ticket::{OpenBatch, OpenBatchError, VerifiedTicket, offset_delta};

use super::progress::ProgressLine;
use super::tickets::MAX_DECODED_BATCH_BYTES;
use super::{ClaimContext, CommandOutput, Common, cluster_id, exit_code, read_error, with_context};

/// The maximum number of records listed per topic.
const MAX_SHOWN: usize = 20;

/// Arguments of `claim fallback`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  sizegate claim fallback scans -c sizegate.yaml
  sizegate claim fallback scans invoices --output json -c sizegate.yaml

Exit codes:
  0   The fallback topics hold no records of these topics, except erased ones
  1   Records with missing or corrupt values were found
  2   The command could not be completed
  64  Invalid configuration or usage")]
pub struct FallbackArgs {
    /// Main topics whose fallback topics to read
    #[arg(value_name = "TOPIC", required = true)]
    pub topics: Vec<String>,
    /// The shared arguments.
    #[command(flatten)]
    pub common: Common,
}

/// A record in a fallback topic.
pub(super) struct FallbackRecord {
    /// The partition and offset in the fallback topic.
    pub at: (i32, i64),
    /// The original topic, partition and offset.
    pub original: (String, i32, i64),
    /// `missing`, `corrupt` or `erased`.
    pub class: String,
    pub message: String,
    pub key: Option<Bytes>,
    /// The encoded ticket.
    pub value: Bytes,
    /// The record's own headers, including the ticket's marker header.
    pub headers: Vec<(String, Option<Bytes>)>,
    /// The ticket, or `None` if it is not valid in the original topic.
    pub ticket: Option<VerifiedTicket>,
}

impl FallbackRecord {
    /// Returns whether the record was skipped because its value had been erased.
    pub(super) fn is_erased(&self) -> bool {
        self.class == ERASED
    }
}

/// Reads the fallback topic of `topic`, skipping records that came from other topics.
pub(super) async fn read(
    topic: &str,
    context: &ClaimContext<'_>,
    cluster: &Cluster,
    commands: &Commands,
    progress: &mut ProgressLine,
) -> Result<Vec<FallbackRecord>, String> {
    let describe_error = |error: ReadError| read_error(&error, commands);
    let name = context.claim.fallback_of(topic);
    let mut reader = cluster.reader(&name).await.map_err(describe_error)?;
    let cluster_id = cluster_id(&reader)?;
    let mut decoders = Decoders::new();
    let mut all = Vec::new();
    for partition in reader.partitions() {
        let (from, end) = reader
            .start_and_end(partition)
            .await
            .map_err(describe_error)?;
        let mut batches = reader.batches(partition, from, end);
        while let Some(stored) = batches.next().await.map_err(describe_error)? {
            let batch = match OpenBatch::open(&stored.bytes, MAX_DECODED_BATCH_BYTES, &mut decoders)
            {
                Ok(batch) => batch,
                Err(OpenBatchError::Control | OpenBatchError::NoRecords) => continue,
                Err(why) => {
                    return Err(format!(
                        "{name}-{partition}: the batch at offset {} cannot be read: {why}",
                        stored.base_offset
                    ));
                }
            };
            let found = batch.parts().filter_map(|(_, parts)| {
                let delta = offset_delta(batch.records(), &parts)?;
                let offset = stored.base_offset.saturating_add(i64::from(delta));
                parse_record(
                    &batch,
                    &parts,
                    (partition, offset),
                    topic,
                    &cluster_id,
                    context,
                )
            });
            all.extend(found);
            progress.update(|| format!("{name}-{partition}: offset {}", stored.last_offset));
        }
    }
    Ok(all)
}

fn parse_record(
    batch: &OpenBatch,
    parts: &RecordParts,
    at: (i32, i64),
    topic: &str,
    cluster_id: &str,
    context: &ClaimContext<'_>,
) -> Option<FallbackRecord> {
    let records = batch.records();
    let copied = |range: std::ops::Range<usize>| records.get(range).map(Bytes::copy_from_slice);
    let headers = Headers::of(parts, records);
    let names = headers.clone();
    let mut fallback_headers: BTreeMap<String, String> = BTreeMap::new();
    let mut record_headers = Vec::new();
    for header in headers {
        let name = String::from_utf8_lossy(names.bytes(&header.name)).into_owned();
        let value = header.value.and_then(copied);
        if FALLBACK_HEADERS.contains(&name.as_str()) {
            let text = String::from_utf8_lossy(value.as_deref().unwrap_or_default()).into_owned();
            fallback_headers.insert(name, text);
        } else {
            record_headers.push((name, value));
        }
    }
    let mut take = |name: &str| fallback_headers.remove(name).unwrap_or_default();
    let original = (
        take(ORIGINAL_TOPIC),
        take(ORIGINAL_PARTITION).parse().unwrap_or(-1),
        take(ORIGINAL_OFFSET).parse().unwrap_or(-1),
    );
    if original.0 != topic {
        return None;
    }
    let verdict = context.verify(cluster_id, topic, batch, parts);
    Some(FallbackRecord {
        at,
        original,
        class: take(ERROR),
        message: take(ERROR_MESSAGE),
        key: parts.key.clone().and_then(copied),
        value: parts.value.clone().and_then(copied).unwrap_or_default(),
        headers: record_headers,
        ticket: verdict.and_then(Result::ok),
    })
}

pub(super) fn run(args: &FallbackArgs) -> ExitCode {
    with_context(&args.common, async |context, cluster, commands| {
        let mut progress = ProgressLine::new();
        let mut by_topic = Vec::new();
        for topic in &args.topics {
            let all = read(topic, context, cluster, commands, &mut progress).await?;
            by_topic.push((topic.clone(), all));
        }
        drop(progress);
        Ok(outcome(context, &by_topic))
    })
}

fn outcome(
    context: &ClaimContext<'_>,
    by_topic: &[(String, Vec<FallbackRecord>)],
) -> CommandOutput {
    let mut rows = vec![row([
        "TOPIC",
        "FALLBACK TOPIC",
        "CLASS",
        "RECORDS",
        "BYTES",
    ])];
    let mut examples = String::new();
    let mut topics = Vec::new();
    for (topic, all) in by_topic {
        let mut by_class: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        for entry in all {
            let bytes = entry.ticket.as_ref().map_or(0, |found| found.ticket.size);
            let (records, total) = by_class.entry(&entry.class).or_default();
            *records = records.saturating_add(1);
            *total = total.saturating_add(bytes);
        }
        let name = context.claim.fallback_of(topic);
        for (class, (records, bytes)) in &by_class {
            rows.push(row([
                topic,
                &name,
                class,
                &grouped(*records),
                &grouped(*bytes),
            ]));
        }
        if by_class.is_empty() {
            rows.push(row([topic, &name, "-", "0", "0"]));
        }
        for entry in all.iter().take(MAX_SHOWN) {
            examples.push_str(&format!("{}\n", describe(entry)));
        }
        if let Some(more @ 1..) = all.len().checked_sub(MAX_SHOWN) {
            examples.push_str(&format!("and {} more for {topic}\n", grouped(more as u64)));
        }
        let records: Vec<Value> = all.iter().map(record_json).collect();
        topics.push(json!({"topic": topic, "fallback_topic": name, "records": records}));
    }
    let mut text = table(&rows);
    if !examples.is_empty() {
        text.push_str(&format!("\n{examples}"));
    }
    let mut records = by_topic.iter().flat_map(|(_, all)| all);
    let is_any = records.any(|entry| !entry.is_erased());
    if is_any {
        text.push_str("\nRestore the objects, then run: sizegate claim redrive TOPIC --apply\n");
    }
    CommandOutput {
        text,
        json: json!({"topics": topics}),
        exit: exit_code(is_any, false),
    }
}

/// Describes a record in one line.
pub(super) fn describe(entry: &FallbackRecord) -> String {
    let (topic, partition, offset) = &entry.original;
    format!(
        "{topic}-{partition} at offset {offset}, {}: {}",
        entry.class, entry.message
    )
}

/// Describes a record as JSON, without its key or value.
pub(super) fn record_json(entry: &FallbackRecord) -> Value {
    let (topic, partition, offset) = &entry.original;
    let ticket = entry.ticket.as_ref().map(|found| &found.ticket);
    json!({
        "partition": entry.at.0,
        "offset": entry.at.1,
        "original_topic": topic,
        "original_partition": partition,
        "original_offset": offset,
        "class": entry.class,
        "message": entry.message,
        "uri": ticket.map(|ticket| &ticket.uri),
        "sha256": ticket.map(|ticket| ticket.sha256.hex()),
        "size": ticket.map(|ticket| ticket.size),
    })
}
