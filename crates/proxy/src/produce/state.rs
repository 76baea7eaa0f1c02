//! The data that passes between the stages of the Produce pipeline. Nothing here does I/O.

mod acks;
mod attempts;
mod broker_errors;
mod duplicates;
mod failed_batches;
mod outcome;
mod pending;
mod phase;
mod progress;
mod rewrite;

pub(crate) use self::attempts::Attempts;
pub(crate) use self::broker_errors::BrokerErrors;
pub(crate) use self::duplicates::Duplicates;
pub(crate) use self::failed_batches::{FailedBatches, Key};
pub(crate) use self::outcome::{Evaluated, Measured, Outcome};
pub(crate) use self::pending::{PendingProduce, RunningStep};
pub(crate) use self::phase::{Phase, ToConfirm, ToVerify};
pub(crate) use self::progress::{
    Access, Confirmation, FrameLimit, MAX_LIMIT_AGE, Progress, Resolution, Unbuffered,
    Verifications,
};
pub(crate) use self::rewrite::{
    Attempt, DivertError, Diverted, Moved, OffloadError, Offloaded, Part, Rewrite, RewriteKind,
    ToRewrite,
};
pub(crate) use acks::Acks;
