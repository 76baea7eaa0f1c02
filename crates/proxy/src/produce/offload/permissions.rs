//! Keeps values out of the object store if the client may not write to their topic.
//!
//! Where clients log in, the broker is asked for the client's permissions before the first upload for a topic, and again
//! after every [`UPLOADS_PER_CHECK`] requests. Elsewhere it is asked only after an authorization error, or when that many
//! requests are unanswered.
//!
//! Invariant: after an authorization error, nothing is uploaded for the topic until the broker reports Write permission.

use std::collections::HashMap;
use std::sync::Arc;

use sizegate_protocol::count::Count as _;
use sizegate_protocol::error_code::{
    CLUSTER_AUTHORIZATION_FAILED, TOPIC_AUTHORIZATION_FAILED, TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
};
use sizegate_protocol::wire::probe::WriteAccess;
use sizegate_protocol::wire::produce_response::ProduceResponse;
use sizegate_protocol::wire::{Malformed, produce};
use tokio::sync::oneshot;

use crate::pipeline::{Context, Denials, Login, Orphans, Outbox, Probe};
use crate::produce::response::{ForwardedProduce, SentBatch};
use crate::produce::state::{OffloadState, PendingProduce, ToOffload};

/// The number of requests per topic whose values may be uploaded after one check.
const UPLOADS_PER_CHECK: usize = 16;
/// The maximum number of topics per connection. Above it, all are forgotten and every later upload is checked first.
const MAX_TOPICS: usize = 256;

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
        sent: &[SentBatch],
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

    /// Asks the broker about the topics of these batches, if any of them needs it.
    pub(crate) fn check_write_access(
        &mut self,
        candidates: &[ToOffload],
        ctx: &Context,
        out: &mut impl Outbox<ForwardedProduce>,
    ) -> Option<oneshot::Receiver<Denials>> {
        let trusts_unknown = ctx.login == Login::NotRequired && out.in_flight() < UPLOADS_PER_CHECK;
        let mut topics: Vec<&str> = candidates.iter().map(|batch| &*batch.topic.name).collect();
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
    pub(crate) fn withhold_denied(&self, entries: &mut Vec<usize>, pending: &mut PendingProduce) {
        let Some(offload) = &mut pending.inputs.offload else {
            return;
        };
        entries.retain(|entry| {
            let Some(OffloadState::Planned(planned)) = offload.states.get(entry) else {
                return true;
            };
            let denial = self.denial(&planned.topic.name);
            if let Some(error_code) = denial {
                offload
                    .states
                    .insert(*entry, OffloadState::Unauthorized(error_code));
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

const fn is_authorization_error(error_code: i16) -> bool {
    matches!(
        error_code,
        TOPIC_AUTHORIZATION_FAILED
            | CLUSTER_AUTHORIZATION_FAILED
            | TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    )
}
