//! Offloading in the background of one session: what tickets would make of a request, and then their objects.
//!
//! Whoever computes or uploads owns the bytes and the memory's permit, so that both end together whatever becomes of the
//! session. An object is acknowledged before its ticket is in a frame.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;
use sizegate_config::StoreFailure;
use sizegate_protocol::batch::BatchHeader;
use sizegate_protocol::codec::Decoders;
use sizegate_protocol::vocabulary::Codec;
use sizegate_protocol::wire::api::PREFIX_BYTES;
use sizegate_protocol::wire::produce::Layout;
use sizegate_protocol::wire::splice::Piece;
use sizegate_store::{Failure, NewObject, Offloaded, Upload};
use sizegate_ticket::{
    Class, Issuer, MAX_SEARCHED_BYTES, Namespace, OpenBatch, Planned, SignedTicket, offload,
    plan_offload,
};

use crate::produce::pending::{FrameMemory, Original, Pending};
use crate::produce::verdict::{OffloadedParts, Ready, Stage, ToOffload, ToVerify, Verifications};
use crate::{Claims, Shared};

/// The maximum time that a client waits for an offload. It is below the 30 s request timeout of most clients.
const LONGEST: Duration = Duration::from_secs(24);

/// Tickets are signed for the cluster id only if a broker has confirmed it this recently.
const MAX_CLUSTER_ID_AGE: Duration = Duration::from_secs(1);

/// Verifies the records with the ticket header in these batches.
pub(crate) async fn verify(shared: &Shared, pending: &mut Pending, batches: Vec<ToVerify>) {
    let deadline = deadline(pending.arrival.ended, 0);
    let mut budget_bytes = MAX_SEARCHED_BYTES;
    let mut verifications = Verifications::new();
    for batch in batches {
        let (Some(claims), Some(tickets)) = (&shared.claims, &batch.topic.policy.tickets) else {
            continue;
        };
        let records = pending.frame.slice(batch.records);
        let whose = (&batch.topic.name, &tickets.claims.keys);
        let verifying = claims.verify(shared, records, whose, &mut budget_bytes, deadline);
        verifications.insert(batch.partition_entry, verifying.await);
    }
    pending.asked.verified = Some(Box::new(verifications));
}

/// Plans the offload, and replaces the request's frame with one that has placeholders for the tickets.
pub(crate) async fn plan(shared: &Shared, pending: &mut Pending, wanted: Vec<ToOffload>) {
    let mut layout = Layout::default();
    // The frame has been parsed before, so this cannot fail.
    let _ = layout.read(&pending.frame, pending.head.api_version);
    let deadline = deadline(pending.arrival.ended, layout.timeout_ms);
    let acks = layout.acks;
    let topics = wanted
        .iter()
        .map(|wanted| (wanted.partition_entry, on_failure(wanted)));
    let topics: Vec<(usize, StoreFailure)> = topics.collect();
    // After the cluster has been replaced, a producer can reconnect and send without asking for metadata.
    let confirming = shared.cluster.confirm_cluster_id(None, MAX_CLUSTER_ID_AGE);
    let _ = tokio::time::timeout_at(deadline.into(), confirming).await;
    let planned = match place(shared) {
        Some((claims, namespace)) => {
            planned(shared, claims, namespace, pending, wanted, deadline).await
        }
        None => Err(Failure::new(
            Class::Transient,
            "NoClusterId",
            "no broker has told the cluster's id yet",
        )),
    };
    let mut progress = OffloadedParts::default();
    match planned {
        Ok((stages, frame, held)) => {
            progress.stages = stages;
            if let Some(frame) = frame {
                let original = std::mem::replace(&mut pending.frame, frame);
                pending.original = Some(Original {
                    frame: original,
                    held,
                    deadline,
                    acks,
                });
                take_on(shared, pending);
            } else {
                pending.lease = shared.budget.charge(pending.frame.len());
            }
        }
        Err(failure) => {
            for (entry, on_failure) in topics {
                let stage = Stage::failed(failure.clone(), on_failure, acks);
                progress.stages.insert(entry, stage);
            }
        }
    }
    pending.asked.offload = Some(Box::new(progress));
    pending.asked.forget_inspected();
}

/// Uploads the values of these entries concurrently, and replaces the request's frame with one that has their tickets.
pub(crate) async fn upload(shared: &Shared, pending: &mut Pending, entries: Vec<usize>) {
    let Some(progress) = pending.asked.offload.as_mut() else {
        return;
    };
    // From here on no placeholder is forwarded, whatever goes wrong.
    progress.is_over = true;
    let (Some(claims), Some(original)) = (&shared.claims, pending.original.take()) else {
        return;
    };
    let uploads = entries.into_iter().filter_map(|entry| {
        let Some(Stage::Planned(ready)) = progress.stages.remove(&entry) else {
            return None;
        };
        Some(upload_one(claims, entry, ready, &original))
    });
    let uploads: Vec<_> = uploads.collect();
    let uploaded = join_all(uploads).await;
    for (_, ready, _) in uploaded.iter().filter(|(.., tickets)| tickets.is_ok()) {
        let sizes = ready.plan.claims.iter().map(|claim| claim.value.len());
        let largest_bytes = sizes.max().unwrap_or(0) as u64;
        shared
            .offload_log
            .log_if_too_large_for_consumers(&ready.topic.name, largest_bytes);
    }
    let refused = progress
        .stages
        .iter()
        .filter_map(|(entry, stage)| match stage {
            Stage::Planned(ready) => Some((*entry, ready.stand_in.clone())),
            _ => None,
        });
    let mut chains: BTreeMap<usize, Vec<Bytes>> = refused.collect();
    let version = pending.head.api_version;
    let Original {
        frame, held, acks, ..
    } = original;
    let work = move || {
        let mut stages = BTreeMap::new();
        for (entry, ready, tickets) in uploaded {
            let stage = finished(*ready, tickets, acks, entry, &mut chains);
            stages.insert(entry, stage);
        }
        let made = rebuilt(&frame, version, &chains);
        drop((frame, held));
        (stages, made)
    };
    if let Some((stages, Some(frame))) = shared.run_blocking(work).await {
        progress.stages.extend(stages);
        pending.frame = frame;
        pending.asked.forget_inspected();
        take_on(shared, pending);
    }
    // Otherwise the frame still contains placeholders, and their batches are refused.
}

/// Updates the request's size and memory lease after its frame has been replaced.
fn take_on(shared: &Shared, pending: &mut Pending) {
    let bytes = pending.frame.len().saturating_sub(PREFIX_BYTES);
    pending.head.request_bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
    pending.lease = shared.budget.charge(pending.frame.len());
}

/// Returns the deadline for an offload: the request's timeout, capped at [`LONGEST`].
fn deadline(arrived: Instant, timeout_ms: i32) -> Instant {
    let timeout = u64::try_from(timeout_ms).ok().filter(|millis| *millis > 0);
    let patience = timeout.map_or(LONGEST, Duration::from_millis).min(LONGEST);
    arrived.checked_add(patience).unwrap_or(arrived)
}

fn place(shared: &Shared) -> Option<(&Claims, Arc<Namespace>)> {
    let claims = shared.claims.as_ref()?;
    Some((claims, claims.namespace(&shared.cluster)?))
}

fn on_failure(wanted: &ToOffload) -> StoreFailure {
    let offload = wanted.topic.policy.offload.as_ref();
    offload.map_or(StoreFailure::Refuse, |offload| offload.on_store_failure)
}

type Plans = (BTreeMap<usize, Stage>, Option<Bytes>, Arc<FrameMemory>);

/// Reserves offload memory and plans each batch. The frame's lease moves into the result; after a failure, the request
/// keeps one.
async fn planned(
    shared: &Shared,
    claims: &Claims,
    namespace: Arc<Namespace>,
    pending: &mut Pending,
    wanted: Vec<ToOffload>,
    deadline: Instant,
) -> Result<Plans, Failure> {
    // The pool must hold a decompressed batch as well as its objects and the rewritten frames.
    let most_bytes = claims.lane_bytes() / 2;
    let frame = pending.frame.clone();
    let lease = std::mem::take(&mut pending.lease);
    let ranges: Vec<Range<usize>> = wanted.iter().map(|wanted| wanted.records.clone()).collect();
    let sized = shared.run_blocking(move || {
        let bytes = made_bytes(&frame, &ranges, most_bytes);
        drop(frame);
        (bytes, lease)
    });
    let Some((bytes, lease)) = sized.await else {
        pending.lease = shared.budget.charge(pending.frame.len());
        return Err(stopped());
    };
    let Some(room) = claims.room(bytes, deadline).await else {
        pending.lease = lease;
        return Err(Failure::new(
            Class::Transient,
            "NoMemory",
            "no memory for it came back in time",
        ));
    };
    let held = Arc::new(FrameMemory {
        _frame: lease,
        _room: room,
    });
    let (frame, version) = (pending.frame.clone(), pending.head.api_version);
    let theirs = Arc::clone(&held);
    let work = move || {
        let mut stages = BTreeMap::new();
        let mut chains = BTreeMap::new();
        let mut decoders = Decoders::new();
        for wanted in wanted {
            let entry = wanted.partition_entry;
            let stage = plan_one(&frame, wanted, &namespace, most_bytes, &mut decoders);
            if let Stage::Planned(ready) = &stage {
                chains.insert(entry, ready.stand_in.clone());
            }
            stages.insert(entry, stage);
        }
        let is_any = !chains.is_empty();
        let made = is_any.then(|| rebuilt(&frame, version, &chains)).flatten();
        drop((frame, theirs));
        (stages, made)
    };
    let Some((stages, made)) = shared.run_blocking(work).await else {
        pending.lease = shared.budget.charge(pending.frame.len());
        return Err(stopped());
    };
    Ok((stages, made, held))
}

/// Estimates the memory for offloading these batches: each decompressed, compressed again as objects, and the rewritten
/// frame.
fn made_bytes(frame: &[u8], batches: &[Range<usize>], most_bytes: u64) -> u64 {
    let mut decoders = Decoders::new();
    let frames = frame.len() as u64;
    batches.iter().fold(frames, |sum, range| {
        let batch = frame.get(range.clone()).unwrap_or_default();
        let made = OpenBatch::made_bytes(batch, most_bytes, &mut decoders).unwrap_or(0);
        sum.saturating_add(made.saturating_mul(2))
    })
}

pub(crate) fn plan_one(
    frame: &Bytes,
    wanted: ToOffload,
    namespace: &Arc<Namespace>,
    most_bytes: u64,
    decoders: &mut Decoders,
) -> Stage {
    let ToOffload {
        records,
        topic,
        fit,
        ..
    } = wanted;
    let (Some(offloading), Some(batch)) = (&topic.policy.offload, frame.get(records)) else {
        return Stage::Left;
    };
    // An uncompressed batch needs no extra memory, because its records are slices of the frame.
    let is_plain = BatchHeader::read(batch).is_ok_and(|header| header.codec() == Some(Codec::None));
    let most_bytes = if is_plain { u64::MAX } else { most_bytes };
    let Ok(batch) = OpenBatch::open(&frame.slice_ref(batch), most_bytes, decoders) else {
        return Stage::Left;
    };
    let issuer = Arc::new(Issuer {
        topic: Arc::clone(&topic.name),
        namespace: Arc::clone(namespace),
        keys: Arc::clone(&offloading.claims.keys),
        layout: offloading.claims.layout,
    });
    let plan = match plan_offload(&batch, offloading.above_bytes, &fit, &issuer) {
        Planned::Nothing => return Stage::Left,
        Planned::Forged { record, why } => return Stage::Forged(record, why),
        Planned::Offload(plan) => plan,
    };
    match offload(&batch, &plan, &plan.stand_ins(&issuer)) {
        Ok(stand_in) => Stage::Planned(Box::new(Ready {
            topic,
            batch,
            plan,
            issuer,
            stand_in,
        })),
        Err(_) => Stage::Left,
    }
}

type Tickets = Result<Issued, Failure>;

/// The tickets of a batch, and those of their objects that did not exist before.
#[derive(Default)]
struct Issued {
    tickets: Vec<SignedTicket>,
    new_objects: Vec<Arc<NewObject>>,
}

/// Starts all uploads of a batch immediately. The returned future waits for them until the deadline.
fn upload_one(
    claims: &Claims,
    entry: usize,
    ready: Box<Ready>,
    original: &Original,
) -> impl Future<Output = (usize, Box<Ready>, Tickets)> + use<> {
    let renew_after = ready
        .topic
        .policy
        .offload
        .as_ref()
        .map_or(Duration::ZERO, |offload| offload.claims.renew_after);
    let header = ready.batch.header().write();
    let begun: Vec<_> = ready
        .plan
        .claims
        .iter()
        .map(|claim| {
            // A client resends a batch with the same header, which includes its timestamps, sequence and CRC.
            let record = [&header[..], &claim.record.to_be_bytes()].concat();
            let upload = Upload {
                issuer: Arc::clone(&ready.issuer),
                value: ready.batch.records().slice(claim.value.clone()),
                content_type: claim.content_type.clone(),
                form: ready.plan.form,
                renew_after,
                lease: Box::new(Arc::clone(&original.held)),
            };
            claims.handle().offload(upload, record)
        })
        .collect();
    let deadline = original.deadline;
    async move {
        let all = tokio::time::timeout_at(deadline.into(), join_all(begun)).await;
        let tickets = match all {
            Err(_) => Err(Failure::new(
                Class::Transient,
                "Timeout",
                "the store did not take it in the time that the client waits",
            )),
            Ok(all) => all
                .into_iter()
                .try_fold(Issued::default(), |mut issued, uploaded| {
                    let Offloaded {
                        uploaded,
                        new_object,
                    } = uploaded.map_err(|_| stopped())??;
                    issued.tickets.push(uploaded.ticket);
                    issued.new_objects.extend(new_object);
                    Ok(issued)
                }),
        };
        (entry, ready, tickets)
    }
}

/// Returns a batch's state after its uploads have ended, and adds its new records to `replacements`.
fn finished(
    ready: Ready,
    tickets: Tickets,
    acks: i16,
    entry: usize,
    chains: &mut BTreeMap<usize, Vec<Bytes>>,
) -> Stage {
    let Ready {
        topic,
        batch,
        plan,
        stand_in,
        ..
    } = ready;
    let rewritten = tickets.and_then(|issued| {
        offload(&batch, &plan, &issued.tickets)
            .map(|chain| (chain, issued.new_objects))
            .map_err(|error| Failure::new(Class::Config, "Rewrite", error))
    });
    match rewritten {
        Ok((chain, new_objects)) => {
            chains.insert(entry, chain);
            new_objects.iter().for_each(|object| object.keep());
            Stage::Done {
                topic: Arc::clone(&topic.name),
                records: plan.claims.len() as u64,
                bytes: plan.value_bytes(),
                created: new_objects.len() as u64,
            }
        }
        Err(failure) => {
            let on_failure = topic
                .policy
                .offload
                .as_ref()
                .map_or(StoreFailure::Refuse, |offload| offload.on_store_failure);
            let stage = Stage::failed(failure, on_failure, acks);
            // An inline batch needs no replacement, because the frame is rebuilt from the original.
            if !matches!(stage, Stage::Inline(_)) {
                chains.insert(entry, stand_in);
            }
            stage
        }
    }
}

/// Returns a contiguous copy of the request in which the records of these entries are replaced.
pub(crate) fn rebuilt(
    frame: &Bytes,
    version: i16,
    chains: &BTreeMap<usize, Vec<Bytes>>,
) -> Option<Bytes> {
    let mut layout = Layout::default();
    layout.read(frame, version).ok()?;
    let all = layout.topics.iter().enumerate();
    let all: Vec<(usize, Vec<usize>)> = all
        .map(|(at, topic)| (at, topic.partitions.clone().collect()))
        .collect();
    let pieces = layout.splice_with(&all, |entry| chains.get(&entry).map(Vec::as_slice));
    let mut made = BytesMut::new();
    for piece in &pieces {
        made.extend_from_slice(match piece {
            Piece::Original(range) => frame.get(range.clone())?,
            Piece::Made(bytes) => bytes,
        });
    }
    Some(made.freeze())
}

fn stopped() -> Failure {
    Failure::stopped("the process ends")
}
