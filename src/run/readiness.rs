//! Says whether clients are served as the configuration says, and why not: `/readyz`, `check --ready` and the page.

use std::sync::atomic::Ordering;

use crate::admin::Readiness;
use crate::proxy::Shared;

impl Shared {
    /// Checks that clients can be served: a broker is usable, and what was learned of the cluster is in force. A fault
    /// that all replicas share and that affects only some traffic, such as a store outage, does not count.
    pub(super) fn readiness(&self, is_draining: bool) -> Readiness {
        let mut readiness = self.readiness_to_judge(is_draining);
        // Otherwise the control plane has already reported that no broker is reached.
        if self.cluster.is_reached() {
            let unusable = self.cluster.unusable();
            readiness
                .why_not
                .extend(unusable.map(|why| why.to_string()));
        }
        readiness
    }

    /// Checks that batches can be judged as the configuration says, which is enough for commands that serve no clients.
    pub(super) fn readiness_to_judge(&self, is_draining: bool) -> Readiness {
        let status = self.cluster.status();
        let mut why_not = Vec::new();
        if is_draining {
            why_not.push("going down: new connections are not accepted".to_owned());
        }
        if self.is_control_plane_lost.load(Ordering::Relaxed) {
            why_not.push(
                "the control plane has ended, and limits are learned no more: restart this replica"
                    .to_owned(),
            );
        }
        // Whether it went well or not: where nothing can be learned, rules hold all the same.
        let is_tried = status.refresh_age.is_some() || status.error.is_some();
        let are_families_due = status.refresh_age.is_some()
            && self.policy.load().looks_for_families()
            && !self.is_grouped.load(Ordering::Relaxed);
        if !status.is_reached {
            let error = status
                .error
                .map(|error| format!(": {error}"))
                .unwrap_or_default();
            why_not.push(format!("no broker is reached{error}"));
        } else if !is_tried {
            why_not.push("topics and their limits are being read for the first time".to_owned());
        } else if are_families_due {
            why_not.push("families are being looked for among the topics".to_owned());
        }
        why_not.extend(status.own_nodes.iter().map(ToString::to_string));
        why_not.extend(status.loops.iter().map(|to| {
            format!("connections to {to} come back to this sizegate, through another proxy")
        }));
        Readiness { why_not }
    }
}
