//! Chooses the Kafka error code of a refusal from the rule's `error_code` setting.

use sizegate_protocol::error_code::{INVALID_RECORD, MESSAGE_TOO_LARGE, POLICY_VIOLATION};
use sizegate_protocol::vocabulary::{ErrorCode, Gate};

/// Returns the Kafka error code for a refusal.
///
/// `auto` means `MESSAGE_TOO_LARGE (10)`, with two exceptions:
///
/// * A client whose split of the batch cannot help (`is_loop`) gets `INVALID_RECORD (87)`. It would
///   resend the batch forever, or [notice the failure too late](crate::libraries::java).
/// * The `codec` gate uses `POLICY_VIOLATION (44)`. The Java producer answers `MESSAGE_TOO_LARGE`
///   by splitting the batch and resending pieces that are small enough to pass with any codec, so
///   the application would never see the error.
///
/// An unreadable batch always gets `INVALID_RECORD (87)`, whatever is configured.
pub fn error_code(wanted: ErrorCode, gate: Gate, is_unreadable: bool, is_loop: bool) -> i16 {
    match wanted {
        _ if is_unreadable => INVALID_RECORD,
        ErrorCode::Auto if gate == Gate::Codec => POLICY_VIOLATION,
        ErrorCode::Auto if is_loop => INVALID_RECORD,
        ErrorCode::Auto | ErrorCode::MessageTooLarge => MESSAGE_TOO_LARGE,
        ErrorCode::PolicyViolation => POLICY_VIOLATION,
        ErrorCode::InvalidRecord => INVALID_RECORD,
    }
}
