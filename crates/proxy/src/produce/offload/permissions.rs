//! Keeps values out of the object store if the client may not write to their topic.
//!
//! Where clients log in, the broker is asked for the client's permissions before the first upload for a topic, and again
//! after every [`UPLOADS_PER_CHECK`] requests. Elsewhere it is asked only after an authorization error, or when that many
//! requests are unanswered.
//!
//! Invariant: after an authorization error, nothing is uploaded for the topic until the broker reports Write permission.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use sizegate_protocol::count::Count as _;
use sizegate_protocol::error_code::{
    CLUSTER_AUTHORIZATION_FAILED, TOPIC_AUTHORIZATION_FAILED, TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
};
use sizegate_protocol::wire::probe::WriteAccess;
use sizegate_protocol::wire::produce_response::ProduceResponse;
use sizegate_protocol::wire::{Malformed, produce};
use sizegate_store::Failure;
use sizegate_ticket::Class;
use tokio::sync::oneshot;

use crate::Shared;
use crate::pipeline::{Context, Denials, Login, Orphans, Outbox, Probe};
use crate::produce::forwarded::ForwardedProduce;
use crate::produce::lookups::{Gathering, gather};
use crate::produce::pending::Pending;
use crate::produce::verdict::{Sent, Stage, Step, ToOffload, Work};

/// The number of requests per topic whose values may be uploaded after one check.
const UPLOADS_PER_CHECK: usize = 16;
/// The maximum number of topics per connection. Above it, all are forgotten and every later upload is checked first.
const MAX_TOPICS: usize = 256;
/// The timeout for a check. It is below the 30 s request timeout of most clients.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// One connection's record of its client's permission to write.
#[derive(Debug, Default)]
pub(crate) struct Permissions {
    topics: HashMap<Arc<str>, Permission>,
    /// Denials may have been forgotten.
    has_overflowed: bool,
}

#[derive(Debug, Clone, Copy)]
enum Permission {
    /// This many more requests may upload without a check.
    Granted(usize),
    /// The broker answered with this error code.
    Denied(i16),
}

impl Permissions {
    /// Records the result of a check, and returns those of its topics that are denied.
    pub(crate) fn learn(&mut self, topics: &[(&[u8], WriteAccess)]) -> Denials {
        let mut denials = Denials::new();
        for (name, access) in topics {
            let name: Arc<str> = String::from_utf8_lossy(name).into();
            let permission = match (access, self.denial(&name)) {
                (WriteAccess::Denied, _) => Permission::Denied(TOPIC_AUTHORIZATION_FAILED),
                // The check says nothing about a transactional id, so it lifts only a denial of the topic.
                (WriteAccess::Allowed, Some(TOPIC_AUTHORIZATION_FAILED)) | (_, None) => {
                    Permission::Granted(UPLOADS_PER_CHECK)
                }
                (_, Some(error_code)) => Permission::Denied(error_code),
            };
            if let Permission::Denied(error_code) = permission {
                denials.insert(Arc::clone(&name), error_code);
            }
            self.set(name, permission);
        }
        denials
    }

    /// Records the authorization errors in a Produce response, for topics that offload.
    pub(crate) fn note_errors(
        &mut self,
        response: &ProduceResponse,
        version: i16,
        sent: &[Sent],
    ) -> Result<(), Malformed> {
        for topic in &response.topics {
            let mut error_codes = topic.partitions.iter().map(|result| result.error_code);
            let Some(error_code) = error_codes.find(|code| is_authorization_error(*code)) else {
                continue;
            };
            let key = produce::encoded_key(&topic.key, version)?;
            let mut offloading = sent
                .iter()
                .filter(|sent| sent.topic.policy.offload.is_some());
            if let Some(sent) = offloading.find(|sent| sent.topic.is(key)) {
                self.set(Arc::clone(&sent.topic.name), Permission::Denied(error_code));
            }
        }
        Ok(())
    }

    fn set(&mut self, topic: Arc<str>, permission: Permission) {
        if self.topics.len() >= MAX_TOPICS && !self.topics.contains_key(&topic) {
            self.topics.clear();
            self.has_overflowed = true;
        }
        self.topics.insert(topic, permission);
    }

    fn denial(&self, topic: &str) -> Option<i16> {
        match self.topics.get(topic)? {
            Permission::Denied(error_code) => Some(*error_code),
            Permission::Granted(_) => None,
        }
    }

    /// Counts one request for a topic, and returns whether it needs a check first.
    fn needs_check(&mut self, topic: &str, trusts_unknown: bool) -> bool {
        match self.topics.get_mut(topic) {
            Some(Permission::Granted(left @ 1..)) => {
                left.decrement();
                false
            }
            Some(Permission::Denied(_)) => true,
            Some(Permission::Granted(_)) | None => !trusts_unknown || self.has_overflowed,
        }
    }
}

const fn is_authorization_error(error_code: i16) -> bool {
    matches!(
        error_code,
        TOPIC_AUTHORIZATION_FAILED
            | CLUSTER_AUTHORIZATION_FAILED
            | TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    )
}

impl Permissions {
    /// Starts a request's next step, without the uploads that the client has no permission for.
    pub(crate) fn start_step(
        &mut self,
        mut step: Step,
        mut pending: Pending,
        ctx: &Context,
        out: &mut impl Outbox<ForwardedProduce>,
    ) -> Gathering {
        if let Step::Do(Work::Upload(entries)) = &mut step {
            self.withhold_denied(entries, &mut pending);
        }
        let Step::Do(Work::Plan(wanted)) = step else {
            return gather(&ctx.shared, ctx.node_id, step, pending);
        };
        match self.check_write_access(&wanted, ctx, out) {
            None => gather(
                &ctx.shared,
                ctx.node_id,
                Step::Do(Work::Plan(wanted)),
                pending,
            ),
            Some(check) => Box::pin(plan_after(
                check,
                Arc::clone(&ctx.shared),
                ctx.node_id,
                wanted,
                pending,
            )),
        }
    }

    /// Asks the broker about the topics of these batches, if any of them needs it.
    fn check_write_access(
        &mut self,
        wanted: &[ToOffload],
        ctx: &Context,
        out: &mut impl Outbox<ForwardedProduce>,
    ) -> Option<oneshot::Receiver<Denials>> {
        let trusts_unknown = ctx.login == Login::NotRequired && out.in_flight() < UPLOADS_PER_CHECK;
        let mut topics: Vec<&str> = wanted.iter().map(|batch| &*batch.topic.name).collect();
        topics.sort_unstable();
        topics.dedup();
        topics.retain(|topic| self.needs_check(topic, trusts_unknown));
        if topics.is_empty() {
            return None;
        }
        let (waiter, check) = oneshot::channel();
        out.probe(&topics, ctx.now, Probe::WriteAccess(waiter));
        Some(check)
    }

    /// Removes the batches whose topic has been denied since they were planned.
    fn withhold_denied(&self, entries: &mut Vec<usize>, pending: &mut Pending) {
        let Some(offload) = &mut pending.asked.offload else {
            return;
        };
        entries.retain(|entry| {
            let Some(Stage::Planned(ready)) = offload.stages.get(entry) else {
                return true;
            };
            let denial = self.denial(&ready.topic.name);
            if let Some(error_code) = denial {
                offload
                    .stages
                    .insert(*entry, Stage::Unauthorized(error_code));
            }
            denial.is_none()
        });
    }
}

/// Follows a forwarded `acks=0` request that has new objects with a probe. The broker closes the connection if it
/// refuses such a request, so an answer proves that the tickets were stored.
pub(crate) fn confirm_stored(
    forwarded: &ForwardedProduce,
    ctx: &Context,
    out: &mut impl Outbox<ForwardedProduce>,
) {
    if ctx.login == Login::Accepted {
        let objects: Orphans = forwarded.new_objects().collect();
        if !objects.is_empty() {
            out.probe(&[], ctx.now, Probe::Stored(objects));
        }
    }
}

/// Waits for a check, then plans the batches that it permits.
async fn plan_after(
    check: oneshot::Receiver<Denials>,
    shared: Arc<Shared>,
    node_id: Option<i32>,
    mut wanted: Vec<ToOffload>,
    mut pending: Pending,
) -> Pending {
    let denials = tokio::time::timeout(CHECK_TIMEOUT, check).await;
    let mut withheld = Vec::new();
    wanted.retain(|batch| {
        let stage = match &denials {
            Ok(Ok(denials)) => match denials.get(&batch.topic.name) {
                Some(error_code) => Stage::Unauthorized(*error_code),
                None => return true,
            },
            Ok(Err(_)) | Err(_) => Stage::Failed(Failure::new(
                Class::Transient,
                "PermissionUnknown",
                "the broker did not report the client's permissions in time",
            )),
        };
        withheld.push((batch.partition_entry, stage));
        false
    });
    if !wanted.is_empty() {
        pending = gather(&shared, node_id, Step::Do(Work::Plan(wanted)), pending).await;
    }
    let offload = pending.asked.offload.get_or_insert_default();
    offload.stages.extend(withheld);
    pending
}
