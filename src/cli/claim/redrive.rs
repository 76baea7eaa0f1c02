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
use sizegate_cluster::{Cluster, NewRecord, Producer, TopicReader};
use sizegate_policy::findings::Commands;

use sizegate_protocol::text::{counted, grouped, row, table};
use sizegate_store::Failure;
use sizegate_ticket::fallback_record::{FallbackOrigin, headers};
use sizegate_ticket::{FailureClass, StoreKind, VerifiedTicket};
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
main topic to skip records that were already redriven. Erased records are never redriven, and neither are those of a compacted \
topic or of an earlier topic with the same name.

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
    all.sort_by_key(|entry| (entry.origin.partition, entry.origin.offset));
    let mut statuses = Vec::new();
    let Some(reader) = mark_redriven(topic, &mut all, cluster, commands, &mut progress).await?
    else {
        return Ok(outcome(args, &statuses));
    };
    let is_compacted = cluster.is_compacted(topic).await;
    let is_compacted =
        is_compacted.map_err(|error| format!("the cluster could not be read: {error}"))?;
    let mut seen = HashSet::new();
    for entry in all {
        let FallbackOrigin {
            topic_id,
            partition,
            ..
        } = entry.origin;
        let impossible = |why: &str| RedriveOutcome::Impossible(format!("topic {topic} {why}"));
        let status = if entry.is_erased() {
            RedriveOutcome::Erased
        } else if topic_id != reader.topic_id() && !topic_id.is_nil() && !reader.topic_id().is_nil()
        {
            impossible("was deleted and created again")
        } else if entry.is_redriven || !seen.insert(identity(&entry)) {
            // The fallback topic may hold a record twice.
            RedriveOutcome::AlreadyRedriven
        } else if !reader.partitions().contains(&partition) {
            RedriveOutcome::Impossible(format!(
                "partition {partition} of topic {topic} no longer exists"
            ))
        } else if is_compacted == Some(true) {
            impossible("is compacted, so the record could replace a newer value of its key")
        } else {
            redrive_record(args, context, &entry, producer).await?
        };
        progress.update(|| counted(statuses.len() as u64, "record"));
        statuses.push((entry, status));
    }
    drop(progress);
    Ok(outcome(args, &statuses))
}

/// Returns the value of a record's [`ORIGIN_HEADER`], and its ticket. A position alone may be of an earlier topic.
fn identity(entry: &FallbackRecord) -> (Bytes, Bytes) {
    let FallbackOrigin {
        topic,
        partition,
        offset,
        ..
    } = &entry.origin;
    (
        format!("{topic}/{partition}/{offset}").into(),
        entry.value.clone(),
    )
}

/// Reads a topic to find out which of its fallback records were redriven. Returns its reader, unless there are none.
pub(super) async fn mark_redriven(
    topic: &str,
    records: &mut [FallbackRecord],
    cluster: &Cluster,
    commands: &Commands,
    progress: &mut ProgressLine,
) -> Result<Option<TopicReader>, String> {
    if records.is_empty() {
        return Ok(None);
    }
    let describe_error = |error| read_error(&error, commands);
    let mut reader = cluster.reader(topic).await.map_err(describe_error)?;
    let (mut scan, mut found) = (reader.scan(MAX_DECODED_BATCH_BYTES), HashSet::new());
    while let Some(scanned) = scan.next().await.map_err(describe_error)? {
        let batch = fallback::opened(topic, scanned)?;
        for (_, parts) in batch.parts() {
            let value = parts
                .value
                .clone()
                .and_then(|value| batch.records().get(value));
            let origins = headers(&batch, &parts)
                .into_iter()
                .filter(|(name, _)| name == ORIGIN_HEADER);
            found.extend(
                origins.filter_map(|(_, origin)| Some((origin?, Bytes::copy_from_slice(value?)))),
            );
        }
        progress.update(|| scan.progress());
    }
    for record in records {
        record.is_redriven = found.contains(&identity(record));
    }
    Ok(Some(reader))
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
    headers.push((ORIGIN_HEADER.to_owned(), Some(identity(entry).0)));
    let written = producer.write_to(
        entry.origin.partition,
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
