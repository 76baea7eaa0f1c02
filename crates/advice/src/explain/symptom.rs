//! Predicts the error message that a client shows for a refused record.

use sizegate_protocol::error_code::{INVALID_RECORD, POLICY_VIOLATION, RECORD_LIST_TOO_LARGE};

use super::case::Case;
use super::changes::{Cure, Target};
use super::checks::{Party, Prediction, Row};
use sizegate_policy::Library;

/// Describes what the producer reports, and which party that comes from.
pub(super) fn describe(case: &Case<'_>, prediction: &Prediction) -> String {
    let Some(row) = prediction.refusal() else {
        return "No check is certain to refuse these sizes. If the producer reports an error, explain that error.".to_owned();
    };
    let what = &row.check.what;
    let Some(library) = case.question.profile().library else {
        return format!("The client's error comes from {what}.");
    };
    if row.check.by == Party::Client {
        return format!(
            "The error “{}” comes from the producer itself: nothing was sent. Dead-letter and Streams producers are \
             configured separately.",
            own_text(library, row)
        );
    }
    let Some(code) = row.error_code else {
        return format!(
            "The broker closes the connection, and {library} resends the request until it times out. It reports only \
             “{}”, which does not mention a size.",
            closed_text(library)
        );
    };
    let [too_large, above_segment, policy, invalid] = code_texts(library);
    let (name, text) = match code {
        RECORD_LIST_TOO_LARGE => ("RECORD_LIST_TOO_LARGE", above_segment),
        POLICY_VIOLATION => ("POLICY_VIOLATION", policy),
        INVALID_RECORD => ("INVALID_RECORD", invalid),
        _ => ("MESSAGE_TOO_LARGE", too_large),
    };
    let (party, message) = match row.check.by {
        Party::Sizegate => (
            "sizegate",
            format!("sizegate refused {}-…", case.question.topic),
        ),
        _ => (
            "The broker",
            "sizegate forwarded a batch for …, but the broker refused it".to_owned(),
        ),
    };
    let shown = if library.shows_error_message() {
        ""
    } else {
        &format!(" only “{text}”, and sizegate's log says")
    };
    format!(
        "{party} refuses the batch ({what}) with {name} ({code}). {library} reports{shown} “{message}”."
    )
}

/// Returns the message with which a library itself rejects a record.
fn own_text(library: Library, row: &Row) -> String {
    let size = row.check.size_bytes;
    let limit = row.check.limit_bytes.unwrap_or(0);
    let serialized = format!("The message is {size} bytes when serialized which is larger than");
    match library {
        _ if matches!(row.cure, Some(Cure::Raise(Target::Buffer, _))) => {
            format!("{serialized} the total memory buffer")
        }
        Library::Java => format!("{serialized} {limit}"),
        Library::KafkaPython | Library::Aiokafka => {
            format!("{serialized} the maximum request size")
        }
        Library::Librdkafka => {
            "Unable to produce message: Broker: Message size too large".to_owned()
        }
        Library::Sarama => format!(
            "Attempt to produce message larger than configured Producer.MaxMessageBytes: {size} > {limit}"
        ),
        _ => code_texts(library)[0].to_owned(),
    }
}

/// Returns a library's own words for the error codes 10, 18, 44 and 87.
#[rustfmt::skip]
const fn code_texts(library: Library) -> [&'static str; 4] {
    const TOO_LARGE: &str = "The request included a message larger than the max message size the server will accept";
    const SEGMENT: &str = "The request included message batch larger than the configured segment size on the server";
    const POLICY: &str = "Request parameters do not satisfy the configured policy";
    const INVALID: &str = "This record has failed the validation";
    match library {
        Library::Librdkafka => [
            "Broker: Message size too large", "Broker: Message batch larger than configured server segment size",
            "Broker: Policy violation", "Broker: Broker failed to validate record",
        ],
        Library::Aiokafka => ["MessageSizeTooLargeError", "RecordListTooLargeError", "PolicyViolationError", "UnknownError"],
        Library::Sarama => ["Message was too large, server rejected it to avoid allocation error", SEGMENT, POLICY, INVALID],
        Library::KafkaGo => ["Message Size Too Large", "Record List Too Large", "Policy Violation", "Invalid Record"],
        Library::Rskafka => ["MessageTooLarge", "RecordListTooLarge", "PolicyViolation", "InvalidRecord"],
        _ => [TOO_LARGE, SEGMENT, POLICY, INVALID],
    }
}

/// Returns the message after a closed connection. kafkajs and sarama report a system error if they
/// were still writing. Java and the Python clients report the disconnection instead of a timeout if
/// it leaves them no time or attempt for a retry.
const fn closed_text(library: Library) -> &'static str {
    match library {
        Library::Java => "… ms has passed since batch creation” or “Disconnected from node",
        Library::Librdkafka => "Local: Message timed out",
        Library::KafkaPython | Library::Aiokafka => "KafkaTimeoutError” or “KafkaConnectionError",
        Library::Kafkajs => "Closed connection”, “EPIPE” or “ECONNRESET",
        Library::FranzGo | Library::OtelCollector => {
            "records have timed out before they were able to be produced"
        }
        Library::Sarama | Library::KafkaGo => "EOF”, “broken pipe” or “connection reset by peer",
        Library::Rskafka => "Connection error",
        Library::Platformatic => "Connection closed",
    }
}
