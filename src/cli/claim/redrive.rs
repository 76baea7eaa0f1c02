//! `sizegate claim redrive`: brings back records whose objects are there again.
//!
//! Invariants: a record is written again only when its object was read and is what its ticket says; it gets a new
//! timestamp, so that it is kept as long as any other; whatever was written again before bears the place it came from,
//! and is not written a second time.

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
use sizegate_ticket::{Class, ObjectKey, OpenBatch, Ticket, Unopened};
use tokio_util::sync::CancellationToken;

use super::fallen::{self, Fallen, said, shown};
use super::progress::ProgressLine;
use super::tickets::{MOST_BATCH_BYTES, worst};
use super::{ClaimContext, CommandOutput, Common, read_error, with_context};

/// Says of a record that was written again where it was: topic, partition and offset.
const FROM: &str = "x-claim-redriven-from";
/// Records on their way at once: tickets, a kilobyte each.
const ROOM_BYTES: u32 = 1 << 20;

/// Arguments of `claim redrive`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  sizegate claim redrive scans --config sizegate.yaml
  sizegate claim redrive scans --apply --config sizegate.yaml

Without --apply it only says what it would do. A record comes back at the end of its original
partition, with its key, its headers and a new timestamp; groups that had its original before get it a
second time. The command reads the topic to skip records that it has redriven.

Exit codes: 0 nothing is left to do, 1 something cannot be brought back (or would be, without --apply),
2 could not do it, 64 bad config or usage.")]
pub struct RedriveArgs {
    /// The topic that the records come back to
    pub topic: String,
    /// Do it
    #[arg(long)]
    pub apply: bool,
    /// What every command takes.
    #[command(flatten)]
    pub common: Common,
}

/// What becomes of a record.
enum Redriven {
    /// It came back before.
    Before,
    /// Its object is there.
    Ready,
    /// It came back now.
    Back,
    /// Why it cannot.
    Not(String),
}

impl Redriven {
    const fn label(&self) -> &'static str {
        match self {
            Self::Before => "back_before",
            Self::Ready => "ready",
            Self::Back => "back",
            Self::Not(_) => "not",
        }
    }
}

pub(super) fn run(args: &RedriveArgs) -> ExitCode {
    with_context(&args.common, async |context, cluster, commands| {
        let shutdown = CancellationToken::new();
        let producer = cluster.producer(ROOM_BYTES);
        // Records are written by the control plane.
        tokio::select! {
            outcome = redrive(args, context, cluster, commands, &producer) => outcome,
            () = cluster.run(shutdown.clone()) => Err("the control plane has ended".to_owned()),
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
    let (mut all, _) = fallen::read(topic, context, cluster, commands, &mut progress).await?;
    // In the order in which they were: what is missing falls later than what is corrupt.
    all.sort_by(|a, b| a.original.cmp(&b.original));
    let (before, partitions) = match all.is_empty() {
        true => (HashSet::new(), Vec::new()),
        false => redriven(topic, cluster, commands, &mut progress).await?,
    };
    let mut fates = Vec::new();
    let mut begun = HashSet::new();
    for fallen in all {
        let place = from(&fallen);
        // One record may lie there twice.
        let is_before = before.contains(&place) || !begun.insert(place);
        let (_, partition, _) = fallen.original;
        let fate = match is_before {
            true => Redriven::Before,
            false if !partitions.contains(&partition) => Redriven::Not(format!(
                "topic {topic} has no partition {partition} any more"
            )),
            false => one(args, context, &fallen, producer).await?,
        };
        progress.say(|| counted(fates.len() as u64, "record"));
        fates.push((fallen, fate));
    }
    drop(progress);
    Ok(outcome(args, &fates))
}

fn from(fallen: &Fallen) -> String {
    let (topic, partition, offset) = &fallen.original;
    format!("{topic}/{partition}/{offset}")
}

/// Returns where the records were that have come back to a topic, and the topic's partitions.
async fn redriven(
    topic: &str,
    cluster: &Cluster,
    commands: &Commands,
    progress: &mut ProgressLine,
) -> Result<(HashSet<String>, Vec<i32>), String> {
    let told = |error| read_error(&error, commands);
    let mut reader = cluster.reader(topic).await.map_err(told)?;
    let mut decoders = Decoders::new();
    let mut found = HashSet::new();
    for partition in reader.partitions() {
        let (start, end) = reader.start_and_end(partition).await.map_err(told)?;
        let mut batches = reader.batches(partition, start, end);
        while let Some(stored) = batches.next().await.map_err(told)? {
            match OpenBatch::open(&stored.bytes, MOST_BATCH_BYTES, &mut decoders) {
                Ok(batch) => places(&batch, &mut found),
                Err(Unopened::Control | Unopened::NoRecords) => {}
                Err(why) => {
                    return Err(format!(
                        "{topic}-{partition}: the batch at offset {} cannot be read, and might have come back: {why}",
                        stored.base_offset
                    ));
                }
            }
            progress.say(|| {
                format!(
                    "{topic}-{partition}: offset {} of {end}",
                    stored.last_offset
                )
            });
        }
    }
    Ok((found, reader.partitions()))
}

fn places(batch: &OpenBatch, found: &mut HashSet<String>) {
    for (_, parts) in batch.parts() {
        let headers = Headers::of(&parts, batch.records());
        let bytes = headers.clone();
        for header in headers {
            if bytes.bytes(&header.name) == FROM.as_bytes()
                && let Some(value) = &header.value
            {
                found.insert(String::from_utf8_lossy(bytes.bytes(value)).into_owned());
            }
        }
    }
}

async fn one(
    args: &RedriveArgs,
    context: &ClaimContext<'_>,
    fallen: &Fallen,
    producer: &Producer,
) -> Result<Redriven, String> {
    let Some((ticket, place)) = &fallen.ticket else {
        return Ok(Redriven::Not("its ticket is none of ours".to_owned()));
    };
    match context.store.value(ticket, place).await {
        Ok(_) => {}
        Err(failure) if matches!(failure.class, Class::Missing | Class::Corrupt) => {
            return Ok(Redriven::Not(failure.to_string()));
        }
        Err(failure) => return Err(format!("the store: {failure}")),
    }
    if !args.apply {
        return Ok(Redriven::Ready);
    }
    renew(context, ticket, place).await?;
    let mut headers = fallen.headers.clone();
    headers.push((FROM.to_owned(), Some(Bytes::from(from(fallen)))));
    let (_, partition, _) = fallen.original;
    let written = producer.write_to(
        partition,
        NewRecord {
            topic: args.topic.as_str().into(),
            key: fallen.key.clone(),
            value: Some(fallen.value.clone()),
            headers,
        },
    );
    written
        .await
        .map_err(|error| format!("{}: {error}", args.topic))?;
    Ok(Redriven::Back)
}

/// The object must outlive a record that begins again.
async fn renew(
    context: &ClaimContext<'_>,
    ticket: &Ticket,
    place: &ObjectKey,
) -> Result<(), String> {
    let told = |failure| format!("the store: {failure}");
    let bytes = ticket.object_bytes.unwrap_or(ticket.size);
    let object = context.store.object(place, bytes).await.map_err(told)?;
    context
        .store
        .put(place, &object, context.claim.renew_after())
        .await
        .map_err(told)?;
    Ok(())
}

fn outcome(args: &RedriveArgs, fates: &[(Fallen, Redriven)]) -> CommandOutput {
    let count = |label: &str| {
        fates
            .iter()
            .filter(|(_, fate)| fate.label() == label)
            .count() as u64
    };
    let (before, ready, back, not) = (
        count("back_before"),
        count("ready"),
        count("back"),
        count("not"),
    );
    let rows = [
        row([
            "RECORDS",
            "CAME BACK BEFORE",
            "READY",
            "CAME BACK NOW",
            "CANNOT",
        ]),
        row([
            &grouped(fates.len() as u64),
            &grouped(before),
            &grouped(ready),
            &grouped(back),
            &grouped(not),
        ]),
    ];
    let mut text = table(&rows);
    for (fallen, fate) in fates {
        if let Redriven::Not(why) = fate {
            text.push_str(&format!("cannot: {} (now: {why})\n", said(fallen)));
        }
    }
    if ready > 0 {
        text.push_str(&format!(
            "\nThis is a plan. To do it: sizegate claim redrive {} --apply\n",
            args.topic
        ));
    }
    let records = fates.iter().map(|(fallen, fate)| {
        let mut record = shown(fallen);
        if let Value::Object(fields) = &mut record {
            fields.insert("fate".to_owned(), json!(fate.label()));
            if let Redriven::Not(why) = fate {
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
            "records": records.collect::<Vec<Value>>(),
        }),
        exit: worst(not > 0 || ready > 0, false),
    }
}
