//! Names a running proxy's failed write as a cause of an error that clients get in its place.

use serde::Deserialize;
use sizegate_protocol::error_code::NOT_ENOUGH_REPLICAS;

use super::{By, Cause, Diagnosis};

/// The setting of the cause that stands for any failed write.
pub(super) const ANY_FAILED_WRITE: &str = "failures";

/// A row of `failures` in `/api/v1/status`.
#[derive(Debug, Clone, Deserialize)]
pub struct FailedWrite {
    /// The topic of the batches; `None` for a store operation.
    pub topic: Option<String>,
    /// The client id of the batches.
    pub client_id: Option<String>,
    /// The error that the client got, if it is known.
    pub error_code: Option<i16>,
    /// The part and its state.
    pub title: String,
    /// The cause of the last failure.
    pub cause: String,
    /// The next step.
    pub advice: String,
    /// Whether the part counts as failing.
    pub is_failing: bool,
    /// The time of the last failure, in RFC 3339.
    pub last_at: String,
}

impl Cause {
    pub(super) fn is_failed_write(&self) -> bool {
        self.setting.as_deref() == Some(ANY_FAILED_WRITE)
    }
}

impl Diagnosis {
    /// Returns whether a failed write can have caused the error, and the topic or the client is
    /// known.
    pub fn may_be_failed_write(&self) -> bool {
        let is_identified = !self.question.topic.is_empty() || self.question.client_id.is_some();
        is_identified && self.causes.iter().any(Cause::is_failed_write)
    }

    /// Makes the latest failed write of the topic and the client the first cause, if there is one.
    /// The other causes stay possible.
    pub fn name_failed_write(&mut self, writes: &[FailedWrite]) {
        if !self.may_be_failed_write() {
            return;
        }
        let question = &self.question;
        let matching = writes.iter().filter(|write| {
            write.topic.is_some()
                && write.error_code.is_none_or(|it| it == NOT_ENOUGH_REPLICAS)
                && (question.topic.is_empty() || write.topic.as_ref() == Some(&question.topic))
                && (question.client_id.is_none() || write.client_id == question.client_id)
        });
        let Some(write) = matching.max_by_key(|it| (it.is_failing, &it.last_at)) else {
            return;
        };
        let FailedWrite {
            title,
            cause,
            advice,
            last_at,
            ..
        } = write;
        let topic = write.topic.as_deref().unwrap_or_default();
        // The texts come from a proxy, and may be printed on a terminal.
        let clean = |text: String| text.replace(char::is_control, "");
        self.verdict = clean(format!(
            "sizegate has answered batches for {topic} with NOT_ENOUGH_REPLICAS (19), most recently at {last_at}. Clients \
             retry that error until they time out, so it may be the cause."
        ));
        self.causes.retain(|cause| !cause.is_failed_write());
        let named = Cause {
            by: By::Sizegate,
            setting: Some(ANY_FAILED_WRITE.to_owned()),
            text: clean(format!("{title}. Cause: {cause}. {advice}")),
            change: None,
        };
        self.causes.insert(0, named);
    }
}
