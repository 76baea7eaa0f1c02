//! `sizegate claim redrive`: writes records from the fallback topic back to their topic once their objects are
//! available again.
//!
//! Invariants:
//! * A record is redriven only after its object has been read and verified against its ticket.
//! * It gets a new timestamp, so it is retained as long as any other new record.
//! * It has a header with its original position, so it is never redriven twice.
//! * An erased record is never redriven, even if its object exists again.

use std::collections::HashSet;
use std::process::ExitCode;

use bytes::Bytes;
use clap::Args;
use serde_json::{Value, json};
use sizegate_cluster::{Cluster, NewRecord, Producer};
use sizegate_policy::findings::Commands;
use sizegate_protocol::batch::Headers;
use sizegate_protocol::codec::Decoders;
use sizegate_protocol::text::{counted, grouped, row, table};
use sizegate_store::Failure;
use sizegate_ticket::{FailureClass, OpenBatch, OpenBatchError, StoreKind, VerifiedTicket};
use tokio_util::sync::CancellationToken;

use super::fallback::{self, FallbackRecord, describe, record_json};
use super::progress::ProgressLine;
use super::tickets::MAX_DECODED_BATCH_BYTES;
use super::{
    ClaimContext, CommandOutput, Common, exit_code, read_error, store_error, with_context,
};

/// The header that holds a redriven record's original topic, partition and offset.
const ORIGIN_HEADER: &str = "x-claim-redriven-from";
/// The size of the producer's buffer. The records are tickets of about a kilobyte each.
const BUFFER_BYTES: u32 = 1 << 20;

/// Arguments of `claim redrive`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  sizegate claim redrive scans -c sizegate.yaml
  sizegate claim redrive scans --apply -c sizegate.yaml

Without --apply, this is a dry run. Each record is appended to its original partition with its key, its headers and \
a new timestamp. Consumer groups that already received the original value receive it again. The command reads the \
main topic to skip records that were already redriven. Erased records are never redriven.

Exit codes:
  0   Nothing is left to do
  1   Some records cannot be redriven, or are ready for --apply
  2   The command could not be completed
  64  Invalid configuration or usage")]
pub struct RedriveArgs {
    /// Main topic to republish the records to
    pub topic: String,
    /// Republish the records instead of only reporting the plan
    #[arg(long)]
    pub apply: bool,
    /// The shared arguments.
    #[command(flatten)]
    pub common: Common,
}

/// The outcome for one record.
enum RedriveOutcome {
    /// The record had already been redriven.
    AlreadyRedriven,
    /// The object is available, so `--apply` would redrive the record.
    Ready,
    /// This run redrove the record.
    Redriven,
    /// The record's value was erased.
    Erased,
    /// The record cannot be redriven, for this reason.
    Impossible(String),
}

impl RedriveOutcome {
    const fn label(&self) -> &'static str {
        match self {
            Self::AlreadyRedriven => "back_before",
            Self::Ready => "ready",
            Self::Redriven => "back",
            Self::Erased => "erased",
            Self::Impossible(_) => "not",
        }
    }
}

pub(super) fn run(args: &RedriveArgs) -> ExitCode {
    with_context(&args.common, async |context, cluster, commands| {
        let shutdown = CancellationToken::new();
        let producer = cluster.producer(BUFFER_BYTES);
        // The producer runs on the control plane.
        tokio::select! {
            outcome = redrive(args, context, cluster, commands, &producer) => outcome,
            () = cluster.run(shutdown.clone()) => Err("the control plane stopped unexpectedly".to_owned()),
        }
    })
}

async fn redrive(
    args: &RedriveArgs,
    context: &ClaimContext<'_>,
    cluster: &Cluster,
    commands: &Commands,
    producer: &Producer,
) -> Result<CommandOutput, String> {
    let mut progress = ProgressLine::new();
    let topic = &args.topic;
    let mut all = fallback::read(topic, context, cluster, commands, &mut progress).await?;
    // Restore the original order: records with missing objects reach the fallback topic later than those with corrupt
    // ones.
    all.sort_by(|a, b| a.original.cmp(&b.original));
    let (before, partitions) = match all.is_empty() {
        true => (HashSet::new(), Vec::new()),
        false => read_redriven(topic, cluster, commands, &mut progress).await?,
    };
    let mut statuses = Vec::new();
    let mut seen = HashSet::new();
    for entry in all {
        let position = origin(&entry);
        // The fallback topic may hold a record twice.
        let is_before = before.contains(&position) || !seen.insert(position);
        let (_, partition, _) = entry.original;
        let status = match is_before {
            _ if entry.is_erased() => RedriveOutcome::Erased,
            true => RedriveOutcome::AlreadyRedriven,
            false if !partitions.contains(&partition) => RedriveOutcome::Impossible(format!(
                "partition {partition} of topic {topic} no longer exists"
            )),
            false => redrive_record(args, context, &entry, producer).await?,
        };
        progress.update(|| counted(statuses.len() as u64, "record"));
        statuses.push((entry, status));
    }
    drop(progress);
    Ok(outcome(args, &statuses))
}

fn origin(entry: &FallbackRecord) -> String {
    let (topic, partition, offset) = &entry.original;
    format!("{topic}/{partition}/{offset}")
}

/// Returns the original positions of the records already redriven to a topic, and the topic's partitions.
async fn read_redriven(
    topic: &str,
    cluster: &Cluster,
    commands: &Commands,
    progress: &mut ProgressLine,
) -> Result<(HashSet<String>, Vec<i32>), String> {
    let describe_error = |error| read_error(&error, commands);
    let mut reader = cluster.reader(topic).await.map_err(describe_error)?;
    let mut decoders = Decoders::new();
    let mut found = HashSet::new();
    for partition in reader.partitions() {
        let (start, end) = reader
            .start_and_end(partition)
            .await
            .map_err(describe_error)?;
        let mut batches = reader.batches(partition, start, end);
        while let Some(stored) = batches.next().await.map_err(describe_error)? {
            match OpenBatch::open(&stored.bytes, MAX_DECODED_BATCH_BYTES, &mut decoders) {
                Ok(batch) => collect_origins(&batch, &mut found),
                Err(OpenBatchError::Control | OpenBatchError::NoRecords) => {}
                Err(why) => {
                    return Err(format!(
                        "{topic}-{partition}: the batch at offset {} cannot be read and may contain records that were \
                         already redriven: {why}",
                        stored.base_offset
                    ));
                }
            }
            progress.update(|| {
                format!(
                    "{topic}-{partition}: offset {} of {end}",
                    stored.last_offset
                )
            });
        }
    }
    Ok((found, reader.partitions()))
}

fn collect_origins(batch: &OpenBatch, found: &mut HashSet<String>) {
    for (_, parts) in batch.parts() {
        let headers = Headers::of(&parts, batch.records());
        let bytes = headers.clone();
        for header in headers {
            if bytes.bytes(&header.name) == ORIGIN_HEADER.as_bytes()
                && let Some(value) = &header.value
            {
                found.insert(String::from_utf8_lossy(bytes.bytes(value)).into_owned());
            }
        }
    }
}

async fn redrive_record(
    args: &RedriveArgs,
    context: &ClaimContext<'_>,
    entry: &FallbackRecord,
    producer: &Producer,
) -> Result<RedriveOutcome, String> {
    let Some(verified) = &entry.ticket else {
        return Ok(RedriveOutcome::Impossible(
            "its ticket could not be verified".to_owned(),
        ));
    };
    let failed = store_error(verified.location.store);
    if context.is_erased(verified).await.map_err(&failed)? {
        return Ok(RedriveOutcome::Erased);
    }
    match context.value(verified).await {
        Ok(_) => {}
        Err(failure) if matches!(failure.class, FailureClass::Missing | FailureClass::Corrupt) => {
            return Ok(RedriveOutcome::Impossible(failure.to_string()));
        }
        Err(failure) => return Err(failed(failure)),
    }
    if !args.apply {
        return Ok(RedriveOutcome::Ready);
    }
    if !renew(context, verified).await.map_err(&failed)? {
        return Ok(RedriveOutcome::Erased);
    }
    let mut headers = entry.headers.clone();
    headers.push((ORIGIN_HEADER.to_owned(), Some(Bytes::from(origin(entry)))));
    let (_, partition, _) = entry.original;
    let written = producer.write_to(
        partition,
        NewRecord {
            topic: args.topic.as_str().into(),
            key: entry.key.clone(),
            value: Some(entry.value.clone()),
            headers,
        },
    );
    written
        .await
        .map_err(|error| format!("{}: {error}", args.topic))?;
    Ok(RedriveOutcome::Redriven)
}

/// Renews an object that expires, because it must outlive the redriven record. Returns `false` if the value was erased
/// meanwhile.
async fn renew(context: &ClaimContext<'_>, verified: &VerifiedTicket) -> Result<bool, Failure> {
    let VerifiedTicket { ticket, location } = verified;
    if location.store == StoreKind::Reference {
        return Ok(true);
    }
    let (store, key) = (context.store_of(verified)?, &location.key);
    let bytes = ticket.object_bytes.unwrap_or(ticket.size);
    let object = store.object(key, bytes).await?;
    store.put(key, &object, context.claim.renew_after()).await?;
    if !context.is_erased(verified).await? {
        return Ok(true);
    }
    // The write may have undone a concurrent erasure.
    store.erase(key, ticket.at_ms).await?;
    Ok(false)
}

fn outcome(args: &RedriveArgs, statuses: &[(FallbackRecord, RedriveOutcome)]) -> CommandOutput {
    let count = |label: &str| {
        statuses
            .iter()
            .filter(|(_, status)| status.label() == label)
            .count() as u64
    };
    let (before, ready, back, not) = (
        count("back_before"),
        count("ready"),
        count("back"),
        count("not"),
    );
    let erased = count("erased");
    let rows = [
        row([
            "RECORDS",
            "ALREADY REDRIVEN",
            "READY",
            "REDRIVEN",
            "UNRECOVERABLE",
        ]),
        row([
            &grouped(statuses.len() as u64),
            &grouped(before),
            &grouped(ready),
            &grouped(back),
            &grouped(not),
        ]),
    ];
    let mut text = table(&rows);
    for (entry, status) in statuses {
        if let RedriveOutcome::Impossible(why) = status {
            text.push_str(&format!(
                "cannot redrive: {} (current state: {why})\n",
                describe(entry)
            ));
        }
    }
    if erased > 0 {
        let records = counted(erased, "record");
        text.push_str(&format!("Skipped {records} with an erased value.\n"));
    }
    if ready > 0 {
        text.push_str(&format!(
            "\nDry run: nothing was changed. To redrive the records, run: sizegate claim redrive {} --apply\n",
            args.topic
        ));
    }
    let records = statuses.iter().map(|(entry, status)| {
        let mut record = record_json(entry);
        if let Value::Object(fields) = &mut record {
            fields.insert("fate".to_owned(), json!(status.label()));
            if let RedriveOutcome::Impossible(why) = status {
                fields.insert("why".to_owned(), json!(why));
            }
        }
        record
    });
    CommandOutput {
        text,
        json: json!({
            "topic": args.topic,
            "applied": args.apply,
            "back_before": before,
            "ready": ready,
            "back": back,
            "not": not,
            "erased": erased,
            "records": records.collect::<Vec<Value>>(),
        }),
        exit: exit_code(not > 0 || ready > 0, false),
    }
}
