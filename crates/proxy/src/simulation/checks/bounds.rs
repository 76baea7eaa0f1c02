//! Checks that the proxy's memory stays within the limit and is eventually released. The total
//! includes both the memory budget and the bytes in the proxy's sockets.

use super::{Finding, Run, megabytes};
use crate::simulation::scenario::MIB;

pub(super) fn memory_stays_within_the_limit(run: &Run<'_>, findings: &mut Vec<Finding>) {
    let Some(limit_mib) = run.scenario.memory_limit_mib else {
        return;
    };
    let peak = run
        .history
        .samples
        .iter()
        .max_by_key(|sample| sample.total_bytes());
    findings.extend(peak.filter(|peak| peak.total_bytes() > limit_mib * MIB).map(|peak| Finding {
        at: peak.at,
        client: None,
        text: format!(
            "the proxy holds {} with a limit of {limit_mib} MiB, of which the budget counts {}",
            megabytes(peak.total_bytes()),
            megabytes(peak.held_bytes)
        ),
    }));
}

pub(super) fn memory_is_released(run: &Run<'_>, findings: &mut Vec<Finding>) {
    let last = run.history.samples.last().filter(|last| !last.is_idle());
    findings.extend(last.map(|last| {
        Finding {
            at: last.at,
            client: run
                .history
                .sessions
                .iter()
                .find(|session| session.connection.is_open_at_proxy())
                .map(|session| session.client),
            text: format!(
                "after the clients have gone, the proxy keeps {} bytes and {} sockets",
                last.held_bytes, last.open_sockets
            ),
        }
    }));
}
