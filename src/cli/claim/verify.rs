//! `sizegate claim verify`: checks that every ticket of a topic has an object with the right size and checksum.

use std::process::ExitCode;

use clap::Args;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde::Serialize;
use serde_json::json;
use sizegate_cluster::{ReadError, TopicReader};
use sizegate_protocol::codec::Decoders;
use sizegate_protocol::text::{counted, grouped, row, table};
use sizegate_store::Failure;
use sizegate_ticket::{
    FailureClass, Namespace, ObjectKey, OpenBatch, OpenBatchError, Ticket, tickets,
};

use super::progress::ProgressLine;
use super::tickets::MAX_DECODED_BATCH_BYTES;
use super::{ClaimContext, CommandOutput, Common, exit_code, read_error, with_context};

/// The maximum number of objects that are read concurrently.
const MAX_CONCURRENT_READS: usize = 8;
/// The maximum total size of the objects that are read concurrently. A larger object is read alone.
const MAX_IN_FLIGHT_BYTES: u64 = 256 << 20;
/// The maximum number of findings in the JSON output. The rest are only counted.
const MAX_KEPT: usize = 1_000;
/// The maximum number of findings in the text output.
const MAX_SHOWN: usize = 20;

/// Arguments of `claim verify`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  sizegate claim verify scans -c sizegate.yaml
  sizegate claim verify scans --sizes-only --output json -c sizegate.yaml

Unless --sizes-only is given, every object is downloaded and hashed, which incurs the store's read charges. Records \
produced while the command runs are not checked.

Exit codes:
  0   Every ticket has an intact object
  1   Some objects are missing or corrupt, or some tickets are forged
  2   The command failed, or its result is incomplete
  64  Invalid configuration or usage")]
pub struct VerifyArgs {
    /// Topic whose tickets to verify
    pub topic: String,
    /// Compare sizes only, with one request per object and no downloads
    #[arg(long)]
    pub sizes_only: bool,
    /// The shared arguments.
    #[command(flatten)]
    pub common: Common,
}

/// A record whose value cannot be retrieved.
#[derive(Debug, Serialize)]
struct BadRecord {
    partition: i32,
    offset: i64,
    class: &'static str,
    why: String,
}

#[derive(Debug, Default, Serialize)]
struct Tally {
    records: u64,
    tickets: u64,
    sound: u64,
    sound_bytes: u64,
    missing: u64,
    corrupt: u64,
    forged: u64,
    /// The tickets for which the store gave no definite answer.
    unknown: u64,
    /// The batches that could not be opened.
    unreadable_batches: u64,
    #[serde(skip)]
    bad: Vec<BadRecord>,
}

impl Tally {
    fn note(&mut self, bad: BadRecord) {
        if self.bad.len() < MAX_KEPT {
            self.bad.push(bad);
        }
    }
}

pub(super) fn run(args: &VerifyArgs) -> ExitCode {
    with_context(&args.common, async |context, cluster, commands| {
        let describe_error = |error: ReadError| read_error(&error, commands);
        let mut reader = cluster.reader(&args.topic).await.map_err(describe_error)?;
        let namespace = context.namespace(&reader)?;
        let mut verifier = Verifier {
            context,
            namespace,
            args,
            tally: Tally::default(),
            progress: ProgressLine::new(),
        };
        for partition in reader.partitions() {
            let read = verifier.partition(&mut reader, partition).await;
            read.map_err(describe_error)?;
        }
        let tally = std::mem::take(&mut verifier.tally);
        drop(verifier);
        Ok(outcome(&args.topic, &tally))
    })
}

struct Verifier<'a> {
    context: &'a ClaimContext<'a>,
    namespace: Namespace,
    args: &'a VerifyArgs,
    tally: Tally,
    progress: ProgressLine,
}

/// The result of checking one ticket.
struct TicketCheck {
    partition: i32,
    offset: i64,
    bytes: u64,
    found: Result<(), Failure>,
}

impl Verifier<'_> {
    async fn partition(
        &mut self,
        reader: &mut TopicReader,
        partition: i32,
    ) -> Result<(), ReadError> {
        let (from, end) = reader.start_and_end(partition).await?;
        let context = self.context;
        let sizes_only = self.args.sizes_only;
        let mut in_flight = FuturesUnordered::new();
        let mut in_flight_bytes = 0u64;
        let mut decoders = Decoders::new();
        let mut batches = reader.batches(partition, from, end);
        while let Some(batch) = batches.next().await? {
            for (offset, ticket, object_key) in self.tickets(&batch.bytes, partition, &mut decoders)
            {
                let bytes = if sizes_only { 0 } else { ticket.size };
                while !in_flight.is_empty()
                    && (in_flight.len() >= MAX_CONCURRENT_READS
                        || in_flight_bytes.saturating_add(bytes) > MAX_IN_FLIGHT_BYTES)
                {
                    in_flight_bytes =
                        in_flight_bytes.saturating_sub(self.take(in_flight.next().await));
                }
                in_flight_bytes = in_flight_bytes.saturating_add(bytes);
                in_flight.push(async move {
                    let found = check_object(context, &ticket, &object_key, sizes_only).await;
                    TicketCheck {
                        partition,
                        offset,
                        bytes,
                        found,
                    }
                });
            }
            let (tally, topic, at) = (&self.tally, &self.args.topic, batch.last_offset);
            self.progress.update(|| {
                format!(
                    "{topic}-{partition}: offset {} of {}, {} checked, {} missing or corrupt",
                    grouped(at.unsigned_abs()),
                    grouped(end.unsigned_abs()),
                    counted(tally.tickets, "ticket"),
                    grouped(tally.missing.saturating_add(tally.corrupt))
                )
            });
        }
        while let Some(check) = in_flight.next().await {
            self.take(Some(check));
        }
        Ok(())
    }

    /// Returns the genuine tickets of a batch with their offsets, and counts the forged ones.
    fn tickets(
        &mut self,
        batch: &bytes::Bytes,
        partition: i32,
        decoders: &mut Decoders,
    ) -> Vec<(i64, Ticket, ObjectKey)> {
        let batch = match OpenBatch::open(batch, MAX_DECODED_BATCH_BYTES, decoders) {
            Ok(batch) => batch,
            // A control batch, or one that compaction has emptied.
            Err(OpenBatchError::Control | OpenBatchError::NoRecords) => return Vec::new(),
            Err(_) => {
                self.tally.unreadable_batches = self.tally.unreadable_batches.saturating_add(1);
                return Vec::new();
            }
        };
        let offsets: Vec<i64> = batch
            .parts()
            .map(|(_, parts)| batch.offset(&parts).unwrap_or(-1))
            .collect();
        self.tally.records = self.tally.records.saturating_add(offsets.len() as u64);
        let mut sound = Vec::new();
        let found: Vec<_> = tickets(
            &batch,
            &self.args.topic,
            &self.namespace,
            &self.context.keys,
        )
        .collect();
        for found in found {
            self.tally.tickets = self.tally.tickets.saturating_add(1);
            let offset = offsets.get(found.record as usize).copied().unwrap_or(-1);
            match found.ticket {
                Ok((ticket, object_key)) => sound.push((offset, ticket, object_key)),
                Err(why) => {
                    self.tally.forged = self.tally.forged.saturating_add(1);
                    self.tally.note(BadRecord {
                        partition,
                        offset,
                        class: "forged",
                        why: why.to_string(),
                    });
                }
            }
        }
        sound
    }

    /// Counts a finished check, and returns the number of bytes that it releases.
    fn take(&mut self, check: Option<TicketCheck>) -> u64 {
        let Some(check) = check else {
            return 0;
        };
        match check.found {
            Ok(()) => {
                self.tally.sound = self.tally.sound.saturating_add(1);
                self.tally.sound_bytes = self.tally.sound_bytes.saturating_add(check.bytes);
            }
            Err(failure) => {
                let counted = match failure.class {
                    FailureClass::Missing => &mut self.tally.missing,
                    FailureClass::Corrupt => &mut self.tally.corrupt,
                    FailureClass::Transient | FailureClass::Config => &mut self.tally.unknown,
                };
                *counted = counted.saturating_add(1);
                self.tally.note(BadRecord {
                    partition: check.partition,
                    offset: check.offset,
                    class: failure.class.label(),
                    why: failure.to_string(),
                });
            }
        }
        check.bytes
    }
}

async fn check_object(
    context: &ClaimContext<'_>,
    ticket: &Ticket,
    object_key: &ObjectKey,
    sizes_only: bool,
) -> Result<(), Failure> {
    if !sizes_only {
        return context.store.value(ticket, object_key).await.map(drop);
    }
    let expected = ticket.object_bytes.unwrap_or(ticket.size);
    match context.store.locate(object_key).await? {
        None => Err(Failure::new(
            FailureClass::Missing,
            "NoSuchKey",
            "there is no such object",
        )),
        Some(object) if object.bytes != expected => Err(Failure::new(
            FailureClass::Corrupt,
            "SizeMismatch",
            format_args!("{} bytes, not {expected}", object.bytes),
        )),
        Some(_) => Ok(()),
    }
}

fn outcome(topic: &str, tally: &Tally) -> CommandOutput {
    let bad = tally
        .missing
        .saturating_add(tally.corrupt)
        .saturating_add(tally.forged);
    let exit = exit_code(bad > 0, tally.unknown > 0 || tally.unreadable_batches > 0);
    let mut text = table(&[
        row(["records", &grouped(tally.records)]),
        row(["tickets", &grouped(tally.tickets)]),
        row(["intact", &grouped(tally.sound)]),
        row(["missing", &grouped(tally.missing)]),
        row(["corrupt", &grouped(tally.corrupt)]),
        row(["forged", &grouped(tally.forged)]),
        row(["unknown", &grouped(tally.unknown)]),
        row(["unreadable batches", &grouped(tally.unreadable_batches)]),
    ]);
    if !tally.bad.is_empty() {
        let mut rows = vec![row(["PARTITION", "OFFSET", "CLASS", "REASON"])];
        rows.extend(tally.bad.iter().take(MAX_SHOWN).map(|bad| {
            row([
                &bad.partition.to_string(),
                &bad.offset.to_string(),
                bad.class,
                &bad.why,
            ])
        }));
        text.push_str(&format!("\n{}", table(&rows)));
        let all = bad.saturating_add(tally.unknown);
        if let Some(more @ 1..) = all.checked_sub(MAX_SHOWN as u64) {
            text.push_str(&format!("and {} more\n", grouped(more)));
        }
    }
    CommandOutput {
        text,
        json: json!({"topic": topic, "counts": tally, "findings": tally.bad}),
        exit,
    }
}
