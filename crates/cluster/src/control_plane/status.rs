//! Tracks the control plane's status for logs, health checks and metrics.
//!
//! Invariant: a condition is logged when it begins, changes or ends, and not repeatedly while it
//! lasts.

use std::collections::HashSet;
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;
use sizegate_config::{Advertise, Config, HostPort};
use sizegate_policy::commands::{AclResource, Commands};

use crate::atomic_instant::AtomicInstant;
use crate::cache::registry::LookupKey;
use crate::client::call_error::CallError;
use crate::clock;
use crate::control_plane::degradation::{
    Degradation, DegradationCause, DisabledFeature, dependent_features, diverting,
};

/// A snapshot of the control plane's status.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Status {
    /// Whether a broker responded to the last attempt, even if it refused the request.
    pub is_reached: bool,
    /// Whether the last refresh succeeded.
    pub is_up: bool,
    /// The error of the last refresh, or `None` if it succeeded or none was attempted.
    pub error: Option<String>,
    /// A description of the missing permissions and the ACL to grant, or `None` if none is missing.
    pub missing_rights: Option<String>,
    /// The time since the last successful refresh, or `None` before the first.
    pub refresh_age: Option<Duration>,
    /// Brokers that `listener.node_ports.node_ids` leaves out, so that clients cannot be sent to
    /// them.
    pub nodes_outside: Vec<i32>,
    /// Brokers that advertise one of this proxy's own addresses, so that a connection to them would
    /// reach the proxy.
    pub own_nodes: Vec<OwnNode>,
    /// Addresses that loop back to this proxy through another one.
    #[serde(skip)]
    pub loops: Vec<HostPort>,
    /// The number of known brokers.
    pub nodes: usize,
    /// The number of known topics.
    pub topics: usize,
}

/// A broker that advertises an address of this proxy.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct OwnNode {
    /// The broker.
    pub node_id: i32,
    /// The advertised address.
    #[serde(serialize_with = "as_text")]
    pub address: HostPort,
    /// The configuration key that makes the address one of the proxy's.
    pub key: &'static str,
}

fn as_text<S: serde::Serializer>(address: &HostPort, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(address)
}

impl fmt::Display for OwnNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            node_id,
            address,
            key,
        } = self;
        write!(
            f,
            "broker {node_id} advertises sizegate's own address {address} ({key}): set the broker's advertised.listeners \
             to its own address, or move this key to another"
        )
    }
}

/// The mutable state behind [`Status`].
#[derive(Debug)]
pub(crate) struct StatusTracker {
    is_reached: AtomicBool,
    is_degraded: AtomicBool,
    /// The features that are off while the proxy is degraded.
    dependent_features: Vec<DisabledFeature>,
    /// Whether a rule diverts, which is one more such feature.
    pub(crate) is_diverting: AtomicBool,
    refreshed_at: AtomicInstant,
    pub(crate) failed_at: AtomicInstant,
    logged: Mutex<LastLogged>,
    /// The configured node ids; `None` when every node has an address for clients.
    node_ids: Option<HashSet<i32>>,
    /// Formats the command that grants an ACL.
    commands: Commands,
}

/// The conditions that were logged last.
#[derive(Debug, Default)]
struct LastLogged {
    error: Option<(&'static str, String)>,
    was_up: bool,
    /// The cause of the last failed refresh, if it degrades the proxy.
    cause: Option<DegradationCause>,
    /// Whether the features that are off have been logged since the last successful refresh.
    has_listed_features: bool,
    /// The reasons for failed logins that have been logged during the current outage.
    login_failures: Vec<String>,
    /// The message about a missing DescribeConfigs permission.
    forbidden: Option<String>,
    /// The last topic that lacked the Describe permission.
    hidden: Option<HiddenTopic>,
    was_hidden: bool,
    nodes_outside: Vec<i32>,
    own_nodes: Vec<OwnNode>,
}

impl LastLogged {
    /// Records the reason for a failed login. Returns whether it should be logged.
    fn note_login_failure(&mut self, error: &CallError) -> bool {
        /// The maximum number of reasons that are logged per outage.
        const MAX_REASONS: usize = 4;
        match error {
            CallError::Every(errors) => {
                for error in errors {
                    let is_new = self.note_login_failure(error);
                    if is_new {
                        return true;
                    }
                }
                false
            }
            CallError::Authentication { reason, .. } => {
                // A server's explanation is in parentheses, and may contain a time or a request id.
                let reason = reason.split(" (").next().unwrap_or_default();
                let is_new = self.login_failures.len() < MAX_REASONS
                    && !self.login_failures.iter().any(|known| known == reason);
                if is_new {
                    self.login_failures.push(reason.to_owned());
                }
                is_new
            }
            _ => false,
        }
    }
}

/// A topic that a client uses and that sizegate's principal may not describe.
#[derive(Debug)]
struct HiddenTopic {
    topic: LookupKey,
    text: String,
    /// The time of the last lookup that found it hidden.
    at: Instant,
}

/// The time after its last lookup at which a hidden topic is forgotten. It may have been deleted,
/// which looks the same.
const HIDDEN_TOPIC_TTL: Duration = Duration::from_mins(10);

impl StatusTracker {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            is_reached: AtomicBool::new(false),
            is_degraded: AtomicBool::new(false),
            dependent_features: dependent_features(config),
            is_diverting: AtomicBool::new(
                config.rules.iter().any(|rule| rule.side_topic.is_some()),
            ),
            refreshed_at: AtomicInstant::default(),
            failed_at: AtomicInstant::default(),
            logged: Mutex::default(),
            node_ids: match &config.listener.advertise {
                Advertise::NodePorts {
                    node_ids,
                    is_derived: false,
                    ..
                } => Some(node_ids.iter().copied().collect()),
                Advertise::NodePorts { .. } | Advertise::Sni { .. } => None,
            },
            commands: Commands::new(config),
        }
    }

    pub(crate) fn is_reached(&self) -> bool {
        self.is_reached.load(Relaxed)
    }

    pub(crate) fn is_degraded(&self) -> bool {
        self.is_degraded.load(Relaxed)
    }

    /// Returns the error of the last refresh if it degraded the proxy.
    pub(crate) fn degrading_error(&self) -> Option<String> {
        let logged = self.logged.lock();
        let error = logged.cause.and(logged.error.as_ref());
        error.map(|(_, text)| text.clone())
    }

    pub(crate) fn degradation(&self) -> Option<Degradation> {
        Some(self.degradation_by(self.logged.lock().cause?))
    }

    fn degradation_by(&self, cause: DegradationCause) -> Degradation {
        let mut degradation = Degradation::new(cause, &self.dependent_features);
        let is_final = cause == DegradationCause::NoLogin && !self.has_refreshed();
        let diverting = self.is_diverting.load(Relaxed).then(|| diverting(is_final));
        degradation.features_off.extend(diverting);
        degradation
    }

    /// Returns whether the login is missing. A login that fails may succeed later, for example once
    /// its token server is up.
    pub(crate) fn lacks_login(&self) -> bool {
        // After a successful refresh, an outage of Kafka can look like a missing login.
        !self.has_refreshed() && self.logged.lock().cause == Some(DegradationCause::NoLogin)
    }

    /// Returns whether any refresh has succeeded.
    pub(crate) fn has_refreshed(&self) -> bool {
        self.refreshed_at.get().is_some()
    }

    /// Returns whether the last refresh succeeded.
    pub(crate) fn is_up(&self) -> bool {
        self.logged.lock().was_up
    }

    /// Returns whether the last successful refresh is older than `age`.
    pub(crate) fn is_older_than(&self, age: Duration) -> bool {
        self.refreshed_at
            .get()
            .is_some_and(|at| clock::since(at) > age)
    }

    /// Returns whether clients can be sent to this broker.
    pub(crate) fn has_address(&self, node_id: i32) -> bool {
        self.node_ids
            .as_ref()
            .is_none_or(|ids| ids.contains(&node_id))
    }

    pub(crate) fn reached(&self) {
        self.is_reached.store(true, Relaxed);
    }

    /// Records a successful refresh. Returns whether it was the first.
    pub(crate) fn refreshed(&self) -> bool {
        let is_first = !self.has_refreshed();
        self.refreshed_at.set(clock::now());
        let mut logged = self.logged.lock();
        let was_down = logged.error.take().is_some();
        if was_down || !logged.was_up {
            tracing::info!("control plane is up: topics and limits are read from Kafka");
        }
        logged.was_up = true;
        logged.cause = None;
        logged.has_listed_features = false;
        logged.login_failures.clear();
        self.is_degraded.store(false, Relaxed);
        is_first
    }

    /// Records a failed refresh. `cause` is set if clients are not affected.
    pub(crate) fn failed(&self, error: &CallError, cause: Option<DegradationCause>) {
        self.is_degraded.store(cause.is_some(), Relaxed);
        self.is_reached.store(reached_a_broker(error), Relaxed);
        self.failed_at.set(clock::now());
        let text = error.to_string();
        let mut logged = self.logged.lock();
        let has_changed = logged
            .error
            .as_ref()
            .is_none_or(|(label, _)| *label != error.label());
        let has_new_reason = logged.note_login_failure(error);
        // The first failure of a Kafka outage can look like a missing login or an unreachable
        // listener.
        let confirmed =
            cause.filter(|cause| *cause == DegradationCause::LoginFailed || !logged.was_up);
        let is_login = confirmed.is_some_and(|cause| cause != DegradationCause::AdminUnreachable);
        let mut unlisted = if logged.has_listed_features {
            None
        } else {
            confirmed.map(|cause| self.degradation_by(cause))
        };
        logged.has_listed_features |= unlisted.is_some();
        if is_login && let Some(degradation) = unlisted.take() {
            tracing::warn!(
                error = text,
                kind = error.label(),
                "the control plane cannot log in; {degradation}"
            );
        } else if is_login && (has_changed || has_new_reason) {
            tracing::warn!(
                error = text,
                kind = error.label(),
                "the control plane cannot log in; retrying"
            );
        } else if has_changed {
            tracing::warn!(
                error = text,
                kind = error.label(),
                "control plane is down: limits are not updated until Kafka answers; retrying"
            );
        } else {
            tracing::debug!(error = text, "control plane is still down");
        }
        logged.error = Some((error.label(), text));
        logged.was_up = false;
        logged.cause = cause;
        if let Some(degradation) = unlisted {
            tracing::warn!("{degradation}");
        }
    }

    /// Records after a refresh that the configs of `forbidden` out of `topics` topics may not be
    /// read. Also forgets the hidden topic if it has become visible or has expired.
    pub(crate) fn forbidden(
        &self,
        forbidden: usize,
        topics: usize,
        is_seen: impl FnOnce(&LookupKey) -> bool,
    ) {
        let text = (forbidden > 0).then(|| {
            format!(
                "the limits of {forbidden} of {topics} topics cannot be read; rules still apply. Grant: {}",
                self.commands.allow(&["DescribeConfigs"], AclResource::Topic("*"))
            )
        });
        let mut logged = self.logged.lock();
        match (&text, &logged.forbidden) {
            (Some(text), None) => tracing::warn!("{text}"),
            (None, Some(_)) => {
                tracing::info!("the limits of all topics can be read now")
            }
            _ => {}
        }
        logged.forbidden = text;
        let is_resolved = |hidden: &HiddenTopic| {
            clock::since(hidden.at) > HIDDEN_TOPIC_TTL || is_seen(&hidden.topic)
        };
        if logged.hidden.as_ref().is_some_and(is_resolved) {
            logged.hidden = None;
        }
    }

    /// Records that a client uses a topic that sizegate's principal may not describe.
    pub(crate) fn hidden(&self, topic: &LookupKey) {
        let text = format!(
            "topic {topic} is hidden from the proxy, so its limits are unknown; rules still apply. Grant: {}",
            self.commands
                .allow(&["Describe", "DescribeConfigs"], AclResource::Topic("*"))
        );
        let mut logged = self.logged.lock();
        if !logged.was_hidden {
            tracing::warn!("{text}");
        }
        logged.was_hidden = true;
        logged.hidden = Some(HiddenTopic {
            topic: topic.clone(),
            text,
            at: clock::now(),
        });
    }

    /// Records the current brokers, and logs those that clients cannot be sent to.
    pub(crate) fn nodes(&self, known: &[i32]) {
        let Some(node_ids) = &self.node_ids else {
            return;
        };
        let outside: Vec<i32> = known
            .iter()
            .copied()
            .filter(|id| !node_ids.contains(id))
            .collect();
        let mut logged = self.logged.lock();
        if !outside.is_empty() && outside != logged.nodes_outside {
            tracing::error!(
                ?outside,
                "brokers are outside listener.node_ports.node_ids: clients cannot be routed to them; add them there \
                 and restart"
            );
        }
        if outside.is_empty() && !logged.nodes_outside.is_empty() {
            tracing::info!("all brokers are within listener.node_ports.node_ids now");
        }
        logged.nodes_outside = outside;
    }

    /// Records the brokers that advertise one of this proxy's addresses.
    pub(crate) fn own_nodes(&self, own: Vec<OwnNode>) {
        let mut logged = self.logged.lock();
        for node in own.iter().filter(|node| !logged.own_nodes.contains(node)) {
            tracing::error!("{node}");
        }
        if own.is_empty() && !logged.own_nodes.is_empty() {
            tracing::info!("no broker advertises an address of this sizegate any more");
        }
        logged.own_nodes = own;
    }

    pub(crate) fn status(&self, nodes: usize, topics: usize, loops: Vec<HostPort>) -> Status {
        let logged = self.logged.lock();
        Status {
            is_reached: self.is_reached(),
            is_up: logged.was_up,
            error: logged.error.as_ref().map(|(_, text)| text.clone()),
            missing_rights: match &logged.hidden {
                Some(hidden) => Some(hidden.text.clone()),
                None => logged.forbidden.clone(),
            },
            refresh_age: self.refreshed_at.get().map(clock::since),
            nodes_outside: logged.nodes_outside.clone(),
            own_nodes: logged.own_nodes.clone(),
            loops,
            nodes,
            topics,
        }
    }
}

/// Returns whether the error shows that a broker was reached. ApiVersions is answered before
/// authentication, so any later failure comes from a broker. A cluster for which sizegate has no
/// credentials therefore counts as reached.
pub(crate) fn reached_a_broker(error: &CallError) -> bool {
    match error {
        CallError::Connect(_) => false,
        CallError::Io { api, .. }
        | CallError::Closed { api, .. }
        | CallError::Timeout { api, .. }
        | CallError::Malformed { api, .. } => *api != ApiKey::ApiVersions,
        CallError::Authentication { .. }
        | CallError::Refused { .. }
        | CallError::Unsupported { .. } => true,
        CallError::Every(errors) => errors.iter().any(reached_a_broker),
    }
}
