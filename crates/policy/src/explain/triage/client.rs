//! Advises on the client: which party its error message comes from, and whether its own limit must be raised.

use sizegate_protocol::error_code::{INVALID_RECORD, POLICY_VIOLATION};
use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{
    Gate, MAX_DECOMPRESSED_MESSAGE_BYTES, SEGMENT_BYTES, SOCKET_REQUEST_MAX_BYTES,
};

use super::{Advice, AdviceState, Triage, advice};
use crate::explain::checks::{Check, CheckOutcome, Party};
use crate::explain::clients::{
    BUFFER_MEMORY, SendError, closed_connection_text, error_text, own_error_text,
};
use crate::{Framework, Library, error_code};

/// The start of the message that the proxy adds to a broker's refusal.
const FORWARDED_BUT_REFUSED: &str = "sizegate forwarded a batch for …, but the broker refused it";

impl Triage<'_> {
    /// Explains which party the client's error message comes from.
    pub(super) fn client(&self) -> Advice {
        const STEP: &str = "the client's error message";
        let library = self.question.library();
        if let Some(check) = self.refusals(Party::Client).next() {
            return self.client_refusal(STEP, library, check);
        }
        let client_limit_note = self.client_limit_note(library);
        let text = if let Some(check) = self.refusals(Party::Sizegate).next() {
            let error = match check.gate() {
                // The frame gate refuses a whole request, so no rule's `error_code` applies.
                Some(Gate::Frame) | None => SendError::TooLarge,
                Some(gate) => match error_code(self.policy.error_code, gate, false, false) {
                    POLICY_VIOLATION => SendError::Policy,
                    INVALID_RECORD => SendError::Invalid,
                    _ => SendError::TooLarge,
                },
            };
            let shown = if library.shows_error_message() {
                format!(
                    "The error “sizegate refused {}-…” comes from sizegate ({}). A client that does not display \
                     error messages reports only {}.",
                    self.question.topic,
                    check.what,
                    error.name()
                )
            } else {
                format!(
                    "{library} does not display error messages from responses, so it reports sizegate's refusal ({1}) \
                     only as “{0}”. The full message is in sizegate's log and at /api/v1/refusals.",
                    error_text(library, error),
                    check.what
                )
            };
            format!("{shown} {client_limit_note}")
        } else if let Some(check) = self.refusals(Party::Broker).next() {
            let error = match &*check.what {
                SOCKET_REQUEST_MAX_BYTES => SendError::Closed,
                SEGMENT_BYTES => SendError::AboveSegment,
                MAX_DECOMPRESSED_MESSAGE_BYTES => SendError::Invalid,
                _ => SendError::TooLarge,
            };
            let shown = match error {
                SendError::Closed => format!(
                    "The broker closes the connection, and {library} resends the request until it times out. It \
                     reports only {}, which does not mention a size.",
                    closed_connection_text(library)
                ),
                _ if library.shows_error_message() => format!(
                    "The broker refuses the batch ({2}) with {1}. The client shows “{0}” or sizegate's explanation, \
                     “{FORWARDED_BUT_REFUSED}”.",
                    error_text(library, error),
                    error.name(),
                    check.what
                ),
                _ => format!(
                    "The broker refuses the batch ({2}) with {1}, which {library} reports as “{0}”. sizegate's log \
                     says “{FORWARDED_BUT_REFUSED}”.",
                    error_text(library, error),
                    error.name(),
                    check.what
                ),
            };
            format!("{shown} {client_limit_note}")
        } else {
            self.nobody_refuses(library)
        };
        let state = if self
            .checks
            .iter()
            .any(|check| check.outcome == CheckOutcome::Refuses)
        {
            AdviceState::Fine
        } else {
            AdviceState::Look
        };
        advice(STEP, state, text, None)
    }

    /// Advises on a record that the producer itself rejects: quotes its message and names the setting to raise.
    fn client_refusal(&self, step: &'static str, library: Library, check: &Check) -> Advice {
        let (size, limit) = (check.size_bytes, check.limit_bytes.unwrap_or_default());
        let settings = self.refusals(Party::Client);
        let framework = self.question.framework();
        let prefix = framework.map_or("", Framework::settings_prefix);
        let settings = settings.map(|check| {
            format!(
                "{prefix}{}={}",
                check.what,
                crate::explain::with_margin(check.size_bytes)
            )
        });
        let location = framework
            .map(|framework| format!(" {}.", framework.setting_location(check.what.as_str())));
        let location = location.unwrap_or_default();
        let command = settings.collect::<Vec<_>>().join("\n");
        if check.what == BUFFER_MEMORY {
            let text = format!(
                "The error “The message is {size} bytes when serialized which is larger than the total memory \
                 buffer you have configured with the buffer.memory configuration.” comes from the producer itself: \
                 nothing was sent. Set {BUFFER_MEMORY} to {} or more in this producer, and give its process enough \
                 memory.{location}",
                grouped(size)
            );
            return advice(step, AdviceState::Change, text, Some(command));
        }
        let others = match self.question.known_library() {
            None => {
                " if it uses the Java client (librdkafka: message.max.bytes; sarama: Producer.MaxMessageBytes; \
                 franz-go: ProducerBatchMaxBytes; use --client to get the numbers for your client)"
            }
            Some(_) => "",
        };
        let memory = self
            .refusals(Party::Client)
            .nth(1)
            .map_or_else(String::new, |_| {
                format!(" Its {prefix}{BUFFER_MEMORY}, which is checked next, is also too small.")
            });
        let text = format!(
            "The error “{}” comes from the producer itself: nothing was sent, so neither sizegate nor the broker \
             saw the record. Set {} to {} or more in this producer{others}.{location}{memory} Dead-letter and Streams \
             producers are configured separately.",
            own_error_text(library, self.record, limit),
            check.what,
            grouped(size)
        );
        advice(step, AdviceState::Change, text, Some(command))
    }

    fn client_limit_note(&self, library: Library) -> String {
        let own = self.checks.iter().find(|check| check.by == Party::Client);
        match own.and_then(|check| Some((&check.what, check.limit_bytes?))) {
            Some((setting, limit)) => format!(
                "The client's {setting} ({}) is large enough, so raising it has no effect.",
                grouped(limit)
            ),
            None => format!("{library} has no limit of its own."),
        }
    }

    fn nobody_refuses(&self, library: Library) -> String {
        let own = self.checks.iter().find(|check| check.by == Party::Client);
        let Some((setting, limit)) = own.and_then(|check| Some((&check.what, check.limit_bytes?)))
        else {
            return format!(
                "No check is certain to refuse these sizes, and {library} has no limit of its own."
            );
        };
        let others = match self.question.client {
            None => " Other clients compute sizes differently; select yours with --client.",
            Some(_) => "",
        };
        format!(
            "No check is certain to refuse these sizes. If an error message mentions {setting}, that producer's \
             setting is below {}: the producer refused the record itself, and nothing reached sizegate or the broker. \
             Repeat the command with --max-request-size set to that value.{others}",
            grouped(limit)
        )
    }
}
