//! Keeps the ports of `listener.node_ports.count` assigned to the live brokers, and logs conflicts.
//!
//! Invariant: a conflict is logged when it begins, changes or ends, and not repeatedly while it
//! lasts.

use std::num::NonZeroU16;
use std::sync::Arc;

use parking_lot::Mutex;
use sizegate_cluster::Cluster;
use sizegate_policy::BrokerPorts;

/// The assignment for the most recent set of live brokers.
pub(super) struct DerivedPorts {
    count: NonZeroU16,
    last: Mutex<(Vec<i32>, Arc<BrokerPorts>)>,
}

impl DerivedPorts {
    pub(super) fn new(count: NonZeroU16) -> Self {
        let empty = Arc::new(BrokerPorts::new(count, &[]));
        Self {
            count,
            last: Mutex::new((Vec::new(), empty)),
        }
    }

    /// Returns the assignment for the brokers that are live in `cluster`.
    pub(super) fn current(&self, cluster: &Cluster) -> Arc<BrokerPorts> {
        let mut last = self.last.lock();
        let (node_ids, ports) = &mut *last;
        // Read the ids under the lock, so that an older set cannot replace a newer one.
        let live = cluster.node_ids();
        if *node_ids != live {
            let next = BrokerPorts::new(self.count, &live);
            if next.conflicts() != ports.conflicts() {
                log_conflicts(&next);
            }
            *node_ids = live;
            *ports = Arc::new(next);
        }
        Arc::clone(ports)
    }
}

fn log_conflicts(ports: &BrokerPorts) {
    match describe_conflicts(ports) {
        Some(text) => tracing::error!("{text}"),
        None => {
            tracing::info!("every broker has its own port again");
        }
    }
}

/// Describes the conflicts and their remedy, or returns `None` if there are none.
pub(super) fn describe_conflicts(ports: &BrokerPorts) -> Option<String> {
    let conflicts: Vec<String> = ports.conflicts().iter().map(ToString::to_string).collect();
    (!conflicts.is_empty()).then(|| {
        format!(
            "broker port conflict: {}. {}",
            conflicts.join("; "),
            ports.remedy()
        )
    })
}
