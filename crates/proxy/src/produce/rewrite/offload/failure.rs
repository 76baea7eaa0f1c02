//! Builds the transient obstacles to offloading, after which a producer retries.

use sizegate_store::Failure;
use sizegate_telemetry::Fault;
use sizegate_ticket::FailureClass;

use crate::memory::budget::NoMemory;
use crate::produce::rewrite::plan::Obstacle;

pub(super) fn transient(fault: Fault, code: &'static str, text: &str) -> Obstacle {
    Obstacle::NotStored(fault, Failure::new(FailureClass::Transient, code, text))
}

pub(super) fn no_memory(error: NoMemory) -> Obstacle {
    let text = match error {
        NoMemory::NeverFits => "the batch's compression window exceeds sizegate's memory.limit",
        NoMemory::Unavailable => "timed out waiting for memory to offload the values",
    };
    transient(Fault::NoMemory, "NoMemory", text)
}
