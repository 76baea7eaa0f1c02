//! Advises on the client: which party its error message comes from, and whether its own limit must be raised.

use sizegate_protocol::text::grouped;
use sizegate_protocol::vocabulary::{
    ErrorCode, MAX_DECOMPRESSED_MESSAGE_BYTES, SEGMENT_BYTES, SOCKET_REQUEST_MAX_BYTES,
};

use super::{Advice, AdviceState, Triage, advice};
use crate::explain::checks::{Check, CheckOutcome, Party};
use crate::explain::clients::{
    BUFFER_MEMORY, SendError, closed_connection_text, error_text, own_error_text,
};
use crate::{Framework, Library};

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
            let error = match self.policy.error_code {
                _ if check.what == "gate frame" => SendError::TooLarge,
                ErrorCode::Auto | ErrorCode::MessageTooLarge => SendError::TooLarge,
                ErrorCode::PolicyViolation => SendError::Policy,
                ErrorCode::InvalidRecord => SendError::Invalid,
            };
            let shown = if library.shows_error_message() {
                format!(
                    "“sizegate refused {}-…” are sizegate's words ({}); a client that shows no error message shows code {}.",
                    self.question.topic,
                    check.what,
                    error.code().unwrap_or_default()
                )
            } else {
                format!(
                    "{library} shows no error message of a response: “{}” is all its user reads of sizegate's refusal ({}). The \
                     whole text is in sizegate's log and at /api/v1/refusals.",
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
                    "{} is all that {library} shows of a connection that the broker closes: it sends the request again \
                     until its time is up. Nothing speaks of a size.",
                    closed_connection_text(library)
                ),
                _ if library.shows_error_message() => format!(
                    "“{}” are the broker's words (code {}), or “sizegate let … pass, the broker refused it” with \
                     sizegate's ({}).",
                    error_text(library, error),
                    error.code().unwrap_or_default(),
                    check.what
                ),
                _ => format!(
                    "“{}” are {library}'s words for the broker's code {}; sizegate's log says “sizegate let … pass, the \
                     broker refused it” ({}).",
                    error_text(library, error),
                    error.code().unwrap_or_default(),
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
        let settings = settings.map(|check| format!("{prefix}{}={}", check.what, check.size_bytes));
        let location = framework
            .map(|framework| format!(" {}.", framework.setting_location(check.what.as_str())));
        let location = location.unwrap_or_default();
        let command = settings.collect::<Vec<_>>().join("\n");
        if check.what == BUFFER_MEMORY {
            let text = format!(
                "“The message is {size} bytes when serialized which is larger than the total memory buffer you have \
                 configured with the buffer.memory configuration.” are the producer's own words: nothing was sent. Set \
                 {BUFFER_MEMORY} to {} or more in this producer, and give its process the memory.{location}",
                grouped(size)
            );
            return advice(step, AdviceState::Change, text, Some(command));
        }
        let others = match self.question.known_library() {
            None => {
                " if it is Java's (librdkafka: message.max.bytes; sarama: Producer.MaxMessageBytes; franz-go: \
                 ProducerBatchMaxBytes; name your client with --client for its own numbers)"
            }
            Some(_) => "",
        };
        let memory = self
            .refusals(Party::Client)
            .nth(1)
            .map_or_else(String::new, |_| {
                format!(
                    " Its {prefix}{BUFFER_MEMORY}, which is compared next, is too small as well."
                )
            });
        let text = format!(
            "“{}” are the producer's own words: nothing was sent, and neither sizegate nor the broker knows of it. Set {} to \
             {} or more in this producer{others}.{location}{memory} A dead-letter or Streams producer has a setting of its own.",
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
                "The client's own {setting} ({}) is large enough: raising it changes nothing.",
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
                "Nobody on the way refuses these sizes for sure, and {library} has no limit of its own."
            );
        };
        let others = match self.question.client {
            None => " Other clients compare by arithmetic of their own: name yours with --client.",
            Some(_) => "",
        };
        format!(
            "Nobody on the way refuses these sizes for sure. If an error message names {setting}, that producer's is smaller than {}: \
             it refused by itself, and nothing reached sizegate or the broker. Ask again with --max-request-size and its \
             value.{others}",
            grouped(limit)
        )
    }
}
